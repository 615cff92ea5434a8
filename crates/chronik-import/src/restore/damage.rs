//! Describes damaged objects, and the consequences of restoring without them. No I/O.

use std::fmt;
use std::ops::Range;

use chronik_config::{list, name};
use chronik_records::time::rfc3339;
use chronik_remote::{ArchiveError, Backup, CatalogTopic, Damage, PartitionPoint};
use chronik_types::words::some_of;
use chronik_types::{Offset, PartitionId};

use super::PlannedTopic;

/// An object that is missing or corrupt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedObject {
    /// The error, which names the object.
    pub error: ArchiveError,
    /// The topic's name in the backup and the partition, if the object belongs to a partition.
    pub partition: Option<(String, PartitionId)>,
    /// The offsets that are lost with the object, if they are known.
    pub lost: Option<Range<Offset>>,
    /// The consequence of the damage, as a sentence.
    pub effect: String,
    /// Whether the object has an intact second copy, which a restore reads instead.
    pub has_intact_copy: bool,
}

impl DamagedObject {
    /// The topic's name, if the object belongs to a topic.
    pub fn topic(&self) -> Option<&String> {
        self.partition.as_ref().map(|(topic, _)| topic)
    }
}

impl fmt::Display for DamagedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((topic, id)) = &self.partition {
            write!(f, "{topic}-{id}: ")?;
        }
        write!(f, "{}; {}", self.error, self.effect)
    }
}

fn without_partition(errors: &[ArchiveError], effect: &str) -> Vec<DamagedObject> {
    let object = |error: &ArchiveError| DamagedObject {
        error: error.clone(),
        partition: None,
        lost: None,
        effect: effect.to_owned(),
        has_intact_copy: false,
    };
    errors.iter().map(object).collect()
}

pub(super) fn of_cluster(backup: &Backup) -> Vec<DamagedObject> {
    let index = "the node's previous index is used, so the groups' offsets may be older";
    let catalog = "the previous catalog is used, if there is one: later changes of settings, users and ACLs are \
                   lost, and later topics have their ids as names";
    let mut damaged = without_partition(&backup.damaged_indexes, index);
    damaged.extend(without_partition(&backup.damaged_catalogs, catalog));
    damaged
}

pub(super) fn of_copies(backup: &Backup) -> Vec<DamagedObject> {
    let damaged = without_partition(
        &backup.archive.damaged_copies(),
        "its other copy is used, so nothing is lost",
    );
    damaged
        .into_iter()
        .map(|object| DamagedObject {
            has_intact_copy: true,
            ..object
        })
        .collect()
}

pub(super) fn of_snapshots(errors: &[ArchiveError]) -> Vec<DamagedObject> {
    without_partition(errors, "its groups get their previous offsets, or none")
}

fn span(offsets: &Range<Offset>) -> String {
    match (offsets.start.get(), offsets.end.get() - 1) {
        (first, last) if first == last => format!("offset {first}"),
        (first, last) => format!("offsets {first} to {last}"),
    }
}

pub(super) fn of_manifests(
    topic: &str,
    id: PartitionId,
    point: &PartitionPoint,
) -> Vec<DamagedObject> {
    if point.damaged.is_empty() {
        return Vec::new();
    }
    let manifest = &point.manifest;
    let time = point.manifest.covered.as_millis();
    let offsets = manifest.log_start..manifest.end();
    let range = span(&offsets);
    let end = offsets.end.get();
    let by_name = "without --at and --generation, the remaining chunks are found by their names";
    let effect = match (offsets.is_empty(), point.is_extended) {
        (true, true) => "nothing else has the partition's records, so all are lost".to_owned(),
        (true, false) => format!("no older manifest has the partition's records; {by_name}"),
        (false, true) if point.is_salvaged => format!(
            "the chunks give {range}, perhaps with records that were deleted since; any other offsets are lost"
        ),
        (false, true) => format!(
            "an older manifest or the chunks give {range}; any offsets from {end} on are lost"
        ),
        (false, false) => format!(
            "an older manifest gives {range}, so the records after {} are lost; {by_name}",
            rfc3339(time)
        ),
    };
    let mut damaged = without_partition(&point.damaged, &effect);
    for object in &mut damaged {
        object.partition = Some((topic.to_owned(), id));
    }
    damaged
}

pub(super) fn of_records(topic: &str, id: PartitionId, damage: Damage) -> DamagedObject {
    let lost = Some(damage.lost).filter(|lost| !lost.is_empty());
    DamagedObject {
        error: damage.error,
        has_intact_copy: false,
        partition: Some((topic.to_owned(), id)),
        effect: lost.as_ref().map_or_else(
            || "the chunks of this page are found by their names".to_owned(),
            |lost| format!("this loses {}", span(lost)),
        ),
        lost,
    }
}

pub(super) fn is_compacted(topic: &CatalogTopic) -> bool {
    let policy = topic.setting(name::CLEANUP_POLICY);
    policy.is_some_and(|policy| list(policy).any(|item| item == "compact"))
}

/// What the damage means for the applications that read these topics, as warnings.
pub(super) fn consequences(plan: &[&PlannedTopic], damaged: &[DamagedObject]) -> Vec<String> {
    let mut names: Vec<_> = damaged.iter().filter_map(DamagedObject::topic).collect();
    names.sort();
    let affected = plan
        .iter()
        .filter(|topic| names.binary_search(&&topic.original.name).is_ok());
    let names_where = |test: fn(&PlannedTopic) -> bool| {
        some_of(
            affected
                .clone()
                .filter(|topic| test(topic))
                .map(|topic| &topic.name),
        )
    };
    let consequences = [
        (
            names_where(|_| true),
            "consumers pass over lost offsets without an error. A transaction with lost records is there in part; \
             aborted records stay hidden",
        ),
        (
            names_where(|topic| is_compacted(&topic.original)),
            "a key whose last value or tombstone is lost has an earlier value or none, so deleted keys can return",
        ),
        (
            names_where(PlannedTopic::is_registry_topic),
            "the registry lacks the schemas in the lost records",
        ),
    ];
    let consequences = consequences
        .into_iter()
        .filter(|(names, _)| !names.is_empty());
    consequences
        .map(|(names, text)| format!("{names}: {text}"))
        .collect()
}
