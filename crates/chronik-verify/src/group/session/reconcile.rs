//! A member's loop in the consumer protocol (KIP-848).
//!
//! When a partition is revoked, the member stops reading and committing it, and only then confirms the revocation in a
//! heartbeat. The member keeps its epoch and partitions through a failover of the coordinator, and drops both when it
//! is fenced.

use std::collections::BTreeSet;

use chronik_client::{Connection, Membership, Owned};
use chronik_types::CollectBTree;
use tokio::sync::watch;

use super::{Positions, Session, consume};
use crate::group::Assignment;
use crate::group::membership::Interrupt;
use crate::history::{Operation, Outcome};

/// The member epoch and assignment that the coordinator last sent. The default value stands for a member that has yet
/// to join.
#[derive(Default)]
pub(super) struct Reconciled {
    epoch: i32,
    owned: Owned,
}

impl Reconciled {
    fn partitions(&self) -> BTreeSet<u8> {
        let ids = self.owned.values().flatten();
        ids.filter_map(|id| u8::try_from(id.get()).ok())
            .collect_btree()
    }
}

impl Session {
    /// Follows the assignments of one coordinator. Returns `Ok` once the member has left.
    pub(super) async fn reconcile(&mut self, state: &mut Reconciled) -> Result<(), Interrupt> {
        let coordinator = self.membership.find().await?;
        self.send_heartbeat(&coordinator, state).await?;
        while !*self.stop.borrow() {
            let generation = state.epoch;
            let partitions = state.partitions();
            let fetched = self.fetch_offsets(&coordinator, generation, &partitions);
            let positions = fetched.await?;
            let reader = self.open_reader(&positions).await?;
            let positions = watch::Sender::new(positions);
            self.assignment.send_replace(Assignment {
                generation,
                partitions,
            });
            tokio::select! {
                biased;
                ended = self.commit_until_changed(&coordinator, state, &positions) => ended?,
                never = consume(reader, &positions) => match never {},
            }
        }
        let none = Owned::new();
        let left = self
            .membership
            .reconcile(&coordinator, Membership::LEAVE_EPOCH, &none);
        left.await.map(drop)
    }

    async fn commit_until_changed(
        &self,
        coordinator: &Connection,
        state: &mut Reconciled,
        positions: &watch::Sender<Positions>,
    ) -> Result<(), Interrupt> {
        let owned = state.owned.clone();
        while !*self.stop.borrow() && state.owned == owned {
            tokio::time::sleep(self.group.options.commit_interval).await;
            self.commit_all(coordinator, state.epoch, positions).await?;
            self.send_heartbeat(coordinator, state).await?;
        }
        Ok(())
    }

    async fn send_heartbeat(
        &self,
        coordinator: &Connection,
        state: &mut Reconciled,
    ) -> Result<(), Interrupt> {
        let invoked = self.stamp();
        let before = state.partitions();
        let sent = self
            .membership
            .reconcile(coordinator, state.epoch, &state.owned);
        let response = sent.await?;
        state.epoch = response.epoch;
        if let Some(assignment) = response.assignment {
            state.owned = assignment;
        }
        for partition in state.partitions().difference(&before) {
            self.record(invoked, Outcome::Ok, *partition, |at| Operation::Assign {
                group: self.group.name.clone(),
                at,
                member_epoch: state.epoch.unsigned_abs(),
            });
        }
        Ok(())
    }
}
