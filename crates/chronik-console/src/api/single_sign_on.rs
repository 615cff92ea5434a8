//! The routes of a login through the identity provider. They need no user.

use axum::http::request::Parts;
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
    /// The page that keeps the secret. At another address than the callback's, the login could not finish.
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
            Self::Describe => Ok(json!({ "provider": provider })),
            Self::Begin => {
                let Begin { return_to, prompt } = parse_body(body)?;
                if let Some(own) = provider.map(|provider| &provider.console_url)
                    && !return_to.starts_with(own)
                {
                    return Err(ApiError::invalid(format!(
                        "a login can return only to {own}, which is chronik.oidc.console.url"
                    )));
                }
                let (url, secret) = api.node.begin_sign_on(head, prompt).await?;
                Ok(json!({ "url": url, "secret": secret }))
            }
            Self::Finish => {
                let Finish { secret, query } = parse_body(body)?;
                Ok(json!({ "token": api.node.finish_sign_on(head, &secret, &query).await? }))
            }
        }
    }
}
