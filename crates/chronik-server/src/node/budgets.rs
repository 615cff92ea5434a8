//! How a node's memory for clients is shared out.

use chronik_io::Env;
use chronik_io::task::TimeShare;
use chronik_settings::NodeConfig;

use crate::resources::client_budgets::ClientBudgets;
use crate::resources::connection_slots::ConnectionSlots;
use crate::resources::memory_budget::Budget;
use crate::resources::request_budget::RequestBudget;

/// What may be held for clients, by what for.
pub(super) struct Budgets {
    pub(super) clients: ClientBudgets,
    /// As much again as all of these: what groups have committed stays.
    pub(super) groups: usize,
    /// Half as much as the groups: transactional ids stay until they expire.
    pub(super) transactions: usize,
    /// A quarter as much as the groups: the latest metrics that clients have pushed.
    pub(super) client_metrics: usize,
    /// As much as the groups: the schema registry's state.
    pub(super) schemas: usize,
    /// An eighth as much: for validation, each of the cache, the codecs and the waiting requests.
    pub(super) validation: usize,
}

/// Of sixteen parts requests have six, codecs two, replies five, fetch sessions and unread responses three.
pub(super) fn budgets(env: &Env, config: &NodeConfig) -> Budgets {
    let total = config.memory_budget();
    let part = total / 16;
    let spare = config.spare_memory();
    Budgets {
        clients: ClientBudgets {
            requests: RequestBudget::new(env.clone(), part * 6),
            replies: Budget::new(part * 5),
            connection_slots: ConnectionSlots::new(
                total / 2 + spare / 16,
                chronik_io::open_files_max(),
            ),
            connections: Budget::new((part * 3 + spare / 64).max(1 << 20)),
            threads: TimeShare::default(),
            share_sessions: Budget::new(
                config
                    .group_protocols
                    .count("group.share.max.share.sessions"),
            ),
        },
        groups: total,
        transactions: total / 2,
        client_metrics: total / 4,
        schemas: total,
        validation: total / 8,
    }
}

/// For the producer state of all logs: as much as for transactional ids.
pub(super) fn producer_bytes(config: &NodeConfig) -> usize {
    config.memory_budget() / 2
}

/// The share of the codecs, which the logs manage.
pub(super) fn codec_bytes(config: &NodeConfig) -> usize {
    config.memory_budget() / 16 * 2
}
