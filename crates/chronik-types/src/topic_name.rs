//! A topic's name, validated once where it enters the system (Kafka: `Topic.validate`).

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The internal topic that stores the state of consumer groups.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";

/// 1 to 249 characters of `[a-zA-Z0-9._-]`, neither `.` nor `..`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicName(Arc<str>);

/// Why a text is not a valid topic name. The messages match Kafka's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InvalidTopicName {
    /// The empty string.
    Empty,
    /// `.` or `..`.
    Dots(String),
    /// More than 249 characters.
    TooLong(String),
    /// A character outside `[a-zA-Z0-9._-]`.
    Characters(String),
}

impl fmt::Display for InvalidTopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("Topic name is invalid: the empty string is not allowed"),
            Self::Dots(name) => {
                write!(f, "Topic name is invalid: '{name}' is not allowed")
            }
            Self::TooLong(name) => write!(
                f,
                "Topic name is invalid: the length of '{name}' is longer than the max allowed length {}",
                TopicName::MAX_LENGTH
            ),
            Self::Characters(name) => write!(
                f,
                "Topic name is invalid: '{name}' contains one or more characters other than ASCII alphanumerics, \
                 '.', '_' and '-'"
            ),
        }
    }
}

impl std::error::Error for InvalidTopicName {}

impl TopicName {
    /// The maximum length of a name in characters, chosen so that a directory name with the `-partition` suffix still
    /// fits.
    pub const MAX_LENGTH: usize = 249;

    /// Whether a name may contain this character.
    pub const fn is_legal_char(c: char) -> bool {
        c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-')
    }

    /// Checks and wraps a name.
    pub fn new(name: &str) -> Result<Self, InvalidTopicName> {
        if name.is_empty() {
            Err(InvalidTopicName::Empty)
        } else if name == "." || name == ".." {
            Err(InvalidTopicName::Dots(name.to_owned()))
        } else if name.len() > Self::MAX_LENGTH {
            Err(InvalidTopicName::TooLong(name.to_owned()))
        } else if !name.chars().all(Self::is_legal_char) {
            Err(InvalidTopicName::Characters(name.to_owned()))
        } else {
            Ok(Self(name.into()))
        }
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// This name with a suffix of up to 40 legal characters. A name of more than 200 characters is cut to that length.
    #[must_use]
    pub fn with_suffix(&self, suffix: &str) -> Self {
        let kept = &self.0[..self.0.len().min(200)];
        Self::new(&format!("{kept}{suffix}")).expect("the suffix is short and legal")
    }

    /// The key for detecting name collisions. Metric names treat `.` and `_` as the same, so two names that differ only
    /// in those characters collide.
    pub fn collision_key(&self) -> String {
        self.0.replace('.', "_")
    }

    /// Whether Kafka calls the topic internal.
    pub fn is_internal(&self) -> bool {
        matches!(
            self.as_str(),
            CONSUMER_OFFSETS | "__transaction_state" | "__share_group_state"
        )
    }
}

impl Borrow<str> for TopicName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TopicName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl FromStr for TopicName {
    type Err = InvalidTopicName;

    fn from_str(name: &str) -> Result<Self, InvalidTopicName> {
        Self::new(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_refused_as_kafka_refuses_them() {
        assert!(TopicName::new("orders.v1_eu-west").is_ok());
        assert!(TopicName::new(&"a".repeat(249)).is_ok());
        assert_eq!(TopicName::new(""), Err(InvalidTopicName::Empty));
        assert!(matches!(
            TopicName::new(".."),
            Err(InvalidTopicName::Dots(_))
        ));
        assert!(matches!(
            TopicName::new(&"a".repeat(250)),
            Err(InvalidTopicName::TooLong(_))
        ));
        assert!(matches!(
            TopicName::new("a b"),
            Err(InvalidTopicName::Characters(_))
        ));
    }
}
