//! The fake node's transaction and group coordinators. They accept every request and do not track the state of
//! transactions.

use std::collections::BTreeMap;

use chronik_protocol::generated as m;
use chronik_protocol::generated::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use chronik_protocol::generated::api_versions_response::{ApiVersion, FinalizedFeatureKey};
use chronik_protocol::{ApiKey, RequestFrame, Rope, encode_response};
use chronik_types::TransactionVersion;

use super::read;

#[derive(Default)]
pub(crate) struct Transactions {
    /// The finalised `transaction.version`.
    pub(crate) level: i16,
    /// The aborted transactions that a `read_committed` Fetch response lists for every partition.
    pub(crate) aborted: Vec<m::fetch_response::AbortedTransaction>,
    /// The version of the last request of each API.
    pub(crate) versions: BTreeMap<ApiKey, i16>,
    /// The `committed` flag of each EndTxn that was accepted.
    pub(crate) ended: Vec<bool>,
}

impl Transactions {
    /// Adds the coordinators' APIs and the `transaction.version` feature to an ApiVersions response.
    pub(super) fn offer(&self, mut response: m::ApiVersionsResponse) -> m::ApiVersionsResponse {
        let apis = [
            ApiKey::FindCoordinator,
            ApiKey::AddPartitionsToTxn,
            ApiKey::AddOffsetsToTxn,
            ApiKey::TxnOffsetCommit,
            ApiKey::EndTxn,
        ];
        response.api_keys.extend(apis.map(|api| ApiVersion {
            api_key: api.code(),
            min_version: 0,
            max_version: api.newest_stable_version(),
        }));
        response.finalized_features.push(FinalizedFeatureKey {
            name: TransactionVersion::NAME.into(),
            min_version_level: self.level,
            max_version_level: self.level,
        });
        response
    }

    pub(super) fn respond(&mut self, addr: &str, frame: &RequestFrame, error_code: i16) -> Rope {
        let id = frame.correlation_id;
        let version = frame.version;
        let rope = match frame.api_key {
            ApiKey::FindCoordinator => {
                let (host, port) = addr.rsplit_once(':').unwrap();
                let mut response = m::FindCoordinatorResponse::default();
                response
                    .coordinators
                    .push(m::find_coordinator_response::Coordinator {
                        host: host.into(),
                        port: port.parse().unwrap(),
                        error_code,
                        ..Default::default()
                    });
                encode_response(id, version, &response)
            }
            ApiKey::AddPartitionsToTxn => {
                let mut response = m::AddPartitionsToTxnResponse::default();
                response
                    .results_by_topic_v3_and_below
                    .push(AddPartitionsToTxnTopicResult {
                        name: "t".into(),
                        results_by_partition: vec![AddPartitionsToTxnPartitionResult {
                            partition_index: 0,
                            partition_error_code: error_code,
                        }],
                    });
                encode_response(id, version, &response)
            }
            ApiKey::AddOffsetsToTxn => {
                encode_response(id, version, &m::AddOffsetsToTxnResponse::default())
            }
            ApiKey::TxnOffsetCommit => {
                encode_response(id, version, &m::TxnOffsetCommitResponse::default())
            }
            ApiKey::EndTxn => {
                let request: m::EndTxnRequest = read(frame);
                self.ended
                    .extend((error_code == 0).then_some(request.committed));
                let response = m::EndTxnResponse {
                    throttle_time_ms: 0,
                    error_code,
                    producer_id: request.producer_id,
                    producer_epoch: request.producer_epoch + 1,
                };
                encode_response(id, version, &response)
            }
            other => panic!("the fake does not know {other}"),
        };
        rope.unwrap()
    }
}
