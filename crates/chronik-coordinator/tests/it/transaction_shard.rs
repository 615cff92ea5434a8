//! Black-box tests of the transaction coordinator, with an in-memory log.

mod eviction;
mod markers;
mod property;
mod records;
mod transcripts;

use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::transaction::{
    FollowUp, Operation, Owner, PreparedTransaction, Producer, ProducerRequest, Reply, Request,
    Settings, TransactionMetadata, TransactionShard,
};
use chronik_coordinator::{
    Answer, AppendFailed, CoordinatorMemory, CoordinatorShard, Decision, Now, Record, Ticket,
};
use chronik_types::{PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicName, TopicPartition};

const ID: &str = "app";
const TIMEOUT_MS: i32 = 10_000;

fn settings(first_epoch: i16) -> Settings {
    Settings {
        timeout_max: Duration::from_secs(900),
        abort_retry_interval: Duration::from_secs(3),
        id_expiration: Duration::from_secs(86_400),
        id_expiration_check_interval: Duration::from_secs(3_600),
        first_epoch: ProducerEpoch::new(first_epoch),
        memory: Arc::new(CoordinatorMemory::new(1 << 30)),
    }
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
    }
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition {
        topic: TopicName::new("t").unwrap(),
        partition: PartitionId::new(index),
    }
}

fn init(expected: Option<Producer>) -> Operation {
    Operation::Init {
        timeout_ms: TIMEOUT_MS,
        expected,
    }
}

/// A transaction shard, with test doubles for its runtime and the marker sender.
struct Coordinator {
    shard: TransactionShard,
    settings: Settings,
    log: Vec<Record>,
    now: Now,
    /// The principal that sends the next requests.
    owner: Owner,
    last_ticket: u64,
    last_producer_id: i64,
    last_sequence: u64,
    /// The requests of producers that have no response yet.
    pending: Vec<(Ticket, ProducerRequest)>,
    /// Responses to producers that the test has not taken.
    answers: Vec<Answer<Reply>>,
    /// Responses to all other requests.
    others: Vec<Answer<Reply>>,
    append_failure: Option<AppendFailed>,
    fails_over_after_every_record: bool,
}

impl Coordinator {
    fn new(settings: Settings) -> Self {
        let mut coordinator = Self {
            shard: TransactionShard::new(settings.clone()),
            settings,
            log: Vec::new(),
            now: Now::default(),
            owner: Owner::default(),
            last_ticket: 0,
            last_producer_id: 0,
            last_sequence: 0,
            pending: Vec::new(),
            answers: Vec::new(),
            others: Vec::new(),
            append_failure: None,
            fails_over_after_every_record: false,
        };
        coordinator.shard.loaded(coordinator.now);
        coordinator
    }

    fn metadata(&self) -> Option<&TransactionMetadata> {
        self.shard.get(ID)
    }

    /// Sends a producer's request; its response appears in `answers`.
    fn send(&mut self, transactional_id: &str, operation: Operation) {
        self.submit(Request::Producer(ProducerRequest {
            transactional_id: transactional_id.into(),
            operation,
            unused_id: None,
            owner: self.owner,
        }));
    }

    /// Sends a producer's request and returns its response. The request must not be one that waits for markers.
    fn call(&mut self, transactional_id: &str, operation: Operation) -> Reply {
        self.send(transactional_id, operation);
        self.answers.pop().unwrap().reply
    }

    fn submit(&mut self, request: Request) -> Ticket {
        self.last_ticket += 1;
        let ticket = Ticket(self.last_ticket);
        if let Request::Producer(request) = &request {
            self.pending.push((ticket, request.clone()));
        }
        let decision = self.shard.handle(self.now, request, ticket);
        self.carry_out(decision);
        self.advance(Duration::ZERO);
        ticket
    }

    fn carry_out(&mut self, decision: Decision<FollowUp>) {
        let has_records = !decision.records.is_empty();
        let failure = self.append_failure.filter(|_| has_records);
        if failure.is_none() {
            self.log.extend(decision.records.iter().cloned());
        }
        let appended = failure.map_or(Ok(()), Err);
        let responses = self.shard.finish(self.now, decision, appended);
        self.shard.check_invariants();
        if has_records && self.fails_over_after_every_record {
            self.fail_over();
        }
        self.receive(responses);
    }

    fn receive(&mut self, responses: Vec<Answer<Reply>>) {
        for response in responses {
            let index = self.pending.iter().position(|(t, _)| *t == response.ticket);
            match index.map(|index| self.pending.remove(index)) {
                Some((_, mut request)) if response.reply == Reply::NeedsProducerId => {
                    assert_eq!(request.unused_id, None);
                    self.last_producer_id += 1;
                    request.unused_id = Some(ProducerId::new(self.last_producer_id));
                    self.submit(Request::Producer(request));
                }
                Some(_) => self.answers.push(response),
                None => self.others.push(response),
            }
        }
    }

    fn advance(&mut self, time: Duration) {
        let millis = i64::try_from(time.as_millis()).unwrap();
        self.now.instant = self.now.instant + time;
        self.now.wall = Timestamp::from_millis(self.now.wall.as_millis() + millis);
        while let Some(decision) = self.shard.due(self.now) {
            self.carry_out(decision);
        }
    }

    /// Replaces the shard with a new one that has replayed the log.
    fn fail_over(&mut self) {
        let mut shard = TransactionShard::new(self.settings.clone());
        for record in &self.log {
            let replayed = shard.replay(Some(&record.key), record.value.as_ref());
            replayed.unwrap();
        }
        shard.loaded(self.now);
        assert_eq!(shard.get(ID), self.metadata(), "the log has the state");
        self.last_sequence = 0;
        let responses = std::mem::replace(&mut self.shard, shard).unload();
        self.receive(responses);
    }

    /// Writes the markers of the test's only transactional id, if its transaction is prepared.
    fn write_markers(&mut self) -> Option<PreparedTransaction> {
        let after = self.last_sequence;
        let ticket = self.submit(Request::TakeMarkers { after });
        let response = self.others.pop_if(|answer| answer.ticket == ticket);
        let prepared = response.map(|response| {
            assert_eq!(response.after, chronik_coordinator::After::Commit);
            match response.reply {
                Reply::Markers(mut transactions) => transactions.remove(0),
                other => panic!("{other:?}"),
            }
        });
        let request = match &prepared {
            Some(PreparedTransaction { sequence, .. }) => {
                self.last_sequence = *sequence;
                Request::MarkersWritten {
                    sequence: *sequence,
                }
            }
            // Cancels the waiting request by replacing it with one that no transaction can satisfy.
            None => Request::TakeMarkers { after: u64::MAX },
        };
        self.submit(request);
        prepared
    }
}
