//! The HTTP client for a token endpoint, and the access token in its response.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_client::Secret;
use chronik_http::{Client, Url};
use chronik_io::Clock;
use chronik_tls::{Store, TlsSettings};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use serde_json::Value;

use crate::connection::settings::{self as s, Settings};
use crate::output::note;
use crate::{Failure, usage};

/// The lifetime assumed for a token that does not state when it expires.
const LIFETIME_DEFAULT_SECONDS: u64 = 60;
const LIFETIME_MAX_SECONDS: u64 = 86_400;
pub(super) const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

pub(super) fn client(url: &Url, settings: &Settings, timeout: Duration) -> Result<Client, Failure> {
    let host = url.host();
    let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if !url.is_https() && !is_local {
        note(
            "chronik: warning: the token endpoint does not use HTTPS, so secrets and tokens are sent unencrypted",
        );
    }
    let text = |name| settings.get(name).map(str::to_owned);
    let file = text(s::TOKEN_CA).map(|path| Store::File(path.into()));
    let tls = TlsSettings {
        truststore: file.or_else(|| text(s::TOKEN_CA_PEM).map(Store::Pem)),
        truststore_password: text(s::TOKEN_CA_PASSWORD),
        ..TlsSettings::default()
    };
    let tls = url.is_https().then(|| tls.web_client_config()).transpose();
    Ok(Client {
        proxies: crate::connection::secret::proxies(),
        tls: tls.map_err(|error| usage(format!("for the token endpoint, {error}")))?,
        timeout,
    })
}

/// Returns the access token and its lifetime, which is the shorter of `expires_in` and the time until a JWT's `exp`.
pub(super) fn read_token(response: &Value) -> Option<(Secret, Duration)> {
    let token = response["access_token"].as_str();
    let token =
        token.filter(|token| !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic()))?;
    // Some providers send the number as a string.
    let stated = &response["expires_in"];
    let stated = stated.as_u64().or_else(|| stated.as_str()?.parse().ok());
    let seconds = stated.into_iter().chain(seconds_left(token)).min();
    let seconds = seconds.unwrap_or(LIFETIME_DEFAULT_SECONDS);
    let lifetime = Duration::from_secs(seconds.min(LIFETIME_MAX_SECONDS));
    Some((Secret::new(token), lifetime))
}

/// Returns the seconds until a JWT expires. Returns `None` for an opaque token, and for a token that has expired
/// according to this machine's clock.
fn seconds_left(jwt: &str) -> Option<u64> {
    let expiry = unverified_claims(jwt)?["exp"].as_i64()?;
    let now = Clock::real().wall().as_millis() / 1000;
    u64::try_from(expiry.checked_sub(now)?).ok()
}

/// Decodes a JWT's claims without verifying its signature. Returns `None` for an opaque token.
pub(crate) fn unverified_claims(jwt: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_needs_a_token_and_may_state_its_lifetime() {
        for (body, seconds) in [
            (r#"{"access_token":"t","expires_in":300}"#, Some(300)),
            (r#"{"access_token":"t","expires_in":"300"}"#, Some(300)),
            (r#"{"access_token":"t"}"#, Some(60)),
            // The claims are {"exp":9999999999}.
            (
                r#"{"access_token":"h.eyJleHAiOjk5OTk5OTk5OTl9.s"}"#,
                Some(86_400),
            ),
            (r#"{"access_token":"t\u0001"}"#, None),
            (r#"{"access_token":""}"#, None),
            ("<html>", None),
        ] {
            let lifetime = read_token(&body.parse().unwrap_or_default())
                .map(|(_, lifetime)| lifetime.as_secs());
            assert_eq!(lifetime, seconds, "{body}");
        }
    }
}
