//! Decides which settings of a source topic are applied to its copy.
//!
//! The copy should behave like the original, so it gets the topic's own settings, plus the source's broker defaults
//! that differ from the target's. Every setting that is changed or left out is reported.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{ConfigEntry, ConfigSource};
use chronik_config::name::{MIN_INSYNC_REPLICAS, SEGMENT_BYTES};
use chronik_config::{list, name, topic_config};
use chronik_controller::table;
use chronik_controller::{registry_topic, schema_validation, tiering, topic_import};
use chronik_types::CollectBTree;
use chronik_types::LeaderEpoch;

const SEGMENT_BYTES_MIN: i64 = 1 << 20;
/// Until Kafka 3.5 one setting bounded timestamps in both directions.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BOUNDS: [&str; 2] = [
    name::MESSAGE_TIMESTAMP_AFTER_MAX_MS,
    name::MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
];

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Translated {
    pub(crate) configs: BTreeMap<String, String>,
    /// What differs from the source, as sentences without the topic's name.
    pub(crate) remarks: Vec<String>,
    /// Whether the original is tiered, and the copy cannot be.
    pub(crate) drops_tiering: bool,
}

fn value_of<'a>(entries: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    let entry = entries.iter().find(|entry| entry.name == name)?;
    entry.value.as_deref().map(str::trim)
}

/// `delete.retention.ms` if the topic is compacted.
pub(crate) fn tombstone_retention(entries: &[ConfigEntry]) -> Option<i64> {
    let policy = value_of(entries, name::CLEANUP_POLICY)?;
    let retention = value_of(entries, name::DELETE_RETENTION_MS).and_then(|ms| ms.parse().ok());
    list(policy)
        .any(|item| item == "compact")
        .then(|| retention.unwrap_or(0))
}

/// The settings that decide which records a topic keeps.
pub(crate) const RETENTION: [&str; 4] = [
    name::CLEANUP_POLICY,
    name::DELETE_RETENTION_MS,
    name::RETENTION_BYTES,
    name::RETENTION_MS,
];

/// Describes the setting, if any, that would make the copy delete records that the original keeps.
pub(crate) fn keeps_less(copy: &[ConfigEntry], original: &[ConfigEntry]) -> Option<String> {
    let has_policy = |entries, policy| {
        value_of(entries, RETENTION[0]).is_some_and(|value| list(value).any(|item| item == policy))
    };
    let limit = |entries: &[ConfigEntry], name: &str| {
        value_of(entries, name)
            .and_then(|value| value.parse::<u64>().ok())
            .unwrap_or(u64::MAX)
    };
    let gains = |policy| has_policy(copy, policy) && !has_policy(original, policy);
    let is_lower =
        |name: &&str| has_policy(copy, "delete") && limit(copy, name) < limit(original, name);
    let name = if gains("compact") || gains("delete") {
        RETENTION[0]
    } else {
        [name::RETENTION_MS, name::RETENTION_BYTES]
            .into_iter()
            .find(is_lower)?
    };
    let ours = value_of(copy, name)?;
    let theirs = value_of(original, name)?;
    Some(format!(
        "{name} is {ours} at the target, but {theirs} at the source"
    ))
}

/// Whether the setting is not copied, because it is specific to the source's brokers, remote storage, tables or schema
/// registry.
fn is_left_out(name: &str, can_tier: bool) -> bool {
    let is_of_tiering = name == tiering::ENABLED || name.starts_with("local.retention.");
    if is_of_tiering {
        return !can_tier;
    }
    name.ends_with(".throttled.replicas")
        || name.starts_with("remote.")
        || name == tiering::STORE
        || name == registry_topic::OWNED
        || table::NAMES.contains(&name)
        || schema_validation::NAMES.contains(&name)
}

/// The settings of a source topic that differ from Kafka's defaults and can be copied.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Overrides(BTreeMap<String, String>);

impl Overrides {
    pub(crate) fn of(entries: &[ConfigEntry]) -> Self {
        let overrides = entries.iter().filter_map(|entry| {
            let name = entry.name.as_str();
            let value = entry.value.as_deref()?.trim();
            let is_known = topic_config(name).is_some_and(|row| row.check(value).is_ok())
                || [TIMESTAMP_DIFFERENCE, SEGMENT_BYTES].contains(&name);
            let is_copied =
                is_known && !is_left_out(name, true) && !topic_import::NAMES.contains(&name);
            (is_copied && entry.source != ConfigSource::Default)
                .then(|| (name.to_owned(), value.to_owned()))
        });
        Self(overrides.collect_btree())
    }

    pub(crate) fn differs(&self, other: &Self, name: &str) -> bool {
        self.0.get(name) != other.0.get(name)
    }

    /// Whether the copy has its own value for this setting, instead of the value that was copied from the source.
    pub(crate) fn is_replaced_in(&self, copy: &[ConfigEntry], name: &str) -> bool {
        let own = copy
            .iter()
            .find(|entry| entry.name == name && entry.source == ConfigSource::Topic);
        let own = own.and_then(|entry| entry.value.as_deref());
        own.is_some_and(|own| self.0.get(name).is_none_or(|copied| !is_same(own, copied)))
    }

    /// The value of `chronik.import.settings`: `1;<name>=<value>;...`, where 1 is the format's version.
    pub(crate) fn encode(&self) -> String {
        let pairs = self
            .0
            .iter()
            .map(|(name, value)| format!(";{name}={value}"));
        format!("1{}", pairs.collect::<String>())
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(';');
        parts.next().filter(|version| *version == "1")?;
        let pairs = parts.filter_map(|pair| pair.split_once('='));
        Some(Self(
            pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect_btree(),
        ))
    }
}

/// Whether two values of a setting mean the same.
pub(crate) fn is_same(a: &str, b: &str) -> bool {
    let items = |text: &str| -> BTreeSet<String> {
        list(text).map(str::to_ascii_lowercase).collect_btree()
    };
    let is_fraction = a.contains('.') || b.contains('.');
    items(a) == items(b)
        || (is_fraction
            && a.trim()
                .parse::<f64>()
                .is_ok_and(|a| b.trim().parse() == Ok(a)))
}

/// Describes how the settings of a copy with this replication factor differ from the original's, as sentences without
/// the topic's name.
pub(crate) fn differences(
    copy: &[ConfigEntry],
    original: &[ConfigEntry],
    replicas: i16,
) -> Vec<String> {
    let is_tiered = value_of(copy, tiering::ENABLED).is_some_and(registry_topic::is_true);
    let Translated {
        configs,
        mut remarks,
        ..
    } = translate(original, &BTreeMap::new(), replicas, is_tiered);
    for (name, theirs) in &configs {
        let ours = copy.iter().find(|entry| entry.name == *name);
        // `segment.bytes` is not compared if the copy uses the default, because the target limits that default
        // according to the size of its volume.
        let ours =
            ours.filter(|entry| name != SEGMENT_BYTES || entry.source != ConfigSource::Default);
        if let Some(ours) = ours
            .and_then(|entry| entry.value.as_deref())
            .filter(|ours| !is_same(ours, theirs))
        {
            remarks.push(format!(
                "{name} is {ours} at the target, but {theirs} at the source"
            ));
        }
    }
    remarks
}

/// Translates a source topic's settings for its copy. `defaults` are the settings of a new topic at the target, and
/// `replicas` is the copy's replication factor. A tiered topic stays tiered if `can_tier` is set.
pub(crate) fn translate(
    entries: &[ConfigEntry],
    defaults: &BTreeMap<String, String>,
    replicas: i16,
    can_tier: bool,
) -> Translated {
    let mut translated = Translated::default();
    for entry in entries {
        let Some(value) = entry.value.as_deref().map(str::trim) else {
            continue;
        };
        let names = match entry.name.as_str() {
            name if topic_import::NAMES.contains(&name) => continue,
            TIMESTAMP_DIFFERENCE if value_of(entries, TIMESTAMP_BOUNDS[0]).is_none() => {
                &TIMESTAMP_BOUNDS[..]
            }
            name => &[name],
        };
        for name in names {
            let is_default = defaults.get(*name).is_some_and(|default| default == value);
            if entry.source == ConfigSource::Topic || !is_default {
                translated.add(name, value, entry.source, replicas, can_tier);
            }
        }
    }
    translated
}

impl Translated {
    /// Adds the topic's table settings, which `translate` leaves out.
    pub(crate) fn keep_table(&mut self, entries: &[ConfigEntry]) {
        for name in table::NAMES
            .into_iter()
            .filter(|name| ![table::ERASURES, table::RESUME].contains(name))
        {
            if let Some(value) = value_of(entries, name) {
                self.remarks
                    .retain(|remark| *remark != left_out(name, value));
                self.configs.insert(name.to_owned(), value.to_owned());
            }
        }
    }

    /// Sets the topic's list of erased rows to `erasures`, instead of the list in `entries`.
    pub(crate) fn keep_erasures(&mut self, entries: &[ConfigEntry], erasures: String) {
        if let Some(value) = value_of(entries, table::ERASURES) {
            self.remarks
                .retain(|remark| *remark != left_out(table::ERASURES, value));
        }
        self.configs.insert(table::ERASURES.to_owned(), erasures);
    }

    fn add(
        &mut self,
        name: &str,
        value: &str,
        source: ConfigSource,
        replicas: i16,
        can_tier: bool,
    ) {
        let number = value.parse::<i64>().ok();
        let fitted = match (name, number) {
            // Do not copy an inherited `min.insync.replicas` of 1. Kafka has that default because it suits any
            // replication factor, and copying it would override the target's stricter default.
            (MIN_INSYNC_REPLICAS, Some(1)) if source != ConfigSource::Topic => return,
            (MIN_INSYNC_REPLICAS, Some(count)) if count > i64::from(replicas) => {
                replicas.to_string()
            }
            (SEGMENT_BYTES, Some(bytes)) if bytes < SEGMENT_BYTES_MIN => {
                SEGMENT_BYTES_MIN.to_string()
            }
            _ => value.to_owned(),
        };
        let is_valid = topic_config(name).is_some_and(|row| row.check(&fitted).is_ok());
        if !is_valid || is_left_out(name, can_tier) {
            self.drops_tiering |= name == tiering::ENABLED && registry_topic::is_true(value);
            if source != ConfigSource::Default && !value.is_empty() {
                self.remarks.push(left_out(name, value));
            }
            return;
        }
        if fitted != value {
            self.remarks
                .push(format!("{name} is {fitted} instead of {value}"));
        }
        self.configs.insert(name.to_owned(), fitted);
    }
}

fn left_out(name: &str, value: &str) -> String {
    format!("{name}={value} is left out")
}

/// The first leader epoch of a copy is this far above the source's. The source may keep holding elections for months
/// during the copy, and its epoch must not overtake the copy's.
const EPOCH_MARGIN: i32 = 1_000_000;
const EPOCH_MAX: i32 = 2_000_000_000;

/// Returns the setting for a copy's first leader epoch, given the topic's greatest leader epoch at the source.
pub(crate) fn first_epoch(source: Option<LeaderEpoch>) -> (String, String) {
    let epoch = source
        .map_or(0, LeaderEpoch::get)
        .saturating_add(EPOCH_MARGIN);
    (
        name::IMPORT_LEADER_EPOCH.to_owned(),
        epoch.min(EPOCH_MAX).to_string(),
    )
}

#[cfg(test)]
mod tests {
    use ConfigSource::{Cluster, Default, Static, Topic};

    use super::*;

    fn translated(entries: &[(&str, &str, ConfigSource)], replicas: i16) -> (String, String) {
        let entry = |(name, value, source): &(&str, &str, ConfigSource)| ConfigEntry {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
            source: *source,
            read_only: false,
            sensitive: false,
        };
        let entries: Vec<_> = entries.iter().map(entry).collect();
        let defaults = [("retention.ms", "604800000"), ("cleanup.policy", "delete")];
        let defaults = defaults.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let translated = translate(&entries, &defaults.into(), replicas, false);
        let configs = translated.configs.iter();
        let configs: Vec<_> = configs
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        (configs.join(" "), translated.remarks.join("; "))
    }

    #[test]
    fn a_brokers_default_is_copied_where_the_target_has_another() {
        let entries = [
            ("retention.ms", "-1", Static),
            ("cleanup.policy", "delete", Default),
            (TIMESTAMP_DIFFERENCE, "5", Topic),
        ];
        let expected =
            "message.timestamp.after.max.ms=5 message.timestamp.before.max.ms=5 retention.ms=-1";
        assert_eq!(translated(&entries, 3), (expected.into(), String::new()));
        let own = [("cleanup.policy", "delete", Topic)];
        assert_eq!(translated(&own, 3).0, "cleanup.policy=delete");
    }

    #[test]
    fn unsupported_settings_are_adjusted_or_left_out_and_reported() {
        let entries = [
            (MIN_INSYNC_REPLICAS, "2", Cluster),
            (SEGMENT_BYTES, "1000", Topic),
            ("remote.storage.enable", "true", Topic),
            ("vendor.placement", "x", Topic),
            ("message.format.version", "3.0-IV1", Default),
            (registry_topic::OWNED, "true", Topic),
        ];
        let (configs, remarks) = translated(&entries, 1);
        assert_eq!(configs, "min.insync.replicas=1 segment.bytes=1048576");
        assert_eq!(
            remarks,
            "min.insync.replicas is 1 instead of 2; segment.bytes is 1048576 instead of 1000; \
             remote.storage.enable=true is left out; vendor.placement=x is left out; \
             chronik.registry.owned=true is left out"
        );
    }

    #[test]
    fn stored_overrides_are_read() {
        let text = "1;cleanup.policy=compact,delete;retention.ms=5";
        assert_eq!(Overrides::parse(text).unwrap().encode(), text);
        assert_eq!(
            [Overrides::parse("1"), Overrides::parse("2;a=b")],
            [Some(Overrides::default()), None]
        );
    }

    #[test]
    fn only_a_topics_own_setting_lowers_the_minimum_isr_to_one() {
        assert_eq!(translated(&[(MIN_INSYNC_REPLICAS, "1", Cluster)], 3).0, "");
        let own = translated(&[(MIN_INSYNC_REPLICAS, "1", Topic)], 3);
        assert_eq!(own.0, "min.insync.replicas=1");
    }
}
