//! How a node's memory for clients is shared out.

use chronik_io::Env;
use chronik_settings::NodeConfig;

use crate::resources::client_budgets::ClientBudgets;
use crate::resources::memory_budget::{Budget, CONNECTION_BYTES};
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

/// Of sixteen parts requests have six, codecs two, replies five, connections three.
pub(super) fn budgets(env: &Env, config: &NodeConfig) -> Budgets {
    let total = config.memory_budget();
    let part = total / 16;
    let connections = Budget::new((part * 3).max(1 << 20));
    let spare = match config.memory_budget_bytes {
        Some(_) => 0,
        None => spare_connection_bytes(chronik_io::memory_bytes(), chronik_io::open_files_max()),
    };
    Budgets {
        clients: ClientBudgets {
            requests: RequestBudget::new(env.clone(), part * 6),
            replies: Budget::new(part * 5),
            connection_slots: match spare > connections.total() {
                true => Budget::new(spare),
                false => connections.clone(),
            },
            connections,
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

/// A sixteenth of the memory above the first GiB, which the default budget is sized for. A quarter of
/// the file descriptors stays free for the logs.
fn spare_connection_bytes(memory: Option<u64>, open_files_max: usize) -> usize {
    let spare = memory.unwrap_or(0).saturating_sub(1 << 30) / 16;
    let by_descriptors = (open_files_max / 4 * 3).saturating_mul(CONNECTION_BYTES);
    usize::try_from(spare).map_or(by_descriptors, |spare| spare.min(by_descriptors))
}

/// For the producer state of all logs: as much as for transactional ids.
pub(super) fn producer_bytes(config: &NodeConfig) -> usize {
    config.memory_budget() / 2
}

/// The share of the codecs, which the logs manage.
pub(super) fn codec_bytes(config: &NodeConfig) -> usize {
    config.memory_budget() / 16 * 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_connections_follows_the_memory_and_the_descriptor_limit() {
        let machines = [(1, usize::MAX), (4, usize::MAX), (64, 20_000)];
        let counts = machines.map(|(gib, descriptors): (u64, usize)| {
            spare_connection_bytes(Some(gib << 30), descriptors) / CONNECTION_BYTES
        });
        assert_eq!(counts, [0, 24_576, 15_000]);
    }
}
