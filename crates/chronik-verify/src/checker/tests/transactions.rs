//! Tests each transaction rule with the smallest history that violates it, and with a history that does not.

use super::*;
use crate::history::Cleanup;

const GROUP: &str = "g";

impl Script {
    /// A read_committed poll from the start.
    fn read_committed(self, reads: &[(u64, u64)]) -> Self {
        self.poll_at(4, Some(0), Isolation::ReadCommitted, reads)
    }

    /// In one transaction, sends an output for input 10 and commits the offset after that input. The output's value is
    /// `20 + offset`.
    fn process(self, transaction: u32, offset: u64) -> Self {
        let transaction = Transaction(transaction);
        let output = Value(20 + offset);
        let transform = Operation::Transform {
            group: GROUP.to_owned(),
            input: Value(10),
            output,
        };
        let send = Operation::Produce {
            at: outputs(),
            value: output,
            offset: Some(offset),
            transaction: Some(transaction),
        };
        let commit = Operation::CommitTxnOffset {
            transaction,
            group: GROUP.to_owned(),
            at: t0(),
            offset: 1,
        };
        let operations = [transform, send, commit].into_iter();
        operations.fold(self, |script, operation| {
            script.push(5, Outcome::Ok, operation)
        })
    }

    fn read_outputs(self, offsets: &[u64]) -> Self {
        let read = |offset: &u64| Read {
            offset: *offset,
            value: Value(20 + offset),
        };
        let poll = Operation::Poll {
            at: outputs(),
            sought: Some(0),
            isolation: Isolation::ReadCommitted,
            reads: offsets.iter().map(read).collect(),
        };
        self.push(6, Outcome::Ok, poll)
    }

    fn fetch_offset(self, offset: Option<u64>, stable: bool) -> Self {
        let fetch = Operation::FetchTxnOffset {
            group: GROUP.to_owned(),
            at: t0(),
            offset,
            stable,
        };
        self.push(6, Outcome::Ok, fetch)
    }

    fn await_stable(self, last_stable_offset: u64, high_watermark: u64) -> Self {
        let wait = Operation::AwaitStableOffset {
            at: t0(),
            high_watermark,
            last_stable_offset,
        };
        self.push(6, Outcome::Ok, wait)
    }

    fn enable(self, cleanup: Cleanup) -> Self {
        self.push(
            0,
            Outcome::Ok,
            Operation::EnableCleanup { at: t0(), cleanup },
        )
    }

    fn incomplete(mut self) -> Self {
        self.history.read_to_the_end = false;
        self
    }
}

fn outputs() -> TopicPartition {
    TopicPartition {
        topic: "out".to_owned(),
        partition: 0,
    }
}

/// Returns a script in which transaction 5 has written values 10 and 11.
fn two_writes() -> Script {
    script().in_transaction(5, 10, 0).in_transaction(5, 11, 1)
}

/// Returns a script in which input 10 is at offset 0 and has been read.
fn one_input() -> Script {
    script().acked(1, 10, 0).read_committed(&[(0, 10)])
}

#[test]
fn read_committed_never_returns_an_aborted_value_and_read_uncommitted_may() {
    script()
        .in_transaction(5, 10, 0)
        .end(5, false, Outcome::Ok)
        .poll(2, Some(0), &[(0, 10)])
        .poll_at(3, Some(0), Isolation::ReadCommitted, &[(0, 10)])
        .finds(expect![[r#"
            aborted write read: value 10 at t-0 offset 0 (entry 3) of transaction 5, aborted in entry 1
        "#]]);
}

#[test]
fn read_committed_may_skip_aborted_and_possibly_aborted_records() {
    script()
        .in_transaction(5, 10, 0)
        .end(5, false, Outcome::Ok)
        .in_transaction(6, 11, 2)
        .end(6, true, Outcome::Unknown)
        .acked(2, 12, 4)
        .poll(3, Some(0), &[(0, 10), (2, 11), (4, 12)])
        .poll_at(4, Some(0), Isolation::ReadCommitted, &[(4, 12)])
        .finds(expect![[""]]);
}

#[test]
fn a_record_is_not_read_before_its_commit_is_requested() {
    let open = || script().in_transaction(5, 10, 0).read_committed(&[(0, 10)]);
    let expected = || {
        expect![[r#"
            uncommitted write read: value 10 at t-0 offset 0 (entry 1) of transaction 5, before any commit that could succeed
        "#]]
    };
    open().finds(expected());
    open().end(5, true, Outcome::Ok).finds(expected());
    let rejected = script().in_transaction(5, 10, 0).read_committed(&[(0, 10)]);
    let mut rejected = rejected.end(5, true, Outcome::Fail);
    rejected.history.entries[2].invoked_ns = 11;
    rejected.finds(expected());
    // The commit may have been pending when the run was cut short.
    open().incomplete().finds(expect![[""]]);
}

#[test]
fn a_commit_that_timed_out_is_all_or_nothing_even_if_an_abort_then_succeeds() {
    let timed_out = || {
        let unknown = two_writes().end(5, true, Outcome::Unknown);
        unknown
            .end(5, true, Outcome::Fail)
            .end(5, false, Outcome::Ok)
    };
    let all = timed_out().read_committed(&[(0, 10), (1, 11)]);
    all.finds(expect![[""]]);
    timed_out().read_committed(&[]).finds(expect![[""]]);
    timed_out().read_committed(&[(1, 11)]).finds(expect![[r#"
        torn transaction: transaction 5 shows value 11 at t-0 offset 1 (entry 5), but t-0 lacks its value 10 (entry 0)
    "#]]);
}

#[test]
fn a_committed_transaction_is_lost_even_if_read_uncommitted_returns_it() {
    two_writes()
        .end(5, true, Outcome::Unknown)
        .end(5, true, Outcome::Ok)
        .poll(2, Some(0), &[(0, 10), (1, 11)])
        .finds(expect![[r#"
            lost transaction: transaction 5 was committed in entry 3, but t-0 lacks its value 10 (entry 0)
        "#]]);
}

#[test]
fn an_incomplete_history_lacks_a_record_only_if_a_poll_passed_it() {
    let committed = || two_writes().end(5, true, Outcome::Ok).incomplete();
    committed().read_committed(&[(0, 10)]).finds(expect![[""]]);
    committed().read_committed(&[(1, 11)]).finds(expect![[r#"
        torn transaction: transaction 5 shows value 11 at t-0 offset 1 (entry 3), but t-0 lacks its value 10 (entry 0)
    "#]]);
}

#[test]
fn read_committed_consumers_agree_on_a_commit_with_an_unknown_outcome() {
    two_writes()
        .end(5, true, Outcome::Unknown)
        .read_committed(&[(0, 10), (1, 11)])
        .read_committed(&[(1, 11)])
        .finds(expect![[r#"
            poll skipped: process 4 passed by value 10 at t-0 offset 0 (entry 0) in entry 4
        "#]]);
}

#[test]
fn retention_excuses_a_missing_record_but_not_an_aborted_one() {
    let cleaned = || two_writes().enable(Cleanup::Delete);
    let committed = cleaned().end(5, true, Outcome::Ok);
    committed.read_committed(&[(1, 11)]).finds(expect![[""]]);
    let aborted = cleaned().end(5, false, Outcome::Ok);
    aborted.read_committed(&[(1, 11)]).finds(expect![[r#"
        aborted write read: value 11 at t-0 offset 1 (entry 4) of transaction 5, aborted in entry 3
    "#]]);
}

#[test]
fn compaction_excuses_only_a_record_with_a_later_one_of_its_key() {
    let compacted = |keys| {
        let committed = two_writes().end(5, true, Outcome::Ok);
        let cleaned = committed.enable(Cleanup::Compact { keys });
        cleaned.poll_at(0, Some(0), Isolation::ReadCommitted, &[(1, 11)])
    };
    compacted(1).finds(expect![[""]]);
    compacted(2).finds(expect![[r#"
        torn transaction: transaction 5 shows value 11 at t-0 offset 1 (entry 4), but t-0 lacks its value 10 (entry 0)
    "#]]);
}

#[test]
fn a_fenced_producer_cannot_commit() {
    let fenced = || two_writes().end(5, false, Outcome::Ok);
    fenced().end(5, true, Outcome::Fail).finds(expect![[""]]);
    fenced().end(5, true, Outcome::Ok).finds(expect![[r#"
        commit after abort: transaction 5 was aborted in entry 2 and committed in entry 3
    "#]]);
}

#[test]
fn an_input_may_be_processed_again_only_if_the_first_output_stays_invisible() {
    let twice = || {
        let first = one_input().process(5, 0).end(5, true, Outcome::Unknown);
        first.process(6, 2).end(6, true, Outcome::Ok)
    };
    let once = twice().fetch_offset(Some(1), true).read_outputs(&[2]);
    once.finds(expect![[""]]);
    twice().read_outputs(&[0, 2]).finds(expect![[r#"
        processed twice: g turned value 10 into value 20 at out-0 offset 0 (entry 10) and value 22 at out-0 offset 2 (entry 10)
    "#]]);
}

#[test]
fn an_input_below_the_committed_offset_has_an_output() {
    let unknown = || one_input().process(5, 0).end(5, true, Outcome::Unknown);
    unknown().fetch_offset(None, true).finds(expect![[""]]);
    unknown().fetch_offset(Some(1), true).finds(expect![[r#"
        never processed: value 10 at t-0 offset 0 (entry 1) has no output, but g committed offset 1 (entry 6)
    "#]]);
}

#[test]
fn an_offset_is_visible_only_after_its_commit_is_requested() {
    let early = one_input().process(5, 0).fetch_offset(Some(1), false);
    let early = early.end(5, true, Outcome::Ok).read_outputs(&[0]);
    early.finds(expect![[r#"
        uncommitted offset read: offset 1 of g at t-0 (entry 5)
    "#]]);
    let aborted = one_input().process(5, 0).end(5, false, Outcome::Ok);
    let aborted = aborted.fetch_offset(Some(1), false).incomplete();
    aborted.finds(expect![[r#"
        uncommitted offset read: offset 1 of g at t-0 (entry 6)
    "#]]);
}

#[test]
fn only_require_stable_promises_the_offset_of_an_acknowledged_commit() {
    let committed = || {
        let committed = one_input().process(5, 0).end(5, true, Outcome::Ok);
        committed.read_outputs(&[0])
    };
    committed().fetch_offset(None, false).finds(expect![[""]]);
    committed().fetch_offset(None, true).finds(expect![[r#"
        stale offset read: g committed offset 1 at t-0 (entry 5), entry 7 returns none
    "#]]);
}

#[test]
fn the_last_stable_offset_reaches_the_high_watermark() {
    script().await_stable(7, 7).finds(expect![[""]]);
    script().await_stable(3, 7).finds(expect![[r#"
        stuck last stable offset: t-0 is stable only below 3 of 7 (entry 0)
    "#]]);
}
