//! The configuration of one share group, in the form that partition leaders use.

use std::time::Duration;

use chronik_config::key;
use chronik_config::name::GROUP_SHARE_MAX_RELEASE_BACKOFF_MS;
use chronik_controller::MetadataImage;
use chronik_controller::group_config::parse_duration;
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
        let topic = Some(group.get(&key::ERRORS_DEADLETTERQUEUE_TOPIC_NAME))
            .filter(|name| has_level && !name.is_empty());
        let reset = group.get(&key::SHARE_AUTO_OFFSET_RESET);
        let count_limit = group.get(&key::SHARE_DELIVERY_COUNT_LIMIT);
        Self {
            delivery: DeliverySettings {
                lock_duration: group.get(&key::SHARE_RECORD_LOCK_DURATION_MS),
                count_limit: i16::try_from(count_limit).expect("the node's settings limit it"),
                locks_max: group.get(&key::SHARE_PARTITION_MAX_RECORD_LOCKS),
                may_renew: group.get(&key::SHARE_RENEW_ACKNOWLEDGE_ENABLE),
                has_dead_letters: topic.is_some(),
                keeps_failed_jobs: image.has_level(ChronikVersion::SafeDefaults),
                has_key_order: group.get(&key::SHARE_ORDER) == "key",
                backoff: (group.get(&key::SHARE_RELEASE_BACKOFF_MODE) != "off").then(|| {
                    ReleaseBackoff {
                        initial: group.get(&key::SHARE_RELEASE_BACKOFF_MS),
                        max: group.get(&key::SHARE_RELEASE_BACKOFF_MAX_MS).min(
                            Duration::from_millis(
                                config.group_protocols.numbers[GROUP_SHARE_MAX_RELEASE_BACKOFF_MS],
                            ),
                        ),
                        is_exponential: group.get(&key::SHARE_RELEASE_BACKOFF_MODE) != "fixed",
                        skips_first: group.get(&key::SHARE_RELEASE_BACKOFF_MODE)
                            == "exponential_after_first",
                    }
                }),
            },
            isolation: match group.get(&key::SHARE_ISOLATION_LEVEL).as_str() {
                "read_committed" => IsolationLevel::ReadCommitted,
                _ => IsolationLevel::ReadUncommitted,
            },
            reset: match reset.strip_prefix("by_duration:").and_then(parse_duration) {
                Some(duration) => OffsetReset::Ago(duration),
                None if reset == "earliest" => OffsetReset::Earliest,
                None => OffsetReset::Latest,
            },
            dead_letter_topic: topic,
            copies_records: group.get(&key::ERRORS_DEADLETTERQUEUE_COPY_RECORD_ENABLE),
        }
    }
}
