//! The source of a value, and the error for an invalid one.

use std::fmt;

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
