//! Prints an operation's plan as tables. A table of partitions is truncated after one page.

use chronik_client::{Move, PlannedNode, Unplaced};
pub(crate) use chronik_types::words::counted;

use crate::output::{node_ids, size, table};

/// The maximum number of partitions in a table.
const ROWS_MAX: usize = 20;

/// Returns a table of the first rows, followed by the number of omitted rows. Returns an empty string if there are no
/// rows.
pub(crate) fn page(
    header: &[&str],
    right: &[usize],
    rows: impl ExactSizeIterator<Item = Vec<String>>,
) -> String {
    let count = rows.len();
    let text = table(header, right, rows.take(ROWS_MAX));
    match count {
        0 => String::new(),
        1..=ROWS_MAX => text,
        _ => format!("{text}\nand {} more; --json lists all", count - ROWS_MAX),
    }
}

pub(super) fn total(moves: &[Move]) -> String {
    match moves.len() {
        0 => "no new moves".to_owned(),
        count => {
            let bytes = moves.iter().map(|planned| planned.bytes).sum();
            format!("{}, {} to copy", counted(count, "move"), size(bytes))
        }
    }
}

/// The cells for topic, partition, and the replicas before and after.
pub(crate) fn move_cells(planned: &Move) -> Vec<String> {
    vec![
        planned.topic.clone(),
        planned.partition.to_string(),
        node_ids(planned.from.iter().copied()),
        node_ids(planned.to.iter().copied()),
    ]
}

pub(crate) fn moves_table(moves: &[Move]) -> String {
    let row = |planned: &Move| [move_cells(planned), vec![size(planned.bytes)]].concat();
    let header = ["TOPIC", "PARTITION", "FROM", "TO", "TO COPY"];
    page(&header, &[1, 4], moves.iter().map(row))
}

pub(super) fn nodes_table(nodes: &[PlannedNode]) -> String {
    if nodes.is_empty() {
        return String::new();
    }
    let row = |node: &PlannedNode| {
        let before = node.before;
        let after = node.after;
        let disk = node.disk_after.filter(|disk| disk.total > 0);
        let used = disk.map(|disk| {
            let used = u128::from(disk.total.saturating_sub(disk.usable));
            format!("{} %", used * 100 / u128::from(disk.total))
        });
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        vec![
            node.node.to_string(),
            format!("{} -> {}", before.replicas, after.replicas),
            format!("{} -> {}", before.leaders, after.leaders),
            format!("{} -> {}", size(before.bytes), size(after.bytes)),
            or_dash(used),
            or_dash(disk.map(|disk| size(disk.usable))),
        ]
    };
    let header = [
        "NODE",
        "REPLICAS",
        "LEADERS",
        "DATA",
        "DISK USED AFTER",
        "DISK FREE AFTER",
    ];
    table(&header, &[0, 4, 5], nodes.iter().map(row))
}

pub(super) fn unplaced_table(unplaced: &[Unplaced]) -> String {
    let row = |unplaced: &Unplaced| {
        let partition = unplaced.partition.to_string();
        vec![unplaced.topic.clone(), partition, unplaced.reason.clone()]
    };
    let header = ["TOPIC", "PARTITION", "NOT POSSIBLE"];
    page(&header, &[1], unplaced.iter().map(row))
}

#[cfg(test)]
mod tests {
    use chronik_client::Plan;
    use chronik_types::{NodeId, PartitionId};

    use super::*;

    #[test]
    fn a_long_list_of_moves_is_cut_in_the_table_and_whole_in_json() {
        let planned = |partition| Move {
            topic: "t".to_owned(),
            partition: PartitionId::new(partition),
            from: vec![NodeId::new(1)],
            to: vec![NodeId::new(2)],
            bytes: 1024,
        };
        let plan = Plan {
            moves: (0..25).map(planned).collect(),
            ..Plan::default()
        };
        let text = moves_table(&plan.moves);
        assert_eq!(text.lines().count(), ROWS_MAX + 2);
        assert!(text.ends_with("\nand 5 more; --json lists all"), "{text}");
        assert_eq!(total(&plan.moves), "25 moves, 25.0 KiB to copy");
        assert_eq!(plan.json().moves.len(), 25);
        assert_eq!(moves_table(&[]), "");
    }
}
