//! Recognises a request of the first transaction protocol that its client has given up and repeated elsewhere (I8).
//!
//! Consecutive transactions of that protocol have the same producer epoch, so a late EndTxn would end the next
//! transaction halfway, and a late TxnOffsetCommit would put old offsets into it (KAFKA-17754). A client repeats a
//! request only on a new connection. A request is therefore late if the same kind of request, with the same producer id
//! and epoch, was served on a newer connection. Kinds are not compared with each other, because some clients use one
//! connection for each kind.
//!
//! Out of scope: a proxy that delivers a request on a connection that it opens after the one with the repetition.

use std::collections::BTreeMap;

use chronik_io::sync::Mutex;
use chronik_types::Instant;
use chronik_variants::BrokenVariant;

/// At least this many producers are remembered, and at most twice as many. A producer is forgotten only after that many
/// others have ended a transaction since its last one.
const GENERATION_MAX: usize = 20_000;

/// The kind of a request, and its producer id and epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Sender {
    EndTxn(i64, i16),
    TxnOffsetCommit(i64, i16),
}

/// For each sender, when the newest connection was opened on which it was served. The first map has the recent senders.
#[derive(Default)]
pub(crate) struct LateRequests(Mutex<[BTreeMap<Sender, Instant>; 2]>);

impl LateRequests {
    /// Whether a request on the connection that was opened at `connected_at` is late.
    pub(crate) fn is_late(&self, sender: Sender, connected_at: Instant) -> bool {
        let newest = self
            .0
            .lock()
            .iter()
            .find_map(|served| served.get(&sender).copied());
        newest.is_some_and(|newest| newest > connected_at)
            && !BrokenVariant::LateEndTxnServed.is_active()
    }

    /// Records a request that has succeeded. Call it before the client gets the response.
    pub(crate) fn note_served(&self, sender: Sender, connected_at: Instant) {
        let [recent, older] = &mut *self.0.lock();
        if recent.len() >= GENERATION_MAX {
            *older = std::mem::take(recent);
        }
        let newest = recent.entry(sender).or_insert(connected_at);
        *newest = connected_at.max(*newest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_kind_producer_and_epoch_on_an_older_connection_is_late() {
        let late = LateRequests::default();
        let at = Instant::from_nanos;
        late.note_served(Sender::EndTxn(7, 1), at(5));
        assert!(late.is_late(Sender::EndTxn(7, 1), at(4)));
        assert!(!late.is_late(Sender::EndTxn(7, 1), at(5)));
        for other in [
            Sender::EndTxn(7, 2),
            Sender::EndTxn(8, 1),
            Sender::TxnOffsetCommit(7, 1),
        ] {
            assert!(!late.is_late(other, at(4)));
        }
    }

    #[test]
    fn a_producer_is_forgotten_only_after_a_whole_generation_of_others() {
        let late = LateRequests::default();
        let at = Instant::from_nanos;
        for id in 0..=2 * GENERATION_MAX as i64 {
            late.note_served(Sender::EndTxn(id, 0), at(5));
        }
        assert!(!late.is_late(Sender::EndTxn(0, 0), at(4)));
        assert!(late.is_late(Sender::EndTxn(GENERATION_MAX as i64, 0), at(4)));
    }
}
