//! Requests that a correct producer does not send, and the filters of ListTransactions.

use chronik_client::Connection;
use chronik_protocol::{BatchBuilder, Codec, ProducerStamp, generated as m};
use chronik_types::ErrorCode;

use super::*;
use crate::wire::produce_request;

const ID: &str = "app";
const TOPIC: &str = "t";

/// A producer id and epoch.
type Identity = (i64, i16);

struct Wire(Connection);

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

impl Wire {
    async fn init(&self, id: &str, timeout_ms: i32) -> Result<Identity, ErrorCode> {
        let request = m::InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: timeout_ms,
            ..Default::default()
        };
        let response = self.0.call(&request, 4).await.unwrap();
        match code(response.error_code) {
            ErrorCode::None => Ok((response.producer_id, response.producer_epoch)),
            error => Err(error),
        }
    }

    async fn add(&self, producer: Identity, partitions: &[(&str, i32)]) -> Vec<ErrorCode> {
        use m::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
        let topics = partitions
            .iter()
            .map(|(name, index)| AddPartitionsToTxnTopic {
                name: (*name).into(),
                partitions: vec![*index],
            });
        let request = m::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.into(),
            v3_and_below_producer_id: producer.0,
            v3_and_below_producer_epoch: producer.1,
            v3_and_below_topics: topics.collect(),
            ..Default::default()
        };
        let response = self.0.call(&request, 3).await.unwrap();
        let topics = response.results_by_topic_v3_and_below.iter();
        let codes = topics.map(|topic| code(topic.results_by_partition[0].partition_error_code));
        codes.collect()
    }

    async fn produce(&self, producer: Identity, version: i16) -> ErrorCode {
        let stamp = ProducerStamp {
            producer_id: producer.0,
            producer_epoch: producer.1,
            base_sequence: 0,
        };
        let mut batch = BatchBuilder::new(Codec::None)
            .producer(stamp)
            .transactional();
        batch.push(recent(), None, Some(b"raw"), &[]).unwrap();
        let mut request = produce_request(TOPIC, 0, batch.build().unwrap());
        request.transactional_id = Some(ID.into());
        let response = self.0.call(&request, version).await.unwrap();
        code(response.responses[0].partition_responses[0].error_code)
    }

    async fn commit(&self, producer: Identity, version: i16) -> ErrorCode {
        let request = m::EndTxnRequest {
            transactional_id: ID.into(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            committed: true,
        };
        code(self.0.call(&request, version).await.unwrap().error_code)
    }

    /// Calls ListTransactions, and returns the error, the unknown state filters and the transactional ids as text.
    async fn list(&self, states: &[&str], pattern: &str) -> String {
        let request = m::ListTransactionsRequest {
            state_filters: states.iter().map(|state| (*state).into()).collect(),
            transactional_id_pattern: Some(pattern.into()),
            ..Default::default()
        };
        let response = self.0.call(&request, 2).await.unwrap();
        let ids = response.transaction_states.iter();
        let mut ids: Vec<_> = ids.map(|state| state.transactional_id.as_str()).collect();
        ids.sort_unstable();
        let error = code(response.error_code);
        let unknown = &response.unknown_state_filters;
        format!("{} {unknown:?} {ids:?}", error.name())
    }
}

#[tokio::test]
async fn misuse_gets_kafkas_errors_and_a_timeout_aborts_and_fences() {
    use ErrorCode::{
        InvalidProducerEpoch, InvalidProducerIdMapping, InvalidRequest, InvalidTransactionTimeout,
        InvalidTxnState, OperationNotAttempted, ProducerFenced, TopicAuthorizationFailed,
        TransactionAbortable, UnknownTopicOrPartition,
    };
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &FEW_SHARDS);
    let client = connect(&node).await;
    let topic = Topic::create(&client, TOPIC, 1).await;
    let mut other = producer(&client, "app-2", TransactionVersion::V2).await;
    let wire = Wire(Connection::connect(&node.kafka).await.unwrap());

    assert_eq!(wire.init("", 1_000).await, Err(InvalidRequest));
    assert_eq!(wire.init(ID, 900_001).await, Err(InvalidTransactionTimeout));
    let old = wire.init(ID, 60_000).await.unwrap();
    assert_eq!(wire.commit(old, 4).await, InvalidTxnState);
    assert_eq!(wire.commit(old, 5).await, InvalidTxnState);
    assert_eq!(
        wire.commit((old.0 + 100, 0), 5).await,
        InvalidProducerIdMapping
    );
    assert_eq!(wire.produce(old, 10).await, InvalidTxnState);
    assert_eq!(wire.produce(old, 11).await, TransactionAbortable);
    let mixed = [
        (TOPIC, 0),
        (TOPIC, 1),
        ("none", 0),
        ("__transaction_state", 0),
    ];
    let unknown = UnknownTopicOrPartition;
    let denied = TopicAuthorizationFailed;
    assert_eq!(
        wire.add(old, &mixed).await,
        [OperationNotAttempted, unknown, unknown, denied]
    );

    assert_eq!(wire.add(old, &[(TOPIC, 0)]).await, [ErrorCode::None]);
    assert_eq!(wire.produce(old, 11).await, ErrorCode::None);
    assert_eq!(wire.list(&[], "").await, r#"NONE [] ["app", "app-2"]"#);
    assert_eq!(wire.list(&[], "ap.").await, r#"NONE [] ["app"]"#);
    assert_eq!(
        wire.list(&["Empty", "Dead", "x"], "").await,
        r#"NONE ["x"] ["app-2"]"#
    );
    assert_eq!(
        wire.list(&[], "a)(b").await,
        "INVALID_REGULAR_EXPRESSION [] []"
    );

    let new = loop {
        match wire.init(ID, 1).await {
            Err(ErrorCode::ConcurrentTransactions) => {}
            new => break new.unwrap(),
        }
    };
    assert_eq!(new, (old.0, old.1 + 2));
    assert_eq!(wire.commit(old, 1).await, InvalidProducerEpoch);
    assert_eq!(wire.commit(old, 2).await, ProducerFenced);
    assert_eq!(wire.add(old, &[(TOPIC, 0)]).await, [ProducerFenced]);
    assert_eq!(wire.produce(old, 12).await, InvalidProducerEpoch);

    assert_eq!(wire.add(new, &[(TOPIC, 0)]).await, [ErrorCode::None]);
    node.wait_for_line("event=\"transaction_timed_out\"");
    until_state(&client, ID, "CompleteAbort").await;
    assert_eq!(wire.commit(new, 4).await, ProducerFenced);
    assert_eq!(node.metric("chronik_transaction_timeouts_total"), 1.0);

    topic.write(&mut other, "committed").await;
    other.commit().await.unwrap();
    topic.assert_committed(&["committed"]).await;
}
