//! What coordinators have learned about their groups. Every node keeps and stores a copy, so that a group's next
//! coordinator does not start from nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::pace::Pace;
use super::track::Run;
use crate::Now;

const GROUPS_MAX: usize = 10_000;
/// An unchanged profile gets a new time after this many rounds.
const REFRESH_ROUNDS: i64 = 120;
/// A profile that no coordinator has refreshed for this many rounds is forgotten.
const KEPT_ROUNDS: i64 = 4 * 2880;

/// How a group usually behaves.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Profile {
    pub(super) at_ms: i64,
    pub(super) run: Run,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) empty_since_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) stopped_since_ms: Option<i64>,
    pub(super) changed_ms: i64,
    pub(super) commits_next_offset: bool,
    /// The partitions that the group commits rarely, by topic and partition id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) paces: BTreeMap<String, BTreeMap<i32, Pace>>,
}

/// The profiles of a cluster's groups, by group id.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Profiles(BTreeMap<String, Profile>);

impl Profiles {
    pub(super) fn get(&self, group: &str) -> Option<&Profile> {
        self.0.get(group)
    }

    /// Replaces a group's profile if it has changed or is due for a refresh. Returns whether it did.
    pub(super) fn set(&mut self, now: Now, group: &str, mut profile: Profile) -> bool {
        let known = self.0.get(group);
        profile.at_ms = known.map_or(0, |known| known.at_ms);
        if known == Some(&profile) && now.is_within(REFRESH_ROUNDS, profile.at_ms) {
            return false;
        }
        profile.at_ms = now.ms.max(profile.at_ms.saturating_add(1));
        self.0.insert(group.to_owned(), profile);
        true
    }

    /// Merges another node's profiles into these, keeping the newer one of each group.
    pub(super) fn merge(&mut self, other: Self) {
        for (group, profile) in other.0 {
            if self
                .0
                .get(&group)
                .is_none_or(|known| known.at_ms < profile.at_ms)
            {
                self.0.insert(group, profile);
            }
        }
    }

    pub(super) fn forget_old(&mut self, now: Now) {
        self.0
            .retain(|_, profile| now.is_within(KEPT_ROUNDS, profile.at_ms));
        let excess = self.0.len().saturating_sub(GROUPS_MAX);
        if excess > 0 {
            let mut by_age: Vec<_> = self
                .0
                .iter()
                .map(|(group, profile)| (profile.at_ms, group.clone()))
                .collect();
            by_age.sort_unstable();
            for (_, group) in &by_age[..excess] {
                self.0.remove(group);
            }
        }
    }
}
