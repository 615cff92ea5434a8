//! Deliberately broken variants of the node, which show that the simulation can fail.
//!
//! A variant is one `is_active` condition in the real code path. Without the `sim` feature that
//! condition is the constant `false`, and nothing exists that could activate it. With the feature
//! the choice is per thread, as a simulation runs in one thread.
//! Absent: the seeds that must find each variant (`variants.rs` of `chronik-sim`).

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
    /// The controller hands out the same block of producer ids again, and nodes do not skip the ids in their logs.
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
    /// A follower whose log diverges is not told to truncate it.
    NoTruncation,
    /// An election treats every live replica as in sync.
    LeaderOutsideIsr,
    /// A new leader keeps the leader epoch of the previous one.
    LeaderEpochNotRaised,
    /// A deposed leader acknowledges the appends that still wait.
    AckAfterLeadershipLost,
    /// An offset commit is acknowledged before it is replicated.
    CommitBeforeReplication,
    /// Compaction drops the last record of a key too.
    CompactionDropsLastValue,
    /// Compaction removes tombstones by time alone.
    TombstonesRemovedEarly,
    /// Compaction removes transaction markers by time alone.
    MarkersRemovedEarly,
    /// A replica that was absent for too long continues its old log.
    StaleReplicaNotRebuilt,
    /// The leader appends a verified batch although a marker has removed its verification guard.
    NoVerificationGuard,
    /// The leader appends a transactional batch without asking the coordinator.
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
    /// A member that waits for a partition does not get it once it is free.
    WaitingMemberForgotten,
    /// An acknowledgement is confirmed before its snapshot is committed.
    AcknowledgedBeforeStored,
    /// The coordinator confirms the snapshots of a replaced leader.
    ShareLeaderNotFenced,
    /// A new leader gets only the start offset of a share group's state.
    ShareRangesLost,
    /// A snapshot stores acquired records as accepted.
    AcquiredStoredAsAccepted,
    /// Acquisition locks never time out.
    ShareLocksNeverExpire,
    /// The schema registry returns an id before its record is committed.
    SchemaIdBeforeCommit,
    /// The backup takes records beyond the last stable offset.
    UploadPastLastStableOffset,
    /// A leader whose log has lost records begins no generation in the backup.
    LostRecordsOverwritten,
    /// A merged chunk lists no aborted transactions.
    MergeDropsAborts,
    /// The sweep deletes the chunks that are not in a manifest yet.
    SweepIgnoresUploads,
    /// The sweep deletes the version that was in force at the horizon.
    SweepInsideWindow,
    /// The sweep deletes earlier generations.
    SweepIgnoresGenerations,
    /// The sweep deletes an index that later ones name.
    SweepIgnoresIndexBase,
    /// The sweep deletes the objects of a deleted topic at once.
    DeletedTopicSweptEarly,
    /// A leader evicts records that its manifest lacks.
    EvictsBeyondManifest,
    /// The manifest of a tiered partition drops what its log has evicted.
    TieredManifestFollowsLog,
    /// A leader that has not read its manifest takes evicted records for deleted ones.
    UnreadManifestMeansDeleted,
    /// A read of evicted records lists no aborted transactions.
    ArchiveOmitsAborts,
    /// A leader that has lost records also drops the evicted ones.
    NewGenerationDropsEvicted,
    /// A read of evicted records lists each aborted transaction twice.
    AbortListedTwice,
    /// The chunks of a formerly compacted topic become its tier as they are.
    CompactedChunksTiered,
    /// A node deletes a partition's objects without checking that it still leads.
    SweepsWithoutLeadership,
    /// A node evicts without checking that it still leads.
    EvictsWithoutLeadership,
    /// A promotion writes the groups' offsets after it has opened the topics.
    PromotedBeforeOffsets,
    /// A second run of a promotion writes the groups' offsets again.
    PromotionRewindsGroups,
    /// A promotion does not copy the source's last records.
    PromotedWithoutLastRecords,
    /// A forced promotion aborts no open transaction.
    ForcedPromotionKeepsTransactions,
    /// Recovery takes a journal that has lost its end for a torn one.
    LostJournalEndIgnored,
    /// A gap between two segments counts as one that compaction has left.
    MissingSegmentIgnored,
    /// The first eligible replica is elected, wherever the logs end.
    ElectsWithoutLogEnds,
    /// A follower forgets at a restart what was committed, and a leader never yields to a longer log.
    CommittedForgotten,
    /// Consumers get batches from the device unverified.
    ReadsNotVerified,
    /// Every connection to a peer waits for a look-up of its name.
    AddressesNotRemembered,
    /// A controller fences most of the voters without suspecting itself.
    ControllerTrustsItself,
    /// Probes fit into one packet.
    SmallProbes,
    /// Probes never try a new connection while the old one works.
    ProbesNeverReconnect,
    /// No node steps aside for the time that commits wait.
    CommitWaitsIgnored,
    /// No node steps aside for stalls that come and go.
    IntermittentStallsIgnored,
    /// A controller that should step aside keeps its role.
    SickControllerStays,
    /// A node returns as soon as its fault does not show, and gets its leaderships back.
    NoProbation,
    /// A node that is cut off keeps its clients.
    CutOffNodeKeepsClients,
    /// The status has no failed links and no stalled partitions.
    StatusIgnoresProgress,
    /// A compacted log without its `segment-gaps` has all of its gaps accepted.
    UnlistedGapsAccepted,
    /// Nodes do not compare their metadata histories.
    HistoriesNotCompared,
    /// Brokers that have died together leave an ISR one by one.
    DeadBrokersLeaveInTurn,
    /// A candidate does not wait for a vote that a slow disk has yet to store.
    VotesTimeOutEarly,
    /// A Raft leader without a majority keeps sending heartbeats.
    MinorityKeepsItsLeader,
    /// A stall that follows the leaderships makes the next node step aside.
    MovesNeverUndone,
    /// The node that serves most consumers steps aside when they fill its link.
    ConsumerLoadIgnored,
    /// A node with a slow disk keeps its place in the minority from one with a worse fault.
    SlowDiskKeepsItsPlace,
    /// A node that steps aside for one link leaves all ISRs.
    LeavesEveryIsr,
    /// A node that is only slow leaves an ISR with two members.
    SlowNodeLeavesOneCopy,
    /// A node stays aside while all nodes are slow.
    StaysAsideAmongEquals,
    /// A node steps aside when new connections fail, although the old ones carry all work.
    MovesForBlockedDials,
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
