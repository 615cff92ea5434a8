//! The URL of a request.

use hyper::Uri;

/// An `http` or `https` URL without a user. It has no `Display`, because its query may hold a secret.
#[derive(Clone)]
pub struct Url(Uri);

impl Url {
    /// `None` for other URLs and for invalid text.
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

    /// A name, or an IP address without brackets.
    pub fn host(&self) -> &str {
        self.0.host().unwrap_or_default().trim_matches(['[', ']'])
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
}
