//! Sends the leaders' ISR changes to the controller (AlterPartition) and returns the results.
//!
//! Queued proposals are sent together, one request at a time. An unknown outcome is reported as REQUEST_TIMED_OUT, and
//! the leader then repeats its proposal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{AlterPartition, AlterPartitionItem, PartitionRegistration};
use chronik_types::{BrokerEpoch, CollectBTree, ErrorCode, TopicId};

use crate::broker::Broker;
use crate::metadata::controller_error::ControllerError;
use crate::replica::replication::TopicIdPartition;
use crate::replica::replication::isr_proposals::Waiting;

/// How long the controller may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until it is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    for attempt in 0.. {
        let proposals = node.replicas.replication().proposals.take().await;
        let results = match node.broker_epoch() {
            Some(broker_epoch) => propose(&node, broker_epoch, attempt, &proposals).await,
            None => Err(ErrorCode::StaleBrokerEpoch),
        };
        for (key, proposal) in &proposals {
            let Ok(partition) = node.replicas.get(key.0, key.1) else {
                continue;
            };
            let result = match &results {
                Ok(results) => results.get(key).cloned(),
                Err(code) => Some(Err(*code)),
            };
            let result = result.unwrap_or(Err(ErrorCode::RequestTimedOut));
            if let Err(code) = &result {
                tracing::debug!(
                    event = "isr_refused",
                    partition = %partition.name(),
                    %code,
                    "an ISR change (AlterPartition) failed"
                );
            }
            partition.on_proposal_response(proposal, result.as_ref().map_err(|code| *code));
        }
    }
}

type Results = BTreeMap<TopicIdPartition, Result<PartitionRegistration, ErrorCode>>;

async fn propose(
    node: &Broker,
    broker_epoch: BrokerEpoch,
    attempt: u64,
    proposals: &Waiting,
) -> Result<Results, ErrorCode> {
    let mut topics: BTreeMap<TopicId, Vec<AlterPartitionItem>> = BTreeMap::new();
    for ((topic, partition), proposal) in proposals {
        topics.entry(*topic).or_default().push(AlterPartitionItem {
            partition: *partition,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            isr: proposal.isr.clone(),
        });
    }
    let request = AlterPartition {
        node: node.config.node_id,
        broker_epoch,
        attempt,
        topics,
    };
    let submitted = async {
        let (index, response) = node.controller.submit(request).await?;
        // Wait until this node has applied the metadata entry. The entry may also raise the effective
        // `min.insync.replicas`, and the leader must know that before it commits with the new ISR.
        node.published(index).await;
        Ok::<_, ControllerError>(response)
    };
    let responded = tokio::time::timeout(REQUEST_TIMEOUT, submitted).await;
    let response = responded
        .map_err(|_| ErrorCode::RequestTimedOut)?
        .map_err(|error| error.code())?;
    let topics = response.map_err(|error| error.code)?;
    let partitions = topics.into_iter().flat_map(|(topic, results)| {
        results.into_iter().map(move |(partition, result)| {
            ((topic, partition), result.map_err(|error| error.code))
        })
    });
    Ok(partitions.collect_btree())
}
