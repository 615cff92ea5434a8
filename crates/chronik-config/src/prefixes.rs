//! Setting names with Kafka's listener prefixes.
//!
//! ```text
//! listener.name.LISTENER.NAME              overrides NAME for one listener
//! listener.name.LISTENER.MECHANISM.NAME    overrides NAME for one SASL mechanism of a listener
//! ```
//! In a prefix, case does not matter, and `.`, `_` and `-` are equivalent, because the name of an
//! environment variable cannot distinguish them.

use crate::name;
use crate::setting::Setting;
use crate::tables::SETTINGS;

const PREFIX: &str = "listener.name.";
/// A setting may have a listener's prefix only if its name starts with one of these strings.
const PER_LISTENER: [&str; 7] = [
    "ssl.",
    "chronik.ssl.",
    "sasl.",
    name::PRINCIPAL_BUILDER_CLASS,
    name::CONNECTIONS_MAX_REAUTH_MS,
    name::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS,
    "max.connection",
];

impl Setting {
    /// Whether the setting may have the prefix `listener.name.LISTENER.`.
    pub fn is_per_listener(&self) -> bool {
        PER_LISTENER
            .iter()
            .any(|start| self.name.starts_with(start))
            && !self.name.contains(".per.ip")
    }

    /// Finds a setting in the table by its name, which may have a listener's prefix.
    pub fn find(name: &str) -> Option<&'static Self> {
        Self::by_name(name).or_else(|| Some(Self::split_prefixed(name)?.1))
    }

    /// Splits a prefixed name into the listener, with its mechanism if any, and the setting.
    pub fn split_prefixed(name: &str) -> Option<(&str, &'static Self)> {
        let rest = name.strip_prefix(PREFIX)?;
        let rows = SETTINGS.iter().filter(|row| row.is_per_listener());
        let splits = rows.filter_map(|row| {
            let scope = rest.strip_suffix(row.name)?.strip_suffix('.')?;
            Some((scope, row)).filter(|_| !scope.is_empty())
        });
        splits.max_by_key(|(_, row)| row.name.len())
    }

    /// Returns the canonical spelling of a listener's name in a prefix.
    pub fn scope(listener: &str) -> String {
        listener.to_ascii_lowercase().replace(['_', '-'], ".")
    }
}

/// Returns the canonical spelling of a prefixed name.
pub fn prefixed(scope: &str, name: &str) -> String {
    format!("{PREFIX}{}.{name}", Setting::scope(scope))
}
