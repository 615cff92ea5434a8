//! Typed keys, which read a setting's value without a fallback at the caller.

use std::marker::PhantomData;
use std::time::Duration;

use crate::kind::{ConfigType, Kind};
use crate::setting::Setting;

/// A setting whose value is read as a `T`.
pub struct Key<T> {
    /// The setting's name.
    pub name: &'static str,
    default: &'static str,
    kind: Kind,
    config_type: ConfigType,
    value: PhantomData<T>,
}

impl<T: Value> Key<T> {
    pub(crate) const fn new(name: &'static str, setting: &Setting) -> Self {
        Self {
            name,
            default: setting.default,
            kind: setting.kind,
            config_type: setting.config_type,
            value: PhantomData,
        }
    }

    /// Returns the first of `texts` that is a `T`, or else the default. The bounds are not checked again, so that a
    /// value keeps its effect if a release narrows them.
    pub fn read<'a>(&self, texts: impl IntoIterator<Item = &'a str>) -> T {
        let found = texts.into_iter().find_map(|text| T::parse(text.trim()));
        found
            .or_else(|| T::parse(self.default))
            .expect("a test checks that the type holds the default")
    }

    /// Whether the validator accepts a text.
    pub fn is_valid(&self, text: &str) -> bool {
        self.kind.check(self.config_type, self.name, text).is_ok()
    }

    #[cfg(test)]
    pub(crate) fn assert_consistent(&self) {
        let mut texts = vec![self.default.to_owned()];
        if let Kind::Int(min, max) = self.kind {
            texts.extend([min, max].map(|bound| bound.to_string()));
        }
        for text in texts {
            assert!(T::parse(&text).is_some(), "{}: {text}", self.name);
            assert!(
                text.is_empty() || self.is_valid(&text),
                "{}: {text}",
                self.name
            );
        }
    }
}

/// A type in which settings are read.
pub trait Value: Sized {
    /// Parses a trimmed text.
    fn parse(text: &str) -> Option<Self>;
}

macro_rules! from_str {
    ($($type:ty),*) => {
        $(impl Value for $type {
            fn parse(text: &str) -> Option<Self> {
                text.parse().ok()
            }
        })*
    };
}

from_str!(String, f64, i16, i32, i64, u32, u64, usize);

impl Value for bool {
    fn parse(text: &str) -> Option<Self> {
        text.to_ascii_lowercase().parse().ok()
    }
}

/// A number of milliseconds.
impl Value for Duration {
    fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Self::from_millis)
    }
}

/// The value of a setting without a default.
impl<T: Value> Value for Option<T> {
    fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            Some(None)
        } else {
            T::parse(text).map(Some)
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::key;

    #[test]
    fn the_first_text_of_the_type_applies_and_else_the_default() {
        assert_eq!(key::MOVES_CONCURRENT_MAX.read(["-1", "x", " 7 ", "8"]), 7);
        assert_eq!(key::MOVES_CONCURRENT_MAX.read(["x"]), 32);
        assert!(key::AUTO_REBALANCE.read(["TRUE"]));
        assert_eq!(key::LEADER_REPLICATION_THROTTLED_RATE.read([]), None);
    }
}
