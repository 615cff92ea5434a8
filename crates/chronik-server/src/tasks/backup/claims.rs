//! What the upload, the sweep and the eviction of each led partition tell each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_remote::{Manifest, Place, Version};
use chronik_types::{Instant, LeaderEpoch, Offset, Timestamp};

use crate::replica::partition::Partition;

/// What the sweep needs before it can go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Request {
    /// A manifest of this leader, so that no late write of an earlier one becomes the greatest.
    Manifest,
    /// The store lacks the records from this offset on.
    Repair(Offset),
}

#[derive(Clone)]
pub(super) struct Claim {
    pub(super) partition: Arc<Partition>,
    /// The leader epoch since which this node leads, and when the upload began.
    pub(super) since: (LeaderEpoch, Instant),
    /// The last manifest that the upload has stored.
    pub(super) own: Option<Version>,
    /// The suffixes of the chunks and pages that it has begun to store since then.
    pub(super) unpublished: BTreeSet<u64>,
    pub(super) request: Option<Request>,
    /// The last manifest of a tiered partition that the upload has stored, and when it had.
    pub(super) published: Option<(Arc<Manifest>, Instant)>,
    /// Whether the eviction waits for the next one.
    pub(super) is_awaited: bool,
    /// The horizon of the last complete sweep, and the one at which the next is due.
    pub(super) swept: Option<(Timestamp, Timestamp)>,
}

impl Claim {
    pub(super) fn is_due(&self, horizon: Timestamp) -> bool {
        // A clock that is corrected moves the horizon back.
        let has_moved = |(last, next)| horizon < last || (horizon > last && horizon >= next);
        self.request.is_none() && self.swept.is_none_or(has_moved)
    }
}

#[derive(Default)]
pub(super) struct Claims(Mutex<BTreeMap<Place, Claim>>);

impl Claims {
    /// Replaces the claim of an earlier upload.
    pub(super) fn begin(&self, partition: &Arc<Partition>, since: (LeaderEpoch, Instant)) {
        let claim = Claim {
            partition: Arc::clone(partition),
            since,
            own: None,
            unpublished: BTreeSet::new(),
            request: None,
            published: None,
            is_awaited: false,
            swept: None,
        };
        self.0.lock().insert(partition.key(), claim);
    }

    pub(super) fn retain(&self, is_led: impl Fn(Place) -> bool) {
        self.0.lock().retain(|place, _| is_led(*place));
    }

    pub(super) fn places(&self, is_wanted: impl Fn(&Claim) -> bool) -> Vec<Place> {
        let claims = self.0.lock();
        let wanted = claims.iter().filter(|(_, claim)| is_wanted(claim));
        wanted.map(|(place, _)| *place).collect()
    }

    pub(super) fn with<T>(&self, place: Place, change: impl FnOnce(&mut Claim) -> T) -> Option<T> {
        self.0.lock().get_mut(&place).map(change)
    }

    /// Keeps the sweep from the object with this suffix until the next manifest, unless `put` fails.
    pub(super) async fn protect<T, E>(
        &self,
        (place, suffix): (Place, u64),
        put: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        self.with(place, |claim| claim.unpublished.insert(suffix));
        let stored = put.await;
        if stored.is_err() {
            self.with(place, |claim| claim.unpublished.remove(&suffix));
        }
        stored
    }
}
