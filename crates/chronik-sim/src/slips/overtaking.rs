//! A leader dies with a producer's first batch, and the second batch reaches the new leader before the retry, as it can
//! with librdkafka. The batches must be stored in order (I7).

use std::time::Duration;

use chronik_client::Connection;
use chronik_controller::MetadataImage;
use chronik_protocol::generated::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use chronik_protocol::{BatchBuilder, Codec, ProducerStamp};
use chronik_types::{ErrorCode, NodeId};
use tokio::time::sleep;

use super::{NOW_MS, PARTITION};
use crate::clients::TOPIC;
use crate::steered::Nodes;
use crate::world::Stuck;

const RETRY: Duration = Duration::from_millis(100);

pub(super) fn run_steps(nodes: &mut Nodes<'_, '_>) -> Result<(), Stuck> {
    nodes.start_all()?;
    nodes.make_topic()?;
    nodes.until_all_show("the topic is not known", |image| leader(image).is_some())?;
    let old = leader(&*nodes.until_healthy()?).expect("the cluster is healthy");
    nodes.kill(old);
    let image = nodes.until_any_shows("I12: no other node leads", |image| {
        leader(image).is_some_and(|new| new != old)
    })?;
    let address = nodes.address(leader(&image).expect("the condition was met"));
    let is_overtaken = nodes.run_client("I12: the batches are not stored", async move {
        let mut second = None;
        while matches!(second, None | Some(ErrorCode::NotLeaderOrFollower)) {
            second = send(&address, 1).await;
            sleep(RETRY).await;
        }
        if second == Some(ErrorCode::None) {
            return true;
        }
        for sequence in [0, 1] {
            while send(&address, sequence).await != Some(ErrorCode::None) {
                sleep(RETRY).await;
            }
        }
        false
    })?;
    if is_overtaken {
        let text = "I7: a producer's second batch is stored without its first";
        nodes.world.recorder.violation(text);
    }
    nodes.start(old);
    nodes.until_healthy().map(drop)
}

fn leader(image: &MetadataImage) -> Option<NodeId> {
    image.topic(TOPIC)?.partition(PARTITION)?.leader
}

/// Sends a batch of one record, and returns the response's error code.
async fn send(address: &str, base_sequence: i32) -> Option<ErrorCode> {
    let mut batch = BatchBuilder::new(Codec::None).producer(ProducerStamp {
        producer_id: 1 << 40,
        producer_epoch: 0,
        base_sequence,
    });
    batch.push(NOW_MS, None, Some(b"v"), &[]).ok()?;
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 5_000,
        transactional_id: None,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                index: PARTITION.get(),
                records: Some(batch.build().ok()?),
            }],
            ..TopicProduceData::default()
        }],
    };
    let connection = Connection::connect(address).await.ok()?;
    let response = connection.call(&request, 9).await.ok()?;
    ErrorCode::from_code(
        response
            .responses
            .first()?
            .partition_responses
            .first()?
            .error_code,
    )
}
