//! The identity of a client, and the security protocol of a listener.

mod groups;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

pub use self::groups::Groups;

const TABLE_WRITER: &str = "Chronik:tables";
const STARTUP_FILES: &str = "Chronik:apply";

/// A client's identity, in Kafka's form `TYPE:NAME`, such as `User:alice`. Cheap to clone.
///
/// A principal carries the groups from its login. Comparisons ignore the groups, so that a user stays the same when its
/// groups change. Any cache of authorization results must therefore compare [`Self::groups`] too.
#[derive(Clone, Debug)]
pub struct Principal {
    text: Arc<str>,
    groups: Groups,
}

impl Principal {
    /// The principal type that Kafka's authentication mechanisms produce.
    pub const USER_TYPE: &str = "User";
    /// The prefix of a principal that logged in through single sign-on.
    pub const OIDC_PREFIX: &str = "Oidc:";

    const fn new(text: Arc<str>) -> Self {
        Self {
            text,
            groups: Groups::None,
        }
    }

    /// The same principal as a member of these groups.
    #[must_use]
    pub fn with_groups(self, groups: Groups) -> Self {
        Self { groups, ..self }
    }

    /// The groups whose ACLs apply to this principal.
    pub const fn groups(&self) -> &Groups {
        &self.groups
    }

    /// `User:NAME`.
    pub fn user(name: &str) -> Self {
        Self::new(format!("{}:{name}", Self::USER_TYPE).into())
    }

    /// `Oidc:NAME`, a person's account at the OpenID Connect provider.
    pub fn oidc(name: &str) -> Self {
        Self::new(format!("{}{name}", Self::OIDC_PREFIX).into())
    }

    /// Whether this principal logged in through single sign-on. See [`Self::oidc`].
    pub fn is_oidc(&self) -> bool {
        self.text.starts_with(Self::OIDC_PREFIX)
    }

    /// `User:ANONYMOUS`, the principal of a client that has not authenticated.
    pub fn anonymous() -> Self {
        static ANONYMOUS: LazyLock<Principal> = LazyLock::new(|| Principal::user("ANONYMOUS"));
        ANONYMOUS.clone()
    }

    /// The principal with which nodes read topics and schemas for their tables. No login can produce a principal of
    /// this type.
    pub fn table_writer() -> Self {
        Self::new(TABLE_WRITER.into())
    }

    /// See [`Self::table_writer`].
    pub fn is_table_writer(&self) -> bool {
        self.as_str() == TABLE_WRITER
    }

    /// The super user that a node acts as when it applies the files of `chronik.apply`. No login can produce a
    /// principal of this type.
    pub fn startup_files() -> Self {
        Self::new(STARTUP_FILES.into())
    }

    /// See [`Self::startup_files`].
    pub fn is_startup_files(&self) -> bool {
        self.as_str() == STARTUP_FILES
    }

    /// Reads `TYPE:NAME`. The name may contain colons. `None` if the text has no colon.
    pub fn parse(text: &str) -> Option<Self> {
        text.contains(':').then(|| Self::new(text.into()))
    }

    /// The part before the first colon.
    pub fn principal_type(&self) -> &str {
        self.text.split_once(':').map_or("", |(kind, _)| kind)
    }

    /// The part after the first colon.
    pub fn name(&self) -> &str {
        self.text.split_once(':').map_or("", |(_, name)| name)
    }

    /// `TYPE:NAME`. The name comes from a client and may contain control characters.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

// Groups are not compared, because ownership, quotas and re-authentication concern the user, whose groups can change.
impl PartialEq for Principal {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Principal {}

impl PartialOrd for Principal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Principal {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl Hash for Principal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Kafka's security protocols, with Kafka's ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[repr(i16)]
pub enum SecurityProtocol {
    /// No encryption and no authentication.
    #[default]
    Plaintext = 0,
    /// TLS, optionally with a client certificate.
    Ssl = 1,
    /// SASL without encryption.
    SaslPlaintext = 2,
    /// SASL over TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// Every protocol, by id.
    pub const ALL: [Self; 4] = [
        Self::Plaintext,
        Self::Ssl,
        Self::SaslPlaintext,
        Self::SaslSsl,
    ];

    /// Kafka's name, such as `SASL_SSL`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Reads Kafka's name, in any case.
    pub fn parse(name: &str) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// Whether connections start with a TLS handshake.
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients log in with SASL.
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One ACL, with the codes of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclBinding {
    /// The type of the resource.
    pub resource_type: i8,
    /// Literal or prefixed.
    pub pattern_type: i8,
    /// The resource's name or prefix.
    pub name: String,
    /// `TYPE:NAME`.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    /// The operation.
    pub operation: i8,
    /// Allow or deny.
    pub permission: i8,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_split_at_its_first_colon() {
        let principal = Principal::parse("User:urn:alice").unwrap();
        assert_eq!(principal, Principal::user("urn:alice"));
        assert_eq!(principal.principal_type(), "User");
        assert_eq!(principal.name(), "urn:alice");
        assert_eq!(Principal::parse("alice"), None);
    }

    #[test]
    fn a_security_protocol_is_read_in_any_case() {
        let read = SecurityProtocol::parse("sasl_SSL");
        assert_eq!(read, Some(SecurityProtocol::SaslSsl));
        assert_eq!(SecurityProtocol::parse("TLS"), None);
    }
}
