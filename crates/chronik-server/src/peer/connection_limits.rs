//! Limits the connections to the internal listener.
//!
//! Each source address gets only a few slots for unauthenticated connections, so that a client that connects and sends
//! nothing cannot lock out the nodes. An authenticated node may have a few connections per channel. If it opens more,
//! its oldest connection is closed, because that connection is probably dead. When the network silently drops a
//! connection, the other node reconnects, but this node never notices the drop. Upholds invariant I14.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_raft::Member;
use tokio::sync::oneshot;

use super::Channel;

/// The limit on unauthenticated connections from one address. The limit is high enough for several nodes on the same
/// address, even if each node opens several connections at once. A connection is unauthenticated only for the two
/// messages of its handshake.
const UNAUTHENTICATED_MAX: usize = 16;
/// The limit on a node's connections per channel. A node normally has one connection. After it reconnects, it has two
/// until the old connection is closed.
const PER_CHANNEL_MAX: usize = 4;

/// The most connections that one node may have on a channel. The replication channel allows only one, so that a late
/// message on an older connection cannot undo a newer message about the same partitions. The markers channel also
/// allows only one, so that a late marker cannot end the producer's next transaction.
const fn connections_max(channel: Channel) -> usize {
    match channel {
        Channel::Replication | Channel::Markers | Channel::Probe | Channel::Report => 1,
        Channel::Heartbeat
        | Channel::Append
        | Channel::Snapshot
        | Channel::Control
        | Channel::Verification
        | Channel::Console
        | Channel::Share => PER_CHANNEL_MAX,
    }
}

/// Counts the unauthenticated connections by source address. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnauthenticatedConnections(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

/// The slot of one unauthenticated connection, released when dropped.
#[derive(Debug)]
pub(crate) struct UnauthenticatedSlot {
    all: UnauthenticatedConnections,
    from: IpAddr,
}

impl UnauthenticatedConnections {
    /// Takes a slot. Returns `None` if the address already has too many unauthenticated connections.
    pub(crate) fn admit(&self, from: IpAddr) -> Option<UnauthenticatedSlot> {
        let from = network(from);
        let mut all = self.0.lock();
        let count = all.entry(from).or_default();
        if *count >= UNAUTHENTICATED_MAX {
            return None;
        }
        *count += 1;
        Some(UnauthenticatedSlot {
            all: self.clone(),
            from,
        })
    }
}

impl Drop for UnauthenticatedSlot {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if let Some(count) = all.get_mut(&self.from) {
            *count -= 1;
            if *count == 0 {
                all.remove(&self.from);
            }
        }
    }
}

/// Maps an IPv6 address to its /64 network, because the owner of one address can use all others in that network.
fn network(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(ip) => {
            let [a, b, c, d, ..] = ip.segments();
            Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0).into()
        }
        ip @ IpAddr::V4(_) => ip,
    }
}

/// For each member and channel, one sender per connection, oldest first. Dropping a sender closes its connection.
type ConnectionsByChannel = BTreeMap<(Member, Channel), VecDeque<oneshot::Sender<()>>>;

/// The authenticated connections, by member and channel.
#[derive(Debug, Default)]
pub(crate) struct NodeConnections(Mutex<ConnectionsByChannel>);

impl NodeConnections {
    /// Registers a connection. The caller must close the connection when the returned receiver completes.
    pub(crate) fn admit(&self, member: Member, channel: Channel) -> oneshot::Receiver<()> {
        let (slot, replaced) = oneshot::channel();
        let mut all = self.0.lock();
        all.retain(|_, slots| {
            slots.retain(|slot| !slot.is_closed());
            !slots.is_empty()
        });
        let slots = all.entry((member, channel)).or_default();
        slots.push_back(slot);
        if slots.len() > connections_max(channel) {
            slots.pop_front();
        }
        replaced
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::{DirectoryId, NodeId, Uuid};
    use oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn unauthenticated_connections_are_limited_per_source_address() {
        let all = UnauthenticatedConnections::default();
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let mut admitted = Vec::new();
        // All addresses of an IPv6 network count as one source. An IPv4 address and its IPv4-mapped IPv6 form also
        // count as one source.
        for (same_source, other) in [
            (["2001:db8::1", "2001:db8::2"], "2001:db8:0:1::1"),
            (["10.0.0.1", "::ffff:10.0.0.1"], "10.0.0.2"),
        ] {
            for at in 0..UNAUTHENTICATED_MAX {
                admitted.push(all.admit(ip(same_source[at % 2])).unwrap());
            }
            assert!(all.admit(ip(same_source[0])).is_none());
            assert!(all.admit(ip(other)).is_some());
        }
        drop(admitted);
        assert!(all.0.lock().is_empty());
    }

    fn member(id: i32) -> Member {
        Member {
            node_id: NodeId::new(id),
            directory_id: DirectoryId::new(Uuid::ZERO),
        }
    }

    #[test]
    fn the_oldest_connection_of_a_channel_is_closed_beyond_the_limit() {
        let nodes = NodeConnections::default();
        let admit = |id, channel| nodes.admit(member(id), channel);
        let mut other = admit(2, Channel::Control);
        let mut kept: Vec<_> = (0..PER_CHANNEL_MAX)
            .map(|_| admit(1, Channel::Control))
            .collect();
        drop(kept.pop());
        let mut last = admit(1, Channel::Control);
        let stays = Err(TryRecvError::Empty);
        assert_eq!(
            kept[0].try_recv(),
            stays,
            "a closed connection must free its slot"
        );
        let _one_more = admit(1, Channel::Control);
        assert_eq!(kept[0].try_recv(), Err(TryRecvError::Closed));
        for staying in [&mut kept[1], &mut last, &mut other] {
            assert_eq!(staying.try_recv(), stays);
        }
    }

    #[test]
    fn a_new_replication_connection_closes_the_older_one_of_the_same_node() {
        let nodes = NodeConnections::default();
        let admit = |id| nodes.admit(member(id), Channel::Replication);
        let mut older = admit(1);
        let mut other = admit(2);
        let mut newer = admit(1);
        assert_eq!(older.try_recv(), Err(TryRecvError::Closed));
        for staying in [&mut newer, &mut other] {
            assert_eq!(staying.try_recv(), Err(TryRecvError::Empty));
        }
    }
}
