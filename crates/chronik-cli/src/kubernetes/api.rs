//! Requests to the Kubernetes API from inside a pod, as the pod's service account.
//!
//! Out of scope: kubeconfig files, watches and retries. The kubelet or the Job repeats a failed command.

use std::time::Duration;

use chronik_http::{Client, HttpError, Response, Url};
use chronik_io::text::decode_secret;
use chronik_tls::{Store, TlsSettings};
use serde_json::Value;

use crate::{Failure, failure, text_file, usage};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(30);

/// A client for the core API group of the Kubernetes cluster that runs this pod.
pub(super) struct Api {
    client: Client,
    base: String,
    authorization: String,
    namespace: String,
}

impl Api {
    pub(super) fn of_this_pod() -> Result<Self, Failure> {
        let variable = |name: &str| {
            let why = |_| usage(format!("{name} is not set; this command runs in a pod"));
            std::env::var(name).map_err(why)
        };
        let file = |name: &str| {
            let why = |error| usage(format!("{error}; mount the service account's token"));
            text_file::read(format!("{ACCOUNT}/{name}"), decode_secret).map_err(why)
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let address = address(&host, variable("KUBERNETES_SERVICE_PORT")?);
        let token = file("token")?;
        let namespace = file("namespace")?;
        let tls = TlsSettings {
            truststore: Some(Store::File(format!("{ACCOUNT}/ca.crt").into())),
            ..TlsSettings::default()
        };
        let tls = tls.client_config();
        Ok(Self {
            client: Client {
                proxies: chronik_http::Proxies::NONE,
                tls: Some(tls.map_err(|error| usage(error.to_string()))?),
                timeout: TIMEOUT,
            },
            base: format!("https://{address}/api/v1"),
            authorization: format!("Bearer {token}"),
            namespace,
        })
    }

    /// The path of an object in the pod's namespace.
    pub(super) fn namespaced(&self, resource: &str, name: &str) -> String {
        format!("namespaces/{}/{resource}/{name}", self.namespace)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, Failure> {
        let url = self.url(path)?;
        let response = self.client.get_authorized(&url, &self.authorization);
        object(response.await).map_err(|why| failure(format!("cannot read {path}: {why}")))
    }

    pub(super) async fn patch(&self, path: &str, patch: &Value) -> Result<Value, Failure> {
        let url = self.url(path)?;
        let patch = patch.to_string();
        let response = self.client.merge_patch(&url, &self.authorization, patch);
        object(response.await).map_err(|why| failure(format!("cannot change {path}: {why}")))
    }

    fn url(&self, path: &str) -> Result<Url, Failure> {
        let url = format!("{}/{path}", self.base);
        Url::parse(&url).ok_or_else(|| usage(format!("{url} is not a valid URL")))
    }
}

/// `HOST:PORT`, with an IPv6 address in brackets.
pub(super) fn address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// The object in a response, or the reason that the API server gave.
fn object(response: Result<Response, HttpError>) -> Result<Value, String> {
    let response = response.map_err(|error| format!("no response from the API server: {error}"))?;
    let status = response.status;
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    if status == 200 && body.is_object() {
        return Ok(body);
    }
    Err(match body["message"].as_str() {
        Some(message) => message.to_owned(),
        None => format!("unexpected response with HTTP status {status}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_the_reason_of_the_api_server() {
        let read = |status, body: &str| {
            object(Ok(Response {
                status,
                body: body.into(),
                location: None,
                retry_after: None,
            }))
        };
        assert_eq!(read(200, r#"{"kind": "Node"}"#).unwrap()["kind"], "Node");
        assert_eq!(read(403, r#"{"message": "no"}"#), Err("no".to_owned()));
        assert!(read(502, "<html>").unwrap_err().contains("status 502"));
        assert!(read(200, "").is_err());
    }
}
