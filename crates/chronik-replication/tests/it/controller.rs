//! A minimal controller: broker liveness, elections from the ISR and the ELR, and AlterPartition.

use std::collections::BTreeMap;

use chronik_replication::{IsrProposal, Registration};
use chronik_types::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, PartitionEpoch};

/// One state of the metadata log.
#[derive(Clone, Debug)]
pub(crate) struct Metadata {
    pub(crate) registration: Registration,
    pub(crate) leader: Option<NodeId>,
    /// The registered broker epoch of every broker, and whether it is unfenced.
    pub(crate) brokers_by_id: BTreeMap<NodeId, (BrokerEpoch, bool)>,
}

impl Metadata {
    pub(crate) fn active(&self, node: NodeId) -> Option<BrokerEpoch> {
        let broker_epoch = self
            .brokers_by_id
            .get(&node)
            .filter(|broker_epoch| broker_epoch.1);
        broker_epoch.map(|broker_epoch| broker_epoch.0)
    }
}

#[derive(Debug)]
pub(crate) struct Controller {
    pub(crate) min_isr: usize,
    /// All states of the metadata log. Each node applies them in order, at its own pace.
    pub(crate) history: Vec<Metadata>,
}

impl Controller {
    pub(crate) fn new(nodes: &[NodeId], min_isr: usize) -> Self {
        let registration = Registration {
            leader_epoch: LeaderEpoch::new(0),
            partition_epoch: PartitionEpoch::new(0),
            replicas: nodes.to_vec(),
            isr: nodes.to_vec(),
            elr: vec![],
        };
        let brokers_by_id = nodes
            .iter()
            .map(|node| (*node, (BrokerEpoch::new(0), true)));
        let first = Metadata {
            registration,
            leader: nodes.first().copied(),
            brokers_by_id: brokers_by_id.collect(),
        };
        Self {
            min_isr,
            history: vec![first],
        }
    }

    pub(crate) fn newest(&self) -> &Metadata {
        self.history.last().unwrap()
    }

    /// Registers a restarted broker with a new broker epoch, which removes it from the leadership and the ISR.
    pub(crate) fn register(&mut self, node: NodeId) -> BrokerEpoch {
        let broker_epoch = BrokerEpoch::new(u64::try_from(self.history.len()).unwrap());
        self.set_broker_epoch(node, (broker_epoch, false));
        broker_epoch
    }

    pub(crate) fn set_active(&mut self, node: NodeId, active: bool) {
        let (broker_epoch, was_active) = self.newest().brokers_by_id[&node];
        if active != was_active {
            self.set_broker_epoch(node, (broker_epoch, active));
        }
    }

    fn set_broker_epoch(&mut self, node: NodeId, broker_epoch: (BrokerEpoch, bool)) {
        let mut next = self.newest().clone();
        next.brokers_by_id.insert(node, broker_epoch);
        let mut isr = next.registration.isr.clone();
        isr.retain(|member| broker_epoch.1 || *member != node);
        self.change(next, isr);
    }

    fn change(&mut self, mut next: Metadata, isr: Vec<NodeId>) {
        let before = self.newest().clone();
        let held = &before.registration;
        let was_in = |node: &NodeId| held.isr.contains(node) || held.elr.contains(node);
        let first_of = |nodes: &dyn Fn(&NodeId) -> bool| {
            let mut replicas = before.registration.replicas.iter().copied();
            replicas.find(|node| nodes(node) && next.active(*node).is_some())
        };
        let kept = before.leader.filter(|leader| isr.contains(leader));
        let mut leader = kept.or_else(|| first_of(&|node| isr.contains(node)));
        let mut target = isr.clone();
        if leader.is_none() && isr.is_empty() {
            leader = first_of(&was_in);
            target.extend(leader);
        }
        let replicas = before.registration.replicas.iter().copied();
        let left = replicas.filter(|node| was_in(node) && !target.contains(node));
        next.registration.elr = if target.len() >= self.min_isr {
            vec![]
        } else {
            left.collect()
        };
        next.leader = leader;
        if leader != before.leader {
            next.registration.leader_epoch = before.registration.leader_epoch.next();
        }
        if leader != before.leader || target != held.isr || next.registration.elr != held.elr {
            next.registration.partition_epoch = held.partition_epoch.next();
        }
        next.registration.isr = target;
        self.history.push(next);
    }

    pub(crate) fn alter(
        &mut self,
        sender: NodeId,
        proposal: &IsrProposal,
    ) -> Result<Registration, ErrorCode> {
        let now = self.newest().clone();
        if proposal.leader_epoch < now.registration.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if proposal.partition_epoch < now.registration.partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        assert_eq!(
            now.leader,
            Some(sender),
            "I3: only the leader of an epoch proposes"
        );
        let is_eligible = |(node, broker_epoch): &(NodeId, Option<BrokerEpoch>)| {
            now.active(*node).is_some_and(|active| {
                broker_epoch.is_none_or(|broker_epoch| broker_epoch == active)
            })
        };
        if !proposal.isr.iter().all(is_eligible) {
            return Err(ErrorCode::IneligibleReplica);
        }
        let isr = proposal.isr.iter().map(|member| member.0).collect();
        self.change(now, isr);
        Ok(self.newest().registration.clone())
    }
}
