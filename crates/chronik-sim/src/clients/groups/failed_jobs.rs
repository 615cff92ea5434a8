//! An operator who retries and discards the share group's failed jobs while it runs, and the check of I28.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::{Client, ClientError, JobAction};
use chronik_protocol::FailedRange;
use chronik_types::PartitionId;
use tokio::time::{sleep, timeout};

use super::protocol::Protocol;
use super::{GroupClients, SETTLING_MAX, now};
use crate::clients::{PARTITIONS, TOPIC};
use crate::machine_fault::millis;

/// The operator gives up a request after this time.
const PATIENCE: Duration = Duration::from_secs(1);

async fn failed_jobs(client: &Client, partition: i32) -> Result<Vec<FailedRange>, ClientError> {
    client
        .failed_jobs(
            Protocol::Share.group(),
            &(TOPIC.to_owned(), PartitionId::new(partition)),
        )
        .await
}

impl GroupClients {
    /// Runs until the scenario stops the clients.
    pub(super) async fn change_failed_jobs(self) {
        let rng = self.clients.rng(74);
        let client = self.clients.connect().await;
        for partition in (0..PARTITIONS)
            .cycle()
            .take_while(|_| !self.clients.is_stopping())
        {
            sleep(millis(&rng, 100, 600)).await;
            let Ok(Ok(mut jobs)) = timeout(PATIENCE, failed_jobs(&client, partition)).await else {
                continue;
            };
            jobs.retain(|_| rng.below(3) == 0);
            let action = if rng.below(3) == 0 {
                JobAction::Discard
            } else {
                JobAction::Retry
            };
            for offset in jobs.iter().flat_map(|(offsets, _)| offsets.clone()) {
                self.observed()
                    .deliveries
                    .request_change((partition, offset), action);
            }
            let at = (TOPIC.to_owned(), PartitionId::new(partition));
            let changed = timeout(
                PATIENCE,
                client.change_jobs(Protocol::Share.group(), &at, action, &jobs),
            )
            .await;
            let offsets: Vec<_> = jobs.into_iter().map(|(offsets, _)| offsets).collect();
            self.clients.recorder.note(format_args!(
                "{action:?} {offsets:?} of {TOPIC}-{partition}: {changed:?}"
            ));
        }
    }

    /// Waits until no job is being retried, and checks that every job is accepted, failed or discarded.
    pub(super) async fn check_failed_jobs(&self) {
        let client = self.clients.connect().await;
        let recorder = &self.clients.recorder;
        let deadline = now() + SETTLING_MAX;
        for partition in 0..PARTITIONS {
            let failed: BTreeSet<i64> = loop {
                match failed_jobs(&client, partition).await {
                    Ok(jobs) if jobs.iter().all(|(_, failure)| !failure.is_retrying) => {
                        break jobs.into_iter().flat_map(|(offsets, _)| offsets).collect();
                    }
                    found if now() > deadline => {
                        return recorder.violation(format_args!(
                            "I28: the retries of {TOPIC}-{partition} do not end: {found:?}"
                        ));
                    }
                    _ => sleep(Duration::from_millis(100)).await,
                }
            };
            let checked = self.observed().deliveries.check_ends(partition, &failed);
            if let Err(violation) = checked {
                recorder.violation(violation);
            }
        }
    }
}
