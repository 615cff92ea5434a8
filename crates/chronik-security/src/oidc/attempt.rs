//! One run of the authorization code flow. No node stores any state for it.
//!
//! The browser's tab keeps a random secret. The `state`, the `nonce` and PKCE's verifier are digests of it, so any
//! node can finish the login, and only for that tab.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_http::oidc::{excerpt, is_same_issuer};

use crate::sessions::digest;

/// The values derived from a login's secret. The type does not implement `Debug`, because the verifier is secret.
pub(super) struct Attempt {
    pub(super) state: String,
    pub(super) nonce: String,
    pub(super) verifier: String,
}

impl Attempt {
    pub(super) fn of(secret: &str) -> Self {
        let derive = |purpose: &str| digest_text(&format!("{purpose} {secret}"));
        Self {
            state: derive("state"),
            nonce: derive("nonce"),
            verifier: derive("verifier"),
        }
    }

    /// The code challenge for PKCE's method S256.
    pub(super) fn challenge(&self) -> String {
        digest_text(&self.verifier)
    }

    /// Extracts the authorization code from the query of the provider's redirect.
    pub(super) fn code(&self, query: &str, issuer: &str) -> Result<String, String> {
        let pairs = form_urlencoded::parse(query.trim_start_matches('?').as_bytes());
        let get = |name: &str| {
            pairs
                .into_iter()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value)
        };
        // The state is checked before `error` is read, so that a crafted link cannot put its own error text on the
        // login page.
        if get("state").is_none_or(|state| state != self.state) {
            return Err(
                "the state is not that of the login that this browser tab began".to_owned(),
            );
        }
        // Checks the issuer as RFC 9207 specifies.
        if get("iss").is_some_and(|named| !is_same_issuer(&named, issuer)) {
            return Err(
                "the response comes from another issuer than chronik.oidc.issuer".to_owned(),
            );
        }
        if let Some(error) = get("error") {
            let parts = Vec::from_iter(std::iter::once(error).chain(get("error_description")));
            return Err(format!(
                "the provider refused it: {}",
                excerpt(&parts.join(", "))
            ));
        }
        get("code")
            .map(Into::into)
            .ok_or_else(|| "the provider sent no code".to_owned())
    }
}

fn digest_text(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(text.as_bytes()))
}
