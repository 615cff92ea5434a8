//! The two steps of a login through the identity provider. Each step may be served by any node.

use axum::http::request::Parts;
use chronik_io::task::BoxFuture;
use chronik_security::oidc::{Oidc, OidcError};
use chronik_security::sasl::CredentialSource;
use chronik_security::sessions::{Grant, Renewal, Session};

use super::{Gateway, LoginError, origin};
use crate::broker::Broker;
use crate::broker::authentication::Attempt;
use crate::listener::http::login::Client;
use crate::listener::sessions;

impl Gateway {
    /// Returns the URL of the provider's login page, and the secret that the browser must keep. If `prompts` is true,
    /// the provider asks for credentials even if the browser is already logged in to the provider.
    #[must_use]
    pub fn begin_sign_on<'a>(
        &'a self,
        request: &'a Parts,
        console_url: &'a str,
        prompts: bool,
    ) -> BoxFuture<'a, Result<(String, String), LoginError>> {
        Box::pin(async move {
            let (node, client) = self.started(request)?;
            let begun = provider(node, client)?
                .begin(&origin(client, request), console_url, prompts)
                .await;
            begun.map_err(|error| report(node, client, error))
        })
    }

    /// Begins a session and returns its token. `query` is the query string of the provider's redirect back to the
    /// console.
    #[must_use]
    pub fn finish_sign_on<'a>(
        &'a self,
        request: &'a Parts,
        secret: &'a str,
        query: &'a str,
    ) -> BoxFuture<'a, Result<String, LoginError>> {
        Box::pin(async move {
            let (node, client) = self.started(request)?;
            let oidc = provider(node, client)?;
            let login = oidc
                .finish(&origin(client, request), secret, query)
                .await
                .map_err(|error| report(node, client, error))?;
            node.record_outcome(
                Attempt::of_single_sign_on(client.peer, false),
                None,
                Ok(&login.principal),
            );
            let session = Session {
                node: node.config.node_id,
                grant: Grant {
                    principal: login.principal,
                    has_secret: true,
                    trusted: None,
                    account: Some(login.account),
                },
                source: CredentialSource::External,
                expiry: None,
                origin: origin(client, request),
                applied: node.image().applied(),
                renewal: Some(Renewal {
                    subject: login.subject,
                    user_info: login.user_info,
                    refresh_token: login.refresh_token,
                    generation: 0,
                    interval: oidc.config.refresh_interval,
                    holders: Vec::new(),
                }),
            };
            Ok(sessions::begin(node, session).await.to_string())
        })
    }
}

fn provider<'a>(node: &'a Broker, client: &Client) -> Result<&'a Oidc, LoginError> {
    node.security.oidc.as_ref().ok_or_else(|| {
        let why = format!(
            "chronik.oidc.issuer is not set on node {}",
            node.config.node_id
        );
        report(node, client, OidcError::Unavailable(why))
    })
}

/// Counts and logs a failure.
fn report(node: &Broker, client: &Client, error: OidcError) -> LoginError {
    node.record_outcome(
        Attempt::of_single_sign_on(client.peer, false),
        None,
        Err(error.for_audit()),
    );
    match error {
        OidcError::Refused(why) => LoginError::SignOnRefused(why),
        OidcError::Unavailable(why) => LoginError::SignOnUnavailable(why),
    }
}
