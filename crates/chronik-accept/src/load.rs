//! Idempotent producers and a reader that keep running while nodes are stopped and restarted.
//!
//! The producers keep up to five batches per partition in flight. When a node dies they resend the batches whose
//! outcome is unknown, so every record ends up acknowledged, and none may be stored twice. The clients come from
//! `chronik verify`, because the history checker needs every operation and the clients of `chronik bench` do not record
//! them.

use std::time::Duration;

use chronik_client::{
    Client, ClientOptions, ConnectionOptions, NewTopic, Producer, ProducerOptions, Stop,
};
use chronik_verify::{Reader, Workload, Writer};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Failure;

const TOPIC: &str = "load";
const PARTITIONS: i32 = 4;

/// The clients' process numbers in the history: the two writers are 1 and 2, and the reader is `READER`.
const WRITERS: u32 = 2;
const READER: u32 = 11;

const VALUE_BYTES_MAX: u64 = 1199;

/// How long one wait for progress may take, restarts included.
const PROGRESS_MAX: Duration = Duration::from_secs(120);

/// Running clients.
#[derive(Debug)]
pub(crate) struct Load {
    workload: Workload,
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Load {
    /// Creates a topic and writes to it as fast as possible.
    pub(crate) async fn start(kafka: &str) -> Result<Self, Failure> {
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(PARTITIONS),
            ..NewTopic::default()
        };
        connect(kafka).await?.create_topic(&topic).await?;
        Self::start_on(kafka, Workload::new(TOPIC, PARTITIONS), Duration::ZERO).await
    }

    /// Starts the clients on an existing topic; each producer pauses `interval` after a record.
    pub(crate) async fn start_on(
        kafka: &str,
        workload: Workload,
        interval: Duration,
    ) -> Result<Self, Failure> {
        let stop = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        for process in 1..=WRITERS {
            let producer = Producer::new(connect(kafka).await?, options()).await?;
            let writer = Writer {
                process,
                interval,
                value_bytes_max: VALUE_BYTES_MAX,
            };
            let writing = workload.clone().write(producer, writer, stop.subscribe());
            // The returned errors can be dropped, because the history records the failed sends.
            tasks.spawn(async move { drop(writing.await) });
        }
        let client = connect(kafka).await?;
        let reader = Reader::from_beginning(client, &workload, READER, Stop::Never).await?;
        tasks.spawn(reader.follow(stop.subscribe()));
        Ok(Self {
            workload,
            stop,
            tasks,
        })
    }

    /// Waits until `more` further records are acknowledged.
    pub(crate) async fn progress(&self, more: usize) -> Result<(), Failure> {
        let acknowledged = self.workload.recorder.wait_for_acknowledgements(more);
        in_time(&format!("{more} acknowledgements"), acknowledged).await
    }

    /// Stops the clients; every record has its result when this returns.
    pub(crate) async fn finish(mut self) -> Result<Workload, Failure> {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended.map_err(|e| Failure::new(format!("a client of the load panicked: {e}")))?;
        }
        Ok(self.workload)
    }
}

/// Fails if a wait for progress takes too long.
pub(crate) async fn in_time<T>(what: &str, wait: impl Future<Output = T>) -> Result<T, Failure> {
    let waited = tokio::time::timeout(PROGRESS_MAX, wait).await;
    waited.map_err(|_| {
        Failure::new(format!(
            "timed out after {PROGRESS_MAX:?} waiting for {what}"
        ))
    })
}

/// A client that reconnects quickly after a restart; addresses are separated by commas.
pub(crate) async fn connect(kafka: &str) -> Result<Client, Failure> {
    let bootstrap: Vec<String> = kafka.split(',').map(str::to_owned).collect();
    let options = ClientOptions {
        connection: ConnectionOptions {
            connect_timeout: Duration::from_secs(5),
            ..ConnectionOptions::default()
        },
        patience: Duration::from_secs(120),
        backoff_min: Duration::from_millis(10),
        backoff_max: Duration::from_millis(100),
        ..ClientOptions::default()
    };
    Ok(Client::connect_with(&bootstrap, options).await?)
}

/// Uses small batches and a small buffer, so that many requests are in flight when the node dies.
fn options() -> ProducerOptions {
    ProducerOptions {
        batch_bytes: 4 << 10,
        buffer_bytes: 192 << 10,
        in_flight: 5,
        delivery_timeout: Duration::from_secs(300),
        ..ProducerOptions::default()
    }
}
