//! An idempotent producer that writes to each partition of a topic every few milliseconds, with acks=all.
//!
//! The producer has its own thread, so that the run's other work does not count as a gap.

use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_client::{Producer, ProducerOptions, ProducerRecord};
use chronik_types::PartitionId;
use chronik_verify::content::now;
use tokio::sync::watch;

use crate::Failure;
use crate::load::{connect, in_time};

const PAUSE: Duration = Duration::from_millis(10);

/// The running producer. It stops when this is dropped.
pub(super) struct Steady {
    observed: watch::Sender<Observed>,
    receiver: watch::Receiver<Observed>,
}

#[derive(Clone, Debug, Default)]
struct Observed {
    /// The time of each partition's last acknowledgement.
    acknowledged: [Option<Instant>; 3],
    longest_gap: Duration,
    failure: Option<Failure>,
}

impl Steady {
    /// Returns once each of the topic's three partitions has acknowledged a record.
    pub(super) async fn start(bootstrap: String, topic: &'static str) -> Result<Self, Failure> {
        let (observed, receiver) = watch::channel(Observed::default());
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build();
        let runtime = runtime.map_err(Failure::io("cannot start a runtime"))?;
        let own = observed.clone();
        std::thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = own.closed() => {}
                    Err(failure) = produce(&bootstrap, topic, &own) => {
                        own.send_modify(|observed| observed.failure = Some(failure));
                    }
                }
            });
        });
        let steady = Self { observed, receiver };
        steady.take_gap().await?;
        Ok(steady)
    }

    /// Returns the longest time between two acknowledgements of one partition since the last call. If a gap is in
    /// progress, waits for it to end.
    pub(super) async fn take_gap(&self) -> Result<Duration, Failure> {
        let called = Some(Instant::now());
        let mut receiver = self.receiver.clone();
        let has_ended = |observed: &Observed| {
            observed.failure.is_some() || observed.acknowledged.iter().all(|at| *at > called)
        };
        let ended = async { drop(receiver.wait_for(has_ended).await) };
        in_time("the steady producer", ended).await?;
        let mut result = Ok(Duration::ZERO);
        self.observed.send_modify(|observed| {
            let gap = std::mem::take(&mut observed.longest_gap);
            result = observed.failure.clone().map_or(Ok(gap), Err);
        });
        result
    }
}

/// Produces forever, and returns only if it fails.
async fn produce(
    bootstrap: &str,
    topic: &str,
    observed: &watch::Sender<Observed>,
) -> Result<(), Failure> {
    let producer = Producer::new(connect(bootstrap).await?, ProducerOptions::default()).await?;
    let write = |partition| write_to(&producer, topic, partition, observed);
    tokio::try_join!(write(0), write(1), write(2)).map(drop)
}

async fn write_to(
    producer: &Producer,
    topic: &str,
    partition: u8,
    observed: &watch::Sender<Observed>,
) -> Result<(), Failure> {
    loop {
        let record = ProducerRecord {
            timestamp: now(),
            value: Some(Bytes::from_static(&[7; 100])),
            ..ProducerRecord::default()
        };
        let id = Some(PartitionId::new(partition.into()));
        producer.send(topic, id, record).await?.await?;
        observed.send_modify(|observed| {
            let last = observed.acknowledged[usize::from(partition)].replace(Instant::now());
            let gap = last.map_or(Duration::ZERO, |last| last.elapsed());
            observed.longest_gap = observed.longest_gap.max(gap);
        });
        tokio::time::sleep(PAUSE).await;
    }
}
