//! Collects the values that a starting node has derived or capped, for DescribeConfigs.

use chronik_io::fs::Space;
use chronik_log::LogManagerOptions;
use chronik_settings::in_force::Adjustments;
use chronik_settings::{Endpoint, NodeConfig, SessionTiming};

use crate::resources::client_budgets::ClientBudgets;
use crate::resources::cold_read_throttle::ColdReadThrottle;
use crate::resources::disk_space::reserve_of;

/// The parts of a node that hold derived values.
pub(super) struct Derived<'a> {
    pub(super) budgets: &'a ClientBudgets,
    pub(super) cold_reads: &'a ColdReadThrottle,
    pub(super) logs: &'a LogManagerOptions,
    pub(super) space: Option<Space>,
    pub(super) sessions: SessionTiming,
    pub(super) internal: Option<&'a Endpoint>,
}

impl Derived<'_> {
    pub(super) fn adjustments(&self, config: &NodeConfig) -> Adjustments {
        let Self { budgets, logs, .. } = self;
        let request_bytes = config
            .request_bytes_max
            .min(budgets.requests.frame_bytes_max());
        let fetch_bytes = config.fetch_bytes_max.min(budgets.fetch_bytes_max());
        let timeout = self.sessions.timeout;
        let interval = self.sessions.heartbeat_interval;
        let cold_rate = self.cold_reads.rate().unwrap_or(0);
        let mut values = vec![
            (
                "broker.heartbeat.interval.ms",
                interval.as_millis().to_string(),
            ),
            ("broker.id", config.node_id.to_string()),
            ("broker.session.timeout.ms", timeout.as_millis().to_string()),
            // The setting is twice `checkpoint_bytes`, because a checkpoint starts when half of the configured maximum
            // is reached.
            (
                "chronik.checkpoint.max.bytes",
                (logs.checkpoint_bytes * 2).to_string(),
            ),
            (
                "chronik.journal.burst.bytes",
                logs.burst_bytes.unwrap_or(0).to_string(),
            ),
            (
                "chronik.journal.file.bytes",
                logs.journal_file_bytes.to_string(),
            ),
            (
                "chronik.memory.budget.bytes",
                config.memory_budget().to_string(),
            ),
            ("chronik.old.reads.bytes.per.second", cold_rate.to_string()),
            ("fetch.max.bytes", fetch_bytes.to_string()),
            ("socket.request.max.bytes", request_bytes.to_string()),
        ];
        let reserve = self
            .space
            .map(|space| reserve_of(config.disk_reserve_bytes, space));
        values.extend(reserve.map(|bytes| ("chronik.disk.reserve.bytes", bytes.to_string())));
        let advertised = self.internal.map(Endpoint::address);
        values.extend(advertised.map(|address| ("chronik.internal.advertised.listener", address)));
        let bound = self
            .internal
            .and(config.internal.as_ref())
            .map(Endpoint::address);
        values.extend(bound.map(|address| ("chronik.internal.listener", address)));
        Adjustments {
            values: values.into_iter().collect(),
            segment_bytes_max: Some(logs.segment_bytes_max),
        }
    }
}
