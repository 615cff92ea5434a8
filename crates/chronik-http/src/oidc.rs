//! Requests to an OpenID Connect provider, for the console's login and `chronik login`.
//!
//! No error repeats a secret, a code or a token. Out of scope: verifying tokens, and client assertions.

mod dialect;

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

pub use self::dialect::Dialect;
use crate::client::{Client, Response};
use crate::error::HttpError;
use crate::url::Url;

const EXPLANATION_CHARS_MAX: usize = 300;
const SECRET_FIELDS: [&str; 6] = [
    "client_secret",
    "code",
    "code_verifier",
    "device_code",
    "refresh_token",
    "token",
];

/// A provider, as its discovery document describes it.
pub struct Provider {
    client: Client,
    document: Value,
}

/// An OAuth client that is registered with the provider. This type does not implement `Debug`, because it holds a
/// secret.
#[derive(Clone, Copy)]
pub struct Registration<'a> {
    /// The client id.
    pub id: &'a str,
    /// The client secret; `None` for a public client.
    pub secret: Option<&'a str>,
}

/// A failed request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProviderError {
    /// OAuth's error code, if the provider has refused the request.
    pub code: Option<String>,
    message: String,
}

impl ProviderError {
    /// Whether the provider has permanently rejected the authorization code or the refresh token. A rejection of the
    /// client's credentials is not final, because the client secret may be in the middle of a rotation.
    pub fn is_final(&self) -> bool {
        self.code.as_deref().is_some_and(|code| {
            !matches!(
                code,
                "invalid_client"
                    | "unauthorized_client"
                    | "server_error"
                    | "temporarily_unavailable"
            )
        })
    }
}

impl From<String> for ProviderError {
    fn from(message: String) -> Self {
        Self {
            code: None,
            message,
        }
    }
}

impl fmt::Display for ProviderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Provider {
    /// Fetches the discovery document, which must name the same issuer.
    pub async fn discover(client: Client, issuer: &str) -> Result<Self, ProviderError> {
        let url = Url::parse(&format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        ));
        let url = url.ok_or_else(|| "the issuer is not an https or http URL".to_owned())?;
        let document = read(
            "discovery document",
            &url,
            client.get_following_redirects(&url).await,
            &[],
        )
        .map_err(|error| {
            let way = if client.is_proxied(&url) {
                ", through the proxy of HTTPS_PROXY or HTTP_PROXY"
            } else {
                ""
            };
            format!("{error} (issuer {issuer}{way})")
        })?;
        let provider = Self { client, document };
        match provider.issuer() {
            own if is_same_issuer(own, issuer) => Ok(provider),
            "" => Err(format!("{issuer} has no OpenID Connect discovery document").into()),
            own => Err(format!("the provider's issuer is {}, not {issuer}", excerpt(own)).into()),
        }
    }

    /// The `iss` claim of the provider's tokens.
    pub fn issuer(&self) -> &str {
        self.document["issuer"].as_str().unwrap_or_default()
    }

    /// Whether the provider has the given endpoint, such as `userinfo_endpoint`.
    pub fn has(&self, endpoint: &str) -> bool {
        self.document[endpoint].is_string()
    }

    /// Requests the login page at `url` without a session. Returns the reason if the provider rejects the URL's
    /// parameters.
    pub async fn refusal_of_login(&self, url: &str) -> Option<String> {
        let response = self.client.get(&Url::parse(url)?).await.ok()?;
        if response.status == 400 {
            return Some("HTTP status 400".to_owned());
        }
        let location = response.location?;
        let (_, error) = form_urlencoded::parse(location.split_once('?')?.1.as_bytes())
            .find(|(name, _)| name == "error")?;
        (!error.ends_with("_required")).then(|| excerpt(&error))
    }

    /// Returns the URL of the provider's login page, with these query parameters.
    pub fn authorization_url(&self, parameters: &[(&str, &str)]) -> Result<String, ProviderError> {
        let (text, _) = self.endpoint("authorization_endpoint")?;
        let separator = if text.contains('?') { '&' } else { '?' };
        Ok(format!("{text}{separator}{}", encode_form(parameters)))
    }

    /// Fetches the provider's JSON Web Key Set.
    pub async fn keys(&self) -> Result<Value, ProviderError> {
        let name = "jwks_uri";
        let (_, url) = self.endpoint("jwks_uri")?;
        Ok(read(
            name,
            &url,
            self.client.get_following_redirects(&url).await,
            &[],
        )
        .map_err(|error| error.message)?)
    }

    /// Fetches the claims about the user of an access token.
    pub async fn user_info(&self, token: &str) -> Result<Value, ProviderError> {
        let name = "userinfo_endpoint";
        let (_, url) = self.endpoint(name)?;
        let response = self.client.get_authorized(&url, &format!("Bearer {token}"));
        read(name, &url, response.await, &[token])
    }

    /// Posts a form to an endpoint, such as `token_endpoint`. Returns `null` for a response that is not JSON.
    pub async fn post(
        &self,
        endpoint: &str,
        client: Registration<'_>,
        fields: &[(&str, &str)],
    ) -> Result<Value, ProviderError> {
        let (_, url) = self.endpoint(endpoint)?;
        let accepts = |method| self.lists("token_endpoint_auth_methods_supported", method);
        let mut fields = fields.to_vec();
        let mut authorization = None;
        match client.secret {
            None => fields.push(("client_id", client.id)),
            Some(secret) if accepts("client_secret_post") && !accepts("client_secret_basic") => {
                fields.extend([("client_id", client.id), ("client_secret", secret)]);
            }
            Some(secret) => {
                // RFC 6749, section 2.3.1, requires form encoding of both the client id and the secret.
                let pair = [client.id, secret].map(|part| {
                    String::from_iter(form_urlencoded::byte_serialize(part.as_bytes()))
                });
                authorization = Some(format!("Basic {}", STANDARD.encode(pair.join(":"))));
            }
        }
        let response = self
            .client
            .post_form(&url, authorization.as_deref(), encode_form(&fields))
            .await;
        let secrets = fields
            .iter()
            .filter(|(name, _)| SECRET_FIELDS.contains(name));
        let secrets: Vec<_> = secrets
            .map(|(_, value)| *value)
            .chain(client.secret)
            .collect();
        read(endpoint, &url, response, &secrets)
    }

    /// Redeems a refresh token. `scope` is the scope that the login used.
    pub async fn refresh(
        &self,
        client: Registration<'_>,
        token: &str,
        scope: &str,
    ) -> Result<Value, ProviderError> {
        let mut fields = vec![("grant_type", "refresh_token"), ("refresh_token", token)];
        // The scope is sent only to Entra ID, which needs it if one application is both the client and the API. Other
        // providers reject a scope that they have not granted.
        fields.extend(self.is_entra(scope).then_some(("scope", scope)));
        self.post("token_endpoint", client, &fields).await
    }

    fn endpoint(&self, name: &str) -> Result<(&str, Url), ProviderError> {
        let text = self.document[name].as_str().unwrap_or_default();
        match Url::parse(text) {
            Some(url) if url.is_https() || self.issuer().starts_with("http:") => Ok((text, url)),
            Some(_) => Err(format!("the provider's {name} does not use HTTPS").into()),
            None => Err(format!("the provider has no valid {name}").into()),
        }
    }

    /// Whether the discovery document has an array named `list`, and `item` is missing from that array.
    pub fn lacks(&self, list: &str, item: &str) -> bool {
        self.document[list].is_array() && !self.lists(list, item)
    }

    fn lists(&self, list: &str, item: &str) -> bool {
        self.document[list]
            .as_array()
            .is_some_and(|items| items.iter().any(|listed| listed == item))
    }
}

/// Compares two issuers without their trailing slash, because operators may add or omit it.
pub fn is_same_issuer(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// Truncates a text from the provider, and puts it on one line.
pub fn excerpt(text: &str) -> String {
    text.chars()
        .take(EXPLANATION_CHARS_MAX)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}

fn encode_form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish()
}

fn read(
    name: &str,
    url: &Url,
    response: Result<Response, HttpError>,
    secrets: &[&str],
) -> Result<Value, ProviderError> {
    let subject = format!("the provider's {name} at {}", url.address());
    let response = response.map_err(|error| format!("cannot reach {subject}: {error}"))?;
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    if matches!(response.status, 200..300) && !body["error"].is_string() {
        return Ok(body);
    }
    let parts = ["error", "error_description"]
        .into_iter()
        .filter_map(|field| body[field].as_str());
    let parts = parts.filter(|part| !secrets.iter().any(|secret| part.contains(secret)));
    let status = format!("{subject} responded with HTTP status {}", response.status);
    let is_refusal = !matches!(response.status, 408 | 429 | 500..) || body["error"] == "slow_down";
    let code = match body["error"].as_str() {
        // Auth0 responds this way to a wrong client secret.
        Some("access_denied") if response.status == 401 && name == "token_endpoint" => {
            Some("invalid_client")
        }
        code => code,
    };
    Err(ProviderError {
        code: code.filter(|_| is_refusal).map(excerpt),
        message: Vec::from_iter(std::iter::once(status).chain(parts.map(excerpt))).join(", "),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    fn provider(document: Value) -> Provider {
        Provider {
            client: Client {
                tls: None,
                proxies: crate::Proxies::NONE,
                timeout: Duration::ZERO,
            },
            document,
        }
    }

    #[test]
    fn the_default_scope_has_only_what_the_provider_lists() {
        let listed = ["openid", "email", "phone", "offline_access"];
        let usual = provider(json!({"scopes_supported": listed}));
        assert_eq!(usual.scope(None), "openid email offline_access");
        assert_eq!(usual.scope(Some("groups, openid a")), "openid groups a");
        assert_eq!(
            usual.scope(Some("groups")),
            "openid email offline_access groups"
        );
        let keycloak = json!({"scopes_supported": listed, "token_endpoint": "https://a/protocol/openid-connect/token"});
        assert_eq!(provider(keycloak).scope(None), "openid email");
    }

    #[test]
    fn an_https_issuer_must_have_https_endpoints() {
        for (endpoint, expected) in [
            ("https://b/in?p=1", Some("https://b/in?p=1&a=b%26c")),
            ("http://a/in", None),
            ("javascript://a/in", None),
        ] {
            let provider =
                provider(json!({"issuer": "https://a", "authorization_endpoint": endpoint}));
            assert_eq!(
                provider.authorization_url(&[("a", "b&c")]).ok().as_deref(),
                expected
            );
        }
    }

    #[test]
    fn only_a_refused_grant_is_final_and_no_error_repeats_a_secret() {
        let url = Url::parse("https://a/").unwrap();
        for (status, code, is_final) in [
            (400, "invalid_grant", true),
            (401, "invalid_client", false),
            (401, "access_denied", false),
            (503, "invalid_grant", false),
            (429, "too_many", false),
        ] {
            let body = json!({"error": code, "error_description": "not hunter2"})
                .to_string()
                .into_bytes();
            let error = read(
                "token_endpoint",
                &url,
                Ok(Response {
                    retry_after: None,
                    status,
                    body,
                    location: None,
                }),
                &["hunter2"],
            )
            .unwrap_err();
            assert_eq!(error.is_final(), is_final, "{error}");
            assert!(error.to_string().ends_with(code), "{error}");
        }
    }
}
