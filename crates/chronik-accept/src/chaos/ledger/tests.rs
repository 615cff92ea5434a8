//! Tests that the ledger accepts the behaviour of a correct cluster, and reports each kind of anomaly.

use super::*;
use crate::chaos::members::{CONSUMER_MEMBERS, SHARE_MEMBERS};

type Record = (Value, Vec<u8>);

/// A ledger in which Java has written the offsets 0 to 2 of one partition.
fn written() -> (Ledger, Vec<Record>) {
    let mut ledger = Ledger::new(Instant::now());
    let write = |offset| {
        let record = ledger.send(Library::Java, STEADY, 0, 20).unwrap();
        let id = record.0.0;
        let offset = Some(offset);
        ledger.handle(Library::Java, Event::Acked { id, offset });
        record
    };
    let records = (0..3).map(write).collect();
    (ledger, records)
}

fn read(ledger: &mut Ledger, library: Library, offset: u64, record: &Record) {
    read_as(ledger, library, 1, offset, record);
}

fn read_as(ledger: &mut Ledger, library: Library, member: u32, offset: u64, record: &Record) {
    let event = Event::Read {
        member,
        topic: STEADY,
        partition: 0,
        offset,
        content: record.1.clone(),
    };
    ledger.handle(library, event);
}

fn read_all(ledger: &mut Ledger, libraries: &[Library], records: &[Record]) {
    for library in libraries {
        for (offset, record) in (0..).zip(records) {
            let members = [1, CONSUMER_MEMBERS[0], SHARE_MEMBERS[0]];
            for member in members::of(*library).filter(|member| members.contains(member)) {
                read_as(ledger, *library, member, offset, record);
            }
        }
    }
}

fn assign(ledger: &mut Ledger) {
    let event = Event::Assigned {
        member: 1,
        topic: STEADY,
        partition: 0,
    };
    ledger.handle(Library::Java, event);
}

fn anomalies(mut ledger: Ledger) -> Vec<String> {
    let _ = ledger.check_progress(Duration::ZERO);
    let keep = tempfile::tempdir().unwrap();
    let found = ledger.finish(keep.path());
    found.into_iter().map(|anomaly| anomaly.text).collect()
}

#[track_caller]
fn assert_first(ledger: Ledger, expected: &str) {
    let found = anomalies(ledger);
    let first = found.first().map_or("", String::as_str);
    assert!(first.contains(expected), "{found:?}");
}

#[test]
fn a_member_may_read_again_from_its_commit_after_an_assignment_and_skip_deleted_records() {
    let (mut ledger, records) = written();
    assert!(!ledger.is_drained(STEADY));
    read_all(&mut ledger, &Library::ALL, &records);
    assert!(ledger.is_drained(STEADY));
    ledger.committed(Library::Java, 1, (STEADY, 0), 0);
    assign(&mut ledger);
    read(&mut ledger, Library::Java, 0, &records[0]);
    ledger.deleting_records(STEADY, 0, 2);
    read(&mut ledger, Library::Java, 2, &records[2]);
    assert_eq!(anomalies(ledger), [""; 0]);
}

#[test]
fn a_record_that_is_withheld_from_one_group_is_reported() {
    let (mut ledger, records) = written();
    read_all(&mut ledger, &Library::ALL[..2], &records);
    read_all(&mut ledger, &[Library::FranzGo], &records[..2]);
    assert_first(
        ledger,
        "but the classic group of franz-go did not receive it",
    );
}

#[test]
fn a_record_that_is_withheld_from_a_share_group_is_reported() {
    let (mut ledger, records) = written();
    read_all(&mut ledger, &Library::ALL[..2], &records);
    for (offset, record) in (0..).zip(&records) {
        for member in [1, CONSUMER_MEMBERS[0]] {
            read_as(&mut ledger, Library::FranzGo, member, offset, record);
        }
    }
    assert_first(ledger, "but the share group of franz-go did not receive it");
}

#[test]
fn an_accepted_record_is_reported_only_in_a_share_consumer_that_was_opened_later() {
    let member = SHARE_MEMBERS[0];
    for is_opened_later in [false, true] {
        let (mut ledger, records) = written();
        ledger.handle(Library::Java, Event::Opening { member });
        read_all(&mut ledger, &Library::ALL, &records);
        let accepted = Event::Accepted {
            topic: STEADY,
            partition: 0,
            offset: 1,
        };
        ledger.handle(Library::Java, accepted);
        if is_opened_later {
            ledger.handle(Library::Java, Event::Opening { member });
        }
        read_as(&mut ledger, Library::Java, member, 0, &records[0]);
        read_as(&mut ledger, Library::Java, member, 1, &records[1]);
        if is_opened_later {
            assert_first(ledger, "offset 1, whose acceptance was confirmed")
        } else {
            assert_eq!(anomalies(ledger), [""; 0])
        }
    }
}

#[test]
fn a_record_at_two_offsets_is_reported() {
    let (mut ledger, records) = written();
    read_all(&mut ledger, &Library::ALL, &records);
    read(&mut ledger, Library::Java, 3, &records[2]);
    assert_first(ledger, "duplicate");
}

#[test]
fn a_member_that_goes_back_without_an_assignment_or_below_its_commit_is_reported() {
    for (is_assigned, expected) in [(false, "poll went back"), (true, "had committed 2")] {
        let (mut ledger, records) = written();
        read_all(&mut ledger, &Library::ALL, &records);
        ledger.committed(Library::Java, 1, (STEADY, 0), 2);
        if is_assigned {
            assign(&mut ledger);
        }
        read(&mut ledger, Library::Java, 1, &records[1]);
        assert_first(ledger, expected);
    }
}

#[test]
fn a_commit_that_overtakes_the_report_of_its_records_is_accepted() {
    let (mut ledger, records) = written();
    assign(&mut ledger);
    ledger.committed(Library::Java, 1, (STEADY, 0), 3);
    read_all(&mut ledger, &Library::ALL, &records);
    assert_eq!(anomalies(ledger), [""; 0]);
}

#[test]
fn a_deadlocked_consumer_is_counted_and_its_group_must_still_receive_every_record() {
    let (mut ledger, records) = written();
    read_all(&mut ledger, &Library::ALL[1..], &records);
    ledger.handle(Library::Librdkafka, Event::Deadlocked);
    assert_eq!(ledger.work(Library::Librdkafka).deadlocks, 1);
    assert!(ledger.check_progress(Duration::from_secs(3600)).is_ok());
    assert!(ledger.backlog_age() > Duration::ZERO);
    assert_first(
        ledger,
        "but the classic group of librdkafka did not receive it",
    );
}

#[test]
fn a_record_of_a_deleted_topic_in_its_successor_is_reported() {
    let (mut ledger, records) = written();
    read_all(&mut ledger, &Library::ALL, &records);
    ledger.recreated(STEADY);
    read(&mut ledger, Library::Java, 0, &records[0]);
    assert_first(ledger, "never sent");
}

#[test]
fn a_fatal_error_ends_the_run_and_is_reported_once() {
    let mut ledger = Ledger::new(Instant::now());
    ledger.handle(Library::Librdkafka, Event::Fatal("out of order"));
    let failure = ledger.check_progress(Duration::from_secs(60)).unwrap_err();
    ledger.abort(&failure);
    assert_eq!(anomalies(ledger), ["librdkafka: fatal error: out of order"]);
}
