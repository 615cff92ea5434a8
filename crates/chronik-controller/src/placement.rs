//! Places the replicas of new partitions, striped across racks and brokers, with live brokers first.
//!
//! The first rack, and the first broker in that rack, are chosen at random. Each following partition starts one
//! position further, so that leaders and replicas are spread evenly. Each time that every broker has been the leader,
//! the followers shift by one position relative to the leader. A failed broker's leaderships therefore go to many
//! brokers instead of one.
//!
//! The first replica is always on a live broker. If at least one live broker is healthy, a broker with a full disk is
//! treated as not live.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::NodeId;

use crate::image::{BrokerRegistration, MetadataImage};
use crate::random::Random;

/// The live brokers of a rack, and its other brokers.
type Rack = [Vec<NodeId>; 2];

/// A broker that replicas may be placed on.
pub(crate) struct Candidate<'a> {
    pub(crate) node: NodeId,
    pub(crate) rack: Option<&'a str>,
    pub(crate) active: bool,
}

/// Returns the brokers that may receive new replicas. These are all registered brokers, including fenced ones, and the
/// voters that have not registered yet. Draining nodes are left out.
pub(crate) fn candidates<'a>(
    image: &'a MetadataImage,
    voters: &BTreeSet<NodeId>,
) -> Vec<Candidate<'a>> {
    let is_usable = |broker: &BrokerRegistration| broker.is_active() && broker.is_healthy();
    let has_healthy_broker = image.brokers_for_replicas().any(is_usable);
    let mut candidates: Vec<_> = image
        .brokers()
        .map(|broker| Candidate {
            node: broker.node,
            rack: broker.rack.as_deref(),
            active: broker.is_active() && (is_usable(broker) || !has_healthy_broker),
        })
        .collect();
    for voter in voters {
        if image.broker(*voter).is_none() {
            candidates.push(Candidate {
                node: *voter,
                rack: None,
                active: false,
            });
        }
    }
    candidates.retain(|candidate| image.node_intent(candidate.node).takes_replicas());
    candidates.sort_by_key(|candidate| candidate.node);
    candidates
}

/// Places `partitions` partitions with `replicas` replicas each. `replicas` must not exceed the number of candidates,
/// and at least one candidate must be active.
pub(crate) fn place(
    candidates: &[Candidate<'_>],
    partitions: usize,
    replicas: usize,
    random: &mut dyn Random,
) -> Vec<Vec<NodeId>> {
    assert!(replicas <= candidates.len(), "the caller checked");
    let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
    for candidate in candidates {
        let [live, fenced] = racks.entry(candidate.rack).or_default();
        if candidate.active { live } else { fenced }.push(candidate.node);
    }
    let racks: Vec<_> = racks.into_values().collect();
    let first_rack = random.below(racks.len());
    let first_broker = random.below(candidates.len());
    // Topics with few partitions never shift, so each topic begins with a different shift.
    let first_shift = random.below(candidates.len() * (candidates.len() - 1).max(1));
    let largest_rack = racks.iter().map(|[live, _]| live.len()).max().unwrap_or(0);
    let partitions_per_shift = racks.len() * largest_rack.max(1);
    (0..partitions)
        .map(|partition| {
            // Each partition starts at the next rack. Once every rack has been first, the starting broker within each
            // rack advances by one.
            let start = (
                first_rack + partition,
                first_broker + partition / racks.len(),
            );
            let shift = first_shift + partition / partitions_per_shift;
            let mut placed = stripe(&racks, start, shift);
            placed.truncate(replicas);
            placed
        })
        .collect()
}

/// Orders all brokers for one partition, by taking a broker from each rack in turn. Live brokers come first.
///
/// `shift` changes which brokers follow the first one. It first rotates the other racks, and then their brokers.
fn stripe(racks: &[Rack], (first_rack, first_broker): (usize, usize), shift: usize) -> Vec<NodeId> {
    let rounds = racks.iter().flatten().map(Vec::len).max().unwrap_or(0);
    let broker_shift = shift / (racks.len() - 1).max(1);
    let mut placed = Vec::new();
    for class in [0, 1] {
        for round in 0..rounds {
            for step in 0..racks.len() {
                let rack = first_rack + shifted(step, shift, racks.len());
                let nodes = &racks[rack % racks.len()][class];
                if round >= nodes.len() {
                    continue;
                }
                let distance = match step {
                    0 => shifted(round, broker_shift, nodes.len()),
                    _ => round + broker_shift,
                };
                placed.push(nodes[(first_broker + distance) % nodes.len()]);
            }
        }
    }
    placed
}

/// Rotates the positions `1..len` by `shift`. Position 0 stays where it is.
const fn shifted(position: usize, shift: usize, len: usize) -> usize {
    match position {
        0 => 0,
        _ => 1 + (position - 1 + shift) % (len - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::tests::Seeded;

    fn candidates(racks: &[(i32, Option<&'static str>, bool)]) -> Vec<Candidate<'static>> {
        racks
            .iter()
            .map(|(node, rack, active)| Candidate {
                node: NodeId::new(*node),
                rack: *rack,
                active: *active,
            })
            .collect()
    }

    #[test]
    fn leaders_and_replicas_are_spread_evenly() {
        let brokers = candidates(&[(1, None, true), (2, None, true), (3, None, true)]);
        let placed = place(&brokers, 9, 2, &mut Seeded(7));
        for node in [1, 2, 3].map(NodeId::new) {
            assert_eq!(placed.iter().filter(|p| p[0] == node).count(), 3);
            assert_eq!(placed.iter().filter(|p| p.contains(&node)).count(), 6);
        }
    }

    #[test]
    fn replicas_of_a_partition_lie_in_different_racks_while_there_are_any() {
        let brokers = candidates(&[
            (1, Some("a"), true),
            (2, Some("a"), true),
            (3, Some("b"), true),
            (4, Some("b"), true),
            (5, Some("c"), true),
            (6, Some("c"), true),
        ]);
        let rack_of = |node: NodeId| (node.get() - 1) / 2;
        let placed = place(&brokers, 12, 3, &mut Seeded(1));
        for replicas in &placed {
            let mut racks: Vec<_> = replicas.iter().copied().map(rack_of).collect();
            racks.sort_unstable();
            assert_eq!(racks, [0, 1, 2]);
        }
        for node in (1..=6).map(NodeId::new) {
            assert_eq!(placed.iter().filter(|p| p[0] == node).count(), 2);
        }
    }

    /// How many partitions each pair of a leader and its successor has.
    fn successions(placed: impl IntoIterator<Item = Vec<NodeId>>) -> Vec<usize> {
        let mut pairs = BTreeMap::<_, usize>::new();
        for replicas in placed {
            *pairs.entry((replicas[0], replicas[1])).or_default() += 1;
        }
        pairs.into_values().collect()
    }

    #[test]
    fn the_leaderships_of_a_failed_broker_go_to_all_brokers_of_the_other_racks() {
        let without_racks = candidates(&[1, 2, 3, 4].map(|node| (node, None, true)));
        let rack = |node: i32| Some(["a", "b", "c"][node as usize % 3]);
        let in_racks = candidates(&[1, 2, 3, 4, 5, 6].map(|node| (node, rack(node), true)));
        for (seed, replicas) in [(1, 2), (2, 3), (3, 4)] {
            let placed = place(&without_racks, 600, replicas, &mut Seeded(seed));
            assert_eq!(successions(placed), [50; 12]);
            let placed = place(&in_racks, 600, replicas, &mut Seeded(seed));
            assert_eq!(successions(placed), [25; 24]);
        }
    }

    #[test]
    fn the_successors_of_many_small_topics_are_spread_too() {
        let brokers = candidates(&[1, 2, 3, 4, 5].map(|node| (node, None, true)));
        let mut random = Seeded(5);
        let pairs = successions((0..2_000).flat_map(|_| place(&brokers, 1, 3, &mut random)));
        assert_eq!(pairs.len(), 20);
        assert!(
            pairs.iter().all(|count| (70..130).contains(count)),
            "{pairs:?}"
        );
    }

    #[test]
    fn a_fenced_broker_is_used_last_and_never_first() {
        let brokers = candidates(&[(1, None, true), (2, None, false), (3, None, true)]);
        for replicas in place(&brokers, 4, 3, &mut Seeded(3)) {
            assert_eq!(replicas[2], NodeId::new(2));
        }
    }
}
