//! Records in each topic's configuration which groups were copied, so that a later run can distinguish them from the
//! target's own groups.
//!
//! The value of `chronik.import.groups` is `1;<checksum of a group name>;...`, where 1 is the format version. Out of
//! scope: share groups, and a topic's groups beyond the first [`GROUPS_MAX`]. They are not recorded, so their deletion
//! at the source reaches the target only if a copy is running at that time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::{ConfigChange, ListedGroup};
use chronik_controller::topic_import;
use chronik_types::CollectBTree;

use super::Offsets;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy};

/// The number of groups that fit into one value.
const GROUPS_MAX: usize = 3_000;

fn checksum(group: &str) -> String {
    format!("{:08x}", crc_fast::crc32_iscsi(group.as_bytes()))
}

fn parse(value: &str) -> BTreeSet<&str> {
    let checksums = value.strip_prefix("1;").into_iter();
    checksums.flat_map(|list| list.split(';')).collect_btree()
}

impl Offsets {
    /// Loads the offsets that earlier runs have copied, and marks them as vanished until the source reports them again.
    /// Only the first call does anything. Returns the target's groups that were examined. Groups with a protocol type
    /// are skipped, because they have had members at the target.
    pub(super) async fn recall(
        &mut self,
        target: &Endpoint,
        topics: &[Arc<TopicCopy>],
    ) -> Result<BTreeMap<String, ListedGroup>, Error> {
        if self.recorded.is_some() {
            return Ok(BTreeMap::new());
        }
        let recorded = topics.iter().filter(|copy| !copy.copied_groups.is_empty());
        let by_topic: BTreeMap<_, _> = recorded
            .clone()
            .map(|copy| (copy.name.as_str(), parse(&copy.copied_groups)))
            .collect_btree();
        let mut groups = Vec::new();
        if !by_topic.is_empty() {
            groups = target.client.list_groups().await.map_err(Error::Target)?;
            groups.retain(|group| group.protocol_type.is_empty());
        }
        let names: BTreeSet<_> = by_topic.keys().copied().collect_btree();
        for (name, commits) in target.client.commits_of(&groups, &names, false).await {
            let mut commits = commits.unwrap_or_default();
            let checksum = checksum(&name);
            commits.retain(|(topic, _), _| by_topic[topic.as_str()].contains(checksum.as_str()));
            self.vanished
                .extend((!commits.is_empty()).then_some((name, commits)));
        }
        self.recorded = Some(
            recorded
                .map(|copy| (copy.name.clone(), copy.copied_groups.clone()))
                .collect_btree(),
        );
        Ok(groups
            .into_iter()
            .map(|group| (group.group.clone(), group))
            .collect_btree())
    }

    /// Stores in each topic which groups were copied. A failed update, as for a topic that was promoted meanwhile, is
    /// retried in the next round.
    pub(super) async fn record(&mut self, target: &Endpoint, topics: &[Arc<TopicCopy>]) {
        let mut by_topic = BTreeMap::<&str, BTreeSet<String>>::new();
        for (name, commits) in self.seen.iter().chain(&self.vanished) {
            for (topic, _) in commits.keys() {
                by_topic.entry(topic).or_default().insert(checksum(name));
            }
        }
        let recorded = self.recorded.get_or_insert_default();
        // Skip topics that have no recorded source settings, because their target cluster is too old to store this
        // value either.
        let values = topics
            .iter()
            .filter(|copy| copy.followed.is_some())
            .filter_map(|topic| {
                let checksums = by_topic.get(topic.name.as_str())?.iter().take(GROUPS_MAX);
                let value =
                    checksums.fold("1".to_owned(), |value, checksum| value + ";" + checksum);
                (recorded.get(&topic.name) != Some(&value)).then(|| (topic.name.clone(), value))
            });
        for values in values.collect::<Vec<_>>().chunks(TOPICS_PER_REQUEST) {
            let change = |(name, value): &(String, String)| {
                (
                    name.clone(),
                    vec![ConfigChange::Set(
                        topic_import::GROUPS.to_owned(),
                        value.clone(),
                    )],
                )
            };
            let changes: Vec<_> = values.iter().map(change).collect();
            if target.client.alter_topics(&changes).await.is_ok() {
                recorded.extend(values.iter().cloned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_value_is_read() {
        assert!(parse("1;0000002a;e3069283").contains(checksum("123456789").as_str()));
        assert!(parse("2;e3069283").is_empty());
    }
}
