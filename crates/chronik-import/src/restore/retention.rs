//! Warns if restored records are past their retention. If a topic's latest settings are unknown,
//! disables deletion for it.

use std::collections::BTreeMap;

use chronik_config::{list, name};
use chronik_controller::table;
use chronik_remote::{Entry, Manifest, PartitionKey};
use chronik_types::Offset;
use chronik_types::words::some_of;
use futures_util::{StreamExt, stream};

use super::source::SMALL_READS_AT_ONCE;
use super::{PlannedTopic, Restore, RestoreOptions, TargetState};

/// The number of partitions per topic that are checked concurrently.
const PARTITIONS_AT_ONCE: usize = 8;

/// Settings under which a topic deletes no records. The `cleanup.policy` entry must not be applied to `_schemas`, which
/// is always compacted.
const NO_DELETION_SETTINGS: [(&str, &str); 4] = [
    (name::CLEANUP_POLICY, "delete"),
    (name::RETENTION_MS, "-1"),
    (name::RETENTION_BYTES, "-1"),
    (name::UNCLEAN_LEADER_ELECTION_ENABLE, "false"),
];

impl PlannedTopic {
    /// Replaces the settings that can delete records, if the topic's latest settings are unknown.
    pub(super) fn disable_deletion_if_guessed(&self, configs: &mut BTreeMap<String, String>) {
        if self.has_guessed_settings {
            let keeping = NO_DELETION_SETTINGS
                .iter()
                .skip(usize::from(self.is_registry_topic()));
            configs.extend(keeping.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
            configs.remove(table::RETENTION);
        }
    }
}

impl Restore<'_> {
    pub(super) async fn warn_of_retention(&self, plan: &[PlannedTopic], options: &RestoreOptions) {
        let topics = plan
            .iter()
            .filter(|topic| topic.state != TargetState::Restored);
        let guessed = some_of(
            topics
                .clone()
                .filter(|topic| topic.has_guessed_settings)
                .map(|topic| &topic.name),
        );
        if !guessed.is_empty() {
            self.observer.warning(&format!(
        "the latest settings of these topics are unknown, so they delete and compact nothing until you set \
         cleanup.policy, retention.ms, retention.bytes and a table's retention again: {guessed}"
    ));
        }
        let is_kept = self.target.marks_recoveries().await.unwrap_or(false);
        let when = if is_kept {
            "by size at once, and by age a day after"
        } else {
            "soon after"
        };
        let checks =
            topics.map(|topic| async move { (topic, self.expired_bytes(topic, options).await) });
        let mut checks = stream::iter(checks).buffered(SMALL_READS_AT_ONCE / PARTITIONS_AT_ONCE);
        while let Some((topic, expired)) = checks.next().await {
            if expired > 0 {
                self.observer.warning(&format!(
                    "retention will delete {} % of {} {when} the restore; --config retention.ms=-1 --config \
                     retention.bytes=-1 keeps all",
                    (expired * 100).div_ceil(topic.bytes().max(expired)),
                    topic.name
                ));
            }
        }
    }

    async fn expired_bytes(&self, topic: &PlannedTopic, options: &RestoreOptions) -> u64 {
        let now = self.target.clock.wall().as_millis();
        let replaced = |name| options.configs.get(name).map(|value| value.trim());
        let begun = |name| {
            topic
                .retention
                .iter()
                .find(|entry| entry.name == name)?
                .value
                .as_deref()
        };
        let setting = |name| {
            replaced(name)
                .or_else(|| begun(name))
                .or_else(|| {
                    NO_DELETION_SETTINGS
                        .iter()
                        .find(|(kept, _)| topic.has_guessed_settings && *kept == name)
                        .map(|(_, value)| *value)
                })
                .or_else(|| topic.original.setting(name))
        };
        if !setting(name::CLEANUP_POLICY)
            .is_some_and(|policy| list(policy).any(|item| item == "delete"))
        {
            return 0;
        }
        let limit = |name| {
            setting(name)
                .and_then(|value| value.parse().ok())
                .unwrap_or(u64::MAX)
        };
        let oldest = now.saturating_sub_unsigned(limit(name::RETENTION_MS));
        let size_max = limit(name::RETENTION_BYTES);
        let partitions = topic.partitions().map(|(partition_key, point)| async move {
            let excess = point.manifest.bytes().saturating_sub(size_max);
            excess.max(
                self.bytes_before(partition_key, &point.manifest, oldest)
                    .await,
            )
        });
        let expired = stream::iter(partitions).buffer_unordered(PARTITIONS_AT_ONCE);
        expired.fold(0, async |sum, bytes| sum + bytes).await
    }

    /// The total size of the leading chunks whose records are all older than `time`.
    async fn bytes_before(
        &self,
        partition_key: PartitionKey,
        manifest: &Manifest,
        time: i64,
    ) -> u64 {
        let is_old = |entry: &&Entry| (0..time).contains(&entry.max_timestamp.as_millis());
        let old = |entries: &mut dyn Iterator<Item = &Entry>| -> u64 {
            entries.take_while(is_old).map(|entry| entry.bytes).sum()
        };
        let mixed = Manifest {
            pages: Vec::from_iter(
                manifest
                    .pages
                    .iter()
                    .find(|entry| time > 0 && !is_old(entry))
                    .copied(),
            ),
            ..Manifest::default()
        };
        // An unreadable page is ignored here, because the import reports it.
        let chunks = self
            .backup
            .archive
            .chunks(partition_key, &mixed, Offset::ZERO)
            .await;
        old(&mut manifest.entries()) + old(&mut chunks.iter().flatten())
    }
}
