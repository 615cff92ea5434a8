//! Decides when a holder, which is a node that stores a single sign-on session, confirms that session with the
//! provider. No I/O.
//!
//! ```text
//! age of the confirmation   below 1 interval   below 3 intervals           from then on
//! a request                 is served          is served, and refreshes    waits for a refresh
//! ```
//! A provider may accept a refresh token only once, so a holder first claims the refresh from a majority of the
//! holders. Holders reject a claim for an outdated token, and a second claim for the same token. The claiming node
//! can fail after the provider has responded, but before it reports the result. The new token is then lost, and a
//! provider with single-use tokens ends the session.

#[cfg(test)]
mod tests;

use std::time::Duration;

use chronik_controller::SecretBytes;
use chronik_types::{Instant, NodeId};

const VALID_INTERVALS: u32 = 3;
const RETRIES_PER_INTERVAL: u32 = 12;
/// The holders' claims are staggered by this interval, so that they rarely compete.
const TURN: Duration = Duration::from_secs(1);
/// How long a holder waits for the claiming node to report the result of its refresh.
pub const CLAIM_LEASE: Duration = Duration::from_secs(30);

/// What the holders of a single sign-on need to refresh it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Renewal {
    /// The `sub` claim.
    pub subject: String,
    /// Which parts of the account the provider's UserInfo endpoint returned at the login. `None` if it did not respond.
    pub user_info: Option<UserInfoParts>,
    pub refresh_token: Option<SecretBytes>,
    /// The number of refreshes that were tried.
    pub generation: u32,
    pub interval: Duration,
    /// The nodes that hold the session, in the order in which they try to refresh it.
    pub holders: Vec<NodeId>,
}

/// Which parts of an account the provider's UserInfo returns.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct UserInfoParts {
    /// Whether the response has a name or an email address.
    pub person: bool,
    pub groups: bool,
}

impl Renewal {
    /// Starts the next generation after `holder` has attempted a refresh. That node moves to the front of `holders` if
    /// it reached the provider, and otherwise to the back.
    pub fn advance(&mut self, holder: NodeId, has_succeeded: bool) {
        self.generation = self.generation.saturating_add(1);
        self.holders.retain(|other| *other != holder);
        let position = if has_succeeded { 0 } else { self.holders.len() };
        self.holders.insert(position, holder);
    }
}

/// A holder's request to be the one that redeems the refresh token of a generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Claim {
    pub holder: NodeId,
    pub generation: u32,
}

/// Whether a session may serve a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    Valid,
    /// The request may be served only after a refresh.
    Overdue,
    Ended,
}

/// One holder's state for confirming a session.
#[derive(Debug)]
pub(super) struct Confirmation {
    confirmed: Instant,
    /// The time at which the latest refresh failed, on any holder. `None` if it succeeded.
    failed: Option<Instant>,
    step: Step,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Idle,
    Scheduled(Instant),
    /// This holder or another has claimed the refresh, until the lease ends.
    Claimed(Claim, Instant),
}

impl Confirmation {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            confirmed: now,
            failed: None,
            step: Step::Idle,
        }
    }

    /// Whether one more failure of the provider ends the session.
    pub(super) fn is_last_try(&self, renewal: &Renewal, now: Instant) -> bool {
        self.failed.is_some_and(|failed| now < failed + CLAIM_LEASE)
            && self.is_overdue(renewal, now)
    }

    /// Handles a request, and schedules a refresh if one is due. An unused session is never refreshed, so the
    /// provider's idle timeout applies to it.
    pub(super) fn on_request(&mut self, renewal: &Renewal, own: NodeId, now: Instant) -> Standing {
        let is_overdue = self.is_overdue(renewal, now);
        if renewal.refresh_token.is_none() {
            return if is_overdue {
                Standing::Ended
            } else {
                Standing::Valid
            };
        }
        let due = match self.failed {
            None => self.confirmed + renewal.interval,
            Some(failed) if is_overdue => failed + TURN,
            Some(failed) => failed + renewal.interval / RETRIES_PER_INTERVAL,
        };
        if due <= now && self.turn().is_none() && self.claim(now).is_none() {
            let earlier = renewal.holders.iter().take_while(|holder| **holder != own);
            self.step = Step::Scheduled(now + earlier.map(|_| TURN).sum::<Duration>());
        }
        if is_overdue {
            Standing::Overdue
        } else {
            Standing::Valid
        }
    }

    /// When this holder must claim a refresh.
    pub(super) const fn turn(&self) -> Option<Instant> {
        match self.step {
            Step::Scheduled(at) => Some(at),
            Step::Idle | Step::Claimed(..) => None,
        }
    }

    /// Handles a claim to refresh the session, and returns whether this holder grants it.
    pub(super) fn on_claim(&mut self, renewal: &Renewal, claim: Claim, now: Instant) -> bool {
        let agrees = claim.generation >= renewal.generation
            && self
                .claim(now)
                .is_none_or(|held| held == claim || held.generation < claim.generation);
        if agrees {
            self.step = Step::Claimed(claim, now + CLAIM_LEASE);
        }
        agrees
    }

    /// Releases this holder's own claim after it has failed to win a majority.
    pub(super) fn on_claim_lost(&mut self, claim: Claim, now: Instant) {
        if self.claim(now) == Some(claim) {
            self.step = Step::Idle;
        }
    }

    /// Applies the result of a refresh by this holder or another. Returns `false` if the report is outdated.
    pub(super) fn on_refreshed(
        &mut self,
        renewal: &mut Renewal,
        reported: Renewal,
        has_succeeded: bool,
        now: Instant,
    ) -> bool {
        if reported.generation <= renewal.generation {
            return false;
        }
        // The claim for the next generation can arrive before this report, and must then be kept.
        if self
            .claim(now)
            .is_none_or(|held| held.generation < reported.generation)
        {
            self.step = Step::Idle;
        }
        *renewal = reported;
        self.failed = (!has_succeeded).then_some(now);
        if has_succeeded {
            self.confirmed = now;
        }
        true
    }

    fn is_overdue(&self, renewal: &Renewal, now: Instant) -> bool {
        self.confirmed + renewal.interval * VALID_INTERVALS <= now
    }

    fn claim(&self, now: Instant) -> Option<Claim> {
        match self.step {
            Step::Claimed(claim, until) if now < until => Some(claim),
            Step::Idle | Step::Scheduled(_) | Step::Claimed(..) => None,
        }
    }
}
