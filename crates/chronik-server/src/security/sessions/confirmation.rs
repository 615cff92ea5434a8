//! When one holder has the provider confirm a single sign-on, without I/O.
//!
//! ```text
//! age of the confirmation   below 1 interval   below 3 intervals           from then on
//! a request                 is served          is served, and refreshes    waits for a refresh
//! ```
//! A provider may accept a refresh token only once. So the holders take turns, and each reports its result before the
//! next one's turn. If a report is lost or late, such a provider ends the session, and the user logs in again.

use std::time::Duration;

use chronik_controller::SecretBytes;
use chronik_types::{Instant, NodeId};

const VALID_INTERVALS: u32 = 3;
/// The time between the turns of two holders.
pub(crate) const TURN: Duration = Duration::from_secs(10);
const RETRIES_PER_INTERVAL: u32 = 12;

/// What the holders of a single sign-on need to refresh it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Renewal {
    /// The `sub` claim.
    pub(crate) subject: String,
    pub(crate) refresh_token: Option<SecretBytes>,
    pub(crate) interval: Duration,
    /// In the order of their turns.
    pub(crate) holders: Vec<NodeId>,
}

impl Renewal {
    /// A holder that has reached the provider has the first turn next time, and one that has not has the last.
    pub(crate) fn reorder(&mut self, holder: NodeId, has_succeeded: bool) {
        self.holders.retain(|other| *other != holder);
        let place = if has_succeeded { 0 } else { self.holders.len() };
        self.holders.insert(place, holder);
    }
}

/// Whether a session may serve a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Standing {
    Valid,
    /// Only after a refresh.
    Overdue,
    Ended,
}

/// One holder's state.
#[derive(Debug)]
pub(super) struct Confirmation {
    confirmed: Instant,
    /// When the latest refresh has ended, on any holder.
    tried: Instant,
    step: Step,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Idle,
    Scheduled(Instant),
    Refreshing,
}

impl Confirmation {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            confirmed: now,
            tried: now,
            step: Step::Idle,
        }
    }

    pub(super) fn is_overdue(&self, renewal: &Renewal, now: Instant) -> bool {
        self.confirmed + renewal.interval * VALID_INTERVALS <= now
    }

    /// A request has arrived. An unused session is never refreshed, so the provider's idle timeout applies to it.
    pub(super) fn on_request(&mut self, renewal: &Renewal, own: NodeId, now: Instant) -> Standing {
        let is_overdue = self.is_overdue(renewal, now);
        if renewal.refresh_token.is_none() {
            return if is_overdue {
                Standing::Ended
            } else {
                Standing::Valid
            };
        }
        let due = (self.confirmed + renewal.interval)
            .max(self.tried + renewal.interval / RETRIES_PER_INTERVAL);
        if self.step == Step::Idle && (is_overdue || due <= now) {
            let earlier = renewal.holders.iter().take_while(|holder| **holder != own);
            self.step = Step::Scheduled(now + earlier.map(|_| TURN).sum::<Duration>());
        }
        if is_overdue {
            Standing::Overdue
        } else {
            Standing::Valid
        }
    }

    /// When this holder must begin a refresh.
    pub(super) const fn turn(&self) -> Option<Instant> {
        match self.step {
            Step::Scheduled(at) => Some(at),
            Step::Idle | Step::Refreshing => None,
        }
    }

    pub(super) const fn on_refresh_begun(&mut self) {
        self.step = Step::Refreshing;
    }

    /// A refresh has ended, on this holder or another.
    pub(super) const fn on_refreshed(&mut self, has_succeeded: bool, now: Instant) {
        (self.tried, self.step) = (now, Step::Idle);
        if has_succeeded {
            self.confirmed = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: NodeId = NodeId::new(2);

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    fn renewal() -> Renewal {
        Renewal {
            subject: "a".to_owned(),
            refresh_token: Some(SecretBytes(vec![1])),
            interval: Duration::from_secs(180),
            holders: [1, 2, 3].map(NodeId::new).to_vec(),
        }
    }

    #[test]
    fn a_holder_refreshes_only_if_the_one_before_it_has_not_reported() {
        let (mut renewal, mut state) = (renewal(), Confirmation::new(at(0)));
        for (now, turn) in [(179, None), (180, Some(190)), (185, Some(190))] {
            assert_eq!(state.on_request(&renewal, OWN, at(now)), Standing::Valid);
            assert_eq!(state.turn(), turn.map(at));
        }
        renewal.reorder(NodeId::new(1), false);
        state.on_refreshed(false, at(186));
        for (now, turn) in [(200, None), (201, Some(201))] {
            state.on_request(&renewal, OWN, at(now));
            assert_eq!(state.turn(), turn.map(at));
        }
        state.on_refresh_begun();
        state.on_request(&renewal, OWN, at(202));
        assert_eq!(state.turn(), None);
    }

    #[test]
    fn no_request_is_served_nine_minutes_after_the_latest_confirmation() {
        let (mut renewal, mut state) = (renewal(), Confirmation::new(at(0)));
        state.on_refreshed(false, at(538));
        assert_eq!(state.on_request(&renewal, OWN, at(539)), Standing::Valid);
        assert_eq!(state.on_request(&renewal, OWN, at(540)), Standing::Overdue);
        assert_eq!(state.turn(), Some(at(550)));
        state.on_refreshed(true, at(541));
        renewal.refresh_token = None;
        assert_eq!(state.on_request(&renewal, OWN, at(1080)), Standing::Valid);
        assert_eq!(state.on_request(&renewal, OWN, at(1081)), Standing::Ended);
    }
}
