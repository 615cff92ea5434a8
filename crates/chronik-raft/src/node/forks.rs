//! Detects nodes whose metadata logs have forked, and isolates them from each other. Logs can fork after a voter was
//! restored from an older copy of its disk, for example.
//!
//! Nodes detect a fork by comparing their histories, which summarize their committed logs. Forked nodes accept no
//! entry, snapshot or vote from each other, so neither loses the entries that only it has. A node exits if its history
//! differs from that of a leader with a majority. Upholds invariant I4 (decision 0016).

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_controller::History;
use chronik_io::ExitCode;
use chronik_types::{Instant, LogIndex, NodeId};
use chronik_variants::BrokenVariant;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;

use super::RaftNode;
use crate::error::RpcError;
use crate::network::Network;
use crate::rpc::AppendRequest;
use crate::types::{LogId, Member};

const CAUSE: &str = "a voter was put back to an older copy of its data directory, and an election without the newest \
                     entries followed";

/// How long another node's reported history remains a reason to withhold votes, in election timeouts. After that the
/// report expires, so that a node that is down cannot block elections.
const REPORT_LEASES: u32 = 10;

/// The histories that the other nodes have last reported.
#[derive(Default)]
pub(super) struct Histories {
    latest: BTreeMap<NodeId, (Member, History, Instant)>,
    logged: BTreeMap<NodeId, Member>,
    withheld: Option<Withheld>,
}

/// The committed entry for which a vote was last withheld.
struct Withheld {
    entry: LogIndex,
    since: Instant,
    is_logged: bool,
}

impl Histories {
    /// Records that a vote was withheld, and returns whether to log a warning. Returns true only once, when votes have
    /// been withheld for `timeout`. A short run of refusals is normal: a node that resumes after a pause refuses the
    /// queued requests of an election that is already over.
    fn withhold(&mut self, entry: LogIndex, now: Instant, timeout: Duration) -> bool {
        self.withheld.take_if(|withheld| withheld.entry != entry);
        let withheld = self.withheld.get_or_insert(Withheld {
            entry,
            since: now,
            is_logged: false,
        });
        let is_due = !withheld.is_logged && now.since(withheld.since) >= timeout;
        withheld.is_logged |= is_due;
        is_due
    }
}

impl RaftNode {
    pub(super) fn history(&self) -> Option<History> {
        self.inner
            .image
            .borrow()
            .history()
            .filter(|_| !BrokenVariant::HistoriesNotCompared.is_active())
    }

    pub(super) fn leads_majority(&self) -> bool {
        let state = self.metrics();
        state.leadership.is_local && state.is_led(self.inner.timing.election_max)
    }

    /// Records the history that a member has reported, and compares its latest history with this node's. Returns the
    /// index at which they fork, if they do.
    pub(super) fn fork_with(&self, member: Member, reported: Option<History>) -> Option<LogIndex> {
        let own = self.history();
        let fork = {
            let latest = &mut self.inner.histories.lock().latest;
            latest.extend(reported.map(|history| {
                (
                    member.node_id,
                    (member, history, self.inner.env.clock.now()),
                )
            }));
            let (_, theirs, _) = latest
                .get(&member.node_id)
                .filter(|(known, ..)| *known == member)?;
            own?.fork(theirs)?
        };
        self.log_fork(member);
        Some(fork)
    }

    fn log_fork(&self, member: Member) {
        if self
            .inner
            .histories
            .lock()
            .logged
            .insert(member.node_id, member)
            != Some(member)
        {
            tracing::error!(
                event = "metadata_diverged",
                %member,
                "this node and that member have committed different metadata, and refuse each other: {CAUSE}. Choose \
                 the history to keep (see `chronik docs failover/two-histories`)"
            );
        }
    }

    /// Rejects an append from a second leader in the same term, or from a leader that would replace committed entries.
    /// These checks detect a fork even while a new leader's history does not show it yet, because that leader has not
    /// committed an entry of its own.
    pub(super) fn check_append(
        &self,
        from: Member,
        request: &AppendRequest,
    ) -> Result<(), RpcError> {
        let applied = self.inner.image.borrow().applied();
        let is_forked = {
            let log = self.inner.log.memory();
            let leader = request.vote.leader_id;
            let mut ids = request
                .prev_log_id
                .into_iter()
                .chain(request.entries.iter().map(|entry| entry.log_id));
            log.vote
                .filter(|own| own.leader_id.term <= leader.term)
                .is_some_and(|own| {
                    (own.committed
                        && own.leader_id.term == leader.term
                        && own.leader_id.voted_for != leader.voted_for)
                        || ids.any(|id| {
                            Some(LogIndex::new(id.index)) <= applied && log.contradicts(id)
                        })
                })
        };
        if !is_forked || BrokenVariant::HistoriesNotCompared.is_active() {
            return Ok(());
        }
        self.log_fork(from);
        Err(RpcError::DivergedHistory)
    }

    /// Rejects a candidate that lacks entries that a third node has committed. This prevents a fork as long as that
    /// node is running.
    pub(super) fn check_candidate(&self, last: Option<LogId>) -> Result<(), RpcError> {
        // No check is needed if the candidate's log is behind this node's, because Raft itself then refuses the vote.
        let Some(own) = self.history().filter(|_| last >= self.inner.log.last()) else {
            return Ok(());
        };
        let last = last.map(|id| LogIndex::new(id.index));
        let now = self.inner.env.clock.now();
        let age_max = self.inner.timing.election_max * REPORT_LEASES;
        let histories = &mut *self.inner.histories.lock();
        let Some((member, theirs, _)) = histories.latest.values().find(|(_, theirs, at)| {
            now.since(*at) < age_max && Some(theirs.end) > last && own.fork(theirs).is_none()
        }) else {
            return Ok(());
        };
        let member = *member;
        let end = theirs.end;
        if histories.withhold(end, now, self.inner.timing.election_max) {
            tracing::warn!(
                event = "vote_withheld",
                %member,
                "not voting for a node that lacks metadata which that member has committed. If no controller is \
                 elected, the voters are older copies: stop that member, and see `chronik docs failover/two-histories`"
            );
        }
        Err(RpcError::DivergedHistory)
    }

    /// Whenever this node has no leader, requests the other voters' histories, and exits if its own has forked from
    /// that of a leader with a majority. In a single-node cluster it only waits for a second member, without a timer.
    pub(super) async fn compare_histories(self, network: Network) {
        let lease = self.inner.timing.election_max;
        let mut metrics = self.inner.raft.metrics();
        while !self.inner.stopping.load(Ordering::Acquire) {
            let state = self.metrics();
            if state.members.len() < 2 {
                if metrics.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if !state.is_led(lease) && self.history().is_some() {
                let others = state
                    .members
                    .iter()
                    .filter(|other| other.voter && other.member != self.member());
                let compared = others.map(|other| async {
                    if let Some((history, leads_majority)) =
                        network.history_of(other.member, &other.address).await
                        && let Some(fork) = self.fork_with(other.member, Some(history))
                        && leads_majority
                    {
                        self.exit_after_fork(other.member.node_id, fork).await;
                    }
                });
                join_all(compared.collect::<Vec<_>>()).await;
            }
            tokio::time::sleep(lease).await;
        }
    }

    async fn exit_after_fork(&self, controller: NodeId, fork: LogIndex) {
        let reason = format!(
            "the metadata in {} differs from that of the controller, node {controller}, after entry {fork}: {CAUSE}. \
             Nothing was deleted, and this directory may have topics and records that the cluster lacks. To go back \
             to them, follow `chronik docs failover/two-histories`. To give them up: Move the data directory \
             aside and restart",
            self.inner.dir.display()
        );
        self.inner
            .env
            .exit
            .fatal(ExitCode::DataDirectory, &reason)
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withheld_vote_is_logged_once_and_only_if_the_candidate_keeps_asking() {
        let mut histories = Histories::default();
        for (entry, millis, is_logged) in [
            (7, 0, false),
            (7, 1, false),
            (9, 5000, false),
            (9, 6000, true),
            (9, 9000, false),
        ] {
            let now = Instant::from_nanos(millis * 1_000_000);
            assert_eq!(
                histories.withhold(LogIndex::new(entry), now, Duration::from_secs(1)),
                is_logged,
                "{millis}"
            );
        }
    }
}
