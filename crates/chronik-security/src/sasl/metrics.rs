//! The counters of logins. No label value comes from a client.

use std::collections::BTreeMap;

use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use prometheus_client::metrics::MetricType;

/// The labels of a login.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Login {
    pub listener: String,
    pub mechanism: &'static str,
    pub result: &'static str,
    pub is_reauthentication: bool,
}

/// The counters of logins.
#[derive(Default)]
pub struct LoginMetrics {
    logins: Mutex<BTreeMap<Login, u64>>,
    ended: Mutex<BTreeMap<&'static str, u64>>,
}

impl LoginMetrics {
    pub fn count(&self, login: Login) {
        *self.logins.lock().entry(login).or_default() += 1;
    }

    /// Counts a connection that was closed because its session was `expired` or `revoked`.
    pub fn count_ended_session(&self, reason: &'static str) {
        *self.ended.lock().entry(reason).or_default() += 1;
    }

    pub fn add_metrics(&self, scrape: &mut Scrape) {
        let logins = self.logins.lock().clone();
        for (name, help, is_reauthentication) in [
            ("authentications", "SASL and HTTP logins.", false),
            ("reauthentications", "SASL re-authentications.", true),
        ] {
            let family = scrape.family(MetricType::Counter, name, help);
            for (login, count) in &logins {
                let labels = [
                    ("listener", login.listener.as_str()),
                    ("mechanism", login.mechanism),
                    ("result", login.result),
                ];
                if login.is_reauthentication == is_reauthentication {
                    family.add(&labels, *count);
                }
            }
        }
        let help = "Connections closed because their SASL session expired or was revoked.";
        let family = scrape.family(MetricType::Counter, "sasl_sessions_ended", help);
        for (reason, count) in self.ended.lock().iter() {
            family.add(&[("reason", reason)], *count);
        }
    }
}
