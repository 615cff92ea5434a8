//! The configuration of one share group, in the form that partition leaders use.

use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_controller::group_config::{
    BACKOFF, BACKOFF_LIMIT, BACKOFF_MAX, BACKOFF_MODE, DEAD_LETTER_TOPIC, SHARE_ORDER,
    parse_duration,
};
use chronik_coordinator::{DeliverySettings, ReleaseBackoff};
use chronik_settings::{GroupSettingsLookup, NodeConfig};
use chronik_types::{ChronikVersion, GroupProtocol, IsolationLevel};

/// The level of `share.version` that adds dead-letter topics.
const DEAD_LETTERS_LEVEL: i16 = 2;

#[derive(Debug)]
pub(crate) struct ShareConfig {
    pub(crate) delivery: DeliverySettings,
    pub(super) isolation: IsolationLevel,
    pub(super) reset: OffsetReset,
    pub(super) dead_letter_topic: Option<String>,
    /// Whether a dead letter includes the key, the value and the headers of the original record.
    pub(super) copies_records: bool,
}

/// Where a group starts in a partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum OffsetReset {
    Latest,
    Earliest,
    Ago(Duration),
}

impl ShareConfig {
    pub(super) fn allows_dead_letters(image: &MetadataImage) -> bool {
        image.feature(GroupProtocol::Share.feature()) >= Some(DEAD_LETTERS_LEVEL)
    }

    pub(super) fn of(image: &MetadataImage, config: &NodeConfig, group: &str) -> Self {
        let group = GroupSettingsLookup::new(image, config, group);
        let has_level = Self::allows_dead_letters(image);
        let topic =
            Some(group.text(DEAD_LETTER_TOPIC)).filter(|name| has_level && !name.is_empty());
        let reset = group.text("share.auto.offset.reset");
        let count_limit = group.number("share.delivery.count.limit");
        let locks_max = group.number("share.partition.max.record.locks");
        Self {
            delivery: DeliverySettings {
                lock_duration: group.millis("share.record.lock.duration.ms"),
                count_limit: i16::try_from(count_limit).expect("the node's settings limit it"),
                locks_max: i64::try_from(locks_max).expect("the node's settings limit it"),
                may_renew: group.is_true("share.renew.acknowledge.enable"),
                has_dead_letters: topic.is_some(),
                keeps_failed_jobs: image.has_level(ChronikVersion::SafeDefaults),
                has_key_order: group.text(SHARE_ORDER) == "key",
                backoff: (group.text(BACKOFF_MODE) != "off").then(|| ReleaseBackoff {
                    initial: group.millis(BACKOFF),
                    max: group.millis(BACKOFF_MAX).min(Duration::from_millis(
                        config.group_protocols.numbers[BACKOFF_LIMIT],
                    )),
                    is_exponential: group.text(BACKOFF_MODE) != "fixed",
                    skips_first: group.text(BACKOFF_MODE) == "exponential_after_first",
                }),
            },
            isolation: match group.text("share.isolation.level") {
                "read_committed" => IsolationLevel::ReadCommitted,
                _ => IsolationLevel::ReadUncommitted,
            },
            reset: match reset.strip_prefix("by_duration:").and_then(parse_duration) {
                Some(duration) => OffsetReset::Ago(duration),
                None if reset == "earliest" => OffsetReset::Earliest,
                None => OffsetReset::Latest,
            },
            dead_letter_topic: topic.map(str::to_owned),
            copies_records: group.is_true(super::dead_letter_topic::COPY),
        }
    }
}
