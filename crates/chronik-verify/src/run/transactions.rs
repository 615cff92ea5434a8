//! A run of `chronik verify --transactions`.
//!
//! ```text
//! writers and processors ─► writers end ─► read the input ─► groups catch up ─► read the output ─► verdict
//! ```

use std::time::Duration;

use chronik_client::{Client, ClientError, ClientOptions, ProducerOptions, TransactionOptions};
use chronik_io::Rng;
use chronik_types::TransactionVersion;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{FIRST_MEMBER, REBALANCE_INTERVAL, REQUEST_TIMEOUT, Run};
use crate::Workload;
use crate::group::{Processor, ProcessorOptions, SESSION_TIMEOUT};
use crate::transactions::{RecordedProducer, TransactionWorkload};

const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum timeout of the wait for open transactions to end. It covers the transaction timeout, the 10 s between
/// Kafka's checks for expired transactions, and a margin.
const STABLE_WAIT_MIN: Duration = Duration::from_secs(30);
const PROCESSOR_INTERVAL: Duration = Duration::from_millis(50);

/// The transactions of a run.
#[derive(Clone, Debug)]
pub struct Transactions {
    /// The transaction protocol of all producers. With `None`, half of the producers use version 1, and the rest use
    /// the cluster's newest version.
    pub protocol: Option<TransactionVersion>,
}

impl Transactions {
    /// Returns the name of the run's output topic. The caller creates that topic, with as many partitions as the input
    /// topic.
    pub fn output_topic(input_topic: &str) -> String {
        format!("{input_topic}-output")
    }
}

impl Run {
    /// Runs the clients and the final steps. The inner error says why the history is incomplete.
    pub(super) async fn run_transactions(
        &self,
        client: &Client,
        transactions: &Transactions,
        end_early: impl Future<Output = ()>,
    ) -> Result<Result<(), String>, ClientError> {
        let partitions = self.workload.partitions().count() as i32;
        let input = self.workload.clone();
        let output = Transactions::output_topic(&input.topic);
        let workload = TransactionWorkload::new(input, &output, partitions);
        let stop_writers = watch::Sender::new(false);
        let stop_members = watch::Sender::new(false);
        let members = self.start_processors(&workload, transactions, &stop_members);
        let members = Box::pin(members).await?;
        let mut producers = Vec::new();
        for process in 1..=self.options.producers {
            producers.push(Box::pin(self.producer(&workload, transactions, process)).await?);
        }
        let interval = Duration::from_secs(self.options.producers.into()) / self.options.rate;
        let mut writers = JoinSet::new();
        for producer in producers {
            let input = workload.input.clone();
            let stop = stop_writers.subscribe();
            writers.spawn(write(producer, input, interval, stop));
        }
        let _ = timeout(self.options.duration, end_early).await;
        stop_writers.send_replace(true);
        let pending = async { Ok(writers.join_all().await) };
        if let Err(cause) = self.step("pending transactions did not end", pending).await {
            return Ok(Err(cause));
        }
        let stop_processors = async {
            stop_members.send_replace(true);
            members.join_all().await;
        };
        let limit = self.options.recovery_timeout.max(STABLE_WAIT_MIN);
        Ok(Box::pin(workload.finish(client, &self.groups, stop_processors, limit)).await)
    }

    async fn start_processors(
        &self,
        workload: &TransactionWorkload,
        transactions: &Transactions,
        stop: &watch::Sender<bool>,
    ) -> Result<JoinSet<()>, ClientError> {
        let options = ProcessorOptions {
            addresses: self.addresses.clone(),
            session_timeout: SESSION_TIMEOUT,
            interval: PROCESSOR_INTERVAL,
            lifetime_max: REBALANCE_INTERVAL * 2 * self.options.consumers,
        };
        let mut members = JoinSet::new();
        let groups = self.groups.iter();
        let groups = groups.flat_map(|group| (0..self.options.consumers).map(move |_| group));
        for (process, group) in (FIRST_MEMBER..).zip(groups.collect::<Vec<_>>()) {
            let producer = self.producer(workload, transactions, process).await?;
            let client = self.connect().await?;
            let rng = Rng::from_entropy();
            let processor = Processor::new(group, workload, client, producer, options.clone(), rng);
            members.spawn(processor.run(stop.subscribe()));
        }
        Ok(members)
    }

    /// Returns a producer that has already obtained its producer id. The producer's calls time out during a long
    /// outage, so that the run includes operations with unknown outcomes.
    async fn producer(
        &self,
        workload: &TransactionWorkload,
        transactions: &Transactions,
        process: u32,
    ) -> Result<RecordedProducer, ClientError> {
        let client_options = ClientOptions {
            patience: REQUEST_TIMEOUT,
            ..self.client_options()
        };
        let client = Client::connect_with(&self.addresses, client_options).await?;
        let first = (process % 2 == 1).then_some(TransactionVersion::V1);
        let options = TransactionOptions {
            protocol: transactions.protocol.or(first),
            timeout: TRANSACTION_TIMEOUT,
            producer: ProducerOptions {
                buffer_bytes: 1 << 20,
                delivery_timeout: REQUEST_TIMEOUT,
                ..ProducerOptions::default()
            },
        };
        let id = format!("{}-{process}", workload.input.topic);
        let mut producer = workload.producer(client, process, id, options);
        producer.initialise().await.map_err(|error| error.cause)?;
        Ok(producer)
    }
}

async fn write(
    mut producer: RecordedProducer,
    input: Workload,
    interval: Duration,
    stop: watch::Receiver<bool>,
) {
    let topics = [input];
    let rng = Rng::from_entropy();
    while !*stop.borrow() {
        if let Some(mut transaction) = producer.begin().await {
            transaction.send_some(&topics, &rng, interval).await;
            transaction.end_at_random(&topics[0], &rng).await;
        }
    }
    // InitProducerId aborts any transaction that the last step left open. An open transaction would delay the final
    // read until the transaction times out.
    let _ = producer.initialise().await;
}
