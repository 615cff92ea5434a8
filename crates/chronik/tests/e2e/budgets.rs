//! Tests with exhausted budgets: what the node frees, and what the operator sees.

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_testkit::Launcher;
use chronik_types::ErrorCode;

use crate::faketime::Faketime;
use crate::node::{BINARY, Node, data_dir};
use crate::wire::READ_MAX;

/// A transactional id so long that a few hundred of them fill the budget.
fn long_id(number: usize) -> String {
    format!("{number:030000}")
}

/// Connects, and waits until the node's transaction coordinator has loaded its partitions.
async fn connect(node: &Node) -> Connection {
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let find = m::FindCoordinatorRequest {
        key: "any".into(),
        key_type: 1,
        ..Default::default()
    };
    let loaded = async {
        while node.metric("chronik_transaction_shards_loaded") < 2.0 {
            connection.call(&find, 3).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(READ_MAX, loaded).await.unwrap();
    connection
}

async fn init(connection: &Connection, number: usize) -> i16 {
    let request = m::InitProducerIdRequest {
        transactional_id: Some(long_id(number).into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    connection.call(&request, 4).await.unwrap().error_code
}

#[tokio::test]
async fn idle_transactional_ids_are_evicted_for_new_ones_but_not_within_an_hour() {
    let Some(faketime) = Faketime::find("the eviction of transactional ids") else {
        return;
    };
    let dir = data_dir();
    let mut launcher = Launcher::new(BINARY, dir.path());
    launcher.setting("chronik.memory.budget.bytes", "16777216");
    launcher.setting("transaction.state.log.num.partitions", "2");
    let node = Node(launcher.start().unwrap());
    let connection = connect(&node).await;
    let mut count = 0;
    while init(&connection, count).await == 0 {
        count += 1;
    }
    let refused = ErrorCode::CoordinatorNotAvailable.code();
    assert_eq!((count, init(&connection, count).await), (276, refused));
    let (code, status) = node.command(&["cluster", "status"]);
    let problem = "problem: node 1 has used up its transaction_memory budget: reuse";
    assert!(code == Some(1) && status.contains(problem), "{status}");
    assert_eq!(node.terminate(), Some(0));

    faketime.shift(&mut launcher, 3700);
    let node = Node(launcher.start().unwrap());
    let connection = connect(&node).await;
    for number in count..count + 20 {
        assert_eq!(init(&connection, number).await, 0);
    }
    let request = m::DescribeTransactionsRequest {
        transactional_ids: [0, 1, 150, count - 1].map(|n| long_id(n).into()).into(),
    };
    let states = connection
        .call(&request, 0)
        .await
        .unwrap()
        .transaction_states;
    let is_kept: Vec<_> = states.iter().map(|state| state.error_code == 0).collect();
    assert_eq!(is_kept, [false, false, true, true]);
    assert!(node.metric("chronik_transactional_ids_evicted_total") >= 20.0);
    let (code, status) = node.command(&["cluster", "status"]);
    assert!(code == Some(0) && !status.contains("budget"), "{status}");
}

#[test]
fn a_nearly_exhausted_budget_shows_in_the_status_the_console_and_the_metrics() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--set", "chronik.partitions.per.node.max=10"]);
    let warning = "node 1 uses 90% of its partitions budget";
    node.run("topic create a --partitions 8", "");
    assert!(!node.run("cluster status", "").contains("budget"));
    node.run("topic create b --partitions 1", "");
    let status = node.run("cluster status", "");
    assert!(status.contains(&format!("warning: {warning}")), "{status}");
    let page = node.get("/api/v1/cluster");
    assert!(page.contains(warning), "{page}");
    let series =
        ["used", "limit"].map(|name| format!("chronik_budget_{name}{{budget=\"partitions\"}}"));
    assert_eq!(series.map(|series| node.metric(&series)), [9.0, 10.0]);
}
