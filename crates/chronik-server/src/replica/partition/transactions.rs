//! What a partition's leader does for transactions: it verifies writes and appends markers.
//!
//! Out of scope: the request to the coordinator, which `broker` sends.

use chronik_log::{TransactionalWrite, VerificationGuard};
use chronik_replication::Acks;
use chronik_types::TransactionMarker;

use super::{Append, Partition, ProduceError};

impl Partition {
    /// Begins the verification of a transactional write. Call this before asking the coordinator, and pass the returned
    /// guard to the append. Returns `None` if the producer's transaction is already open on this partition, in which
    /// case no verification is needed.
    pub(crate) fn begin_verification(
        &self,
        write: TransactionalWrite,
    ) -> Result<Option<VerificationGuard>, ProduceError> {
        self.check_online()?;
        self.lock().leader()?;
        let guard = self.log.begin_verification(write);
        guard.map_err(ProduceError::Log)
    }

    /// Appends a marker, which is complete once the high watermark has passed it. A marker is accepted regardless of
    /// the disk reserve, because a transaction that cannot end would block consumers and compaction.
    pub(crate) fn append_marker(&self, marker: &TransactionMarker) -> Result<Append, ProduceError> {
        let now = self.replication.clock.latest_wall();
        self.append_to_open_transaction(Acks::All, |log, leadership| {
            log.append_marker(now, leadership.epoch, marker)
        })
    }
}
