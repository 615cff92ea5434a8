//! The checks and warnings that precede any change by a restore.

use chronik_controller::topic_config::validate_topic;
use chronik_controller::{registry_topic, schema_validation};
use chronik_records::time::rfc3339;
use chronik_remote::{CatalogTopic, OnDamage, PartitionPoint};
use chronik_types::Timestamp;
use chronik_types::words::some_of;

use super::{PlannedTopic, Restore, RestoreOptions, TargetState};
use crate::error::Error;

impl Restore<'_> {
    /// Validates the options up front, so that a dry run rejects the same options as the restore would.
    pub(super) fn check_options(&self, options: &RestoreOptions) -> Result<(), Error> {
        let configs = options
            .configs
            .iter()
            .map(|(name, value)| (&**name, &**value));
        validate_topic(configs).map_err(|error| {
            Error::Failed(format!("--config: {}", error.message.unwrap_or_default()))
        })?;
        let brokers = self.target.client.cluster().brokers.len();
        match options
            .replication_factor
            .filter(|replicas| usize::from(replicas.unsigned_abs()) > brokers)
        {
            Some(_) => Err(Error::Failed(format!(
                "--replication-factor exceeds the target's brokers ({brokers})"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn check_plan(
        &self,
        plan: &[PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<(), Error> {
        self.check_schemas(plan, options);
        let finished = plan
            .iter()
            .filter(|topic| topic.state == TargetState::Restored);
        let finished = some_of(finished.map(|topic| &topic.name));
        if !finished.is_empty() && !options.configs.is_empty() {
            self.observer.warning(&format!(
                "--config does not change topics that are already restored: {finished}"
            ));
        }
        let plan: Vec<_> = plan
            .iter()
            .filter(|topic| topic.state != TargetState::Restored)
            .collect();
        let partitions_where = |test: fn(&PartitionPoint) -> bool| {
            let of_topic = |topic: &&PlannedTopic| {
                let found = topic.partitions().filter(|(_, point)| test(point));
                found
                    .map(|((_, id), _)| format!("{}-{id}", topic.original.name))
                    .collect::<Vec<_>>()
            };
            let names: Vec<_> = plan.iter().flat_map(of_topic).collect();
            (!names.is_empty()).then(|| some_of(names))
        };
        let warn = |text: String| self.observer.warning(&text);
        if self.backup.absent_nodes().next().is_some() {
            let nodes = some_of(self.backup.absent_nodes());
            warn(format!(
                "the store has nothing of node {nodes}; if that node had a directory of its own, copy its files into \
                 this one"
            ));
        }
        let skips_damage = self.backup.on_damage == OnDamage::Skip;
        let begun = some_of(
            plan.iter()
                .filter(|topic| topic.state == TargetState::Begun)
                .map(|topic| &topic.name),
        );
        if skips_damage && !begun.is_empty() {
            warn(format!(
                "resuming {begun}: chunks that an earlier run has skipped are not listed again, but `chronik backup \
                 verify` lists them"
            ));
        }
        if let Some(names) = partitions_where(|point| !point.is_known)
            .filter(|_| !options.allows_empty && !skips_damage)
        {
            return Err(Error::Failed(format!(
                "the store has no backup of {names}. Leave the topic out with --exclude, or restore these partitions \
                 empty with --allow-empty. --skip-damaged also looks for their chunks"
            )));
        }
        if let Some(names) =
            partitions_where(|point| !point.is_known && point.manifest.bytes() == 0)
        {
            warn(format!("restored empty, for lack of a backup: {names}"));
        }
        if let Some(names) = partitions_where(|point| !point.is_known && point.manifest.bytes() > 0)
        {
            warn(format!(
                "the store has no manifest of these partitions, so their chunks are found by name, and may not be \
                 all: {names}"
            ));
        }
        if let Some(names) = partitions_where(|point| {
            point.is_known
                && point.damaged.is_empty()
                && point.manifest.covered == Timestamp::default()
        }) {
            warn(format!(
                "the first backup had not finished, so only older records return: {names}"
            ));
        }
        if let Some(names) = partitions_where(|point| !point.earlier.is_empty())
            .filter(|_| options.generation.is_none())
        {
            let points = plan.iter().flat_map(|topic| &topic.points);
            let last = points
                .filter_map(|point| Some((point.earlier.last()?.ended, point.earlier.len())))
                .max();
            let (ended, generation) = last.unwrap_or_default();
            warn(format!(
                "{names} lost records before {} and went on without them; --generation {generation} restores the \
                 records from before that",
                rfc3339(ended.as_millis())
            ));
        }
        if let Some(number) = options.generation.filter(|_| !plan.is_empty()) {
            // Show the generation's end time, because its number is not stable: when a generation expires, the later
            // ones get lower numbers.
            let points = plan.iter().flat_map(|topic| &topic.points);
            let chosen = points.filter_map(|point| point.earlier.get(number.checked_sub(1)?));
            let Some(ended) = chosen.map(|generation| generation.ended).max() else {
                return Err(Error::Failed(format!(
                    "no selected partition has a generation {number} before its newest; retention may have removed it"
                )));
            };
            self.observer.notice(&format!(
                "generation {number} ended at {}",
                rfc3339(ended.as_millis())
            ));
        }
        let absent = plan
            .iter()
            .filter(|topic| topic.state == TargetState::Absent);
        let shared: Vec<_> = absent
            .map(|topic| &topic.original.name)
            .filter(|name| self.own_topics.contains(name))
            .collect();
        if !shared.is_empty() {
            warn(format!(
                "this reads the backup of another cluster, but the target's own backup also has {}; --cluster {} \
                 reads that",
                some_of(shared),
                self.target
                    .client
                    .cluster()
                    .id
                    .as_deref()
                    .unwrap_or_default()
            ));
        }
        Ok(())
    }

    /// Whether the backup comes from another cluster that had a schema registry. If so, the schema ids in the restored
    /// records may refer to different schemas in the target's registry.
    pub(super) fn has_other_schemas(&self) -> bool {
        self.backup
            .catalog
            .topics
            .iter()
            .any(|topic| is_on(topic, registry_topic::OWNED))
            && self.target.client.cluster().id != Some(self.cluster())
    }

    fn check_schemas(&self, plan: &[PlannedTopic], options: &RestoreOptions) {
        let validates = |topic: &PlannedTopic| {
            schema_validation::NAMES
                .iter()
                .any(|name| is_on(&topic.original, name))
        };
        let needs_schemas = options.selection.names.is_none() || plan.iter().any(validates);
        if self.has_other_schemas()
            && needs_schemas
            && plan.iter().all(|topic| topic.name != registry_topic::TOPIC)
        {
            self.observer.warning(
                "_schemas is not part of this restore: unless it was restored before, the schema ids in the records \
                 are unknown at the target, or mean other schemas",
            );
        }
    }
}

fn is_on(topic: &CatalogTopic, name: &str) -> bool {
    topic.setting(name).is_some_and(registry_topic::is_true)
}
