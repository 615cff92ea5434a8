//! Decides which changes of a topic's settings delete records that the topic would otherwise have kept. Out of scope:
//! I/O.

use std::time::Duration;

use chronik_config::name::DISK_FULL_RETENTION_MS;
use chronik_config::{Hazard, TOPIC_CONFIGS, list, name};
use chronik_controller::registry_topic::is_true;
use chronik_controller::{table, tiering};

/// The settings that decide which records a topic keeps. A limit of `None` is unlimited.
pub(crate) struct Retention {
    ms: Option<u64>,
    bytes: Option<u64>,
    is_compacted: bool,
    is_tiered: bool,
    tombstone_ms: Option<u64>,
    compaction_lag_ms: Option<u64>,
    elects_uncleanly: bool,
    /// The retention of the table's rows, if the topic's table is enabled.
    row_ms: Option<u64>,
    full_disk_ms: Option<u64>,
}

/// The reason why a change deletes records. If two causes are of the same variant, the cause that sorts first deletes
/// more records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Cause {
    /// Tiered storage is turned off, which deletes the records that were evicted from local disk.
    Untiered,
    /// Retention deletes the records that are older than this.
    Age(Duration),
    /// Retention deletes the oldest records of each partition that is larger than this many bytes.
    Size(u64),
    /// Compaction begins, or removes records sooner.
    Compaction,
    /// An out-of-sync replica can become the leader of a leaderless partition.
    UncleanElection,
    /// The topic's table deletes the rows that are older than this.
    RowAge(Duration),
    TopicDeleted,
    /// A disk that is nearly full deletes records that it would have kept.
    FullDisk,
}

impl Cause {
    /// Whether an upload to the backup can save the data that this cause deletes.
    pub(crate) const fn needs_upload(self) -> bool {
        match self {
            Self::Untiered
            | Self::Age(_)
            | Self::Size(_)
            | Self::Compaction
            | Self::TopicDeleted => true,
            Self::UncleanElection | Self::RowAge(_) | Self::FullDisk => false,
        }
    }
}

impl Retention {
    /// The settings that [`Self::read`] reads.
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        TOPIC_CONFIGS
            .iter()
            .filter(|row| row.hazard == Hazard::CanDelete)
            .map(|row| row.name)
    }

    pub(crate) fn read(value: impl Fn(&'static str) -> Option<String>) -> Self {
        let policy = value(name::CLEANUP_POLICY).unwrap_or_default();
        let has_policy = |wanted| list(&policy).any(|item| item == wanted);
        let limit = |name| value(name)?.trim().parse().ok();
        let is_tiered = value(tiering::ENABLED).is_some_and(|value| is_true(&value));
        Self {
            ms: limit(name::RETENTION_MS).filter(|_| has_policy("delete")),
            bytes: limit(name::RETENTION_BYTES).filter(|_| has_policy("delete")),
            is_compacted: has_policy("compact") && !is_tiered,
            is_tiered,
            full_disk_ms: limit(DISK_FULL_RETENTION_MS).filter(|_| has_policy("delete")),
            tombstone_ms: limit(name::DELETE_RETENTION_MS),
            compaction_lag_ms: limit(name::MIN_COMPACTION_LAG_MS),
            elects_uncleanly: value(name::UNCLEAN_LEADER_ELECTION_ENABLE)
                .is_some_and(|value| is_true(&value)),
            row_ms: value(table::MODE)
                .filter(|mode| table::is_on(mode))
                .and_then(|_| limit(table::RETENTION)),
        }
    }

    pub(crate) fn causes_of_deletion(&self, after: &Self) -> Vec<Cause> {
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
            (after.elects_uncleanly && !self.elects_uncleanly).then_some(Cause::UncleanElection),
            lower(self.row_ms, after.row_ms).map(|ms| Cause::RowAge(Duration::from_millis(ms))),
            lower(self.full_disk_ms, after.full_disk_ms).map(|_| Cause::FullDisk),
        ];
        causes.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use chronik_config::topic_config;

    use super::*;

    #[test]
    fn every_setting_that_can_delete_is_previewed() {
        use chronik_config::BROKER_CONFIGS;
        use std::collections::BTreeSet;

        let read = std::cell::RefCell::new(BTreeSet::new());
        Retention::read(|name| {
            read.borrow_mut().insert(name);
            Some("1".to_owned())
        });
        assert_eq!(read.into_inner(), Retention::names().collect());
        let defaults = Retention::names().filter_map(|name| topic_config(name)?.broker_synonym);
        let previewed: BTreeSet<_> = defaults
            .chain([
                chronik_client::health::ShorterWindow::SETTING,
                "chronik.trash.ms",
            ])
            .collect();
        let declared = BROKER_CONFIGS
            .iter()
            .filter(|row| row.hazard == Hazard::CanDelete);
        assert_eq!(previewed, declared.map(|row| row.name).collect());
    }

    #[test]
    fn only_a_change_that_retains_less_data_has_a_deletion_cause() {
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
            (
                "",
                "unclean.leader.election.enable=true",
                &[Cause::UncleanElection],
            ),
            ("", "chronik.table.retention.ms=0", &[]),
            (
                "chronik.table.retention.ms=0",
                "chronik.table.retention.ms=0 chronik.table=append",
                &[Cause::RowAge(Duration::ZERO)],
            ),
        ] {
            let found = read(before).causes_of_deletion(&read(after));
            assert_eq!(found, causes, "{before} -> {after}");
        }
    }
}
