//! Each share group's delivery counts on this node since the node started, and whether the group is losing dead
//! letters.
//!
//! The counts outlive the loaded partitions, so that an idle group that has dropped dead letters stays visible.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_config::name::ERRORS_DEADLETTERQUEUE_TOPIC_NAME;
use chronik_controller::registry_topic::is_true;
use chronik_controller::{ConfigResource, MetadataImage};
use chronik_protocol::generated::describe_share_delivery_response::DescribedDelivery;
use chronik_types::Instant;

use super::{ShareConfig, Shares, dead_letter_topic};

/// If there are more than this many groups, the group that has been idle longest is forgotten.
const GROUPS_MAX: usize = 10_000;
/// Groups with a longer name are not tracked, because they cannot have a configuration.
const NAME_BYTES_MAX: usize = 255;
/// How long a group counts as dropping dead letters after its last drop. The alert rule uses the same time window.
const RECENT_DROP_WINDOW: Duration = Duration::from_secs(15 * 60);

#[derive(Default)]
pub(super) struct Activities {
    /// Each group's activity, with the sequence number of its last change.
    groups: BTreeMap<String, (u64, Activity)>,
    changes: u64,
}

/// The record counts of one group.
#[derive(Clone, Default)]
pub(super) struct Activity {
    pub(super) delivered: i64,
    pub(super) redelivered: i64,
    pub(super) letters_written: i64,
    pub(super) letters_dropped: i64,
    /// Describes the last time that dead letters were dropped. Reset to `None` when a later dead letter is written.
    pub(super) last_drop: Option<Dropped>,
}

#[derive(Clone)]
pub(super) struct Dropped {
    pub(super) topic: String,
    /// The error with which the dead-letter topic refused the dead letters.
    pub(super) refusal: String,
    pub(super) at: Instant,
}

impl Activities {
    pub(super) fn change(&mut self, group: &str, change: impl FnOnce(&mut Activity)) {
        if group.len() > NAME_BYTES_MAX {
            return;
        }
        if !self.groups.contains_key(group) {
            if self.groups.len() >= GROUPS_MAX {
                let oldest = self.groups.values().map(|(changed, _)| *changed).min();
                self.groups.retain(|_, entry| Some(entry.0) != oldest);
            }
            self.groups.insert(group.to_owned(), Default::default());
        }
        self.changes += 1;
        let (changed, activity) = self.groups.get_mut(group).expect("it was inserted");
        *changed = self.changes;
        change(activity);
    }
}

/// Describes a group's deliveries on this node. `may_describe` returns whether the client is authorized to describe a
/// topic.
pub(crate) fn describe_delivery(
    shares: &Shares,
    image: &MetadataImage,
    group: &str,
    may_describe: impl Fn(&str) -> bool,
) -> DescribedDelivery {
    let node = &shares.node;
    let activity = shares.activities.lock().groups.get(group).cloned();
    let activity = activity.unwrap_or_default().1;
    let mut described = DescribedDelivery {
        group_id: group.into(),
        delivered: activity.delivered,
        redelivered: activity.redelivered,
        dead_letters_written: activity.letters_written,
        dead_letters_dropped: activity.letters_dropped,
        dead_letter_fault: None,
        is_dropping: false,
    };
    let group = ConfigResource::Group(group.to_owned());
    let name = image.config(&group, ERRORS_DEADLETTERQUEUE_TOPIC_NAME);
    let Some(name) = name.map(str::trim).filter(|name| !name.is_empty()) else {
        return described;
    };
    let is_recent = |dropped: &Dropped| node.env.clock.now().since(dropped.at) < RECENT_DROP_WINDOW;
    let dropped = activity
        .last_drop
        .filter(|dropped| dropped.topic == name && is_recent(dropped));
    let copies = image.config(&group, dead_letter_topic::COPY);
    let copies = copies.is_some_and(is_true);
    let fault = if ShareConfig::allows_dead_letters(image) {
        dead_letter_topic::check(node, image, name, copies)
            .err()
            .map(|why| why.to_string())
    } else {
        Some("is not used below level 2 of the feature share.version".to_owned())
    };
    described.is_dropping = fault.is_none() && dropped.is_some();
    let fault = fault.or_else(|| Some(dropped?.refusal));
    described.dead_letter_fault = fault.map(|fault| {
        if may_describe(name) {
            format!("the topic {name:.NAME_BYTES_MAX$} {fault}").into()
        } else {
            "the topic cannot take them; Describe on that topic shows why".into()
        }
    });
    described
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_idle_group_is_removed_when_a_new_one_exceeds_the_limit() {
        let mut activities = Activities::default();
        for group in (0..GROUPS_MAX).chain([0, GROUPS_MAX]) {
            activities.change(&group.to_string(), |activity| activity.delivered += 1);
        }
        assert_eq!(activities.groups.len(), GROUPS_MAX);
        assert_eq!(activities.groups["0"].1.delivered, 2);
        assert!(!activities.groups.contains_key("1"));
    }
}
