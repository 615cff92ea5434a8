//! Posts a job to a URL, signed as the Standard Webhooks specification describes.
//!
//! Everything that comes from a record is percent-encoded and sent under a name that begins with `chronik-`, so a
//! record cannot set or end any other header.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_http::{Dialer, Pool, PostError, Response, Url};
use chronik_io::Clock;
use chronik_protocol::FailureReason;
use chronik_tls::{Store, TlsSettings};
use hmac::{Hmac, Mac};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::IgnoredAny;
use sha2::Sha256;

use super::Options;
use super::message::{Message, Verdict};
use crate::connection::secret;
use crate::output::{note, printable};
use crate::{Failure, text_file, usage};

const SECRET_VARIABLE: &str = "CHRONIK_WEBHOOK_SECRET";
/// The specification's minimum length of a secret.
const SECRET_BYTES_MIN: usize = 24;
const IN_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const IN_VALUE: &AsciiSet = &CONTROLS.add(b'%').add(b' ');
/// How much of a failed response's body goes to the worker's log.
const QUOTED_CHARS_MAX: usize = 200;

pub(super) struct Webhook {
    pool: Pool,
    /// `HOST:PORT`. The rest of the URL may be a secret, so messages leave it out.
    address: String,
    headers: Vec<(String, String)>,
    /// Each one signs every request, so that a secret can be replaced without a failure.
    secrets: Vec<Vec<u8>>,
    timeout: Duration,
}

impl Webhook {
    pub(super) fn new(url: &str, options: &Options, timeout: Duration) -> Result<Self, Failure> {
        let parsed = Url::parse_with_login(url);
        let (url, login) =
            parsed.ok_or_else(|| usage("--post needs a URL with http:// or https://"))?;
        let mut headers = given_headers(&options.header)?;
        headers.extend(login.map(|login| ("authorization".to_owned(), login)));
        let tls = TlsSettings {
            truststore: options
                .post_ca
                .as_ref()
                .map(|path| Store::File(path.into())),
            ..TlsSettings::default()
        };
        let tls = url.is_https().then(|| tls.web_client_config()).transpose();
        let dialer = Dialer {
            tls: tls.map_err(|error| usage(format!("for --post, {error}")))?,
            proxies: secret::proxies(),
        };
        Ok(Self {
            address: url.address(),
            pool: Pool::new(url, dialer),
            headers,
            secrets: secrets(options.secret_file.as_deref())?,
            timeout,
        })
    }

    pub(super) async fn post(&self, message: Message) -> Verdict {
        let seconds = Clock::real().wall().as_millis() / 1000;
        let headers = self.headers_of(&message, seconds);
        let address = &self.address;
        match self.pool.post(&headers, message.body, self.timeout).await {
            Ok(response) => verdict(&response),
            Err(PostError::Invalid) => {
                let text = "the record has too many or too long headers".to_owned();
                Verdict::Failed(FailureReason::NotDeliverable, text)
            }
            Err(PostError::NotConnected(cause)) => {
                Verdict::unavailable(format!("cannot connect to {address}: {cause}"), None)
            }
            Err(PostError::NoResponse(cause)) => Verdict::unavailable(
                format!("no response from {address}: {cause}"),
                Some(FailureReason::NoResponse),
            ),
            Err(PostError::TimedOut) => Verdict::unavailable(
                format!("no response from {address} within {:?}", self.timeout),
                Some(FailureReason::TimedOut),
            ),
        }
    }

    fn headers_of(&self, message: &Message, seconds: i64) -> Vec<(String, String)> {
        let mut headers = self.headers.clone();
        let lacks = |name| self.headers.iter().all(|(given, _)| given != name);
        if lacks("content-type") {
            let content_type = match serde_json::from_slice::<IgnoredAny>(&message.body) {
                Ok(_) => "application/json",
                Err(_) => "application/octet-stream",
            };
            headers.push(("content-type".to_owned(), content_type.to_owned()));
        }
        if lacks("user-agent") {
            headers.push(("user-agent".to_owned(), "chronik".to_owned()));
        }
        headers.push(("webhook-id".to_owned(), message.id.clone()));
        headers.push(("webhook-timestamp".to_owned(), seconds.to_string()));
        if !self.secrets.is_empty() {
            let sign = |secret: &Vec<u8>| signature(secret, &message.id, seconds, &message.body);
            let signatures: Vec<_> = self.secrets.iter().map(sign).collect();
            headers.push(("webhook-signature".to_owned(), signatures.join(" ")));
        }
        let fields = message.fields.iter();
        let fields = fields.map(|(name, value)| (format!("chronik-{name}"), value));
        let of_record = message.headers.iter().map(|(name, value)| {
            let name = utf8_percent_encode(name, IN_NAME);
            (format!("chronik-header-{name}"), value)
        });
        let encoded = fields.chain(of_record);
        headers.extend(
            encoded.map(|(name, value)| (name, utf8_percent_encode(value, IN_VALUE).to_string())),
        );
        headers
    }
}

fn signature(secret: &[u8], id: &str, seconds: i64, body: &[u8]) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes a key of any length");
    mac.update(format!("{id}.{seconds}.").as_bytes());
    mac.update(body);
    format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
}

fn verdict(response: &Response) -> Verdict {
    let reason = FailureReason::HttpStatus(response.status);
    let detail: String = match response.status {
        200..300 => return Verdict::Done,
        300..400 => "redirects are not followed, so pass the final URL".to_owned(),
        _ => {
            let body = String::from_utf8_lossy(&response.body);
            body.trim().chars().take(QUOTED_CHARS_MAX).collect()
        }
    };
    let text = format!("{reason}: {}", printable(&detail));
    let text = text.trim_end_matches([':', ' ']).to_owned();
    match (response.status, response.retry_after) {
        // Some proxies report a server that is down with a status from 520 on.
        (408 | 429 | 502..=504 | 520..=530, retry_after) | (_, retry_after @ Some(_)) => {
            Verdict::Unavailable {
                text,
                retry_after,
                // A rate limit lets other jobs pass, but is no fault of this one.
                reason_if_at_fault: (response.status != 429).then_some(reason),
            }
        }
        (_, None) => Verdict::Failed(reason, text),
    }
}

/// Parses the values of `--header`. The errors do not quote them, because they may hold a token.
fn given_headers(values: &[String]) -> Result<Vec<(String, String)>, Failure> {
    let mut headers = Vec::new();
    for value in values {
        let text = match value.strip_prefix('@') {
            Some(path) => text_file::read(path, chronik_io::text::decode).map_err(usage)?,
            None => value.clone(),
        };
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let (name, value) = line.split_once(':').unwrap_or_default();
            let name = name.trim().to_ascii_lowercase();
            let value = value.trim();
            let is_name = name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            if name.is_empty() || !is_name || value.contains(char::is_control) {
                return Err(usage(
                    "--header needs NAME: VALUE, or @FILE with such lines",
                ));
            }
            let is_own = ["content-length", "transfer-encoding"].contains(&&*name);
            if is_own || name.starts_with("webhook-") {
                return Err(usage(format!(
                    "--header cannot set {name}, which the worker sets"
                )));
            }
            headers.push((name, value.to_owned()));
        }
    }
    Ok(headers)
}

fn secrets(file: Option<&str>) -> Result<Vec<Vec<u8>>, Failure> {
    let text = match file {
        Some(path) => Some(secret::from_file(path)?.expose().to_owned()),
        None => secret::from_variable(SECRET_VARIABLE)?,
    };
    let Some(text) = text else {
        note("note: the requests are not signed; pass --secret-file to sign them");
        return Ok(Vec::new());
    };
    let decoded = text.split_whitespace().map(|word| {
        let bytes = STANDARD.decode(word.trim_start_matches("whsec_")).ok();
        bytes.filter(|bytes| bytes.len() >= SECRET_BYTES_MIN)
    });
    let secrets: Option<Vec<_>> = decoded.collect();
    secrets.filter(|all| !all.is_empty()).ok_or_else(|| {
        usage(format!(
            "the webhook secret must be at least {SECRET_BYTES_MIN} bytes in base64, as from `echo whsec_$(openssl \
             rand -base64 32)`"
        ))
    })
}
