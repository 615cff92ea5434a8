//! Checks I3 as a client sees it: a leader refuses a request whose leader epoch differs from its own.
//!
//! The history cannot reveal a leader that skips this check. The other clients send the leader epoch from their
//! metadata, and get a correct response even if the leader ignores the epoch.

use std::time::Duration;

use chronik_client::{ClientError, Connection, ConnectionOptions};
use chronik_protocol::generated::ListOffsetsRequest;
use chronik_protocol::generated::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use chronik_types::{ErrorCode, PartitionId};

use super::{Clients, TOPIC, at, partitions};

const LIST_OFFSETS_VERSION: i16 = 7;
const LATEST_TIMESTAMP: i64 = -1;
const NO_EPOCH: i32 = -1;
const TIMEOUT: Duration = Duration::from_millis(500);

impl Clients {
    /// Sends each leader requests with an older and with a future leader epoch.
    pub(super) async fn check_epoch_fencing(&self) {
        for address in &self.addresses {
            // An error is only logged, because the address may belong to a removed node, whose machine is off.
            if let Err(error) = self.check_epoch_fencing_at(address).await {
                let text = format!("cannot check the epoch fencing of {address}: {error}");
                self.recorder.note(text);
            }
        }
    }

    async fn check_epoch_fencing_at(&self, address: &str) -> Result<(), ClientError> {
        let options = ConnectionOptions {
            connect_timeout: TIMEOUT,
            request_timeout: TIMEOUT,
            ..ConnectionOptions::default()
        };
        let connection = Connection::connect_with(address, options).await?;
        for partition in partitions() {
            let Some(current) = served_in(&connection, partition, NO_EPOCH).await? else {
                continue;
            };
            for wrong in [current - 1, i32::MAX] {
                if wrong > NO_EPOCH && served_in(&connection, partition, wrong).await?.is_some() {
                    self.recorder.violation(format_args!(
                        "I3: {address} leads {} in epoch {current} and serves epoch {wrong}",
                        at(partition)
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Returns the leader epoch of the log end offset, or `None` if the node refuses the request.
async fn served_in(
    connection: &Connection,
    partition: PartitionId,
    current_leader_epoch: i32,
) -> Result<Option<i32>, ClientError> {
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: partition.get(),
                current_leader_epoch,
                timestamp: LATEST_TIMESTAMP,
            }],
        }],
        ..ListOffsetsRequest::default()
    };
    let response = connection.call(&request, LIST_OFFSETS_VERSION).await?;
    let mut listed = response.topics.iter().flat_map(|topic| &topic.partitions);
    let served = listed.find(|listed| listed.error_code == ErrorCode::None.code());
    Ok(served.map(|listed| listed.leader_epoch))
}
