//! Random requests from current and stale producers, starting close to epoch exhaustion.

use std::collections::BTreeSet;

use chronik_types::{ErrorCode, TransactionResult, TransactionVersion};
use proptest::prelude::*;

use super::*;

/// One step of the test. `age` selects the caller among the producer ids and epochs returned so far, where 0 is the
/// newest.
#[derive(Clone, Copy, Debug)]
enum Action {
    Init {
        age: Option<usize>,
    },
    Add {
        age: usize,
        partition: i32,
    },
    End {
        age: usize,
        commit: bool,
        level: i16,
    },
    Wait {
        seconds: u64,
    },
}

fn action() -> impl Strategy<Value = Action> {
    let age = || prop_oneof![4 => Just(0_usize), 1 => 1..3_usize];
    prop_oneof![
        1 => proptest::option::of(age()).prop_map(|age| Action::Init { age }),
        4 => (age(), 0..3).prop_map(|(age, partition)| Action::Add { age, partition }),
        4 => (age(), any::<bool>(), 1..=2_i16)
            .prop_map(|(age, commit, level)| Action::End { age, commit, level }),
        1 => (1..12_u64).prop_map(|seconds| Action::Wait { seconds }),
    ]
}

/// A coordinator, with a record of the epochs that it gave to producers and the markers that it wrote.
struct World {
    coordinator: Coordinator,
    given: Vec<Producer>,
    /// The producer of the transaction that has no markers yet, and its acknowledged partitions.
    open: Option<(Producer, BTreeSet<TopicPartition>)>,
    markers: Vec<(Producer, TransactionResult)>,
}

impl World {
    fn new(fails_over_after_every_record: bool) -> Self {
        let mut coordinator = Coordinator::new(settings(32_765));
        coordinator.fails_over_after_every_record = fails_over_after_every_record;
        Self {
            coordinator,
            given: Vec::new(),
            open: None,
            markers: Vec::new(),
        }
    }

    fn caller(&self, age: usize) -> Producer {
        self.given[self.given.len().saturating_sub(age + 1)]
    }

    /// Writes pending markers, which must end the open transaction with `result`.
    fn write_markers(&mut self, result: TransactionResult) {
        let Some(prepared) = self.coordinator.write_markers() else {
            return;
        };
        let (writer, partitions) = self.open.take().expect("markers without a transaction");
        assert_eq!(prepared.result, result);
        assert_eq!(prepared.partitions, Vec::from_iter(partitions));
        let bump = i16::from(prepared.version == TransactionVersion::V2);
        let expected = producer(writer.id.get(), writer.epoch.get() + bump);
        assert_eq!(prepared.producer, expected);
        self.markers.push((prepared.producer, result));
    }

    /// Repeats a request until it has a final response, as a client does.
    fn call(&mut self, operation: &Operation, result: TransactionResult) -> Reply {
        loop {
            self.coordinator.send(ID, operation.clone());
            self.write_markers(result);
            match self.coordinator.answers.pop().unwrap().reply {
                Reply::Failed(ErrorCode::NotCoordinator) => {}
                reply => return reply,
            }
        }
    }

    fn act(&mut self, action: Action) -> Option<Reply> {
        let abort = TransactionResult::Abort;
        let reply = match action {
            Action::Wait { seconds } => {
                self.coordinator.advance(Duration::from_secs(seconds));
                self.write_markers(abort);
                return None;
            }
            Action::Init { age } => self.call(&init(age.map(|age| self.caller(age))), abort),
            Action::Add {
                age,
                partition: index,
            } => {
                let producer = self.caller(age);
                let added = partition(index);
                let add = Operation::Add {
                    producer,
                    partitions: vec![added.clone()],
                    version: TransactionVersion::V2,
                };
                let reply = self.call(&add, abort);
                if reply == Reply::Done {
                    assert_eq!(producer, self.caller(0), "a stale producer wrote");
                    let open = self.open.get_or_insert_with(|| (producer, BTreeSet::new()));
                    assert_eq!(open.0, producer);
                    open.1.insert(added);
                }
                reply
            }
            Action::End { age, commit, level } => {
                let producer = self.caller(age);
                let result = TransactionResult::from_committed(commit);
                let version = TransactionVersion::from_level(level);
                let writer = self.open.as_ref().map(|(writer, _)| *writer);
                let reply = self.call(
                    &Operation::End {
                        producer,
                        result,
                        version,
                    },
                    result,
                );
                let has_succeeded = matches!(reply, Reply::Producer(_));
                if let Some(writer) = writer {
                    assert_eq!(has_succeeded, writer == producer, "only the writer ends it");
                    assert_eq!(has_succeeded, self.open.is_none());
                }
                if has_succeeded && commit {
                    assert_eq!(self.markers.last().unwrap().1, result);
                }
                reply
            }
        };
        if let Reply::Producer(given) = reply {
            assert!(self.open.is_none(), "a transaction outlived its producer");
            assert!(
                given.epoch.get() < i16::MAX,
                "the last epoch is for markers"
            );
            let last = self.given.last().map(|last| (last.id, last.epoch));
            assert!(last <= Some((given.id, given.epoch)));
            if self.given.last() != Some(&given) {
                self.given.push(given);
            }
        }
        Some(reply)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn every_transaction_ends_once_and_a_failover_after_every_record_changes_nothing(
        actions in proptest::collection::vec(action(), 1..30),
    ) {
        let mut steady = World::new(false);
        let mut failing = World::new(true);
        let first = Action::Init { age: None };
        let last = Action::Wait { seconds: 10 };
        for action in [first].into_iter().chain(actions).chain([last]) {
            prop_assert_eq!(steady.act(action), failing.act(action));
            prop_assert_eq!(steady.coordinator.metadata(), failing.coordinator.metadata());
        }
        prop_assert!(steady.open.is_none(), "a transaction outlived its timeout");
        prop_assert_eq!(steady.markers, failing.markers);
    }
}
