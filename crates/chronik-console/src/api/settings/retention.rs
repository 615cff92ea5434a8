//! Which changes of a topic's settings delete records that it would have kept. No I/O.

use std::time::Duration;

use chronik_controller::registry_topic::is_true;
use chronik_controller::tiering;
use chronik_controller::topic_config::list;

/// The settings that decide which records a topic keeps. A limit of `None` is unlimited.
pub(super) struct Retention {
    ms: Option<u64>,
    bytes: Option<u64>,
    is_compacted: bool,
    is_tiered: bool,
    tombstone_ms: Option<u64>,
    compaction_lag_ms: Option<u64>,
}

/// Why a change deletes records. Of two causes of one kind, the lesser deletes more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Cause {
    /// Tiered storage is turned off, which deletes the evicted records.
    Untiered,
    /// The records that are older than this.
    Age(Duration),
    /// The records beyond this size of a partition.
    Size(u64),
    /// Compaction begins, or removes records sooner.
    Compaction,
}

impl Retention {
    pub(super) const NAMES: [&'static str; 6] = [
        "cleanup.policy",
        "delete.retention.ms",
        "min.compaction.lag.ms",
        tiering::ENABLED,
        "retention.bytes",
        "retention.ms",
    ];

    pub(super) fn read(value: impl Fn(&'static str) -> Option<String>) -> Self {
        let policy = value("cleanup.policy").unwrap_or_default();
        let has_policy = |wanted| list(&policy).any(|item| item == wanted);
        let limit = |name| value(name)?.trim().parse().ok();
        let is_tiered = value(tiering::ENABLED).is_some_and(|value| is_true(&value));
        Self {
            ms: limit("retention.ms").filter(|_| has_policy("delete")),
            bytes: limit("retention.bytes").filter(|_| has_policy("delete")),
            is_compacted: has_policy("compact") && !is_tiered,
            is_tiered,
            tombstone_ms: limit("delete.retention.ms"),
            compaction_lag_ms: limit("min.compaction.lag.ms"),
        }
    }

    pub(super) fn causes_of_deletion(&self, after: &Self) -> Vec<Cause> {
        let lower = |before: Option<u64>, after: Option<u64>| {
            after.filter(|after| before.is_none_or(|before| *after < before))
        };
        let compacts_sooner = !self.is_compacted
            || lower(self.tombstone_ms, after.tombstone_ms).is_some()
            || lower(self.compaction_lag_ms, after.compaction_lag_ms).is_some();
        let causes = [
            (self.is_tiered && !after.is_tiered).then_some(Cause::Untiered),
            lower(self.ms, after.ms).map(|ms| Cause::Age(Duration::from_millis(ms))),
            lower(self.bytes, after.bytes).map(Cause::Size),
            (after.is_compacted && compacts_sooner).then_some(Cause::Compaction),
        ];
        causes.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller::topic_config::topic_config;

    use super::*;

    #[test]
    fn only_a_change_that_keeps_less_has_a_cause() {
        let read = |settings: &'static str| {
            Retention::read(|name| {
                let mut given = settings.split(' ').filter_map(|pair| pair.split_once('='));
                let own = given.find(|(key, _)| *key == name).map(|(_, value)| value);
                Some(own.unwrap_or(topic_config(name)?.default).to_owned())
            })
        };
        let week = Cause::Age(Duration::from_secs(7 * 86_400));
        for (before, after, causes) in [
            ("", "retention.ms=-1", &[][..]),
            ("retention.ms=-1", "", &[week]),
            ("retention.ms=5", "", &[]),
            ("", "retention.bytes=0", &[Cause::Size(0)]),
            ("cleanup.policy=compact", "", &[week]),
            (
                "cleanup.policy=compact",
                "cleanup.policy=compact retention.ms=1",
                &[],
            ),
            ("", "cleanup.policy=compact,delete", &[Cause::Compaction]),
            ("", "delete.retention.ms=1", &[]),
            (
                "cleanup.policy=compact",
                "cleanup.policy=compact delete.retention.ms=1",
                &[Cause::Compaction],
            ),
            (
                "cleanup.policy=compact min.compaction.lag.ms=9",
                "cleanup.policy=compact",
                &[Cause::Compaction],
            ),
            ("remote.storage.enable=TRUE", "", &[Cause::Untiered]),
            ("", "remote.storage.enable=true", &[]),
        ] {
            let found = read(before).causes_of_deletion(&read(after));
            assert_eq!(found, causes, "{before} -> {after}");
        }
    }
}
