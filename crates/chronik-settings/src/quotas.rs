//! The settings of client quotas and connection limits: their rows in the settings table, and their typed values.

use std::time::Duration;

use chronik_controller::broker_config::check_per_ip_limits;

use crate::reader::Reader;
use crate::setting::{InvalidSetting, Kind, Setting, plain};

pub(crate) const CONNECTIONS: &str = "max.connections";
pub(crate) const CREATION_RATE: &str = "max.connection.creation.rate";
pub(crate) const PER_IP: &str = "max.connections.per.ip";
pub(crate) const OVERRIDES: &str = "max.connections.per.ip.overrides";

pub(crate) const UNLIMITED: &str = "2147483647";
const LIMIT: Kind = Kind::Int(0, i32::MAX as i64);
const SAMPLES: Kind = Kind::Int(1, 1000);
const SECONDS: Kind = Kind::Int(1, 3600);

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        CONNECTIONS,
        UNLIMITED,
        LIMIT,
        "Maximum number of client connections of a node; further clients wait. With the prefix listener.name.NAME. \
         it is a further limit for one listener.",
    ),
    plain(
        CREATION_RATE,
        UNLIMITED,
        LIMIT,
        "Maximum number of new client connections per second; beyond it, each is delayed by up to a second. With the \
         prefix listener.name.NAME. it is a further limit for one listener.",
    ),
    plain(
        PER_IP,
        UNLIMITED,
        LIMIT,
        "Maximum number of client connections from one IP address; further ones are closed. 0 admits only the \
         addresses in max.connections.per.ip.overrides.",
    ),
    plain(
        OVERRIDES,
        "",
        Kind::Text,
        "Comma-separated ADDRESS:COUNT pairs that replace max.connections.per.ip for single IP addresses.",
    ),
    plain(
        "quota.window.num",
        "11",
        SAMPLES,
        "Number of samples for client quotas.",
    ),
    plain(
        "quota.window.size.seconds",
        "1",
        SECONDS,
        "Length of a sample for client quotas, in seconds.",
    ),
    plain(
        "controller.quota.window.num",
        "11",
        SAMPLES,
        "Number of samples for controller mutation quotas.",
    ),
    plain(
        "controller.quota.window.size.seconds",
        "1",
        SECONDS,
        "Length of a sample for controller mutation quotas, in seconds.",
    ),
];

/// The periods over which quotas are measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaWindows {
    /// `quota.window.*`
    pub rates: Window,
    /// `controller.quota.window.*`
    pub mutations: Window,
}

/// A number of samples of equal length.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    /// The number of samples, at least 1.
    pub samples: u32,
    /// The length of one sample, at least a second.
    pub sample: Duration,
}

impl Window {
    pub fn length(self) -> Duration {
        self.sample * self.samples
    }
}

impl Reader<'_> {
    /// Reads the quota windows, and also validates the connection limits per address.
    pub(crate) fn quota_windows(&self) -> Result<QuotaWindows, InvalidSetting> {
        check_per_ip_limits(self.text(PER_IP), self.text(OVERRIDES))
            .map_err(|(name, why)| self.invalid(name, &why))?;
        let window = |prefix: &str| -> Result<Window, InvalidSetting> {
            Ok(Window {
                samples: self.parsed(&format!("{prefix}.num"))?,
                sample: Duration::from_secs(self.parsed(&format!("{prefix}.size.seconds"))?),
            })
        };
        Ok(QuotaWindows {
            rates: window("quota.window")?,
            mutations: window("controller.quota.window")?,
        })
    }
}
