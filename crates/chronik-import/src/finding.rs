//! A finding: something that the operator of a migration should know.

use std::fmt;

use chronik_types::words::some_of;

/// A finding about some topics, users, groups or settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The category: `topics`, `settings`, `brokers`, `groups`, `disk`, `rights`, `users` or `features`.
    pub kind: &'static str,
    /// Whether the migration cannot succeed until the problem is fixed.
    pub is_blocker: bool,
    /// The message. It is printed with `names` after it.
    pub text: String,
    /// The names of the objects that the finding applies to; may be empty.
    pub names: Vec<String>,
}

impl Finding {
    /// Creates a finding without names.
    pub(crate) fn plain(kind: &'static str, text: impl Into<String>) -> Self {
        Self {
            kind,
            is_blocker: false,
            text: text.into(),
            names: Vec::new(),
        }
    }

    /// Creates a finding that does not block, or returns `None` if `names` is empty.
    pub(crate) fn note(
        kind: &'static str,
        text: impl Into<String>,
        names: impl IntoIterator<Item = impl ToString>,
    ) -> Option<Self> {
        let names: Vec<_> = names.into_iter().map(|name| name.to_string()).collect();
        (!names.is_empty()).then(|| Self {
            names,
            ..Self::plain(kind, text)
        })
    }

    pub(crate) fn blocking(self) -> Self {
        Self {
            is_blocker: true,
            ..self
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.names.is_empty() {
            f.write_str(&self.text)
        } else {
            write!(f, "{}: {}", self.text, some_of(&self.names))
        }
    }
}
