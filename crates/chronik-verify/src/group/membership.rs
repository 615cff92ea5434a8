//! Wraps [`chronik_client::Membership`] for a [`Group`], and classifies its errors for the checker.
//!
//! Out of scope: retries, and the processing of a member's partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{
    Assignor, ClientError, Connection, ConnectionOptions, Generation, MembershipOptions, Owned,
    Reconciliation,
};
use chronik_types::{CollectBTree, ErrorCode, Offset, PartitionId};

use super::{Group, Protocol};

#[derive(Clone)]
pub(super) struct Membership {
    pub(super) group: Arc<Group>,
    /// The broker addresses, to which FindCoordinator is sent in turn.
    addresses: Vec<String>,
    options: ConnectionOptions,
    member: chronik_client::Membership,
}

/// Why a member stops working with its coordinator.
#[derive(Debug)]
pub(super) enum Interrupt {
    Disconnected,
    Code(ErrorCode),
    Fatal(String),
}

impl From<ClientError> for Interrupt {
    fn from(_: ClientError) -> Self {
        Self::Disconnected
    }
}

/// Classifies the error of a group protocol request.
fn interrupt(error: ClientError) -> Interrupt {
    match error {
        ClientError::Refused { code, .. } => Interrupt::Code(code),
        ClientError::Malformed { .. } | ClientError::Incomplete { .. } => {
            Interrupt::Fatal(error.to_string())
        }
        _ => Interrupt::Disconnected,
    }
}

impl Membership {
    /// `timeout` is both the session timeout and the rebalance timeout.
    pub(super) fn new(
        group: &Arc<Group>,
        addresses: Vec<String>,
        options: ConnectionOptions,
        timeout: Duration,
    ) -> Self {
        let member = MembershipOptions {
            topics: vec![group.topic.clone()],
            assignors: vec![Assignor::RoundRobin],
            timeout,
        };
        Self {
            group: Arc::clone(group),
            addresses,
            options,
            member: match group.options.protocol {
                Protocol::Classic => chronik_client::Membership::new(&group.name, member),
                Protocol::Consumer => {
                    chronik_client::Membership::in_consumer_protocol(&group.name, member)
                }
            },
        }
    }

    /// Returns the member id, which is empty until the coordinator has assigned one.
    pub(super) fn member_id(&self) -> String {
        self.member.member_id().unwrap_or_default().to_owned()
    }

    pub(super) fn forget_member_id(&mut self) {
        self.member.forget_member_id();
    }

    pub(super) async fn find(&mut self) -> Result<Connection, Interrupt> {
        // Each attempt goes to the next node, because a node's metadata may be stale.
        let address = self.addresses[0].clone();
        self.addresses.rotate_left(1);
        let broker = self.connect(&address).await?;
        let found = self.member.find_coordinator(&broker).await;
        drop(broker);
        Ok(self.connect(&found.map_err(interrupt)?).await?)
    }

    async fn connect(&self, address: &str) -> Result<Connection, ClientError> {
        Connection::connect_with(address, self.options.clone()).await
    }

    pub(super) async fn join(&mut self, coordinator: &Connection) -> Result<Generation, Interrupt> {
        self.member.join(coordinator).await.map_err(interrupt)
    }

    /// Returns the partitions of this member.
    pub(super) async fn sync(
        &self,
        coordinator: &Connection,
        joined: &Generation,
    ) -> Result<BTreeSet<u8>, Interrupt> {
        let counts = BTreeMap::from([(self.group.topic.clone(), self.group.partitions.into())]);
        let own = self.member.sync(coordinator, joined, &counts).await;
        let own = own.map_err(interrupt)?.into_iter();
        let own: Result<_, _> = own.map(|(_, id)| u8::try_from(id.get())).collect();
        own.map_err(|_| Interrupt::Fatal("an unknown partition was assigned".to_owned()))
    }

    /// Sends a heartbeat of the consumer protocol.
    pub(super) async fn reconcile(
        &self,
        coordinator: &Connection,
        epoch: i32,
        owned: &Owned,
    ) -> Result<Reconciliation, Interrupt> {
        let sent = self.member.reconcile(coordinator, epoch, owned);
        sent.await.map_err(interrupt)
    }

    /// Fetches the stable committed offsets. A partition without a committed offset gets -1.
    pub(super) async fn fetch_offsets(
        &self,
        coordinator: &Connection,
        partitions: &BTreeSet<u8>,
    ) -> Result<BTreeMap<u8, i64>, Interrupt> {
        let keys: BTreeSet<_> = partitions.iter().map(|id| self.key(*id)).collect_btree();
        let found = self.member.fetch_offsets(coordinator, &keys).await;
        let found = found.map_err(interrupt)?;
        let offset = |id: u8| found.get(&self.key(id)).map_or(-1, |offset| offset.get());
        Ok(partitions
            .iter()
            .map(|id| (*id, offset(*id)))
            .collect_btree())
    }

    pub(super) async fn commit(
        &self,
        coordinator: &Connection,
        generation: i32,
        partition: u8,
        position: i64,
    ) -> Result<(), Interrupt> {
        let offsets = BTreeMap::from([(self.key(partition), Offset::new(position))]);
        let committed = self.member.commit(coordinator, generation, &offsets);
        committed.await.map_err(interrupt)
    }

    pub(super) async fn heartbeat(
        &self,
        coordinator: &Connection,
        generation: i32,
    ) -> Result<(), Interrupt> {
        let sent = self.member.heartbeat(coordinator, generation);
        sent.await.map_err(interrupt)
    }

    /// Leaves the group if the member has joined, and forgets the member id regardless of the response.
    pub(super) async fn resign(&mut self, coordinator: &Connection) {
        if self.member.member_id().is_some() {
            let _ = self.leave(coordinator).await;
            self.forget_member_id();
        }
    }

    pub(super) async fn leave(&self, coordinator: &Connection) -> Result<(), Interrupt> {
        self.member.leave(coordinator).await.map_err(interrupt)
    }

    fn key(&self, partition: u8) -> (String, PartitionId) {
        (self.group.topic.clone(), PartitionId::new(partition.into()))
    }
}
