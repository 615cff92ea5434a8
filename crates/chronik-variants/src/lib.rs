//! Deliberately broken variants of the node, which prove that the simulation can detect bugs.
//!
//! A variant is one `is_active` condition in the real code path. Without the `sim` feature, that condition is the
//! constant `false`, and no code can activate the variant. With the feature, a variant is activated per thread, because
//! a simulation runs in one thread. Out of scope: the seeds that must detect each variant (`variants.rs` of
//! `chronik-sim`).

/// One deliberate bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokenVariant {
    /// The leader counts an append as durable before the journal's sync.
    AckBeforeSync,
    /// A checkpoint syncs no files.
    CheckpointWithoutSync,
    /// Journal files are recycled before the checkpoint that covers them.
    JournalRecycledEarly,
    /// The metadata log is written without a sync.
    MetadataWithoutSync,
    /// The sequence numbers of idempotent producers are not checked.
    NoDuplicateCheck,
    /// Recovery forgets the state of producers.
    ProducerStateLost,
    /// The controller allocates the same block of producer ids again, and nodes do not skip the ids that already occur
    /// in their logs.
    ProducerIdsReused,
    /// Consumers read up to the log end offset.
    ReadPastHighWatermark,
    /// An offset commit is accepted from any generation.
    NoGenerationCheck,
    /// The leader serves requests of any leader epoch.
    NoLeaderEpochCheck,
    /// A follower reports its log end offset as synced.
    FollowerReportsBeforeSync,
    /// The high watermark ignores one in-sync follower.
    HighWatermarkIgnoresReplica,
    /// A follower joins the ISR with its first fetch.
    IsrExpandsEarly,
    /// The leader does not make a follower truncate its diverging log.
    NoTruncation,
    /// An election treats every live replica as in sync.
    LeaderOutsideIsr,
    /// A new leader keeps the leader epoch of the previous one.
    LeaderEpochNotRaised,
    /// A deposed leader acknowledges the appends that are still pending.
    AckAfterLeadershipLost,
    /// A write with `acks=1` is acknowledged once the leader has synced it.
    AcksOneSkipsFollowers,
    /// A node deletes by age at once after its clock has jumped.
    ClockJumpTrusted,
    /// A leader applies its own retention settings, whatever the other nodes have.
    OwnRetentionDecides,
    /// A node applies its own security settings, whatever the cluster requires.
    OwnSecurityDecides,
    /// An undo moves a group past the records that it had not read before the deletion.
    MergeSkipsUnread,
    /// A record's age counts from its timestamp, even if it arrived later.
    ArrivalIgnored,
    /// An EndTxn of the first protocol is served although its client has repeated it on a newer connection.
    LateEndTxnServed,
    /// A new leader stores a producer's second batch, although the first was lost with the previous leader.
    FirstBatchOvertaken,
    /// A partition's only replica is elected although its node has started with an empty directory.
    EmptyReplicaElected,
    /// A restore ends each partition by itself, so that a transaction can be restored in part.
    RestoreTearsTransactions,
    /// An offset commit is acknowledged before it is replicated.
    CommitBeforeReplication,
    /// Compaction drops the last record of a key too.
    CompactionDropsLastValue,
    /// Compaction removes tombstones once their retention has expired, without waiting for the other replicas.
    TombstonesRemovedEarly,
    /// Compaction removes transaction markers once their retention has expired, without waiting for the other replicas.
    MarkersRemovedEarly,
    /// A replica of a compacted topic keeps its old log after a long absence, although the log must be rebuilt.
    StaleReplicaNotRebuilt,
    /// The leader appends a verified batch although a marker has removed its verification guard.
    NoVerificationGuard,
    /// The leader appends a transactional batch without verifying it with the coordinator.
    NoPartitionVerification,
    /// Markers are sent before the prepare record is replicated.
    MarkerBeforePrepareDurable,
    /// A new coordinator does not send the markers of prepared transactions again.
    MarkersNotResent,
    /// A transaction's offsets are visible before its marker.
    OffsetsVisibleBeforeMarker,
    /// OffsetFetch ignores `require_stable`.
    RequireStableIgnored,
    /// `read_committed` consumers read up to the high watermark.
    ReadPastLastStableOffset,
    /// A fetch looks for aborted transactions only in the segment that it reads.
    AbortsOfLaterSegmentsIgnored,
    /// InitProducerId does not abort the open transaction of the previous producer.
    ZombieNotFenced,
    /// The coordinator accepts an EndTxn of an older epoch for the current transaction.
    StaleEndTxnAccepted,
    /// The coordinator never aborts a transaction that has timed out.
    NoTransactionTimeout,
    /// Recovery forgets the open transactions of a partition.
    OpenTransactionsLost,
    /// A member of a consumer group gets a partition that another member still holds.
    AssignedBeforeRevoked,
    /// A consumer group member does not receive a partition assigned to it after the previous owner releases the
    /// partition.
    WaitingMemberForgotten,
    /// A share consumer's acknowledgement is confirmed before the state snapshot that contains it is committed.
    AcknowledgedBeforeStored,
    /// The share coordinator accepts state snapshots from a partition leader that has been replaced.
    ShareLeaderNotFenced,
    /// A new leader gets only the start offset of a share group's state.
    ShareRangesLost,
    /// A share group's state snapshot stores acquired records as accepted.
    AcquiredStoredAsAccepted,
    /// Acquisition locks never time out.
    ShareLocksNeverExpire,
    /// In a share group with key order, a record that waits for its next delivery does not hold up its key.
    ReleaseFreesKey,
    /// A new leader does not get the failed jobs of a share group.
    FailedJobsLost,
    /// The schema registry returns an id before its record is committed.
    SchemaIdBeforeCommit,
    /// The backup uploads records beyond the last stable offset.
    UploadPastLastStableOffset,
    /// A leader whose log has lost records does not start a new generation in the backup.
    LostRecordsOverwritten,
    /// When backup chunks are merged, the new chunk lists no aborted transactions.
    MergeDropsAborts,
    /// The sweep (the backup's garbage collection) deletes uploaded chunks that are not in a manifest yet.
    SweepIgnoresUploads,
    /// The sweep deletes the manifest version that was current at the start of the restore window.
    SweepInsideWindow,
    /// The sweep deletes the earlier generations of a partition's backup.
    SweepIgnoresGenerations,
    /// The sweep deletes an index that later indexes refer to.
    SweepIgnoresIndexBase,
    /// The sweep deletes the objects of a deleted topic at once.
    DeletedTopicSweptEarly,
    /// A leader evicts records from local disk although its backup manifest does not list them.
    EvictsBeyondManifest,
    /// The manifest of a tiered partition drops the records that the log has evicted.
    TieredManifestFollowsLog,
    /// A leader that has not read its manifest treats evicted records as deleted.
    UnreadManifestMeansDeleted,
    /// A read of evicted records lists no aborted transactions.
    ArchiveOmitsAborts,
    /// A leader whose log has lost records also drops the evicted records from its backup manifest.
    NewGenerationDropsEvicted,
    /// A read of evicted records lists each aborted transaction twice.
    AbortListedTwice,
    /// Tiered storage reuses the backup chunks of a formerly compacted topic without rewriting them.
    CompactedChunksTiered,
    /// A node deletes a partition's objects from the store without checking that it is still the leader.
    SweepsWithoutLeadership,
    /// A node evicts records from local disk without checking that it is still the leader.
    EvictsWithoutLeadership,
    /// A promotion (the last step of a migration) opens the topics for writes before it writes the groups' offsets.
    PromotedBeforeOffsets,
    /// A second run of a promotion writes the groups' offsets again.
    PromotionRewindsGroups,
    /// A promotion does not copy the source's last records.
    PromotedWithoutLastRecords,
    /// A forced promotion aborts no open transaction.
    ForcedPromotionKeepsTransactions,
    /// Recovery mistakes data loss at the end of the journal for a torn write.
    LostJournalEndIgnored,
    /// A missing segment is mistaken for a gap that compaction has left.
    MissingSegmentIgnored,
    /// The first eligible replica is elected, regardless of the replicas' log end offsets.
    ElectsWithoutLogEnds,
    /// A restarted follower forgets its high watermark, and a leader never gives up leadership to a replica with a
    /// longer log.
    CommittedForgotten,
    /// Batches that are read from disk go to consumers without verification.
    ReadsNotVerified,
    /// Peer addresses are not cached, so every connection to a peer waits for a DNS lookup.
    AddressesNotRemembered,
    /// A controller fences most of the voters without considering that it may itself be the faulty node.
    ControllerTrustsItself,
    /// Network probes are small enough to fit into one packet.
    SmallProbes,
    /// Probes never try a new connection while the old one works.
    ProbesNeverReconnect,
    /// Intermittent stalls never make a node step aside (hand over its leaderships).
    IntermittentStallsIgnored,
    /// A faulty controller keeps the controller role instead of handing it over to another voter.
    SickControllerStays,
    /// A node that has stepped aside gets its leaderships back as soon as its fault is no longer visible, without a
    /// probation period.
    NoProbation,
    /// A node that is cut off from the cluster does not redirect its clients to other brokers.
    CutOffNodeKeepsClients,
    /// The cluster status omits failed links and stalled partitions.
    StatusIgnoresProgress,
    /// If the `segment-gaps` file of a compacted log is missing, all gaps in the log are accepted.
    UnlistedGapsAccepted,
    /// Nodes do not compare their metadata histories.
    HistoriesNotCompared,
    /// Brokers that have failed together are removed from an ISR one at a time.
    DeadBrokersLeaveInTurn,
    /// A Raft candidate times out before a voter with a slow disk has stored its vote.
    VotesTimeOutEarly,
    /// A Raft leader without a majority keeps sending heartbeats.
    MinorityKeepsItsLeader,
    /// If slowness follows the moved leaderships to another node, that node steps aside too, without a limit.
    SlowMovesUnlimited,
    /// A node that has stepped aside for a slow disk stays aside, and so prevents a node with a worse fault from
    /// stepping aside. Only a minority of the nodes may step aside at a time.
    SlowDiskKeepsItsPlace,
    /// A node that steps aside because of one faulty link leaves all ISRs.
    LeavesEveryIsr,
    /// A node that is merely slow leaves an ISR of two members, so that only one replica remains in sync.
    SlowNodeLeavesOneCopy,
    /// A node steps aside when new connections fail, although its existing connections still carry all traffic.
    MovesForBlockedDials,
    /// Any change of a partition takes the leadership from a node that has stepped aside, even if that node leads well.
    GoodLeaderDisplaced,
    /// A leader that has stepped aside keeps its partitions if it is cut off, although no follower can fetch from it.
    UnreachableLeaderStays,
    /// A controller hands over to a voter that cannot connect to another serving node.
    SuccessorCannotConnect,
    /// A follower leaves an ISR of two members as soon as its link fails.
    BriefFailureLeavesOneCopy,
}

#[cfg(not(feature = "sim"))]
impl BrokenVariant {
    /// Always false outside the simulation.
    #[inline(always)]
    #[must_use]
    pub const fn is_active(self) -> bool {
        false
    }
}

#[cfg(feature = "sim")]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<BrokenVariant>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "sim")]
impl BrokenVariant {
    /// Whether this thread runs inside [`Self::run`] of this variant.
    #[must_use]
    pub fn is_active(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    /// Calls `simulation` with this variant active in the current thread.
    pub fn run<T>(self, simulation: impl FnOnce() -> T) -> T {
        struct Restore(Option<BrokenVariant>);
        impl Drop for Restore {
            fn drop(&mut self) {
                ACTIVE.set(self.0);
            }
        }
        let _restore = Restore(ACTIVE.replace(Some(self)));
        simulation()
    }
}
