//! The APIs that members of share groups use to fetch and acknowledge records, and their shared helpers.
//!
//! Upholds invariant I16: a response reports no record as acknowledged or acquired before [`Exchange::save`] has
//! succeeded.

pub(super) mod acknowledge;
pub(super) mod delivery;
pub(super) mod fetch;
pub(super) mod jobs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_coordinator::{Acknowledgement, Refusal};
use chronik_protocol::Str;
use chronik_types::{ErrorCode, GroupProtocol, NodeId};
use chronik_variants::BrokenVariant;

use super::Context;
use super::access::TopicKey;
use super::groups::check_protocol;
use crate::broker::BrokerView;
use crate::replica::error_code::of_partition;
use crate::replica::partition::{CurrentLeader, Partition};
use crate::share::{
    Acquisition, PartitionKey, SessionRequest, ShareConfig, ShareGroup, SharePartition,
};

/// The session epoch that closes a session.
const FINAL_EPOCH: i32 = -1;
/// The maximum length of a member id. Clients use a UUID, which has 36 characters as text.
const MEMBER_ID_CHARS_MAX: usize = 36;

/// One request of a member, and the results for its partitions so far.
struct Exchange<'a> {
    context: &'a Context,
    group: Arc<ShareGroup>,
    config: Arc<ShareConfig>,
    member: Str,
    results: BTreeMap<PartitionKey, PartitionResult>,
    unsaved: BTreeMap<PartitionKey, Unsaved>,
}

#[derive(Default)]
struct PartitionResult {
    fetch_error: Option<ErrorCode>,
    acknowledge_error: Option<Refusal>,
    /// The leader hint for a client that sent its request to the wrong node.
    leader: Option<CurrentLeader>,
    acquisition: Option<Acquisition>,
}

struct Unsaved {
    partition: Arc<SharePartition>,
    has_acknowledgements: bool,
}

/// Refuses a request that names a partition twice, because the response has only one result for each partition.
fn check_distinct(mut keys: impl Iterator<Item = PartitionKey>) -> Result<(), Refusal> {
    let mut seen = BTreeSet::new();
    if keys.all(|key| seen.insert(key)) {
        Ok(())
    } else {
        Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "The request names a partition twice.",
        ))
    }
}

impl<'a> Exchange<'a> {
    /// Checks the request's group and member.
    async fn begin(
        context: &'a Context,
        group: Option<&Str>,
        member: Option<&Str>,
    ) -> Result<Self, Refusal> {
        check_protocol(context, GroupProtocol::Share).await?;
        let invalid = |message| Refusal::new(ErrorCode::InvalidRequest, message);
        let group = group
            .filter(|id| !id.is_empty())
            .ok_or_else(|| invalid("GroupId can't be empty."))?;
        context.authorize_group(group)?;
        let member = member.filter(|id| (1..=MEMBER_ID_CHARS_MAX).contains(&id.chars().count()));
        let member = member.ok_or_else(|| invalid("MemberId must have 1 to 36 characters."))?;
        let group = context.node.shares.group(group);
        Ok(Self {
            context,
            config: group.config(&context.node),
            group,
            member: member.detached(),
            results: BTreeMap::new(),
            unsaved: BTreeMap::new(),
        })
    }

    fn use_session(
        &self,
        epoch: i32,
        added: &[PartitionKey],
        forgotten: &[PartitionKey],
    ) -> Result<Vec<(PartitionKey, bool)>, ErrorCode> {
        let group = &self.group.id;
        let member = &self.member;
        let request = SessionRequest {
            group,
            member,
            epoch,
            added,
            forgotten,
        };
        self.context
            .node
            .shares
            .use_session(&self.context.connection.share, &request)
    }

    /// False once the member has closed its session, or has moved it to another connection.
    fn has_session(&self) -> bool {
        let context = self.context;
        let ids = (&self.group.id, &self.member);
        context
            .node
            .shares
            .has_session(&context.connection.share, ids)
    }

    /// Finds a partition, and checks that the client may read it and that this node leads it.
    fn resolve(
        &self,
        (topic, index): PartitionKey,
    ) -> Result<Arc<Partition>, (ErrorCode, Option<CurrentLeader>)> {
        let context = self.context;
        let node = &self.context.node;
        let image = node.image();
        let found = context
            .resolve_topic(&image, TopicKey::Id(topic.get()))
            .map_err(|code| (code, None))?;
        if context.must_await_offsets(&image, found) {
            return Err((ErrorCode::NotLeaderOrFollower, None));
        }
        let led = node
            .partition(topic, index)
            .and_then(|log| log.positions(None).map(|_| log));
        led.map_err(|error| (of_partition(&error), error.current_leader()))
    }

    /// Applies a partition's acknowledgements. `may_renew` is whether the request is marked as a renewal.
    fn acknowledge(&mut self, key: PartitionKey, all: &[Acknowledgement], may_renew: bool) {
        let node = &self.context.node;
        let resolved = self.resolve(key);
        let result = self.results.entry(key).or_default();
        let applied = Acknowledgement::validate(all, may_renew).and_then(|()| {
            resolved.map_err(|(code, leader)| {
                result.leader = leader;
                code
            })?;
            // This node may have no share state for the partition. In that case the member acquired the records from
            // another leader, or the state was reset after the member acquired them.
            let not_acquired = || {
                Refusal::new(
                    ErrorCode::InvalidRecordState,
                    "The records are not acquired.",
                )
            };
            let partition = self.group.partition(key).ok_or_else(not_acquired)?;
            partition.touch(&node.shares, &self.config);
            partition.acknowledge(&node.shares, &self.member, all)?;
            Ok(partition)
        });
        match applied {
            Ok(_) if BrokenVariant::AcknowledgedBeforeStored.is_active() => {}
            Ok(partition) => self.needs_save(partition).has_acknowledgements = true,
            Err(refusal) => result.acknowledge_error = Some(refusal),
        }
    }

    fn needs_save(&mut self, partition: Arc<SharePartition>) -> &mut Unsaved {
        let unsaved = self.unsaved.entry(partition.key());
        unsaved.or_insert(Unsaved {
            partition,
            has_acknowledgements: false,
        })
    }

    /// Releases the records of a member that has closed its session.
    fn release_all(&mut self) {
        for partition in self
            .context
            .node
            .shares
            .release_member(&self.group.id, &self.member)
        {
            self.needs_save(partition);
        }
    }

    /// Saves the state of the share partitions that the request has changed. If saving a partition fails, its new
    /// acquisitions are cancelled and its acknowledgements get an error. The acknowledgements may take effect despite
    /// that error.
    async fn save(&mut self) {
        let node = &self.context.node;
        let unsaved = std::mem::take(&mut self.unsaved);
        let partitions: Vec<_> = unsaved
            .values()
            .map(|unsaved| Arc::clone(&unsaved.partition))
            .collect();
        let outcomes = node.shares.save(&self.group.id, &partitions).await;
        let has_session = self.has_session();
        for ((key, unsaved), outcome) in unsaved.into_iter().zip(outcomes) {
            let Some(result) = self.results.get_mut(&key) else {
                continue;
            };
            if let (Err(code), true) = (outcome, unsaved.has_acknowledgements) {
                // Clients treat GROUP_MAX_SIZE_REACHED as fatal.
                let code = if code == ErrorCode::GroupMaxSizeReached {
                    ErrorCode::CoordinatorNotAvailable
                } else {
                    code
                };
                result.acknowledge_error = Some(code.into());
            }
            let is_lost = outcome.is_err() || !has_session;
            if let Some(acquisition) = result.acquisition.take_if(|_| is_lost) {
                unsaved
                    .partition
                    .cancel(&node.shares, &self.member, &acquisition);
            }
        }
    }

    fn lock_duration_ms(&self) -> i32 {
        super::throttle_time::millis(self.config.delivery.lock_duration)
    }

    /// The brokers that appear as leader hints in the results.
    fn leaders(&self) -> Vec<BrokerView> {
        let mut nodes: Vec<NodeId> = self
            .results
            .values()
            .filter_map(|result| result.leader?.node)
            .collect();
        nodes.sort_unstable();
        nodes.dedup();
        let node = &self.context.node;
        let listener = &self.context.connection.listener;
        let image = node.image();
        nodes
            .into_iter()
            .filter_map(|id| node.broker(&image, id, listener))
            .collect()
    }
}

impl PartitionResult {
    /// The leader's id and epoch, or -1 for both.
    fn leader_and_epoch(&self) -> (i32, i32) {
        let leader = self
            .leader
            .and_then(|leader| Some((leader.node?.get(), leader.epoch.get())));
        leader.unwrap_or((-1, -1))
    }

    fn acknowledge_code(&self) -> i16 {
        self.acknowledge_error
            .as_ref()
            .map_or(0, |refusal| refusal.code.code())
    }
}
