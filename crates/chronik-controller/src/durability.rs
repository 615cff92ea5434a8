//! The two durability rules that the rest of the system uses: how many replicas must have a write, and whether they
//! must have it on disk.

use chronik_types::Durability;

/// How many in-sync replicas an acks=all write needs. `config` is `min.insync.replicas` if it was set explicitly, and
/// is capped at the replication factor. The default is 2 for a factor of 3 or more, and otherwise 1.
#[must_use]
pub fn effective_min_isr(config: Option<i32>, replication_factor: usize) -> usize {
    match config {
        Some(explicit) => usize::try_from(explicit)
            .unwrap_or(1)
            .clamp(1, replication_factor.max(1)),
        None if replication_factor >= 3 => 2,
        None => 1,
    }
}

/// A topic's durability: its own `chronik.durability`, else quorum-fsync if it has Kafka's `flush.messages=1`, else the
/// cluster's default.
pub(crate) fn topic_durability(
    own: Option<&str>,
    flush_messages: Option<&str>,
    cluster: Durability,
) -> Durability {
    // The values are trimmed, because validation also ignores surrounding white space.
    match own.map(|text| text.trim().parse()) {
        Some(Ok(durability)) => durability,
        _ if flush_messages.map(str::trim) == Some("1") => Durability::QuorumFsync,
        _ => cluster,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explicit_min_isr_is_capped_by_the_replication_factor() {
        assert_eq!(effective_min_isr(Some(2), 1), 1);
        assert_eq!(effective_min_isr(Some(2), 3), 2);
        assert_eq!(effective_min_isr(Some(5), 3), 3);
        assert_eq!(effective_min_isr(Some(1), 3), 1);
    }

    #[test]
    fn the_default_min_isr_is_2_from_replication_factor_3_and_otherwise_1() {
        assert_eq!(effective_min_isr(None, 1), 1);
        assert_eq!(effective_min_isr(None, 2), 1);
        assert_eq!(effective_min_isr(None, 3), 2);
        assert_eq!(effective_min_isr(None, 5), 2);
    }

    #[test]
    fn flush_messages_1_means_quorum_fsync_unless_the_topic_sets_its_durability() {
        let memory = Durability::QuorumMemory;
        assert_eq!(topic_durability(None, None, memory), memory);
        assert_eq!(
            topic_durability(None, Some("1"), memory),
            Durability::QuorumFsync
        );
        assert_eq!(
            topic_durability(Some("quorum-memory"), Some("1"), memory),
            memory
        );
    }
}
