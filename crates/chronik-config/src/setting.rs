//! One setting, and the functions with which a row describes it.

use chronik_types::ChronikVersion;

use crate::kind::{ConfigType, Kind};

/// A setting, as it appears in one scope.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Setting {
    /// Kafka's name where Kafka has one, else `chronik.…`.
    pub name: &'static str,
    /// For a topic or a group, the broker configuration that gives it its default.
    pub broker_synonym: Option<&'static str>,
    /// What the text must look like.
    pub kind: Kind,
    /// The type that DescribeConfigs reports.
    pub config_type: ConfigType,
    /// The default as text. Empty means that the setting is unset, or that it is computed at startup, as `doc`
    /// describes after "Default: ".
    pub default: &'static str,
    /// The description of the setting, including its unit.
    pub doc: &'static str,
    /// The title under which the reference lists it.
    pub subject: &'static str,
    /// The flag of `chronik start` without dashes, if it has one.
    pub flag: Option<&'static str>,
    /// The placeholder for the value in `--help`.
    pub value_name: &'static str,
    /// When Kafka lets a running broker change it.
    pub mode: UpdateMode,
    /// Whether and when it takes effect.
    pub effect: Effect,
    /// Whether changing it on a running cluster can delete data.
    pub hazard: Hazard,
    /// The level of `chronik.version` from which a topic may have it.
    pub level: ChronikVersion,
    /// Which topics report it.
    pub listing: Listing,
    /// Whether only the cluster stores it, so that a node's own configuration cannot have it.
    pub is_cluster_only: bool,
    pub(crate) is_null_on_brokers: bool,
    pub(crate) is_unset_on_nodes: bool,
}

impl Setting {
    /// Validates a value. The error is Kafka's message.
    pub fn check(&self, value: &str) -> Result<(), String> {
        self.check_as(self.name, value)
    }

    /// Like [`Self::check`], for a name with a listener's prefix.
    pub fn check_as(&self, name: &str, value: &str) -> Result<(), String> {
        self.kind.check(self.config_type, name, value)
    }

    /// Whether its value is never shown.
    pub fn is_sensitive(&self) -> bool {
        self.config_type == ConfigType::Password
    }

    /// The default that a broker reports.
    pub fn broker_default(&self) -> Option<&'static str> {
        (!self.is_null_on_brokers).then_some(self.default)
    }

    /// The environment variable: `CHRONIK_` and the name with dots and dashes as underscores.
    pub fn variable(&self) -> String {
        let name = self.name.strip_prefix("chronik.").unwrap_or(self.name);
        format!("CHRONIK_{}", name.replace(['.', '-'], "_").to_uppercase())
    }

    pub(crate) const fn new(kind: Kind, config_type: ConfigType) -> Self {
        Self {
            name: "",
            broker_synonym: None,
            kind,
            config_type,
            default: "",
            doc: "",
            subject: "",
            flag: None,
            value_name: "VALUE",
            mode: UpdateMode::ReadOnly,
            effect: Effect::AtStart,
            hazard: Hazard::Keeps,
            level: ChronikVersion::Baseline,
            listing: Listing::Always,
            is_cluster_only: false,
            is_null_on_brokers: true,
            is_unset_on_nodes: false,
        }
    }

    pub(crate) const fn default(self, default: &'static str) -> Self {
        Self {
            default,
            is_null_on_brokers: false,
            ..self
        }
    }

    pub(crate) const fn doc(self, doc: &'static str) -> Self {
        Self { doc, ..self }
    }

    pub(crate) const fn flag(self, flag: &'static str, value_name: &'static str) -> Self {
        Self {
            flag: Some(flag),
            value_name,
            ..self
        }
    }

    pub(crate) const fn reported_as(self, config_type: ConfigType) -> Self {
        Self {
            config_type,
            ..self
        }
    }

    /// A running cluster can change the value of its nodes.
    pub(crate) const fn live(self) -> Self {
        Self {
            mode: UpdateMode::ClusterWide,
            effect: Effect::Dynamic,
            ..self
        }
    }

    pub(crate) const fn mode(self, mode: UpdateMode) -> Self {
        Self { mode, ..self }
    }

    pub(crate) const fn cluster_only(self) -> Self {
        Self {
            is_cluster_only: true,
            ..self
        }
    }

    pub(crate) const fn can_delete(self) -> Self {
        Self {
            hazard: Hazard::CanDelete,
            ..self
        }
    }

    pub(crate) const fn needs(self, level: ChronikVersion) -> Self {
        Self { level, ..self }
    }

    pub(crate) const fn listed(self, listing: Listing) -> Self {
        Self { listing, ..self }
    }

    /// Names a broker synonym that is not part of this row, because it has other bounds or no effect.
    pub(crate) const fn inherits(self, name: &'static str) -> Self {
        Self {
            broker_synonym: Some(name),
            ..self
        }
    }

    pub(crate) const fn without_effect(self, reason: &'static str) -> Self {
        Self {
            effect: Effect::None(reason),
            ..self
        }
    }

    /// Follows Kafka where it reports null despite a default, or an empty text instead of null.
    pub(crate) const fn null_on_brokers(self, is_null_on_brokers: bool) -> Self {
        Self {
            is_null_on_brokers,
            ..self
        }
    }

    /// The default is only what Kafka's clients see, so a node's own configuration shows none.
    pub(crate) const fn unset_on_nodes(self) -> Self {
        Self {
            is_unset_on_nodes: true,
            ..self
        }
    }
}

pub(crate) const fn int(min: i64, max: i64) -> Setting {
    let range = ConfigType::Int.range();
    let min = if min < *range.start() {
        *range.start()
    } else {
        min
    };
    let max = if max > *range.end() {
        *range.end()
    } else {
        max
    };
    Setting::new(Kind::Int(min, max), ConfigType::Int)
}

pub(crate) const fn long(min: i64, max: i64) -> Setting {
    Setting::new(Kind::Int(min, max), ConfigType::Long)
}

pub(crate) const fn double(min: i64, max: i64) -> Setting {
    Setting::new(Kind::Double(min, max), ConfigType::Double)
}

pub(crate) const fn choice(words: &'static str) -> Setting {
    Setting::new(Kind::Choice(words), ConfigType::String)
}

pub(crate) const fn list_of(words: &'static str) -> Setting {
    Setting::new(Kind::ListOf(words), ConfigType::List)
}

pub(crate) const fn text() -> Setting {
    Setting::new(Kind::Text, ConfigType::String)
}

pub(crate) const fn path() -> Setting {
    Setting::new(Kind::Path, ConfigType::String)
}

pub(crate) const fn boolean() -> Setting {
    Setting::new(Kind::Bool, ConfigType::Boolean)
}

pub(crate) const fn gzip_level() -> Setting {
    Setting::new(Kind::GzipLevel, ConfigType::Int)
}

pub(crate) const fn replicas() -> Setting {
    Setting::new(Kind::Replicas, ConfigType::List)
}

pub(crate) const fn endpoints() -> Setting {
    Setting::new(Kind::Endpoints, ConfigType::List)
}

pub(crate) const fn voters() -> Setting {
    Setting::new(Kind::Voters, ConfigType::List)
}

pub(crate) const fn secret() -> Setting {
    Setting::new(Kind::Secret, ConfigType::Password)
}

pub(crate) const fn password() -> Setting {
    Setting::new(Kind::Password, ConfigType::Password)
}

/// Which topics report a configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Listing {
    /// All topics.
    Always,
    /// Those that set it. It turns on or tunes an optional feature, so the console offers it.
    Feature,
    /// Those that set it. It is not meant for users.
    Internal,
}

/// When a configuration of a running broker can be changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpdateMode {
    /// Never.
    ReadOnly,
    /// For one broker at a time.
    PerBroker,
    /// Like [`Self::PerBroker`], but only with a listener prefix.
    PerListener,
    /// For one broker or for all.
    ClusterWide,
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

impl Effect {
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
