//! Transcripts for one transactional id. Each line is `command => responses | state`.
//!
//! A producer is written as `ID:EPOCH`, and the digit in `commit2` is the transaction version.

use chronik_coordinator::transaction::{ListFilter, TransactionState};
use chronik_types::{ErrorCode, TransactionResult, TransactionVersion};
use expect_test::{Expect, expect};

use super::*;

fn parse(text: &str) -> Producer {
    let (id, epoch) = text.split_once(':').unwrap();
    producer(id.parse().unwrap(), epoch.parse().unwrap())
}

fn show(producer: Producer) -> String {
    format!("{}:{}", producer.id, producer.epoch)
}

fn operation(words: &[&str]) -> Operation {
    let partitions = || words[2..].iter().map(|p| partition(p.parse().unwrap()));
    match words[0] {
        "init" => init(words.get(1).copied().map(parse)),
        "add" => Operation::Add {
            producer: parse(words[1]),
            partitions: partitions().collect(),
            version: TransactionVersion::V1,
        },
        "import" => Operation::Import {
            producer: parse(words[1]),
            result: Some(TransactionResult::from_committed(words[2] == "committed")),
            started: Some(chronik_types::Timestamp::from_millis(
                words[3].parse().unwrap(),
            )),
        },
        "verify" => Operation::Verify {
            producer: parse(words[1]),
            partitions: partitions().collect(),
        },
        end => Operation::End {
            producer: parse(words[1]),
            result: TransactionResult::from_committed(end.starts_with("commit")),
            version: TransactionVersion::from_level(1 + i16::from(end.ends_with('2'))),
        },
    }
}

fn run(coordinator: &mut Coordinator, command: &str) -> String {
    let words: Vec<_> = command.split(' ').collect();
    let mut output = Vec::new();
    match words[0] {
        "markers" => output.extend(coordinator.write_markers().map(|prepared| {
            let result = prepared.result;
            let cause = prepared.cause;
            let count = prepared.partitions.len();
            format!(
                "{count} {result:?} {} {:?} {cause:?}",
                show(prepared.producer),
                prepared.version
            )
        })),
        "wait" => coordinator.advance(Duration::from_millis(words[1].parse().unwrap())),
        "failover" => coordinator.fail_over(),
        "fail" => coordinator.append_failure = Some(AppendFailed::NotEnoughReplicas),
        "heal" => coordinator.append_failure = None,
        _ => coordinator.send(ID, operation(&words)),
    }
    output.extend(
        coordinator
            .answers
            .drain(..)
            .map(|response| match response.reply {
                Reply::Producer(producer) => show(producer),
                Reply::Failed(code) => code.name().to_owned(),
                other => format!("{other:?}"),
            }),
    );
    let state = coordinator.metadata().map_or_else(
        || "unknown".to_owned(),
        |metadata| format!("{} {}", metadata.state.as_str(), show(metadata.producer)),
    );
    let output = if output.is_empty() {
        "-".to_owned()
    } else {
        output.join(", ")
    };
    format!("{command} => {output} | {state}\n")
}

/// Runs the commands of a transcript, and compares the responses and states with the expected ones.
fn check(first_epoch: i16, transcript: Expect) {
    let mut coordinator = Coordinator::new(settings(first_epoch));
    let commands = transcript
        .data()
        .lines()
        .filter_map(|line| line.split_once(" =>"));
    let lines = commands.map(|(command, _)| run(&mut coordinator, command.trim()));
    transcript.assert_eq(&lines.collect::<String>());
}

#[test]
fn transaction_version_1_keeps_the_epoch_and_accepts_only_a_retry_with_the_same_result() {
    check(
        0,
        expect![[r#"
        commit1 1:0 => INVALID_PRODUCER_ID_MAPPING | unknown
        init => 1:0 | Empty 1:0
        commit1 1:0 => INVALID_TXN_STATE | Empty 1:0
        abort1 1:0 => INVALID_TXN_STATE | Empty 1:0
        add 2:0 0 => INVALID_PRODUCER_ID_MAPPING | Empty 1:0
        add 1:1 0 => PRODUCER_FENCED | Empty 1:0
        add 1:0 0 1 => Done | Ongoing 1:0
        verify 1:0 1 2 => Verified([true, false]) | Ongoing 1:0
        markers => - | Ongoing 1:0
        commit1 1:0 => 1:0 | PrepareCommit 1:0
        markers => 2 Commit 1:0 V1 Requested | CompleteCommit 1:0
        commit1 1:0 => 1:0 | CompleteCommit 1:0
        abort1 1:0 => INVALID_TXN_STATE | CompleteCommit 1:0
        verify 1:0 1 => Verified([false]) | CompleteCommit 1:0
    "#]],
    );
}

#[test]
fn an_imported_id_repeats_only_the_sources_outcome_and_never_ends_a_transaction_of_this_cluster() {
    check(
        0,
        expect![[r#"
        import 1:4 aborted 0 => Imported(true) | CompleteAbort 4611686018427387905:4
        commit1 1:4 => INVALID_TXN_STATE | CompleteAbort 4611686018427387905:4
        import 1:5 committed 0 => Imported(true) | CompleteCommit 4611686018427387905:5
        failover => - | CompleteCommit 4611686018427387905:5
        commit1 1:5 => 1:5 | CompleteCommit 4611686018427387905:5
        commit2 1:4 => 1:5 | CompleteCommit 4611686018427387905:5
        commit1 1:4 => PRODUCER_FENCED | CompleteCommit 4611686018427387905:5
        commit1 2:5 => INVALID_PRODUCER_ID_MAPPING | CompleteCommit 4611686018427387905:5
        abort1 1:5 => INVALID_TXN_STATE | CompleteCommit 4611686018427387905:5
        add 1:5 0 => PRODUCER_FENCED | CompleteCommit 4611686018427387905:5
        add 4611686018427387905:5 0 => INVALID_PRODUCER_ID_MAPPING | CompleteCommit 4611686018427387905:5
        init => 1:6 | Empty 1:6
        import 1:5 committed 0 => Imported(false) | Empty 1:6
        add 1:6 0 => Done | Ongoing 1:6
        commit1 1:5 => PRODUCER_FENCED | Ongoing 1:6
        import 7:0 committed 9000 => Imported(false) | Ongoing 1:6
        abort1 1:6 => 1:6 | PrepareAbort 1:6
        markers => 1 Abort 1:6 V1 Requested | CompleteAbort 1:6
        import 7:0 committed 9000 => Imported(false) | CompleteAbort 1:6
        wait 1000000 => - | CompleteAbort 1:6
        import 7:0 committed 1000000 => Imported(true) | CompleteCommit 4611686018427387911:0
        init => 2:1 | Empty 2:1
        failover => - | Empty 2:1
        commit1 7:0 => PRODUCER_FENCED | Empty 2:1
    "#]],
    );
}

#[test]
fn transaction_version_2_follows_kafkas_end_txn_table() {
    check(
        0,
        expect![[r#"
        init => 1:0 | Empty 1:0
        init 1:0 => 1:1 | Empty 1:1
        abort2 1:0 => PRODUCER_FENCED | Empty 1:1
        commit2 1:0 => PRODUCER_FENCED | Empty 1:1
        commit2 1:1 => INVALID_TXN_STATE | Empty 1:1
        abort2 1:1 => 1:2 | CompleteAbort 1:2
        abort2 1:1 => 1:2 | CompleteAbort 1:2
        commit2 1:1 => INVALID_TXN_STATE | CompleteAbort 1:2
        commit2 1:2 => INVALID_TXN_STATE | CompleteAbort 1:2
        abort2 1:2 => 1:3 | CompleteAbort 1:3
        add 1:3 0 => Done | Ongoing 1:3
        abort2 1:2 => PRODUCER_FENCED | Ongoing 1:3
        commit2 1:2 => PRODUCER_FENCED | Ongoing 1:3
        commit2 1:3 => 1:4 | PrepareCommit 1:4
        markers => 1 Commit 1:4 V2 Requested | CompleteCommit 1:4
        commit2 1:3 => 1:4 | CompleteCommit 1:4
        abort2 1:3 => INVALID_TXN_STATE | CompleteCommit 1:4
        commit2 1:4 => INVALID_TXN_STATE | CompleteCommit 1:4
        abort2 1:4 => 1:5 | CompleteAbort 1:5
        add 1:5 0 => Done | Ongoing 1:5
        abort2 1:5 => 1:6 | PrepareAbort 1:6
        markers => 1 Abort 1:6 V2 Requested | CompleteAbort 1:6
    "#]],
    );
}

#[test]
fn requests_wait_for_markers_in_order_and_for_a_second_at_most() {
    check(
        0,
        expect![[r#"
        init => 1:0 | Empty 1:0
        add 1:0 0 => Done | Ongoing 1:0
        commit2 1:0 => 1:1 | PrepareCommit 1:1
        add 1:1 5 => - | PrepareCommit 1:1
        wait 999 => - | PrepareCommit 1:1
        commit2 1:0 => - | PrepareCommit 1:1
        add 1:1 1 => - | PrepareCommit 1:1
        wait 1 => CONCURRENT_TRANSACTIONS | PrepareCommit 1:1
        markers => 1 Commit 1:1 V2 Requested, 1:1, Done | Ongoing 1:1
        abort2 1:1 => 1:2 | PrepareAbort 1:2
        add 1:2 0 => - | PrepareAbort 1:2
        failover => NOT_COORDINATOR | PrepareAbort 1:2
        markers => 1 Abort 1:2 V2 Loaded | CompleteAbort 1:2
    "#]],
    );
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_fences_the_old_one() {
    check(
        0,
        expect![[r#"
        init => 1:0 | Empty 1:0
        add 1:0 0 => Done | Ongoing 1:0
        init => - | PrepareAbort 1:1
        abort2 1:0 => - | PrepareAbort 1:1
        markers => 1 Abort 1:1 V2 Fenced, 1:2, PRODUCER_FENCED | Empty 1:2
        add 1:2 0 => Done | Ongoing 1:2
        init 1:0 => PRODUCER_FENCED | Ongoing 1:2
        init 1:2 => - | PrepareAbort 1:3
        markers => 1 Abort 1:3 V2 Fenced, 1:3 | Empty 1:3
        failover => - | Empty 1:3
        init 1:2 => 1:3 | Empty 1:3
    "#]],
    );
}

#[test]
fn the_timeout_counts_from_the_start_through_failovers_and_failed_appends() {
    check(
        0,
        expect![[r#"
        init => 1:0 | Empty 1:0
        add 1:0 0 => Done | Ongoing 1:0
        wait 6000 => - | Ongoing 1:0
        add 1:0 1 => Done | Ongoing 1:0
        failover => - | Ongoing 1:0
        wait 3999 => - | Ongoing 1:0
        wait 1 => - | PrepareAbort 1:1
        fail => - | PrepareAbort 1:1
        markers => 2 Abort 1:1 V2 TimedOut | PrepareAbort 1:1
        heal => - | PrepareAbort 1:1
        wait 500 => - | CompleteAbort 1:1
        commit1 1:0 => PRODUCER_FENCED | CompleteAbort 1:1
        commit2 1:0 => INVALID_TXN_STATE | CompleteAbort 1:1
        abort2 1:0 => 1:1 | CompleteAbort 1:1
        add 1:1 0 => Done | Ongoing 1:1
        fail => - | Ongoing 1:1
        commit2 1:1 => COORDINATOR_NOT_AVAILABLE | Ongoing 1:1
        commit2 1:0 => COORDINATOR_NOT_AVAILABLE | Ongoing 1:1
        wait 10000 => - | Ongoing 1:1
        heal => - | Ongoing 1:1
        wait 3000 => - | PrepareAbort 1:2
        wait 90000000 => - | PrepareAbort 1:2
        markers => 1 Abort 1:2 V2 TimedOut | CompleteAbort 1:2
        wait 90000000 => - | unknown
        failover => - | unknown
    "#]],
    );
}

#[test]
fn every_path_out_of_the_last_epoch_leads_to_a_new_producer_id() {
    check(
        32_766,
        expect![[r#"
        init => 1:32766 | Empty 1:32766
        add 1:32766 0 => Done | Ongoing 1:32766
        commit2 1:32766 => 2:32766 | PrepareCommit 1:32767
        failover => - | PrepareCommit 1:32767
        markers => 1 Commit 1:32767 V2 Loaded | CompleteCommit 2:32766
        commit2 1:32766 => 2:32766 | CompleteCommit 2:32766
        abort2 2:32766 => 3:32766 | CompleteAbort 3:32766
        add 3:32766 0 => Done | Ongoing 3:32766
        wait 10000 => - | PrepareAbort 3:32767
        markers => 1 Abort 3:32767 V2 TimedOut | CompleteAbort 3:32767
        add 3:32767 0 => PRODUCER_FENCED | CompleteAbort 3:32767
        abort2 3:32766 => 4:32766 | CompleteAbort 4:32766
        abort2 3:32766 => 4:32766 | CompleteAbort 4:32766
        add 4:32766 0 => Done | Ongoing 4:32766
        init => - | PrepareAbort 4:32767
        markers => 1 Abort 4:32767 V2 Fenced, 5:32766 | Empty 5:32766
        init 4:32766 => PRODUCER_FENCED | Empty 5:32766
        init 5:32766 => 6:32766 | Empty 6:32766
        init 5:32766 => 6:32766 | Empty 6:32766
    "#]],
    );
}

fn add(producer: Producer, count: i32) -> Operation {
    Operation::Add {
        producer,
        partitions: (0..count).map(partition).collect(),
        version: TransactionVersion::V1,
    }
}

#[test]
fn ids_timeouts_and_transactions_beyond_their_limits_are_refused() {
    let mut coordinator = Coordinator::new(settings(0));
    for id in [String::new(), "x".repeat(32_768)] {
        let reply = coordinator.call(&id, init(None));
        assert_eq!(reply, Reply::Failed(ErrorCode::InvalidRequest));
    }
    for timeout_ms in [-1, 0, 900_001] {
        let expected = None;
        let reply = coordinator.call(
            ID,
            Operation::Init {
                timeout_ms,
                expected,
            },
        );
        assert_eq!(reply, Reply::Failed(ErrorCode::InvalidTransactionTimeout));
    }
    assert!(coordinator.log.is_empty());
    coordinator.call(ID, init(None));
    let reply = coordinator.call(ID, add(producer(1, 0), 250_000));
    assert_eq!(reply, Reply::Failed(ErrorCode::PolicyViolation));
}

#[test]
fn a_full_budget_refuses_new_ids_until_old_ones_expire_and_lets_known_ids_work() {
    let memory = Arc::new(CoordinatorMemory::new(1 << 20));
    let mut coordinator = Coordinator::new(Settings {
        memory: Arc::clone(&memory),
        ..settings(0)
    });
    let mut ids = (0..10_000).map(|n| format!("{n:0>1000}"));
    let refused = ids.find(|id| coordinator.call(id, init(None)) == Reply::MemoryFull);
    let refused = refused.unwrap();
    let first = "0".repeat(1_000);
    assert!(memory.used() <= 1 << 20);
    assert_eq!(
        coordinator.call(&first, add(producer(1, 0), 100)),
        Reply::Done
    );
    assert_eq!(
        coordinator.call(&first, add(producer(1, 0), 20_000)),
        Reply::MemoryFull
    );
    coordinator.advance(Duration::from_secs(86_400));
    assert_eq!(coordinator.shard.count(TransactionState::Empty), 0);
    assert!(matches!(
        coordinator.call(&refused, init(None)),
        Reply::Producer(_)
    ));
}

#[test]
fn a_list_applies_all_its_filters() {
    let mut coordinator = Coordinator::new(settings(0));
    for (id, name) in (1..).zip(["old", "young"]) {
        coordinator.call(name, init(None));
        coordinator.call(name, add(producer(id, 0), 1));
        coordinator.advance(Duration::from_secs(2));
    }
    coordinator.call("idle", init(None));
    let mut list = |states: Option<TransactionState>, id: Option<i64>, seconds: Option<u64>| {
        coordinator.submit(Request::List(ListFilter {
            states: states.map(|state| [state].into()),
            producer_ids: id.map(|id| [ProducerId::new(id)].into()),
            longer_than: seconds.map(Duration::from_secs),
        }));
        let Reply::Listed(listed) = coordinator.others.pop().unwrap().reply else {
            panic!("no list");
        };
        Vec::from_iter(
            listed
                .iter()
                .map(|entry| entry.transactional_id.to_string()),
        )
    };
    assert_eq!(list(None, None, None), ["idle", "old", "young"]);
    assert_eq!(list(None, Some(2), None), ["young"]);
    assert_eq!(list(None, None, Some(3)), ["idle", "old"]);
    assert_eq!(
        list(Some(TransactionState::Ongoing), None, Some(3)),
        ["old"]
    );
}
