//! A node with the topic `t`, whose only partition gets a record every second.

use bytes::Bytes;
use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{
    ApiKey, BatchBuilder, Codec, Limits, decode_request_header, encode_response,
};
use chronik_registry_client::Registry;
use chronik_types::{AnyError, NodeId};
use tokio::time::Instant;

use super::{RECORDS, TOPIC};

/// Holds the time at which the topic was empty.
pub(super) struct GrowingTopic(pub(super) Instant);

impl crate::Node for GrowingTopic {
    fn id(&self) -> NodeId {
        NodeId::new(1)
    }

    fn send(&self, _: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        let end = RECORDS.min(self.0.elapsed().as_secs().cast_signed());
        let frame = decode_request_header(&request).unwrap();
        let id = frame.correlation_id;
        let version = frame.version;
        let response = match frame.api_key {
            ApiKey::ApiVersions => encode_response(id, version, &api_versions()),
            ApiKey::Metadata => encode_response(id, version, &metadata()),
            ApiKey::ListOffsets => encode_response(
                id,
                version,
                &list_offsets(&frame.decode(Limits::default()).unwrap().0, end),
            ),
            ApiKey::Fetch => encode_response(
                id,
                version,
                &fetch(&frame.decode(Limits::default()).unwrap().0, end),
            ),
            other => panic!("a writer sends no {other:?}"),
        };
        Box::pin(std::future::ready(Ok(response
            .unwrap()
            .into_bytes()
            .slice(4..))))
    }

    fn registry(&self) -> Option<Registry> {
        None
    }
}

fn api_versions() -> m::ApiVersionsResponse {
    let apis = [
        (ApiKey::Metadata, 12),
        (ApiKey::ListOffsets, 7),
        (ApiKey::Fetch, 12),
    ];
    let api_keys = apis.map(|(key, max_version)| m::api_versions_response::ApiVersion {
        api_key: key.code(),
        min_version: 4,
        max_version,
    });
    m::ApiVersionsResponse {
        api_keys: api_keys.into(),
        ..Default::default()
    }
}

fn metadata() -> m::MetadataResponse {
    use m::metadata_response::*;
    let partitions = vec![MetadataResponsePartition {
        leader_id: 1,
        leader_epoch: 0,
        ..Default::default()
    }];
    MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            host: "node-1".into(),
            ..Default::default()
        }],
        topics: vec![MetadataResponseTopic {
            name: Some("t".into()),
            topic_id: TOPIC.get(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn list_offsets(request: &m::ListOffsetsRequest, end: i64) -> m::ListOffsetsResponse {
    use m::list_offsets_response::*;
    let offset = if request.topics[0].partitions[0].timestamp == -1 {
        end
    } else {
        0
    };
    let partitions = vec![ListOffsetsPartitionResponse {
        offset,
        leader_epoch: 0,
        ..Default::default()
    }];
    ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResponse {
            name: "t".into(),
            partitions,
        }],
        ..Default::default()
    }
}

fn fetch(request: &m::FetchRequest, end: i64) -> m::FetchResponse {
    use m::fetch_response::*;
    let batches = (request.topics[0].partitions[0].fetch_offset..end).flat_map(|offset| {
        let mut batch = BatchBuilder::new(Codec::None).base_offset(offset);
        let key = if offset % 3 == 0 { "erased" } else { "kept" };
        batch
            .push(0, Some(key.as_bytes()), Some(b"value"), &[])
            .unwrap();
        batch.build().unwrap()
    });
    let partitions = vec![PartitionData {
        high_watermark: end,
        last_stable_offset: end,
        records: Some(batches.collect()),
        ..Default::default()
    }];
    FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic: "t".into(),
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    }
}
