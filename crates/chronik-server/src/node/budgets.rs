//! Divides a node's memory budget for clients into pools.

use chronik_config::name;
use chronik_io::Env;
use chronik_io::task::TimeShare;
use chronik_settings::NodeConfig;

use crate::resources::client_budgets::ClientBudgets;
use crate::resources::connection_slots::ConnectionSlots;
use crate::resources::memory_budget::Budget;
use crate::resources::request_budget::RequestBudget;

/// The memory limits for client requests and client state, by purpose.
pub(super) struct Budgets {
    pub(super) clients: ClientBudgets,
    /// The limit for group state. It is as large as the whole client budget, because committed offsets stay in memory.
    pub(super) groups: usize,
    /// The limit for transactional ids, which stay in memory until they expire. It is half of the group limit.
    pub(super) transactions: usize,
    /// The limit for the latest metrics that clients have pushed. It is a quarter of the group limit.
    pub(super) client_metrics: usize,
    /// The limit for the schema registry's state, equal to the group limit.
    pub(super) schemas: usize,
    /// The limit for schema validation, which is an eighth of the group limit. It applies separately to the validation
    /// cache, to the codecs and to the waiting requests.
    pub(super) validation: usize,
}

/// Divides the budget into sixteenths: six for requests, two for codecs, five for responses, and three for fetch
/// sessions and unread responses. Produce requests over HTTP get four more.
pub(super) fn budgets(env: &Env, config: &NodeConfig) -> Budgets {
    let total = config.memory_budget();
    let part = total / 16;
    let spare = config.spare_memory();
    Budgets {
        clients: ClientBudgets {
            requests: RequestBudget::new(env.clone(), part * 6),
            http_bodies: RequestBudget::new(env.clone(), part * 4),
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
                    .count(name::GROUP_SHARE_MAX_SHARE_SESSIONS),
            ),
        },
        groups: total,
        transactions: total / 2,
        client_metrics: total / 4,
        schemas: total,
        validation: total / 8,
    }
}

/// The limit for the producer state of all logs, equal to the limit for transactional ids.
pub(super) fn producer_bytes(config: &NodeConfig) -> usize {
    config.memory_budget() / 2
}

/// The part of the budget for compression codecs, which the logs manage.
pub(super) fn codec_bytes(config: &NodeConfig) -> usize {
    config.memory_budget() / 16 * 2
}
