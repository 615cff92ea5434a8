//! Tests how the status reports a tiered topic whose records cannot be read, and how long the status keeps reporting
//! the problem.

use super::*;

fn status(node: &Node, command: &str) -> (Option<i32>, String) {
    node.command(&[command, "status"])
}

#[test]
fn tiered_topics_without_a_store_are_a_problem_and_consume_shows_its_error() {
    let mut site = Site::tiered();
    site.source.signal(chronik_testkit::Signal::KILL);
    until("the node ends", || !site.source.is_alive());
    let node = Node::start(&site.dir.path().join("source"));
    for command in ["cluster", "remote"] {
        let (code, text) = status(&node, command);
        let problem = "serves no evicted records of the tiered topics: orders";
        assert!(code == Some(1) && text.contains(problem), "{text}");
    }
    assert_eq!(node.metric("chronik_remote_failing"), 1.0);
    for start in ["--from-beginning", "--offset 0"] {
        let line = format!("consume orders {start} --timeout 3s");
        let ended = Running::start(site.dir.path(), &line, &["-b", &node.kafka]).wait();
        let warnings = ended
            .stderr
            .matches("cannot read orders-0: KAFKA_STORAGE_ERROR");
        assert!(ended.code == Some(1) && warnings.count() == 1, "{ended:#?}");
    }
}

#[test]
fn a_problem_ends_with_its_cause_although_no_client_reads_again() {
    let mut site = Site::tiered();
    site.source.signal(chronik_testkit::Signal::KILL);
    until("the node ends", || !site.source.is_alive());
    // Use the default upload interval, so that the problem cannot be cleared by an upload round.
    let url = format!("chronik.remote.url=file://{}", site.store.display());
    let node = Node::start_with(&site.dir.path().join("source"), &["--set", &url]);
    let chunk = files(&site.store, "/chunks/").remove(0);
    let aside = site.dir.path().join("aside");
    std::fs::rename(&chunk, &aside).unwrap();
    until("the status names the chunk", || {
        node.command(&["consume", "orders", "--from-beginning", "--timeout", "1s"]);
        status(&node, "cluster").1.contains("is missing")
    });
    std::fs::rename(&aside, &chunk).unwrap();
    until("the problem ends", || status(&node, "cluster").0 == Some(0));
    assert_eq!(node.metric("chronik_remote_failing"), 0.0);
}
