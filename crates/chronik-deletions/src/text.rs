//! Describes deletions in sentences. Each sentence shows how the times and durations in the input were interpreted.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::health::{TableState, TableStatus};
use chronik_client::{ConfigChange, PlannedTrim, TrimTarget};
use chronik_config::name;
use chronik_controller::table;
use chronik_records::time::rfc3339;
use chronik_types::words::{counted, some_of, span};

use crate::Deletion;
use crate::retention::Cause;

/// A retention below this threshold was probably meant in days, hours or seconds instead of milliseconds. The threshold
/// is 3,600,000 ms, so it catches a retention of up to 41 days that was mistakenly given in seconds.
const PLAUSIBLE_AGE_MIN: Duration = Duration::from_secs(3_600);

/// Formats a duration in the largest unit that needs no rounding.
fn exact(duration: Duration) -> String {
    let millis = duration.as_millis();
    let units = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "min"),
        (1_000, "s"),
    ];
    match units
        .into_iter()
        .find(|(size, _)| millis >= *size && millis.is_multiple_of(*size))
    {
        Some((size, unit)) => format!("{} {unit}", millis / size),
        None if millis < 1_000 => span(duration),
        None => format!("about {}", span(duration)),
    }
}

fn number_of(count: i64, noun: &str) -> String {
    counted(count.try_into().unwrap_or(0), noun)
}

/// Describes one deletion. For a cause that is based on age, data older than `cutoff_ms` is deleted.
pub(crate) fn describe(deletion: &Deletion, cause: Cause, cutoff_ms: i64) -> String {
    let Deletion {
        topic,
        records,
        of_records,
        uncounted_partitions,
        ..
    } = deletion;
    let amount = format!(
        "{records} of the {} in {topic}",
        number_of(*of_records, "record")
    );
    let older = |age| {
        format!(
            "they are older than {}, from before {}",
            exact(age),
            rfc3339(cutoff_ms)
        )
    };
    let uncounted = counted(*uncounted_partitions, "partition");
    let text = match cause {
        Cause::TopicDeleted if *records == 0 && *uncounted_partitions > 0 => {
            return format!(
                "deleting {topic} deletes its records, which could not be counted in {uncounted}"
            );
        }
        Cause::Untiered | Cause::Age(_) | Cause::Size(_) | Cause::Compaction
            if *records == 0 && *uncounted_partitions > 0 =>
        {
            return format!(
                "the records in {uncounted} of {topic} could not be counted, and all may be deleted"
            );
        }
        Cause::TopicDeleted => format!(
            "deleting {topic} deletes up to {}",
            number_of(*records, "record")
        ),
        Cause::FullDisk => format!("a full disk can delete {amount}"),
        Cause::Untiered => format!("turning tiered storage off deletes {amount}: the evicted ones"),
        Cause::Age(age) => format!("retention deletes up to {amount}: {}", older(age)),
        Cause::Size(bytes) => {
            format!(
                "retention deletes up to {amount}: those in the oldest {} bytes, which exceed {bytes} bytes in a \
                 partition",
                deletion.excess_bytes
            )
        }
        Cause::Compaction => format!(
            "compaction can delete up to {amount}: it keeps only the latest value of each key"
        ),
        Cause::UncleanElection => {
            return format!(
                "{uncounted} of {topic} without a leader can get one that lacks records, which are then lost"
            );
        }
        Cause::RowAge(age) if *uncounted_partitions > 0 => {
            return format!(
                "the table of {topic} deletes rows that could not be counted, perhaps all: {}",
                older(age)
            );
        }
        Cause::RowAge(age) => format!(
            "the table of {topic} deletes up to {records} of its {}, which no backup has: {}",
            number_of(*of_records, "row"),
            older(age)
        ),
    };
    match uncounted_partitions {
        0 => text,
        _ => format!(
            "{text}. The records in {uncounted} could not be counted, and all may be deleted"
        ),
    }
}

/// Returns a warning for each kind of data loss that an upload to the backup cannot prevent.
pub(crate) fn later_losses(causes: &BTreeMap<String, Vec<Cause>>) -> Vec<String> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (name, cause) in causes
        .iter()
        .flat_map(|(name, causes)| causes.iter().map(move |cause| (name, cause)))
    {
        let text = match cause {
            Cause::RowAge(_) => "the tables of these topics keep fewer rows from now on",
            Cause::UncleanElection => {
                "these topics can lose records in an unclean leader election from now on"
            }
            Cause::FullDisk => "these topics lose their oldest records when a disk is nearly full",
            Cause::Untiered
            | Cause::Age(_)
            | Cause::Size(_)
            | Cause::Compaction
            | Cause::TopicDeleted => continue,
        };
        topics.entry(text).or_default().push(name);
    }
    topics
        .into_iter()
        .map(|(text, names)| format!("{text}: {}", some_of(names)))
        .collect()
}

pub(crate) fn describe_rest(rest: &[Deletion]) -> String {
    let records = number_of(rest.iter().map(|deletion| deletion.records).sum(), "record");
    let uncounted = if rest
        .iter()
        .any(|deletion| deletion.uncounted_partitions > 0)
    {
        " and uncounted ones"
    } else {
        ""
    };
    format!(
        "more topics can lose {records}{uncounted}: {}",
        some_of(rest.iter().map(|deletion| &deletion.topic))
    )
}

/// A warning for each retention that was probably meant in another unit.
pub fn short_retentions(changes: &[ConfigChange]) -> Vec<String> {
    let warning = |change: &ConfigChange| {
        let ConfigChange::Set(name, value) = change else {
            return None;
        };
        let age = Duration::from_millis(value.trim().parse().ok()?);
        let retentions = [name::RETENTION_MS, name::LOG_RETENTION_MS, table::RETENTION];
        (retentions.contains(&name.as_str()) && age < PLAUSIBLE_AGE_MIN)
            .then(|| format!(
                "{name} is in milliseconds, so {} deletes what is older than {}; a value can have a unit, as in 30d",
                value.trim(),
                exact(age)
            ))
    };
    changes.iter().filter_map(warning).collect()
}

/// Describes the records that a trim deletes. Returns `None` if it deletes nothing.
pub fn describe_trim(
    topic: &str,
    trims: &[PlannedTrim],
    target: TrimTarget,
    now_ms: i64,
) -> Option<String> {
    let deleted = Some(
        trims
            .iter()
            .map(|trim| trim.to.get() - trim.from.get())
            .sum::<i64>(),
    )
    .filter(|count| *count > 0)?;
    let all: i64 = trims
        .iter()
        .map(|trim| trim.end.get() - trim.from.get())
        .sum();
    let text = format!(
        "this deletes {} of {all} in {} of {topic}",
        number_of(deleted, "record"),
        counted(trims.len(), "partition")
    );
    let TrimTarget::Time(time) = target else {
        return Some(text);
    };
    let distance = span(Duration::from_millis(time.as_millis().abs_diff(now_ms)));
    let side = if time.as_millis() > now_ms {
        "in the future"
    } else {
        "ago"
    };
    Some(format!(
        "{text}: those before {}, which is {distance} {side}",
        rfc3339(time.as_millis())
    ))
}

/// Returns a warning if the table may not receive the records before they are deleted.
pub(crate) fn lagging(table: &TableStatus) -> Option<String> {
    let lag = table
        .lag_offsets
        .filter(|lag| *lag > 0)
        .map(|lag| format!(" and lacks {}", number_of(lag, "offset")));
    let topic = &table.topic;
    let state = table.state.name();
    let lag = lag.unwrap_or_default();
    (table.state != TableState::Current).then(|| {
        format!("the table of {topic} is {state}{lag}, so deleted records may never become rows")
    })
}

/// Returns a warning if stopping the table's writer would leave erased rows in the store.
pub(crate) fn erased_rows_warning(table: &TableStatus) -> Option<String> {
    let topic = &table.topic;
    let until = rfc3339(table.erased_until_ms?);
    Some(format!(
        "old files of the table of {topic} have erased rows, and stay unless the table is on after {until}"
    ))
}
