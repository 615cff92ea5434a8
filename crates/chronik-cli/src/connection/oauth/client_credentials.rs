//! Fetches access tokens with the client credentials grant (RFC 6749, section 4.4).
//!
//! All connections of a command share one token. It is replaced after half of its lifetime, so that a new token is
//! ready when a session re-authenticates. If the token endpoint fails at that point, the old token is used until it
//! expires. Out of scope: client assertions, client certificates, SASL extensions and proxies.

use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chronik_client::{Secret, TokenError, TokenSource};
use chronik_http::{Client, Response, Url};
use chronik_io::task::BoxFuture;
use percent_encoding::utf8_percent_encode;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::endpoint::{ESCAPED, client, read_token};
use crate::connection::secret;
use crate::connection::settings::{self as s, Settings};
use crate::output::printable;
use crate::{Failure, usage};

/// The timeout of a token request. It is shorter than the time that a broker gives a new connection to log in.
const FETCH_MAX: Duration = Duration::from_secs(8);
/// The pause after a failed token request before the next one, so that connections do not flood the endpoint.
const BACKOFF: Duration = Duration::from_secs(1);
const ADVICE: &str = "check the token endpoint's URL and CA, and the client's id, secret and scope";

/// A token endpoint, a client's credentials for it, and the current token.
pub(super) struct ClientCredentials {
    client: Client,
    url: Url,
    authorization: Secret,
    client_secret: Secret,
    form: String,
    /// Locked during a token request, so that concurrent logins share one request.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The latest token, and when it expires.
    token: Option<(Secret, Instant)>,
    /// Why the latest fetch failed.
    failure: Option<TokenError>,
    next_fetch: Option<Instant>,
}

impl ClientCredentials {
    /// Reads the client's credentials from the settings, and prompts for the client secret if they have none.
    pub(super) fn new(url: &str, settings: &Settings) -> Result<Self, Failure> {
        let invalid =
            "the token endpoint's URL must begin with https:// or http://, and name no user";
        let url = Url::parse(url).ok_or_else(|| usage(invalid))?;
        let id = settings.get(s::CLIENT_ID);
        let id = id.ok_or_else(|| usage("a token endpoint needs --sasl-client-id ID"))?;
        let given = secret::from_settings(settings, s::CLIENT_SECRET, s::CLIENT_SECRET_FILE)?;
        let client_secret = match given {
            Some(secret) => Some(secret),
            None => secret::prompt(&format!("Secret of the client {}: ", printable(id)))?,
        };
        let client_secret = client_secret.ok_or_else(|| {
            usage(format!(
                "no secret for the client {id}: pass --sasl-client-secret-file FILE or set CHRONIK_SASL_CLIENT_SECRET"
            ))
        })?;
        let encode = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
        // URL-encode the client id and secret only if configured to, as Kafka does. RFC 6749 requires the encoding, but
        // many providers do not expect it.
        let pair = if settings.is_on(s::URL_ENCODE) {
            format!("{}:{}", encode(id), encode(client_secret.expose()))
        } else {
            format!("{id}:{}", client_secret.expose())
        };
        let scope = settings.get(s::SCOPE);
        let scope = scope.map_or_else(String::new, |scope| format!("&scope={}", encode(scope)));
        Ok(Self {
            client: client(&url, settings, FETCH_MAX)?,
            url,
            authorization: Secret::new(&format!("Basic {}", STANDARD.encode(pair))),
            client_secret,
            form: format!("grant_type=client_credentials{scope}"),
            state: Mutex::default(),
        })
    }

    /// Requests a new token, and returns it with its lifetime.
    async fn fetch(&self) -> Result<(Secret, Duration), TokenError> {
        let url = &self.url;
        let authorization = self.authorization.expose();
        let response = self
            .client
            .post_form(url, Some(authorization), self.form.clone());
        let (why, is_retriable) = match response.await {
            Ok(response) if response.status == 200 => {
                match read_token(&serde_json::from_slice(&response.body).unwrap_or_default()) {
                    Some(token) => return Ok(token),
                    None => ("the response has no access_token".to_owned(), true),
                }
            }
            Ok(response) => (
                refusal(&response, &self.client_secret),
                matches!(response.status, 408 | 429 | 500..),
            ),
            Err(error) => (error.to_string(), true),
        };
        Err(TokenError {
            message: format!("no OAuth token from {} ({why}): {ADVICE}", url.address()),
            is_retriable,
        })
    }
}

impl TokenSource for ClientCredentials {
    fn token(&self) -> BoxFuture<'_, Result<Secret, TokenError>> {
        Box::pin(async move {
            let mut state = self.state.lock().await;
            let began = Instant::now();
            if state.next_fetch.is_none_or(|next| next <= began) {
                let fetched = self.fetch().await;
                state.record(began, Instant::now(), fetched);
            }
            state.current(Instant::now())
        })
    }
}

/// Prints only the endpoint's address, so that no secret appears in debug output.
impl fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClientCredentials for {}", self.url.address())
    }
}

impl State {
    fn record(
        &mut self,
        began: Instant,
        now: Instant,
        fetched: Result<(Secret, Duration), TokenError>,
    ) {
        match fetched {
            Ok((token, lifetime)) => {
                self.token = Some((token, began + lifetime));
                self.failure = None;
                self.next_fetch = Some(began + lifetime / 2);
            }
            Err(mut error) => {
                // If no token was ever fetched, the settings are probably wrong, so the command fails without retrying.
                error.is_retriable &= self.token.is_some();
                self.failure = Some(error);
                self.next_fetch = Some(now + BACKOFF);
            }
        }
    }

    fn current(&self, now: Instant) -> Result<Secret, TokenError> {
        match (&self.token, &self.failure) {
            (Some((token, _)), None) => Ok(token.clone()),
            (Some((token, expiry)), _) if now < *expiry => Ok(token.clone()),
            (_, failure) => Err(failure.clone().expect("a fetch comes first")),
        }
    }
}

/// Formats the HTTP status and the provider's explanation. Parts that contain the secret are omitted.
fn refusal(response: &Response, secret: &Secret) -> String {
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let mut text = format!("HTTP status {}", response.status);
    for field in ["error", "error_description"] {
        if let Some(part) = body[field]
            .as_str()
            .filter(|part| !part.contains(secret.expose()))
        {
            let part: String = part.chars().take(200).collect();
            text += &format!(", {}", printable(&part));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_outlives_failed_fetches_until_it_expires() {
        let start = Instant::now();
        let mut state = State::default();
        let at = |seconds| start + Duration::from_secs(seconds);
        let down = Err(TokenError {
            message: "down".to_owned(),
            is_retriable: true,
        });
        state.record(at(0), at(0), down.clone());
        assert!(!state.current(at(0)).unwrap_err().is_retriable);

        state.record(
            at(2),
            at(3),
            Ok((Secret::new("t"), Duration::from_secs(60))),
        );
        assert_eq!(state.next_fetch, Some(at(32)));
        state.record(at(40), at(48), down);
        assert_eq!(state.next_fetch, Some(at(49)));
        assert_eq!(state.current(at(61)).unwrap().expose(), "t");
        assert!(state.current(at(62)).unwrap_err().is_retriable);
    }
}
