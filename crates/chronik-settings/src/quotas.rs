//! The settings of client quotas and connection limits.

use std::time::Duration;

use chronik_config::name;
use chronik_controller::broker_config::check_per_ip_limits;

use crate::reader::Reader;
use crate::setting::InvalidSetting;

pub(crate) const CONNECTIONS: &str = name::MAX_CONNECTIONS;
pub(crate) const CREATION_RATE: &str = name::MAX_CONNECTION_CREATION_RATE;
pub(crate) const PER_IP: &str = name::MAX_CONNECTIONS_PER_IP;
pub(crate) const OVERRIDES: &str = name::MAX_CONNECTIONS_PER_IP_OVERRIDES;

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
