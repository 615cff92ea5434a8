//! One row of the table of settings, with the types for its kind, for the source of its value, and for an invalid
//! value.

use std::fmt;

use crate::endpoint::parse_endpoints;
use crate::voters::check_voters;

/// What a setting's text must look like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Any text, including the empty string.
    Text,
    /// A path.
    Path,
    /// `true` or `false`.
    Bool,
    /// An integer within these inclusive bounds.
    Int(i64, i64),
    /// A number from 0 to 1.
    Ratio,
    /// Like [`Self::Int`], but it may also be empty.
    Optional(i64, i64),
    /// One of these words.
    Choice(&'static [&'static str]),
    /// `[NAME=]HOST:PORT` or `NAME://HOST:PORT`, comma separated.
    Endpoints,
    /// `ID@HOST:PORT`, comma separated.
    Voters,
    /// The cluster secret. It is never shown, not even in the error that rejects it.
    Secret,
    /// Any text, which is never shown. [`crate::NodeConfig::unmasked`] returns it.
    Password,
}

impl Kind {
    /// Kafka's name of the type, as DescribeConfigs and reference pages use it.
    pub const fn type_name(self) -> &'static str {
        match self {
            Self::Text | Self::Path | Self::Choice(_) => "string",
            Self::Bool => "boolean",
            Self::Ratio => "double",
            Self::Int(_, max) | Self::Optional(_, max) if max <= i32::MAX as i64 => "int",
            Self::Int(..) | Self::Optional(..) => "long",
            Self::Endpoints | Self::Voters => "list",
            Self::Secret | Self::Password => "password",
        }
    }

    /// Whether values must not be shown.
    pub const fn is_sensitive(self) -> bool {
        matches!(self, Self::Secret | Self::Password)
    }

    pub fn check(self, text: &str) -> Result<(), String> {
        match self {
            Self::Text | Self::Path => Ok(()),
            Self::Bool if matches!(text, "true" | "false") => Ok(()),
            Self::Bool => Err("must be true or false".to_owned()),
            Self::Optional(..) if text.is_empty() => Ok(()),
            Self::Int(min, max) | Self::Optional(min, max) => match text.parse::<i64>() {
                Ok(n) if (min..=max).contains(&n) => Ok(()),
                _ => Err(format!("must be an integer from {min} to {max}")),
            },
            Self::Ratio => match text.parse::<f64>() {
                Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(()),
                _ => Err("must be a number from 0 to 1".to_owned()),
            },
            Self::Choice(words) if words.contains(&text) => Ok(()),
            Self::Choice(words) => Err(format!("must be one of {}", words.join(", "))),
            Self::Endpoints => parse_endpoints(text)
                .map(drop)
                .map_err(|error| error.to_string()),
            Self::Voters => check_voters(text),
            Self::Secret => check_secret(text.trim().as_bytes()),
            // Reject a config provider reference. Chronik does not resolve it, so its guessable text would become the
            // password.
            Self::Password if has_provider_reference(text) => {
                Err("config providers (${PROVIDER:...}) are not supported".to_owned())
            }
            Self::Password => Ok(()),
        }
    }
}

fn has_provider_reference(text: &str) -> bool {
    let mut references = text.split("${").skip(1);
    references.any(|rest| {
        rest.split_once('}')
            .is_some_and(|(inner, _)| inner.contains(':'))
    })
}

/// One row of the table of settings.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Kafka's name where Kafka has one, else `chronik.…`.
    pub name: &'static str,
    /// The flag of `chronik start` without dashes, if it has one.
    pub flag: Option<&'static str>,
    /// The placeholder for the value in `--help`.
    pub value_name: &'static str,
    /// The default as text. Empty means that the setting is unset, or that it is computed at startup, as `doc`
    /// describes after "Default: ".
    pub default: &'static str,
    /// What the text must look like.
    pub kind: Kind,
    /// The description of the setting, including its unit.
    pub doc: &'static str,
}

impl Setting {
    /// The environment variable: `CHRONIK_` and the name with dots and dashes as underscores.
    pub fn variable(&self) -> String {
        let name = self.name.strip_prefix("chronik.").unwrap_or(self.name);
        format!("CHRONIK_{}", name.replace(['.', '-'], "_").to_uppercase())
    }
}

/// Where a value came from. A later variant takes precedence over an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Source {
    /// The default in the table of settings.
    Default,
    /// The configuration file.
    File,
    /// `KAFKA_*`, as in Kafka's container image.
    KafkaEnvironment,
    /// `CHRONIK_*`.
    Environment,
    /// The command line.
    Flag,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default",
            Self::File => "file",
            Self::KafkaEnvironment => "KAFKA_* variable",
            Self::Environment => "environment",
            Self::Flag => "command line",
        })
    }
}

/// A setting that cannot be used, with what to do about it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidSetting {
    /// The setting's name as it was written.
    pub name: String,
    /// The source that set the value.
    pub source: Source,
    /// What is wrong.
    pub problem: String,
}

impl fmt::Display for InvalidSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.name, self.source, self.problem)
    }
}

impl std::error::Error for InvalidSetting {}

pub(crate) const MIB: i64 = 1 << 20;

pub(crate) const fn flag(
    name: &'static str,
    flag: &'static str,
    value_name: &'static str,
    default: &'static str,
    kind: Kind,
    doc: &'static str,
) -> Setting {
    Setting {
        name,
        flag: Some(flag),
        value_name,
        default,
        kind,
        doc,
    }
}

pub(crate) const fn plain(
    name: &'static str,
    default: &'static str,
    kind: Kind,
    doc: &'static str,
) -> Setting {
    Setting {
        name,
        flag: None,
        value_name: "VALUE",
        default,
        kind,
        doc,
    }
}

/// The minimum length of the cluster secret. Any client of the internal listener receives an HMAC made with the secret,
/// so a short secret could be found by an offline brute-force attack.
const SECRET_BYTES_MIN: usize = 16;

/// Validates the length of a cluster secret. The error never quotes the secret.
pub(crate) fn check_secret(text: &[u8]) -> Result<(), String> {
    match text.len() {
        0 | SECRET_BYTES_MIN.. => Ok(()),
        length => Err(format!(
            "is too short ({length} bytes, the minimum is {SECRET_BYTES_MIN}); generate one with `head -c 32 \
             /dev/urandom | base64`"
        )),
    }
}
