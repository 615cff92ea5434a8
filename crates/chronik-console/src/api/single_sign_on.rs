//! The routes for logging in through the identity provider. They need no logged-in user.

use axum::http::request::Parts;
use axum::http::{Uri, header};
use serde::Deserialize;
use serde_json::json;

use super::{Api, Outcome, parse_body};
use crate::error::ApiError;

#[derive(Clone, Copy)]
pub(super) enum Step {
    Describe,
    Begin,
    Finish,
}

#[derive(Deserialize)]
struct Begin {
    /// The URL of the console page that starts the login. That page stores the login secret, so the identity provider
    /// must redirect back to the same address for the login to finish.
    return_to: String,
    #[serde(default)]
    prompt: bool,
}

#[derive(Deserialize)]
struct Finish {
    secret: String,
    query: String,
}

impl Step {
    pub(super) async fn serve(self, api: &Api, head: &Parts, body: &[u8]) -> Outcome {
        let provider = api.options.provider.as_ref();
        match self {
            Self::Describe => {
                Ok(json!({ "provider": provider, "accepts_tokens": api.options.accepts_tokens }))
            }
            Self::Begin => {
                let Begin { return_to, prompt } = parse_body(body)?;
                let own = provider.map_or("", |provider| &provider.console_url);
                let console_url = console_url(head, own, &return_to)?;
                let (url, secret) = api.node.begin_sign_on(head, &console_url, prompt).await?;
                Ok(json!({ "url": url, "secret": secret }))
            }
            Self::Finish => {
                let Finish { secret, query } = parse_body(body)?;
                Ok(json!({ "token": api.node.finish_sign_on(head, &secret, &query).await? }))
            }
        }
    }
}

/// Validates `page` and returns its URL with a trailing slash. `own` is the value of `chronik.oidc.console.url`.
fn console_url(head: &Parts, own: &str, page: &str) -> Result<String, ApiError> {
    let url = format!(
        "{}/",
        page.split(['?', '#'])
            .next()
            .unwrap_or_default()
            .trim_end_matches('/')
    );
    if !url.starts_with(own) {
        return Err(ApiError::invalid(format!(
            "a login can return only to {own}, which is chronik.oidc.console.url"
        )));
    }
    let is_same_host = |uri: Uri| {
        uri.authority()
            .zip(head.headers.get(header::HOST))
            .is_some_and(|(own, host)| host == own.as_str())
    };
    if own.is_empty() && !url.parse().is_ok_and(is_same_host) {
        return Err(ApiError::invalid(
            "a login can return only to the host of its request; set chronik.oidc.console.url",
        ));
    }
    Ok(url)
}
