//! The device authorization grant (RFC 8628): the user confirms a code in any browser.

use std::time::Duration;

use chronik_http::oidc::{Provider, Registration};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::output::{note, printable};

const ENDPOINT: &str = "device_authorization_endpoint";
/// The default poll interval of RFC 8628. The interval also grows by this amount after each `slow_down` response.
const INTERVAL: Duration = Duration::from_secs(5);
const WAIT_MAX: Duration = Duration::from_secs(1800);

/// Runs the device flow: prints a URL and a code, and polls until the user confirms the code. Returns the token
/// endpoint's response.
pub(super) async fn run(
    provider: &Provider,
    client: Registration<'_>,
    wanted: &[(&str, &str)],
) -> Result<Value, String> {
    if !provider.has(ENDPOINT) {
        return Err("the provider does not offer the device flow".to_owned());
    }
    let grant = provider.post(ENDPOINT, client, wanted).await.map_err(|error| match error.code {
        Some(_) => format!(
            "{error}; the provider needs a client {} that may use the device flow, or pass --sasl-client-id ID",
            client.id
        ),
        None => error.to_string(),
    })?;
    let text = |name: &str| {
        grant[name]
            .as_str()
            .ok_or_else(|| format!("the provider sent no {name}"))
    };
    let duration = |name: &str| {
        let seconds = grant[name]
            .as_u64()
            .or_else(|| text(name).ok()?.parse().ok())?;
        Some(Duration::from_secs(seconds.max(1)).min(WAIT_MAX))
    };
    let fields = [
        ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
        ("device_code", text("device_code")?),
    ];
    let page = text("verification_uri_complete")
        .or_else(|_| text("verification_url"))
        .or_else(|_| text("verification_uri"))?;
    note(&format!(
        "To log in, open {} and confirm the code {}",
        printable(page),
        printable(text("user_code")?)
    ));
    let deadline = Instant::now() + duration("expires_in").unwrap_or(WAIT_MAX);
    let mut interval = duration("interval").unwrap_or(INTERVAL);
    let mut has_warned = false;
    while Instant::now() < deadline {
        sleep(interval).await;
        let error = match provider.post("token_endpoint", client, &fields).await {
            Ok(tokens) => return Ok(tokens),
            Err(error) => error,
        };
        match error.code.as_deref() {
            Some("authorization_pending") => {}
            Some("slow_down") => interval += INTERVAL,
            Some("expired_token") => break,
            Some(_) => return Err(format!("the login was refused: {error}")),
            None if std::mem::replace(&mut has_warned, true) => interval += INTERVAL,
            None => note(&format!(
                "chronik: warning: {}; retrying",
                printable(&error.to_string())
            )),
        }
    }
    Err("the code has expired before it was confirmed".to_owned())
}
