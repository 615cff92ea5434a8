//! Proves that the simulation detects bugs: each broken variant of the node must be found within a stated number of
//! ordinary seeds.
//!
//! A *finding* is an anomaly from the history checker or the violation of a numbered invariant. It counts only if the
//! same seed passes without the variant. A run that only hangs, or that panics without naming an invariant, is not a
//! finding. Out of scope: the bugs themselves (`chronik-variants`).

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use chronik_variants::BrokenVariant;
use chronik_verify::Anomaly;
use tracing::Level;

use crate::Scenario::{Absences, Backup, Cluster, Groups, Migration, Node, Registry, Transactions};
use crate::{Report, Scenario};

/// A variant, and where the simulation must find it.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The variant's name on the command line.
    pub name: &'static str,
    /// The bug.
    pub variant: BrokenVariant,
    /// The scenario that must find the bug.
    pub scenario: Scenario,
    /// One of the seeds from 1 to this number must find the bug. The limit is several times the number of seeds that a
    /// search usually needs, because any change to the node changes how each seed runs. In the damage scenario, each
    /// seed is a fixed cell of the matrix, so only the seed with exactly this number is run.
    pub seeds: u64,
}

/// Every variant.
#[rustfmt::skip]
pub const CASES: &[Case] = &[
    case("ack-before-sync", BrokenVariant::AckBeforeSync, Node, 20),
    case("checkpoint-without-sync", BrokenVariant::CheckpointWithoutSync, Node, 20),
    case("journal-recycled-early", BrokenVariant::JournalRecycledEarly, Node, 60),
    case("metadata-without-sync", BrokenVariant::MetadataWithoutSync, Node, 20),
    case("no-duplicate-check", BrokenVariant::NoDuplicateCheck, Node, 20),
    case("producer-state-lost", BrokenVariant::ProducerStateLost, Node, 60),
    case("producer-ids-reused", BrokenVariant::ProducerIdsReused, Node, 40),
    case("read-past-high-watermark", BrokenVariant::ReadPastHighWatermark, Node, 20),
    case("no-generation-check", BrokenVariant::NoGenerationCheck, Node, 20),
    case("no-leader-epoch-check", BrokenVariant::NoLeaderEpochCheck, Node, 20),
    case("follower-reports-before-sync", BrokenVariant::FollowerReportsBeforeSync, Cluster, 20),
    case("high-watermark-ignores-replica", BrokenVariant::HighWatermarkIgnoresReplica, Cluster, 20),
    case("isr-expands-early", BrokenVariant::IsrExpandsEarly, Cluster, 20),
    case("no-truncation", BrokenVariant::NoTruncation, Cluster, 40),
    case("leader-outside-isr", BrokenVariant::LeaderOutsideIsr, Cluster, 80),
    case("leader-epoch-not-raised", BrokenVariant::LeaderEpochNotRaised, Cluster, 20),
    case("ack-after-leadership-lost", BrokenVariant::AckAfterLeadershipLost, Cluster, 40),
    case("commit-before-replication", BrokenVariant::CommitBeforeReplication, Cluster, 80),
    case("compaction-drops-last-value", BrokenVariant::CompactionDropsLastValue, Cluster, 20),
    case("no-verification-guard", BrokenVariant::NoVerificationGuard, Transactions, 20),
    case("no-partition-verification", BrokenVariant::NoPartitionVerification, Transactions, 40),
    case("marker-before-prepare-durable", BrokenVariant::MarkerBeforePrepareDurable, Transactions, 120),
    case("markers-not-resent", BrokenVariant::MarkersNotResent, Transactions, 40),
    case("offsets-visible-before-marker", BrokenVariant::OffsetsVisibleBeforeMarker, Transactions, 20),
    case("require-stable-ignored", BrokenVariant::RequireStableIgnored, Transactions, 40),
    case("read-past-last-stable-offset", BrokenVariant::ReadPastLastStableOffset, Transactions, 20),
    case("aborts-of-later-segments-ignored", BrokenVariant::AbortsOfLaterSegmentsIgnored, Transactions, 20),
    case("zombie-not-fenced", BrokenVariant::ZombieNotFenced, Transactions, 20),
    case("stale-end-txn-accepted", BrokenVariant::StaleEndTxnAccepted, Transactions, 20),
    case("no-transaction-timeout", BrokenVariant::NoTransactionTimeout, Transactions, 40),
    case("open-transactions-lost", BrokenVariant::OpenTransactionsLost, Transactions, 20),
    case("tombstones-removed-early", BrokenVariant::TombstonesRemovedEarly, Absences, 20),
    case("markers-removed-early", BrokenVariant::MarkersRemovedEarly, Absences, 20),
    case("stale-replica-not-rebuilt", BrokenVariant::StaleReplicaNotRebuilt, Absences, 20),
    case("assigned-before-revoked", BrokenVariant::AssignedBeforeRevoked, Groups, 20),
    case("waiting-member-forgotten", BrokenVariant::WaitingMemberForgotten, Groups, 20),
    case("acknowledged-before-stored", BrokenVariant::AcknowledgedBeforeStored, Groups, 40),
    case("share-leader-not-fenced", BrokenVariant::ShareLeaderNotFenced, Groups, 60),
    case("share-ranges-lost", BrokenVariant::ShareRangesLost, Groups, 20),
    case("acquired-stored-as-accepted", BrokenVariant::AcquiredStoredAsAccepted, Groups, 40),
    case("share-locks-never-expire", BrokenVariant::ShareLocksNeverExpire, Groups, 20),
    case("release-frees-key", BrokenVariant::ReleaseFreesKey, Groups, 20),
    case("failed-jobs-lost", BrokenVariant::FailedJobsLost, Groups, 20),
    case("schema-id-before-commit", BrokenVariant::SchemaIdBeforeCommit, Registry, 20),
    case("upload-past-last-stable-offset", BrokenVariant::UploadPastLastStableOffset, Backup, 20),
    case("lost-records-overwritten", BrokenVariant::LostRecordsOverwritten, Backup, 20),
    case("merge-drops-aborts", BrokenVariant::MergeDropsAborts, Backup, 20),
    case("sweep-ignores-uploads", BrokenVariant::SweepIgnoresUploads, Backup, 20),
    case("sweep-inside-window", BrokenVariant::SweepInsideWindow, Backup, 20),
    case("sweep-ignores-generations", BrokenVariant::SweepIgnoresGenerations, Backup, 20),
    case("sweep-ignores-index-base", BrokenVariant::SweepIgnoresIndexBase, Backup, 20),
    case("deleted-topic-swept-early", BrokenVariant::DeletedTopicSweptEarly, Backup, 20),
    case("evicts-beyond-manifest", BrokenVariant::EvictsBeyondManifest, Backup, 40),
    case("tiered-manifest-follows-log", BrokenVariant::TieredManifestFollowsLog, Backup, 40),
    case("unread-manifest-means-deleted", BrokenVariant::UnreadManifestMeansDeleted, Backup, 120),
    case("archive-omits-aborts", BrokenVariant::ArchiveOmitsAborts, Backup, 40),
    case("new-generation-drops-evicted", BrokenVariant::NewGenerationDropsEvicted, Backup, 120),
    case("abort-listed-twice", BrokenVariant::AbortListedTwice, Backup, 40),
    case("compacted-chunks-tiered", BrokenVariant::CompactedChunksTiered, Backup, 120),
    case("sweeps-without-leadership", BrokenVariant::SweepsWithoutLeadership, Backup, 60),
    case("evicts-without-leadership", BrokenVariant::EvictsWithoutLeadership, Backup, 60),
    case("promoted-before-offsets", BrokenVariant::PromotedBeforeOffsets, Migration, 20),
    case("promotion-rewinds-groups", BrokenVariant::PromotionRewindsGroups, Migration, 20),
    case("promoted-without-last-records", BrokenVariant::PromotedWithoutLastRecords, Migration, 20),
    case("forced-promotion-keeps-transactions", BrokenVariant::ForcedPromotionKeepsTransactions, Migration, 20),
    case("lost-journal-end-ignored", BrokenVariant::LostJournalEndIgnored, Scenario::Damage, 868),
    case("missing-segment-ignored", BrokenVariant::MissingSegmentIgnored, Scenario::Damage, 498),
    case("reads-not-verified", BrokenVariant::ReadsNotVerified, Scenario::Damage, 1790),
    case("acks-one-skips-followers", BrokenVariant::AcksOneSkipsFollowers, Scenario::Slips, 20),
    case("clock-jump-trusted", BrokenVariant::ClockJumpTrusted, Scenario::Slips, 20),
    case("own-retention-decides", BrokenVariant::OwnRetentionDecides, Scenario::Slips, 20),
    case("own-security-decides", BrokenVariant::OwnSecurityDecides, Scenario::Slips, 20),
    case("merge-skips-unread", BrokenVariant::MergeSkipsUnread, Scenario::Undo, 40),
    case("arrival-ignored", BrokenVariant::ArrivalIgnored, Scenario::Slips, 20),
    case("empty-replica-elected", BrokenVariant::EmptyReplicaElected, Scenario::Slips, 20),
    case("late-end-txn-served", BrokenVariant::LateEndTxnServed, Transactions, 60),
    case("first-batch-overtaken", BrokenVariant::FirstBatchOvertaken, Scenario::Slips, 20),
    case("restore-tears-transactions", BrokenVariant::RestoreTearsTransactions, Scenario::Slips, 40),
    case("elects-without-log-ends", BrokenVariant::ElectsWithoutLogEnds, Scenario::LostTail, 40),
    case("committed-forgotten", BrokenVariant::CommittedForgotten, Scenario::LostTail, 20),
    case("addresses-not-remembered", BrokenVariant::AddressesNotRemembered, Scenario::Liveness, 100),
    case("controller-trusts-itself", BrokenVariant::ControllerTrustsItself, Scenario::Liveness, 100),
    case("small-probes", BrokenVariant::SmallProbes, Scenario::Liveness, 100),
    case("probes-never-reconnect", BrokenVariant::ProbesNeverReconnect, Scenario::Liveness, 100),
    case("intermittent-stalls-ignored", BrokenVariant::IntermittentStallsIgnored, Scenario::Liveness, 100),
    case("sick-controller-stays", BrokenVariant::SickControllerStays, Scenario::Liveness, 100),
    case("no-probation", BrokenVariant::NoProbation, Scenario::Liveness, 100),
    case("cut-off-node-keeps-clients", BrokenVariant::CutOffNodeKeepsClients, Scenario::Liveness, 100),
    case("status-ignores-progress", BrokenVariant::StatusIgnoresProgress, Scenario::Liveness, 100),
    case("unlisted-gaps-accepted", BrokenVariant::UnlistedGapsAccepted, Scenario::Mistakes, 200),
    case("histories-not-compared", BrokenVariant::HistoriesNotCompared, Scenario::Mistakes, 400),
    case("dead-brokers-leave-in-turn", BrokenVariant::DeadBrokersLeaveInTurn, Scenario::Mistakes, 200),
    case("votes-time-out-early", BrokenVariant::VotesTimeOutEarly, Scenario::Comparison, 60),
    case("minority-keeps-its-leader", BrokenVariant::MinorityKeepsItsLeader, Scenario::Comparison, 60),
    case("slow-moves-unlimited", BrokenVariant::SlowMovesUnlimited, Scenario::Comparison, 60),
    case("slow-disk-keeps-its-place", BrokenVariant::SlowDiskKeepsItsPlace, Scenario::Comparison, 60),
    case("leaves-every-isr", BrokenVariant::LeavesEveryIsr, Scenario::Comparison, 60),
    case("slow-node-leaves-one-copy", BrokenVariant::SlowNodeLeavesOneCopy, Scenario::Comparison, 60),
    case("moves-for-blocked-dials", BrokenVariant::MovesForBlockedDials, Scenario::Comparison, 60),
    case("good-leader-displaced", BrokenVariant::GoodLeaderDisplaced, Scenario::Comparison, 60),
    case("successor-cannot-connect", BrokenVariant::SuccessorCannotConnect, Scenario::Comparison, 60),
    case("unreachable-leader-stays", BrokenVariant::UnreachableLeaderStays, Scenario::Comparison, 60),
    case("brief-failure-leaves-one-copy", BrokenVariant::BriefFailureLeavesOneCopy, Scenario::Comparison, 60),
];

const fn case(name: &'static str, variant: BrokenVariant, scenario: Scenario, seeds: u64) -> Case {
    Case {
        name,
        variant,
        scenario,
        seeds,
    }
}

impl Case {
    /// Returns the case with this name. The error lists all valid names.
    pub fn named(name: &str) -> Result<&'static Self, String> {
        CASES.iter().find(|case| case.name == name).ok_or_else(|| {
            let names: Vec<_> = CASES.iter().map(|case| case.name).collect();
            format!("{name:?} is not a variant: {}", names.join(", "))
        })
    }

    /// Runs one seed with the variant, and returns the violation that counts as a finding, if there is one.
    #[must_use]
    pub fn probe(&self, seed: u64) -> Option<String> {
        let run = || self.scenario.run(seed, None, Level::INFO);
        evidence(&self.variant.run(run))
    }
}

/// The first seed that exposes a variant's bug.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The seed.
    pub seed: u64,
    /// The violation that the seed produces.
    pub violation: String,
}

/// Searches for variants, from any number of threads.
#[derive(Debug, Default)]
pub struct Search {
    /// The seeds that are known to pass without a variant. They are cached, so that each is run without a variant only
    /// once.
    clean: Mutex<BTreeSet<(Scenario, u64)>>,
}

impl Search {
    /// Runs the case's seeds until the first finding, or returns an error that says why there is none. `probe` calls
    /// [`Case::probe`], in this process or in another.
    pub fn find(
        &self,
        case: &Case,
        probe: impl Fn(u64) -> Result<Option<String>, String>,
    ) -> Result<Finding, String> {
        let scenario = case.scenario.name();
        let first = if case.scenario == Scenario::Damage {
            case.seeds
        } else {
            1
        };
        for seed in first..=case.seeds {
            let Some(violation) = probe(seed)? else {
                continue;
            };
            let run = || case.scenario.run(seed, None, Level::INFO);
            let is_clean = self.clean().contains(&(case.scenario, seed));
            if !is_clean && let Some(own) = run().violations.first() {
                return Err(format!(
                    "{scenario} seed {seed} fails without the variant: {own}"
                ));
            }
            self.clean().insert((case.scenario, seed));
            return Ok(Finding { seed, violation });
        }
        Err(format!(
            "{scenario} seeds {first} to {} do not show it",
            case.seeds
        ))
    }

    fn clean(&self) -> MutexGuard<'_, BTreeSet<(Scenario, u64)>> {
        self.clean.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn evidence(report: &Report) -> Option<String> {
    let is_hang = |anomaly: &Anomaly| matches!(anomaly, Anomaly::StalledGroup { .. });
    let anomaly = report.anomalies.iter().find(|anomaly| !is_hang(anomaly));
    let anomaly = anomaly.map(ToString::to_string);
    let mut violations = report.violations.iter();
    anomaly.or_else(|| violations.find(|text| names_invariant(text)).cloned())
}

/// Whether a violation or a failed assertion begins with an invariant's number, such as `I6:`.
fn names_invariant(violation: &str) -> bool {
    let text = violation.strip_prefix("a panic: ").unwrap_or(violation);
    let numbered = text.strip_prefix('I').and_then(|text| text.split_once(':'));
    numbered.is_some_and(|(number, _)| number.parse::<u8>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_numbered_invariant_counts_besides_the_checker() {
        assert!(names_invariant("I6: t-0 is committed up to 7"));
        assert!(names_invariant("a panic: I12: appends wait on a replica"));
        assert!(!names_invariant("a panic: Invalid state: closed"));
        assert!(!names_invariant("the clients do not end"));
    }
}
