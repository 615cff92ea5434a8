//! Validates configuration values with Kafka's types, bounds and error messages.
//!
//! Out of scope: the lists of configurations (`topic_config`, `broker_config`, `group_config`), and the error code,
//! which depends on the resource type.

/// The name of Kafka's metadata log, which no client can create or configure as a topic.
pub(crate) const CLUSTER_METADATA: &str = "__cluster_metadata";
pub(crate) const MIN_ISR: &str = "min.insync.replicas";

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

    /// Parses Kafka's name of a type.
    pub(crate) fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Checks `value` against the type, and returns its number if the type is numeric. The error is Kafka's message.
    fn number(self, value: &str) -> Result<Option<f64>, String> {
        let not_a_number = || format!("Not a number of type {}", self.name());
        // The loss of precision is harmless. The result is only compared with small bounds, and an `i64` that a float
        // cannot hold exactly is far beyond them.
        #[expect(clippy::cast_precision_loss)]
        let whole = |min: i64, max: i64| match value.parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(Some(number as f64)),
            Ok(_) | Err(_) => Err(not_a_number()),
        };
        match self {
            Self::Short => whole(i16::MIN.into(), i16::MAX.into()),
            Self::Int => whole(i32::MIN.into(), i32::MAX.into()),
            Self::Long => whole(i64::MIN, i64::MAX),
            Self::Double => match value.parse::<f64>() {
                Ok(number) if !number.is_nan() => Ok(Some(number)),
                Ok(_) | Err(_) => Err(not_a_number()),
            },
            Self::Boolean if is_boolean(value) => Ok(None),
            Self::Boolean => Err("Expected value to be either true or false".to_owned()),
            Self::String | Self::List | Self::Class | Self::Password => Ok(None),
        }
    }
}

fn is_boolean(value: &str) -> bool {
    value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false")
}

/// The constraints on a value in addition to its type. Allowed words are separated by `|`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Bounds {
    Any,
    /// An inclusive range.
    Range(Option<f64>, Option<f64>),
    GzipLevel,
    OneOf(&'static str),
    /// A list of these words, which may be empty.
    ManyOf(&'static str),
    ThrottledReplicas,
}

/// Formats `Invalid value ... for configuration ...`, with which most of Kafka's validation errors begin.
pub(crate) fn invalid_value(name: &str, value: &str, why: &str) -> String {
    format!("Invalid value {value} for configuration {name}: {why}")
}

/// Validates a value. The error is Kafka's message.
pub(crate) fn check_value(
    name: &str,
    kind: ConfigType,
    bounds: Bounds,
    value: &str,
) -> Result<(), String> {
    let value = value.trim();
    let refuse = |why: &str| Err(invalid_value(name, value, why));
    let number = match kind.number(value) {
        Ok(number) => number,
        Err(why) => return refuse(&why),
    };
    match (bounds, number) {
        (Bounds::Range(Some(min), _), Some(n)) if n < min => {
            refuse(&format!("Value must be at least {min}"))
        }
        (Bounds::Range(_, Some(max)), Some(n)) if n > max => {
            refuse(&format!("Value must be no more than {max}"))
        }
        (Bounds::GzipLevel, Some(n)) if n != -1.0 && !(1.0..=9.0).contains(&n) => {
            refuse("Value must be between 1 and 9 or equal to -1")
        }
        (Bounds::OneOf(legal), _) if !has_word(legal, value) => refuse(&one_of(legal)),
        (Bounds::ManyOf(legal), _) => check_items(name, legal, value),
        (Bounds::ThrottledReplicas, _) if !throttled_replicas(value) => refuse(
            "must be the literal '*' or a list of replicas in the following format: \
             [partitionId]:[brokerId],[partitionId]:[brokerId],...",
        ),
        (
            Bounds::Any
            | Bounds::Range(..)
            | Bounds::GzipLevel
            | Bounds::OneOf(_)
            | Bounds::ThrottledReplicas,
            _,
        ) => Ok(()),
    }
}

fn has_word(legal: &str, value: &str) -> bool {
    legal.split('|').any(|word| word == value)
}

fn one_of(legal: &str) -> String {
    format!("String must be one of: {}", legal.replace('|', ", "))
}

/// Validates the items of a list. Duplicates are allowed, because Kafka counts them once.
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

/// Whether and how a configuration takes effect in Chronik.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// It takes effect at once, wherever it is set.
    Dynamic,
    /// It is read from the node's own settings at start-up.
    AtStart,
    /// It is accepted, stored and shown, but has no effect, for this reason.
    None(&'static str),
}

/// The reasons why configurations have no effect, by the keyword that the configuration tables use.
const REASONS: &[(&str, &str)] = &[
    (
        "certificates",
        "a changed key store is reloaded whatever names its certificate has",
    ),
    (
        "cluster",
        "replication and inter-broker requests use built-in sizes and timeouts",
    ),
    (
        "deletion",
        "deleted segment files are removed immediately, except that a file being sent to a client waits up to a minute",
    ),
    (
        "durability",
        "flushing (fsync) is controlled by chronik.durability",
    ),
    ("fixed", "this is not configurable in Chronik"),
    (
        "formation",
        "every node is both broker and controller; form a cluster with `chronik start --voters`",
    ),
    (
        "journal",
        "appends are synced through the journal, whose files are always preallocated",
    ),
    ("kerberos", "Kerberos (GSSAPI) is not supported"),
    ("log-dir-moves", "a node has a single log directory"),
    ("log-dirs", "use log.dirs"),
    ("lz4", "the lz4 compressor has a single level"),
    (
        "memory",
        "requests are limited by chronik.memory.budget.bytes",
    ),
    (
        "metrics",
        "metrics are served in Prometheus format at /metrics",
    ),
    ("node-id", "use node.id"),
    ("plugins", "Java plugins are not supported"),
    (
        "quorum",
        "the metadata quorum uses built-in limits, and timeouts derived from chronik.quorum.round.trip.max.ms",
    ),
    (
        "sasl",
        "a node is never a SASL client; nodes authenticate each other with the cluster secret",
    ),
    (
        "share",
        "share state is stored with its group in __consumer_offsets",
    ),
    ("shutdown", "controlled shutdown is always enabled"),
    (
        "sockets",
        "the operating system sizes socket buffers, and the listen backlog is fixed",
    ),
    (
        "threads",
        "all work shares one thread pool with a thread per CPU core",
    ),
    (
        "throttle",
        "replication throttles pace the traffic continuously, without sample windows",
    ),
    (
        "tiering",
        "tiered storage uses the backup of chronik.remote.url, without plugins or tasks of its own",
    ),
    ("tls", "it configures the TLS implementation of Java"),
    ("txn", "two-phase commit is not supported"),
    (
        "units",
        "use the equivalent setting in milliseconds (.ms); this form is an alias only in the settings that a node \
         starts with",
    ),
];

impl Effect {
    /// Parses a keyword of the configuration tables.
    pub(crate) fn by_word(word: &str) -> Option<Self> {
        match word {
            "dynamic" => Some(Self::Dynamic),
            "start" => Some(Self::AtStart),
            reason => REASONS
                .iter()
                .find(|(word, _)| *word == reason)
                .map(|(_, text)| Self::None(text)),
        }
    }

    /// The effect as a phrase for messages.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Dynamic => "takes effect immediately",
            Self::AtStart => "read from the node's configuration at startup",
            Self::None(reason) => reason,
        }
    }
}

/// Whether changing a setting can delete stored data. If it can, the command line and the console show a preview of the
/// change first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hazard {
    /// The change deletes no data. At most it changes how soon data is removed after it has expired under other
    /// settings.
    Keeps,
    /// The change can delete records, rows of a table, or a part of the backup.
    CanDelete,
}
