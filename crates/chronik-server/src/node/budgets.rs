//! How a node's memory for clients is shared out.

use crate::resources::memory_budget::Budget;
use crate::settings::NodeConfig;

/// What may be held for clients, by what for.
pub(super) struct Budgets {
    pub(super) requests: Budget,
    pub(super) replies: Budget,
    /// Large enough, by default, for 5,000 connections and what they leave unread.
    pub(super) connections: Budget,
    /// For decompression and compression.
    pub(super) codec_bytes: usize,
    /// As much again as all of these: what groups have committed stays.
    pub(super) groups: usize,
}

/// Of sixteen parts requests have six, codecs two, replies five, connections three.
pub(super) fn budgets(config: &NodeConfig) -> Budgets {
    let total = config.memory_budget();
    let part = total / 16;
    Budgets {
        requests: Budget::new(part * 6),
        replies: Budget::new(part * 5),
        connections: Budget::new((part * 3).max(1 << 20)),
        codec_bytes: part * 2,
        groups: total,
    }
}
