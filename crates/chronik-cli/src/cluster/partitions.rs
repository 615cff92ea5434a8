//! The table of unhealthy partitions. Partitions of one topic that have the same problem share a row.

use std::collections::BTreeSet;

use chronik_client::health::PartitionProblem;
use chronik_types::{CollectBTree, NodeId, PartitionId};

use super::super::output::{node_ids, table};

/// The maximum number of rows in the table.
const ROWS_MAX: usize = 50;

/// Formats the table, with the most severe state first.
pub(super) fn text(all: &[PartitionProblem]) -> String {
    let header = [
        "TOPIC",
        "PARTITIONS",
        "STATE",
        "LEADER",
        "REPLICAS",
        "ISR",
        "REASON",
    ];
    let folded = fold(all);
    let rows = folded.iter().take(ROWS_MAX).filter_map(|alike| {
        let first = alike.first()?;
        let leaders: BTreeSet<_> = alike.iter().filter_map(|a| a.known.leader).collect_btree();
        let partitions: Vec<_> = alike.iter().map(|unhealthy| unhealthy.partition).collect();
        Some(vec![
            first.topic.clone(),
            ranges(&partitions),
            first.state.to_string(),
            if leaders.is_empty() {
                "-".to_owned()
            } else {
                node_ids(leaders)
            },
            node_ids(first.known.replicas.iter().copied()),
            node_ids(first.known.isr.iter().copied()),
            first.why(),
        ])
    });
    let mut text = table(&header, &[], rows);
    if folded.len() > ROWS_MAX {
        let more: usize = folded[ROWS_MAX..].iter().map(Vec::len).sum();
        text += &format!("\nand {more} more partitions; --json lists all");
    }
    text
}

/// Groups the partitions that differ only in their number, their leader and the order of their replicas.
fn fold(all: &[PartitionProblem]) -> Vec<Vec<&PartitionProblem>> {
    let mut folded: Vec<Vec<&PartitionProblem>> = Vec::new();
    for unhealthy in all {
        // The partitions are sorted by state and topic, so only the last groups can match.
        let mut near = folded.iter_mut().rev().take_while(|alike| {
            alike[0].state == unhealthy.state && alike[0].topic == unhealthy.topic
        });
        let alike = near.find(|alike| are_alike(alike[0], unhealthy));
        match alike {
            Some(alike) => alike.push(unhealthy),
            None => folded.push(vec![unhealthy]),
        }
    }
    folded
}

fn are_alike(one: &PartitionProblem, other: &PartitionProblem) -> bool {
    let set = |nodes: &[NodeId]| nodes.iter().copied().collect_btree::<BTreeSet<_>>();
    let missing = |unhealthy: &PartitionProblem| {
        unhealthy
            .missing
            .iter()
            .copied()
            .collect_btree::<BTreeSet<_>>()
    };
    one.state == other.state
        && one.topic == other.topic
        // A suggested command applies to one partition, so that partition needs its own row.
        && one.command.is_none()
        && other.command.is_none()
        && missing(one) == missing(other)
        && set(&one.known.replicas) == set(&other.known.replicas)
        && set(&one.known.isr) == set(&other.known.isr)
}

/// Formats sorted partition numbers as ranges, such as `0-16, 18`.
fn ranges(partitions: &[PartitionId]) -> String {
    let mut ranges: Vec<(i32, i32)> = Vec::new();
    for partition in partitions.iter().map(|partition| partition.get()) {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == partition => *last = partition,
            _ => ranges.push((partition, partition)),
        }
    }
    let ranges = ranges.iter().map(|(first, last)| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    });
    ranges.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use chronik_client::ReplicatedPartition;
    use chronik_client::health::State;
    use expect_test::expect;

    use super::*;

    fn unhealthy(topic: &str, partition: i32, replicas: [i32; 3]) -> PartitionProblem {
        let replicas = replicas.map(NodeId::new);
        let gone = NodeId::new(3);
        let isr = replicas.into_iter().filter(|node| *node != gone);
        let isr: Vec<_> = isr.collect();
        PartitionProblem {
            state: State::UnderReplicated,
            topic: topic.to_owned(),
            partition: PartitionId::new(partition),
            known: ReplicatedPartition {
                leader: isr.first().copied(),
                replicas: replicas.to_vec(),
                isr,
                ..ReplicatedPartition::default()
            },
            missing: vec![(gone, "is fenced")],
            command: None,
        }
    }

    #[test]
    fn partitions_of_a_topic_with_the_same_problem_share_a_row() {
        let mut all = vec![unhealthy("orders", 0, [1, 2, 3])];
        let turned = [[1, 2, 3], [2, 3, 1], [3, 1, 2]];
        let many = (0..=18).filter(|partition| *partition != 17);
        all.extend(many.map(|at| unhealthy("__consumer_offsets", at, turned[at as usize % 3])));
        let mut stuck = unhealthy("orders", 1, [1, 2, 3]);
        stuck.command = Some("elect".to_owned());
        all.push(stuck);
        expect![[r#"
            TOPIC               PARTITIONS  STATE             LEADER  REPLICAS  ISR  REASON
            orders              0           under-replicated  1       1,2,3     1,2  node 3 is fenced
            __consumer_offsets  0-16, 18    under-replicated  1,2     1,2,3     1,2  node 3 is fenced
            orders              1           under-replicated  1       1,2,3     1,2  node 3 is fenced; restart node 1 or node 2, or run an unclean election, which may lose records: `elect`"#]]
        .assert_eq(&text(&all));
    }
}
