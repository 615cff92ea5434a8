//! How a node's memory for clients is shared out.

use chronik_io::Env;

use crate::resources::memory_budget::Budget;
use crate::resources::request_budget::RequestBudget;
use crate::settings::NodeConfig;

/// What may be held for clients, by what for.
pub(super) struct Budgets {
    pub(super) requests: RequestBudget,
    pub(super) replies: Budget,
    /// Large enough, by default, for 5,000 connections and what they leave unread.
    pub(super) connections: Budget,
    /// As much again as all of these: what groups have committed stays.
    pub(super) groups: usize,
}

/// Of sixteen parts requests have six, codecs two, replies five, connections three.
pub(super) fn budgets(env: &Env, config: &NodeConfig) -> Budgets {
    let total = config.memory_budget();
    let part = total / 16;
    Budgets {
        requests: RequestBudget::new(env.clone(), part * 6),
        replies: Budget::new(part * 5),
        connections: Budget::new((part * 3).max(1 << 20)),
        groups: total,
    }
}

/// The share of the codecs, which the logs manage.
pub(super) fn codec_bytes(config: &NodeConfig) -> usize {
    config.memory_budget() / 16 * 2
}
