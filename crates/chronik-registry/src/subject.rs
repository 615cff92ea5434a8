//! Names of subjects, contexts and versions.
//!
//! `:.name:subject` is a subject in the context `.name`. The default context is `.`, and its subjects
//! are written without a prefix. Printing a subject and parsing it again gives the same subject.

use std::fmt;
use std::sync::Arc;

use crate::error::{Code, Error};

pub(crate) const DEFAULT_CONTEXT: &str = ".";

/// The context whose settings apply to all others. It holds no schemas.
pub(crate) const GLOBAL_CONTEXT: &str = ".__GLOBAL";

/// A subject prefix that selects subjects in all contexts.
pub(crate) const WILDCARD: &str = ":*:";

pub(crate) const SUBJECT_BYTES_MAX: usize = 4096;

/// A subject or, with an empty name, a whole context.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    /// Starts with a dot and contains no colon.
    pub(crate) context: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl Subject {
    pub(crate) fn new(context: &str, name: &str) -> Self {
        Self {
            context: context.into(),
            name: name.into(),
        }
    }

    pub(crate) fn parse(text: &str) -> Self {
        Self::parse_in(DEFAULT_CONTEXT, text)
    }

    /// Parses a subject. If `text` names no context, the subject is in `context`.
    pub(crate) fn parse_in(context: &str, text: &str) -> Self {
        if !text.starts_with(":.") {
            return Self::new(context, text);
        }
        let text = text.trim_start_matches(":.:");
        if !text.starts_with(":.") {
            return Self::new(DEFAULT_CONTEXT, text);
        }
        let text = &text[1..];
        let (context, name) = text.split_once(':').unwrap_or((text, ""));
        Self::new(context, name)
    }

    pub(crate) fn is_context(&self) -> bool {
        self.name.is_empty()
    }

    pub(crate) fn is_in_default_context(&self) -> bool {
        &*self.context == DEFAULT_CONTEXT
    }

    /// Whether this is the default context as a whole. The REST API calls the settings of this scope the global
    /// settings.
    pub(crate) fn is_top_level(&self) -> bool {
        self.is_context() && self.is_in_default_context()
    }

    pub(crate) fn whole_context(&self) -> Self {
        Self::new(&self.context, "")
    }

    /// Whether `other` is this subject, or a subject of this context.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.context == other.context && (self.is_context() || self.name == other.name)
    }

    /// The topic whose ACLs apply to this subject.
    pub(crate) fn topic(&self) -> &str {
        let name = &*self.name;
        let topic = name.strip_suffix("-value");
        let topic = topic.or_else(|| name.strip_suffix("-key"));
        topic.filter(|topic| !topic.is_empty()).unwrap_or(name)
    }

    pub(crate) fn at(&self, version: i32) -> VersionKey {
        VersionKey {
            subject: self.clone(),
            version,
        }
    }

    /// Checks a name that is about to be stored.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let mut characters = self.context.chars().chain(self.name.chars());
        let problem = if self.context.len() + self.name.len() > SUBJECT_BYTES_MAX {
            format!("it is longer than {SUBJECT_BYTES_MAX} bytes")
        } else if characters.any(char::is_control) {
            "it contains a control character".to_owned()
        } else if matches!(&*self.name, "__GLOBAL" | "__EMPTY") || self.name.starts_with(WILDCARD) {
            format!("'{}' is reserved", self.name)
        } else {
            return Ok(());
        };
        Err(Code::InvalidSubject.with(format!("The subject is not valid: {problem}.")))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_in_default_context() {
            write!(f, ":{}:", self.context)?;
        }
        f.write_str(&self.name)
    }
}

/// One version of one subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VersionKey {
    pub(crate) subject: Subject,
    pub(crate) version: i32,
}

impl fmt::Display for VersionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} of subject '{}'", self.version, self.subject)
    }
}
