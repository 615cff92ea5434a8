//! Checks I10 continuously: no member is assigned a partition that another member still uses.
//!
//! A member uses its partitions for at most one session timeout after it sent its last successful heartbeat. As in
//! Kafka, two members may own the same partition in one case. A coordinator that is cut off and has been replaced still
//! responds to its members' heartbeats, while the new coordinator removes those members and reassigns their partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_protocol::Str;

use super::protocol::{Partitions, Protocol};

/// The partitions that members use.
#[derive(Debug, Default)]
pub(super) struct Owners(BTreeMap<(Protocol, Str), Lease>);

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) partitions: Partitions,
    pub(super) until: Duration,
    /// The machine that granted the lease, or `None` once a heartbeat has failed.
    pub(super) coordinator: Option<usize>,
    /// Whether the lease was granted during a network fault.
    pub(super) may_be_stale: bool,
}

impl Owners {
    /// Replaces a member's lease. An error describes a violation.
    pub(super) fn renew(
        &mut self,
        protocol: Protocol,
        member: &Str,
        lease: Lease,
        now: Duration,
    ) -> Result<(), String> {
        self.0.retain(|_, lease| lease.until > now);
        self.release(protocol, member);
        let conflict = self.0.iter().find_map(|((group, other), held)| {
            let partition = held.partitions.intersection(&lease.partitions).next()?;
            let may_overlap =
                (held.may_be_stale || lease.may_be_stale) && held.coordinator != lease.coordinator;
            (*group == protocol && lease.until > now && !may_overlap).then(|| {
                let group = protocol.group();
                format!("I10: {member} and {other} of {group} both own partition {partition}")
            })
        });
        self.0.insert((protocol, member.clone()), lease);
        conflict.map_or(Ok(()), Err)
    }

    pub(super) fn release(&mut self, protocol: Protocol, member: &Str) {
        self.0.remove(&(protocol, member.clone()));
    }

    pub(super) fn forget_coordinator(&mut self, protocol: Protocol, member: &Str) {
        if let Some(lease) = self.0.get_mut(&(protocol, member.clone())) {
            lease.coordinator = None;
        }
    }

    pub(super) fn owned_by(&self, protocol: Protocol, member: &Str, now: Duration) -> Partitions {
        let lease = self.0.get(&(protocol, member.clone()));
        let lease = lease.filter(|lease| lease.until > now);
        lease
            .map(|lease| lease.partitions.clone())
            .unwrap_or_default()
    }

    /// The partitions that have an owner in the group.
    pub(super) fn owned(&self, protocol: Protocol, now: Duration) -> Partitions {
        let leases = self.0.iter();
        let leases = leases.filter(|((group, _), lease)| *group == protocol && lease.until > now);
        leases
            .flat_map(|(_, lease)| &lease.partitions)
            .copied()
            .collect()
    }
}
