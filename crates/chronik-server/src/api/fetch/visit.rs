//! Rechecks those partitions of a fetch whose state may have changed. The check updates each partition's error, offsets
//! and backlog, and reads no records.

use std::sync::Arc;

use chronik_controller::MetadataImage;
use chronik_controller::TopicImage;
use chronik_controller::acl::Acls;
use chronik_log::ReadCursor;
use chronik_protocol::Str;
use chronik_types::{ErrorCode, IsolationLevel, NodeId, Offset, PartitionId};

use super::super::access::TopicKey;
use super::Context;
use crate::broker::fetch_set::{Basis, FetchKey, FetchSet, Offsets, Status, Wanted};
use crate::replica::error_code::{may_be_outdated, of_partition};
use crate::replica::partition::{
    Backlog, CurrentLeader, Partition, PartitionError, Positions, Watch,
};
use crate::telemetry::clients::Direction;

/// Checks the partitions of one request's fetch session.
pub(super) struct Visitor<'a> {
    pub(super) context: &'a Context,
    pub(super) set: &'a mut FetchSet,
    pub(super) isolation: IsolationLevel,
    /// The consumer's rack, if it affects the choice of a replica.
    rack: Option<Str>,
    /// The ACLs as they were before the partitions were checked; `None` if no ACLs apply.
    pub(super) acls: Option<Arc<Acls>>,
    /// Whether the fetch has been parked. If an error appears after parking, its cause is a metadata change that this
    /// node has already applied. Such an error does not have to be confirmed with a read barrier.
    pub(super) has_waited: bool,
    /// Whether a topic was refused because it is being restored.
    pub(super) awaits_restore: bool,
    visits: u64,
}

/// A partition's error, with its leader hint.
struct Refusal(ErrorCode, Option<CurrentLeader>);

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self(code, None)
    }
}

impl From<PartitionError> for Refusal {
    fn from(error: PartitionError) -> Self {
        Self(of_partition(&error), error.current_leader())
    }
}

impl<'a> Visitor<'a> {
    pub(super) fn new(
        context: &'a Context,
        set: &'a mut FetchSet,
        isolation: IsolationLevel,
        rack: &Str,
    ) -> Self {
        // Ignore the consumer's rack if no broker is in that rack. This keeps the session from storing an arbitrary
        // string from the client.
        let is_known = || {
            context
                .node
                .image()
                .brokers()
                .any(|broker| broker.rack.as_deref() == Some(rack.as_str()))
        };
        let has_rack = context.node.config.read_by_rack
            && context.version >= 11
            && !rack.is_empty()
            && is_known();
        Self {
            context,
            set,
            isolation,
            rack: has_rack.then(|| rack.detached()),
            acls: None,
            has_waited: false,
            awaits_restore: false,
            visits: 0,
        }
    }

    /// Updates the status of each partition in the fetch set. To measure a partition's backlog exactly, the fetch
    /// offset must be located in the log. That lookup is done only if the exact backlog is needed to decide whether
    /// `min_bytes` is reached.
    pub(super) async fn refresh(&mut self, min_bytes: usize) {
        let mut unlocated = self.visit_due();
        if !self.set.unserved().is_empty() {
            return Box::pin(self.confirm_errors()).await;
        }
        while min_bytes > 1
            && self
                .set
                .backlog_bytes()
                .saturating_sub(unlocated.len() * Backlog::Unlocated.bytes())
                < min_bytes
            && let Some((index, partition)) = unlocated.pop()
        {
            let entry = self.set.entry_mut(index);
            entry.cursor = Box::pin(partition.locate(entry.wanted.from))
                .await
                .unwrap_or_default();
            self.visit(index);
        }
    }

    /// Moves the consumer to another broker when this node is cut off from the controller. Once the consumer has read
    /// all records of the replicated partitions, this method fails those partitions with NOT_LEADER_OR_FOLLOWER.
    pub(super) fn reject_replicated_partitions(&mut self) {
        let replicated = self.set.indexes().filter_map(|index| {
            let key = self.set.entry(index).watch.as_ref()?.partition()?.key();
            (!self.set.unserved().contains(&index) && self.context.is_replicated(key))
                .then_some(index)
        });
        let indexes: Vec<_> = replicated.collect();
        // Only replicated partitions count, because no other node can serve a partition with one replica.
        let has_records = indexes.is_empty()
            || indexes
                .iter()
                .any(|index| self.set.entry(*index).status().backlog_bytes() > 0);
        if self.context.should_reject_fetch(has_records) {
            for index in indexes {
                self.set.fail(index, ErrorCode::NotLeaderOrFollower, None);
            }
        }
    }

    /// Rechecks the partitions that may have changed. Returns each partition that has a backlog, unless its fetch
    /// offset has already been located in the log.
    fn visit_due(&mut self) -> Vec<(usize, Arc<Partition>)> {
        let context = self.context;
        self.acls = context.acls();
        let basis = Basis {
            metadata: context.node.image.borrow().applied(),
            principal: context.principal.clone(),
            groups: context.principal.groups().clone(),
            address: context.connection.peer.ip(),
            version: context.version,
            isolation: self.isolation,
            rack: self.rack.clone(),
        };
        self.set.set_basis(basis, context.node.env.clock.now());
        let mut unlocated = Vec::new();
        for index in self.set.take_due() {
            if let Some((partition, _)) = self.visit(index)
                && self.set.entry(index).status() == Status::Served(Backlog::Unlocated)
            {
                unlocated.push((index, partition));
            }
        }
        unlocated
    }

    /// Waits for current metadata, and rechecks the partitions whose errors may come from an outdated image.
    async fn confirm_errors(&mut self) {
        let node = &self.context.node;
        if self.errors().any(|(_, code)| may_be_outdated(code.code())) && !self.has_waited {
            // Catch up with the metadata log before reporting the error, because the client may have newer metadata
            // than this node.
            node.wait_for_read_barrier().await;
            self.set.retry_unserved();
            self.visit_due();
        }
        if !self.past_log_end().is_empty() {
            // OFFSET_OUT_OF_RANGE resets the consumer's position, so first confirm that this node's metadata is
            // current. If another node has taken over as leader, the offset may be valid in that leader's log.
            let is_current = node.confirm_metadata().await;
            self.set.retry_unserved();
            self.visit_due();
            for index in self.past_log_end().into_iter().filter(|_| !is_current) {
                self.set.fail(index, ErrorCode::NotLeaderOrFollower, None);
            }
        }
    }

    fn errors(&self) -> impl Iterator<Item = (usize, ErrorCode)> {
        self.set
            .unserved()
            .iter()
            .filter_map(|index| match self.set.entry(*index).status() {
                Status::Failed(code, _) => Some((*index, code)),
                Status::Served(_) | Status::Diverged(..) | Status::Redirected(_) => None,
            })
    }

    /// Returns the partitions that failed with OFFSET_OUT_OF_RANGE although the offset is not below the log start
    /// offset.
    fn past_log_end(&self) -> Vec<usize> {
        let image = self.context.node.image();
        let is_past_end = |(index, code): &(usize, ErrorCode)| {
            let entry = self.set.entry(*index);
            *code == ErrorCode::OffsetOutOfRange
                && find(self.context, &image, &entry.key)
                    .is_ok_and(|(_, held)| entry.wanted.from >= held.log_offsets().log_start)
        };
        self.errors()
            .filter(is_past_end)
            .map(|(index, _)| index)
            .collect()
    }

    /// Updates one partition's status. Returns the partition and its positions if it has records to read.
    pub(super) fn visit(&mut self, index: usize) -> Option<(Arc<Partition>, Positions)> {
        self.visits += 1;
        match self.inspect(index) {
            Ok((partition, positions, status)) => {
                let offsets = Offsets {
                    high_watermark: positions.high_watermark.get(),
                    last_stable: positions.stable.last_stable_offset.get(),
                    log_start: positions.start.map_or(-1, Offset::get),
                };
                self.set.set_status(index, status, offsets);
                (status.backlog_bytes() > 0).then_some((partition, positions))
            }
            Err(Refusal(code, leader)) => {
                self.set.fail(index, code, leader);
                let entry = self.set.entry(index);
                if code == ErrorCode::OffsetOutOfRange
                    && let Some(partition) = entry.watch.as_ref().and_then(Watch::partition)
                {
                    partition.note_miss(entry.wanted.from);
                }
                None
            }
        }
    }

    fn inspect(&mut self, index: usize) -> Result<(Arc<Partition>, Positions, Status), Refusal> {
        let context = self.context;
        let entry = self.set.entry_mut(index);
        let wanted = entry.wanted;
        if !entry.is_resolved {
            let image = context.node.image();
            let (topic, found) = find(context, &image, &entry.key)?;
            if context.must_await_offsets(&image, topic) {
                self.awaits_restore = true;
                // Every client retries this error without moving its position.
                return Err(ErrorCode::NotLeaderOrFollower.into());
            }
            let known = entry.watch.as_ref().and_then(Watch::partition);
            if known.is_none_or(|known| !Arc::ptr_eq(&known, &found)) {
                entry.watch = Some(Watch::new(&found));
                entry.cursor = ReadCursor::default();
            }
            entry.is_resolved = true;
            context.count_bytes(found.key().0, Direction::Read, 0);
        }
        let watch = self.set.entry(index).watch.as_ref();
        let partition = watch
            .and_then(|watch| watch.arm(self.set.waiter(), index))
            .ok_or(PartitionError::Unknown)?;
        // Clients before v11 do not support fetching from a follower.
        let positions = if context.version >= 11 {
            partition.readable(wanted.current_epoch)?
        } else {
            partition.positions(wanted.current_epoch)?
        };
        if positions.is_withheld && !context.sees_trash() {
            return Err(ErrorCode::NotLeaderOrFollower.into());
        }
        let diverged = match diverging(&partition, wanted, positions) {
            Ok(Some(_)) | Err(_) if follows_imported(context, &partition, wanted, positions) => {
                None
            }
            diverged => diverged?,
        };
        let status = if let Some(diverged) = diverged {
            diverged
        } else if let Some(other) =
            self.preferred_read_replica(&partition, wanted.from < positions.log_start)
        {
            Status::Redirected(other)
        } else {
            Status::Served(partition.backlog(
                wanted.from,
                self.isolation,
                positions,
                &mut self.set.entry_mut(index).cursor,
            )?)
        };
        Ok((partition, positions, status))
    }

    /// Chooses the preferred read replica. If this node is the leader and is outside the consumer's rack, it chooses an
    /// in-sync replica in that rack. If this node is a follower that lacks the records or is out of sync, it chooses
    /// the leader. A follower redirects the consumer instead of returning an error, because after an error the franz-go
    /// client stays on the follower until the leader changes.
    fn preferred_read_replica(&self, partition: &Partition, is_below_log: bool) -> Option<NodeId> {
        let rack = self.rack.as_deref()?;
        let context = self.context;
        let image = context.node.image();
        let (topic, number) = partition.key();
        let registration = context
            .visible_topic(&image, TopicKey::Id(topic.get()))?
            .partition(number)?;
        let is_near = |node: &NodeId| {
            let broker = image.broker(*node).filter(|broker| broker.is_active());
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        let here = context.node.config.node_id;
        if registration.leader != Some(here) {
            return registration
                .leader
                .filter(|_| is_below_log || !registration.isr.contains(&here));
        }
        if is_below_log || is_near(&here) {
            return None;
        }
        registration.isr.iter().copied().find(is_near)
    }
}

impl Drop for Visitor<'_> {
    fn drop(&mut self) {
        self.context.node.metrics.fetch_visited(self.visits);
    }
}

fn find<'i>(
    context: &Context,
    image: &'i MetadataImage,
    key: &FetchKey,
) -> Result<(&'i TopicImage, Arc<Partition>), Refusal> {
    let named = TopicKey::new(context.version >= 13, &key.topic, key.topic_id);
    let topic = context.resolve_topic(image, named)?;
    let id = PartitionId::new(key.partition);
    Ok((topic, context.node.partition(topic.id, id)?))
}

/// Whether the record before the fetch offset was imported from another cluster. If so, the client's last fetched epoch
/// may be a leader epoch of the source cluster. An epoch mismatch then does not mean that the logs have diverged.
fn follows_imported(
    context: &Context,
    partition: &Partition,
    wanted: Wanted,
    positions: Positions,
) -> bool {
    let imported = context.node.image().imported(partition.name().topic);
    let end = imported
        .map(|imported| imported.end(partition.partition.get(), positions.high_watermark.get()));
    end.is_some_and(|end| (positions.log_start.get()..=end).contains(&wanted.from.get()))
}

/// Checks whether the client has read records that this log does not have (KIP-595). Divergence cannot be proved if the
/// fetch offset is below the log start offset, or if the log does not know the client's epoch. In those cases the error
/// is OFFSET_OUT_OF_RANGE.
fn diverging(
    partition: &Partition,
    wanted: Wanted,
    positions: Positions,
) -> Result<Option<Status>, ErrorCode> {
    let Some(last_fetched) = wanted.last_fetched_epoch else {
        return Ok(None);
    };
    // Skip the check for evicted records. They cannot diverge, because every leader has the same evicted records. The
    // local log also does not have their epochs.
    if positions.is_evicted(wanted.from) {
        return Ok(None);
    }
    if wanted.from < positions.log_start {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let (found, end) = partition
        .epoch_end(last_fetched)
        .ok_or(ErrorCode::OffsetOutOfRange)?;
    Ok((found < last_fetched || end < wanted.from).then_some(Status::Diverged(found, end)))
}
