//! The kinds of values, and their one validator. Its messages are Kafka's, because clients show them.

use crate::endpoint::parse_endpoints;
use crate::voters::parse_voters;

/// What a setting's text must look like. Words are separated by `|`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Any text, including the empty string.
    Text,
    /// A path.
    Path,
    /// `true` or `false`, in any case.
    Bool,
    /// An integer within these inclusive bounds.
    Int(i64, i64),
    /// A floating-point number within these inclusive bounds. The limits of `i64` stand for no bound.
    Double(i64, i64),
    /// 1 to 9, or -1.
    GzipLevel,
    /// One of these words.
    Choice(&'static str),
    /// A list of these words, which may be empty. Duplicates are allowed, because Kafka counts them once.
    ListOf(&'static str),
    /// `PARTITION:BROKER`, comma separated, or `*`.
    Replicas,
    /// `[NAME=]HOST:PORT` or `NAME://HOST:PORT`, comma separated.
    Endpoints,
    /// `ID@HOST:PORT`, comma separated.
    Voters,
    /// The cluster secret. It is never shown, not even in the error that rejects it.
    Secret,
    /// Any text, which is never shown.
    Password,
}

impl Kind {
    /// Whether values must not be shown.
    pub const fn is_sensitive(self) -> bool {
        matches!(self, Self::Secret | Self::Password)
    }

    /// Validates a value of the setting `name`. The errors for a node's addresses and secrets do not name the setting.
    pub(crate) fn check(
        self,
        config_type: ConfigType,
        name: &str,
        value: &str,
    ) -> Result<(), String> {
        let value = value.trim();
        let refuse = |why: &str| Err(invalid_value(name, value, why));
        let not_a_number = || {
            invalid_value(
                name,
                value,
                &format!("Not a number of type {}", config_type.name()),
            )
        };
        let whole = || {
            let number = value.parse::<i64>().ok();
            number
                .filter(|number| config_type.range().contains(number))
                .ok_or_else(not_a_number)
        };
        let within = |is_low: bool, is_high: bool, min: i64, max: i64| match (is_low, is_high) {
            (true, _) => refuse(&format!("Value must be at least {min}")),
            (_, true) => refuse(&format!("Value must be no more than {max}")),
            (false, false) => Ok(()),
        };
        match self {
            Self::Int(min, max) => {
                whole().and_then(|number| within(number < min, number > max, min, max))
            }
            Self::Double(min, max) => {
                let number = value.parse::<f64>().ok().filter(|number| !number.is_nan());
                let number = number.ok_or_else(not_a_number)?;
                #[expect(clippy::cast_precision_loss, reason = "the bounds are small")]
                let [low, high] = [min, max].map(|bound| bound as f64);
                within(
                    min > i64::MIN && number < low,
                    max < i64::MAX && number > high,
                    min,
                    max,
                )
            }
            Self::GzipLevel if !matches!(whole()?, -1 | 1..=9) => {
                refuse("Value must be between 1 and 9 or equal to -1")
            }
            Self::Bool if !has_word("true|false", &value.to_ascii_lowercase()) => {
                refuse("Expected value to be either true or false")
            }
            Self::Choice(legal) if !has_word(legal, value) => refuse(&one_of(legal)),
            Self::ListOf(legal) => check_items(name, legal, value),
            Self::Replicas if !throttled_replicas(value) => refuse(
                "must be the literal '*' or a list of replicas in the following format: \
                 [partitionId]:[brokerId],[partitionId]:[brokerId],...",
            ),
            Self::Endpoints => parse_endpoints(value)
                .map(drop)
                .map_err(|error| error.to_string()),
            Self::Voters => parse_voters(value).map(drop),
            Self::Secret => check_secret(value.as_bytes()),
            // Chronik does not resolve a config provider reference, so its guessable text would become the password.
            Self::Password if has_provider_reference(value) => {
                Err("config providers (${PROVIDER:...}) are not supported".to_owned())
            }
            Self::Text
            | Self::Path
            | Self::Bool
            | Self::GzipLevel
            | Self::Choice(_)
            | Self::Replicas
            | Self::Password => Ok(()),
        }
    }

    /// What a valid value is, for a message about a node's own configuration. `None` if the validator says it better.
    pub(crate) fn expectation(self) -> Option<String> {
        Some(match self {
            Self::Bool => "must be true or false".to_owned(),
            Self::Int(min, max) => format!("must be an integer from {min} to {max}"),
            Self::Double(min, max) if max < i64::MAX => {
                format!("must be a number from {min} to {max}")
            }
            Self::Choice(words) => format!("must be one of {}", words.replace('|', ", ")),
            _ => return None,
        })
    }
}

/// Kafka's configuration types.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigType {
    /// `true` or `false`.
    Boolean,
    /// Text.
    String,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// A comma-separated list.
    List,
    /// The name of a Java class.
    Class,
    /// A text that is never shown.
    Password,
}

impl ConfigType {
    const ALL: [Self; 9] = [
        Self::Boolean,
        Self::String,
        Self::Int,
        Self::Short,
        Self::Long,
        Self::Double,
        Self::List,
        Self::Class,
        Self::Password,
    ];

    /// Kafka's name of the type.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }

    /// The type's code in DescribeConfigs.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }

    /// The integers that the type holds.
    pub(crate) const fn range(self) -> std::ops::RangeInclusive<i64> {
        match self {
            Self::Short => i16::MIN as i64..=i16::MAX as i64,
            Self::Int => i32::MIN as i64..=i32::MAX as i64,
            _ => i64::MIN..=i64::MAX,
        }
    }

    /// Parses Kafka's name of a type.
    pub(crate) fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// Formats `Invalid value ... for configuration ...`, with which most of Kafka's validation errors begin.
pub fn invalid_value(name: &str, value: &str, why: &str) -> String {
    format!("Invalid value {value} for configuration {name}: {why}")
}

fn has_word(legal: &str, value: &str) -> bool {
    legal.split('|').any(|word| word == value)
}

fn one_of(legal: &str) -> String {
    format!("String must be one of: {}", legal.replace('|', ", "))
}

fn check_items(name: &str, legal: &str, value: &str) -> Result<(), String> {
    if value.is_empty() {
        return Ok(());
    }
    for item in value.split(',').map(str::trim) {
        if item.is_empty() {
            return Err(format!("Configuration '{name}' values must not be empty."));
        }
        if !has_word(legal, item) {
            return Err(invalid_value(name, item, &one_of(legal)));
        }
    }
    Ok(())
}

/// The items of a list value.
pub fn list(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

fn throttled_replicas(value: &str) -> bool {
    let pair = |item: &str| {
        item.split_once(':').is_some_and(|(partition, broker)| {
            partition.parse::<u32>().is_ok() && broker.parse::<u32>().is_ok()
        })
    };
    value == "*" || list(value).all(pair)
}

fn has_provider_reference(text: &str) -> bool {
    let mut references = text.split("${").skip(1);
    references.any(|rest| {
        rest.split_once('}')
            .is_some_and(|(inner, _)| inner.contains(':'))
    })
}

/// The minimum length of the cluster secret. Any client of the internal listener receives an HMAC made with the secret,
/// so a short secret could be found by an offline brute-force attack.
const SECRET_BYTES_MIN: usize = 16;

/// Validates the length of a cluster secret. The error never quotes the secret.
pub fn check_secret(text: &[u8]) -> Result<(), String> {
    match text.len() {
        0 | SECRET_BYTES_MIN.. => Ok(()),
        length => Err(format!(
            "is too short ({length} bytes, the minimum is {SECRET_BYTES_MIN}); generate one with `head -c 32 \
             /dev/urandom | base64`"
        )),
    }
}
