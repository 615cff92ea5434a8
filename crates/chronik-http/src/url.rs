//! The URL of a request.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use percent_encoding::percent_decode_str;

/// An `http` or `https` URL without a user name. This type does not implement `Display`, because the query may hold a
/// secret.
#[derive(Clone)]
pub struct Url(pub(crate) Uri);

impl Url {
    /// Returns `None` if the text is not a valid `http` or `https` URL, or has a user name.
    pub fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.parse().ok()?;
        let authority = uri.authority()?;
        let port = authority.as_str().strip_prefix(authority.host())?;
        let is_valid = matches!(uri.scheme_str(), Some("http" | "https"))
            && !authority.host().is_empty()
            && (port.is_empty() || (port.starts_with(':') && !port.contains('@')))
            && (port.len() <= 1 || authority.port_u16().is_some());
        is_valid.then_some(Self(uri))
    }

    /// Like [`Self::parse`], but accepts `user:password@` before the host. Returns that login as the value of an
    /// `Authorization` header.
    pub fn parse_with_login(text: &str) -> Option<(Self, Option<String>)> {
        let (scheme, rest) = text.split_once("://")?;
        let authority = rest.split(['/', '?', '#']).next()?;
        let Some((login, _)) = authority.rsplit_once('@') else {
            return Some((Self::parse(text)?, None));
        };
        let url = Self::parse(&format!("{scheme}://{}", &rest[login.len() + 1..]))?;
        let mut pair: Vec<u8> = percent_decode_str(login).collect();
        pair.extend((!login.contains(':')).then_some(b':'));
        Some((url, Some(format!("Basic {}", STANDARD.encode(pair)))))
    }

    /// Whether requests use TLS.
    pub fn is_https(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// `HOST:PORT`, with an IPv6 address in brackets.
    pub fn address(&self) -> String {
        let default = if self.is_https() { 443 } else { 80 };
        let port = self.0.port_u16().unwrap_or(default);
        format!("{}:{port}", self.0.host().unwrap_or_default())
    }

    /// The host name, or an IP address without brackets.
    pub fn host(&self) -> &str {
        self.0.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    /// Resolves the value of a `Location` header, which may be relative to this URL.
    pub(crate) fn join(&self, location: &str) -> Option<Self> {
        let base = url::Url::parse(&self.0.to_string()).ok()?;
        Self::parse(base.join(location).ok()?.as_str())
    }

    /// The value of the `Host` header.
    pub(crate) fn authority(&self) -> &str {
        self.0.authority().map_or("", |value| value.as_str())
    }

    /// The path and the query.
    pub(crate) fn target(&self) -> String {
        match self.0.query() {
            Some(query) => format!("{}?{query}", self.0.path()),
            None => self.0.path().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(url: Option<Url>) -> Option<String> {
        url.map(|url| format!("{} {}", url.address(), url.target()))
    }

    #[test]
    fn a_url_has_a_known_scheme_a_host_and_no_user() {
        for (text, expected) in [
            ("https://idp", Some("idp:443 /")),
            ("http://[::1]:8080/a?b=c#d", Some("[::1]:8080 /a?b=c")),
            ("http://idp?b", Some("idp:80 /?b")),
            ("https://idp:pass@idp/", None),
            ("https://user@idp/", None),
            ("https://idp:70000/", None),
            ("ftp://idp/", None),
            ("idp/keys", None),
        ] {
            assert_eq!(parts(Url::parse(text)).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_location_may_be_relative() {
        let base = Url::parse("https://idp:8443/a/b?c").unwrap();
        for (location, expected) in [
            ("http://other/keys", Some("other:80 /keys")),
            ("//other/keys", Some("other:443 /keys")),
            (
                "/keys?next=https://x",
                Some("idp:8443 /keys?next=https://x"),
            ),
            ("keys/", Some("idp:8443 /a/keys/")),
            ("?d", Some("idp:8443 /a/b?d")),
            ("file:///keys", None),
        ] {
            assert_eq!(parts(base.join(location)).as_deref(), expected);
        }
    }
}
