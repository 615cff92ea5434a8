//! Handles connections beyond the node's connection limit. The node accepts them so that an operator's tool can still
//! connect, instead of waiting in the listener's backlog.
//!
//! ```text
//! unknown ─(first request)─► an operator's tool: served      an application: waits ─► closed
//! any state ─(a regular slot becomes free)─► regular
//! ```
//! The client id distinguishes a tool from an application. It grants no permission: the login and the ACLs apply as
//! usual.

use std::time::Duration;

use chronik_protocol::decode_request_header;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::net::Frame;
use crate::resources::connection_slots::ConnectionSlots;
use crate::resources::memory_budget::Reservation;

/// How long an overflow connection waits for a regular slot before it is closed. This is long enough for the node to
/// disconnect stalled clients and so free their slots.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// When further connections are waiting, an overflow connection still gets at least this long for its handshake and
/// first request.
const UNKNOWN_MIN: Duration = Duration::from_secs(2);
/// How long an operator's tool may keep its overflow slot when further connections are waiting. The time is limited
/// because an application's admin client looks like an operator's tool. Such a client must not occupy the slot
/// indefinitely.
const OPERATOR_MIN: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum ConnectionKind {
    #[default]
    Unknown,
    Operator,
    Application,
    Regular,
}

/// The state of one overflow connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Overflow(watch::Sender<ConnectionKind>);

impl Overflow {
    /// Returns when the connection's first request may be served.
    pub(super) async fn admit(self, frame: &Frame) {
        let client_id = decode_request_header(&frame.bytes)
            .ok()
            .and_then(|header| header.client_id);
        let is_operator = client_id.is_some_and(|id| {
            ["chronik", "chronik-console"].contains(&id.as_str()) || id.starts_with("adminclient-")
        });
        self.0.send_modify(|kind| {
            if *kind == ConnectionKind::Unknown {
                *kind = if is_operator {
                    ConnectionKind::Operator
                } else {
                    ConnectionKind::Application
                };
            }
        });
        // The wait cannot fail, because `self` holds a sender and so keeps the channel open.
        let _ = self
            .0
            .subscribe()
            .wait_for(|kind| *kind != ConnectionKind::Application)
            .await;
    }

    /// Holds the connection's slot. Returns when the connection must be closed.
    pub(super) async fn supervise(self, slots: &ConnectionSlots, slot: Reservation) {
        let _regular = tokio::select! {
            biased;
            regular = slots.regular.reserve(slot.bytes()) => regular,
            () = self.expired(slots) => return,
        };
        drop(slot);
        self.0.send_replace(ConnectionKind::Regular);
        std::future::pending().await
    }

    async fn expired(&self, slots: &ConnectionSlots) {
        let mut changes = self.0.subscribe();
        loop {
            let kind = *changes.borrow_and_update();
            let displaced = async {
                match kind {
                    ConnectionKind::Unknown => sleep(UNKNOWN_MIN).await,
                    ConnectionKind::Operator | ConnectionKind::Regular => sleep(OPERATOR_MIN).await,
                    ConnectionKind::Application => {}
                }
                slots.overflow.pressure().until_on().await;
            };
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = displaced => return,
                () = sleep(WAIT_MAX), if kind != ConnectionKind::Operator => return,
            }
        }
    }
}
