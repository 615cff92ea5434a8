//! Collects the values that a starting node has derived or capped, for DescribeConfigs.

use chronik_config::name;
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
                name::BROKER_HEARTBEAT_INTERVAL_MS,
                interval.as_millis().to_string(),
            ),
            ("broker.id", config.node_id.to_string()),
            (
                name::BROKER_SESSION_TIMEOUT_MS,
                timeout.as_millis().to_string(),
            ),
            // The setting is twice `checkpoint_bytes`, because a checkpoint starts when half of the configured maximum
            // is reached.
            (
                name::CHECKPOINT_MAX_BYTES,
                (logs.checkpoint_bytes * 2).to_string(),
            ),
            (
                name::JOURNAL_FILE_BYTES,
                logs.journal_file_bytes.to_string(),
            ),
            (
                name::MEMORY_BUDGET_BYTES,
                config.memory_budget().to_string(),
            ),
            (name::OLD_READS_BYTES_PER_SECOND, cold_rate.to_string()),
            (name::FETCH_MAX_BYTES, fetch_bytes.to_string()),
            (name::SOCKET_REQUEST_MAX_BYTES, request_bytes.to_string()),
        ];
        let reserve = self
            .space
            .map(|space| reserve_of(config.disk_reserve_bytes, space));
        values.extend(reserve.map(|bytes| (name::DISK_RESERVE_BYTES, bytes.to_string())));
        let advertised = self.internal.map(Endpoint::address);
        values.extend(advertised.map(|address| (name::INTERNAL_ADVERTISED_LISTENER, address)));
        let bound = self
            .internal
            .and(config.internal.as_ref())
            .map(Endpoint::address);
        values.extend(bound.map(|address| (name::INTERNAL_LISTENER, address)));
        Adjustments {
            values: values.into_iter().collect(),
            segment_bytes_max: Some(logs.segment_bytes_max),
        }
    }
}
