//! How the commands, the status and the console report a share group that cannot write its dead letters.

use chronik_client::{Acquire, Client, ShareConsumer};
use chronik_testkit::finding_texts;

use super::*;

const GROUP: &str = "workers";

/// Releases the next job until its delivery limit of 2 makes it a dead letter.
async fn fail_a_job(node: &crate::node::Node, job: &str) {
    node.run("produce jobs -H __value_schema_id=7 -H trace=1", job);
    let client = Client::connect(std::slice::from_ref(&node.kafka))
        .await
        .unwrap();
    let mut consumer = ShareConsumer::join(client, GROUP, vec!["jobs".to_owned()]);
    for _ in 0..2 {
        while consumer.poll(Acquire::AtMost(1)).await.unwrap().is_empty() {}
    }
    consumer.close(wire::READ_MAX).await.unwrap();
    let deadline = std::time::Instant::now() + wire::READ_MAX;
    while json_of(node, "group describe workers")["partitions"][0]["lag"] != 0 {
        assert!(
            std::time::Instant::now() < deadline,
            "the job has not failed"
        );
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

fn json_of(node: &crate::node::Node, line: &str) -> Value {
    let (_, text) = node.command(&format!("{line} --json").split(' ').collect::<Vec<_>>());
    serde_json::from_str(text.lines().next().unwrap()).unwrap()
}

/// Returns the problems and warnings about the group, and checks that the commands and the console agree on them.
#[track_caller]
fn findings(node: &crate::node::Node) -> Value {
    let browser = Browser::new(node, &[]);
    let of = |report: Value| {
        json!(["problems", "warnings"].map(|kind| {
            let texts = report[kind].as_array().unwrap().iter();
            texts
                .filter(|text| text.as_str().unwrap().contains("its dead letters"))
                .collect::<Vec<_>>()
        }))
    };
    let of_status = |status: Value| {
        of(
            json!({"problems": finding_texts(&status, "problem"), "warnings": finding_texts(&status, "warning")}),
        )
    };
    let found = of(json_of(node, "group describe workers"));
    assert_eq!(found, of_status(json_of(node, "cluster status")));
    assert_eq!(found, of_status(browser.ok("GET /cluster", json!({}))));
    let page = browser.ok("GET /group?name=workers", json!({}));
    let text = found[0][0].as_str().or_else(|| found[1][0].as_str());
    let expected = text.map(|text| format!("The {text}."));
    let mut texts = page["findings"]
        .as_array()
        .unwrap()
        .iter()
        .map(|finding| finding["cause"].as_str().unwrap());
    assert_eq!(
        texts.find(|text| text.contains("its dead letters")),
        expected.as_deref()
    );
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_letters_are_a_warning_and_refused_ones_a_problem_until_the_cause_is_removed() {
    let dir = data_dir();
    let node = crate::node::Node::start(dir.path());
    let set_topic = |name: &str| {
        let setting = format!("errors.deadletterqueue.topic.name={name}");
        node.run(&format!("config set --group workers {setting}"), "")
    };
    let settings = "share.auto.offset.reset=earliest share.delivery.count.limit=2 \
                    errors.deadletterqueue.copy.record.enable=true";
    node.run(&format!("config set --group workers {settings}"), "");
    let enabled = "--config errors.deadletterqueue.group.enable=true";
    node.run(&format!("topic create jobs.dlq {enabled}"), "");
    let no_prefix = "its dead letters: the topic jobs.dlq does not begin with dlq. \
                     (errors.deadletterqueue.topic.name.prefix)";
    let printed = set_topic("jobs.dlq");
    assert!(
        printed.contains(&format!(
            "warning: share group workers cannot write {no_prefix}"
        )),
        "{printed}"
    );
    assert_eq!(node.command(&["cluster", "status"]).0, Some(0));

    fail_a_job(&node, "first\n").await;
    assert_eq!(
        findings(&node),
        json!([
            [],
            [format!("share group workers cannot write {no_prefix}")]
        ])
    );

    set_topic("dlq.jobs");
    let warning =
        "share group workers cannot write its dead letters: the topic dlq.jobs does not exist";
    assert_eq!(findings(&node), json!([[], [warning]]));

    // A topic limit that is too small is detected only when a dead letter is written.
    node.run(
        &format!("topic create dlq.jobs {enabled} --config max.message.bytes=100"),
        "",
    );
    node.wait_for_line("dead_letters_dropped");
    let problem = "share group workers drops its dead letters: the topic dlq.jobs refuses them with MESSAGE_TOO_LARGE";
    assert_eq!(findings(&node), json!([[problem], []]));
    assert_eq!(node.command(&["cluster", "status"]).0, Some(1));

    node.run("config unset --topic dlq.jobs max.message.bytes", "");
    fail_a_job(&node, "second\n").await;
    let letter = json_of(
        &node,
        "consume dlq.jobs --from-beginning --count 1 --timeout 60s",
    );
    assert_eq!(findings(&node), json!([[], []]));
    let headers = &letter["headers"];
    assert_eq!(
        json!([
            letter["value"],
            headers["__value_schema_id"],
            headers["trace"]
        ]),
        json!(["second", "7", "1"])
    );
    let browser = Browser::new(&node, &[]);
    let counts = json!({"delivered": 4, "redelivered": 2, "dead_letters_written": 1, "dead_letters_dropped": 1});
    assert_eq!(
        browser.ok("GET /group?name=workers", json!({}))["delivery"],
        counts
    );
    let settings = browser.ok("GET /group/share-configs?name=workers", json!({}));
    let topic = json!({"name": "errors.deadletterqueue.topic.name", "value": "dlq.jobs", "source": "group"});
    assert_eq!(settings["items"][1], topic);

    let jobs = browser.ok("POST /group/jobs?name=workers", json!({"failed": true}));
    assert_eq!(
        json!([
            jobs["items"][1]["offset"],
            jobs["items"][1]["reason"],
            jobs["complete"]
        ]),
        json!([1, "out of attempts", true])
    );
    let change = |action: &str, body| {
        browser.ok(&format!("POST /group/jobs/{action}?name=workers"), body)["jobs"].clone()
    };
    assert_eq!(change("discard", json!({"dry_run": true})), 2);
    assert_eq!(change("retry", json!({"filter": "$offset = 1"})), 1);
    assert_eq!(change("discard", json!({})), 1);
    assert_eq!(
        node.run("consume jobs --share-group workers --commit --count 1", ""),
        "second\n"
    );
}
