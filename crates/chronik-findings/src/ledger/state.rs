//! The life cycle of a ledger entry.
//!
//! ```text
//! pending ─► confirmed ─► announced ─► ended or displaced ─► closed
//! ```
//! A finding that returns before its end has been sent is confirmed or announced again. An entry whose end need not be
//! sent is closed at once.

use serde::{Deserialize, Serialize};

use crate::Severity;

/// How far an entry has come. `severity` is the worst severity that has lasted for the delay of the finding's code, and
/// `sent` is the worst that the receiver has heard of.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub enum State {
    /// The finding has not lasted for its delay yet.
    Pending,
    /// The start has not been sent. It is held back if it would repeat an earlier alert.
    Confirmed { severity: Severity, is_held: bool },
    /// The start has been sent.
    Announced { severity: Severity, sent: Severity },
    /// The end has yet to be sent.
    Ended {
        at_ms: i64,
        severity: Severity,
        sent: Option<Severity>,
    },
    /// The entry was evicted, because its code has too many newer findings. That resolves the alert in PagerDuty and
    /// Alertmanager, and sends no chat message.
    Displaced {
        at_ms: i64,
        severity: Severity,
        sent: Severity,
    },
    /// Nothing is left to send.
    Closed { at_ms: i64 },
}

impl State {
    /// The state of a confirmed finding that has not ended.
    fn open(severity: Severity, sent: Option<Severity>) -> Self {
        match sent {
            Some(sent) => Self::Announced {
                severity: severity.min(sent),
                sent,
            },
            None => Self::Confirmed {
                severity,
                is_held: false,
            },
        }
    }

    pub const fn confirmed(self) -> Option<Severity> {
        match self {
            Self::Pending | Self::Closed { .. } => None,
            Self::Confirmed { severity, .. }
            | Self::Announced { severity, .. }
            | Self::Ended { severity, .. }
            | Self::Displaced { severity, .. } => Some(severity),
        }
    }

    /// The severity of the alert that is open at the receiver.
    pub const fn announced(self) -> Option<Severity> {
        match self {
            Self::Pending | Self::Confirmed { .. } | Self::Closed { .. } => None,
            Self::Announced { sent, .. } | Self::Displaced { sent, .. } => Some(sent),
            Self::Ended { sent, .. } => sent,
        }
    }

    pub const fn ended_ms(self) -> Option<i64> {
        match self {
            Self::Pending | Self::Confirmed { .. } | Self::Announced { .. } => None,
            Self::Ended { at_ms, .. } | Self::Displaced { at_ms, .. } | Self::Closed { at_ms } => {
                Some(at_ms)
            }
        }
    }

    pub const fn is_open(self) -> bool {
        self.ended_ms().is_none()
    }

    pub const fn is_held(self) -> bool {
        matches!(self, Self::Confirmed { is_held: true, .. })
    }

    pub const fn is_displaced(self) -> bool {
        matches!(self, Self::Displaced { .. })
    }

    pub(super) const fn is_closed(self) -> bool {
        matches!(self, Self::Closed { .. })
    }

    /// The finding has lasted for its delay with a worse severity than before.
    pub(super) fn confirm(&mut self, severity: Severity) {
        assert!(
            self.is_open() && self.confirmed().is_none_or(|known| severity < known),
            "{self:?} cannot be confirmed as {severity:?}"
        );
        *self = Self::open(severity, self.announced());
    }

    /// The finding was seen in this round.
    pub(super) fn see(&mut self) {
        assert!(
            !self.is_closed() && !self.is_displaced(),
            "{self:?} cannot be opened again"
        );
        if let Self::Ended { severity, sent, .. } = *self {
            *self = Self::open(severity, sent);
        }
    }

    /// The finding has been absent for long enough.
    pub(super) fn end(&mut self, at_ms: i64) {
        assert!(self.is_open(), "{self:?} cannot end");
        *self = match self.confirmed().filter(|_| !self.is_held()) {
            Some(severity) => Self::Ended {
                at_ms,
                severity,
                sent: self.announced(),
            },
            None => Self::Closed { at_ms },
        };
    }

    pub(super) fn displace(&mut self, at_ms: i64) {
        *self = match self.confirmed().zip(self.announced()) {
            Some((severity, sent)) => Self::Displaced {
                at_ms,
                severity,
                sent,
            },
            None => Self::Closed { at_ms },
        };
    }

    /// Closes the entry without a message, unless the finding is open.
    pub(super) const fn close(&mut self) {
        if let Some(at_ms) = self.ended_ms() {
            *self = Self::Closed { at_ms };
        }
    }

    /// The receiver has accepted a message about the state `sent`. This state may have changed since then.
    pub(super) fn mark_sent(&mut self, sent: Self) {
        let Some(sent) = sent.confirmed().filter(|_| sent.is_open()) else {
            if let Self::Announced { severity, .. } = *self {
                *self = Self::open(severity, None);
            }
            return self.close();
        };
        let severity = self.confirmed().unwrap_or(sent);
        *self = match *self {
            Self::Pending | Self::Confirmed { .. } | Self::Announced { .. } => {
                Self::open(severity, Some(sent))
            }
            Self::Displaced { at_ms, .. } => Self::Displaced {
                at_ms,
                severity,
                sent,
            },
            Self::Ended { at_ms, .. } | Self::Closed { at_ms } => Self::Ended {
                at_ms,
                severity,
                sent: Some(sent),
            },
        };
    }
}

/// The keys with which a state is saved and sent to other nodes.
#[derive(Serialize, Deserialize)]
struct Stored {
    ended_ms: Option<i64>,
    announced: Option<Severity>,
    #[serde(default)]
    is_held: bool,
    #[serde(default)]
    is_displaced: bool,
    confirmed: Option<Severity>,
    is_closed: bool,
}

impl From<State> for Stored {
    fn from(state: State) -> Self {
        Self {
            ended_ms: state.ended_ms(),
            announced: state.announced(),
            is_held: state.is_held(),
            is_displaced: state.is_displaced(),
            confirmed: state.confirmed(),
            is_closed: state.is_closed(),
        }
    }
}

impl From<Stored> for State {
    fn from(stored: Stored) -> Self {
        let sent = stored.announced;
        match (stored.ended_ms, stored.confirmed.or(sent)) {
            (None, None) => Self::Pending,
            (None, Some(severity)) if sent.is_none() => Self::Confirmed {
                severity,
                is_held: stored.is_held,
            },
            (None, Some(severity)) => Self::open(severity, sent),
            (Some(at_ms), Some(severity)) if !stored.is_closed => {
                match sent.filter(|_| stored.is_displaced) {
                    Some(sent) => Self::Displaced {
                        at_ms,
                        severity,
                        sent,
                    },
                    None => Self::Ended {
                        at_ms,
                        severity,
                        sent,
                    },
                }
            }
            (Some(at_ms), _) => Self::Closed { at_ms },
        }
    }
}
