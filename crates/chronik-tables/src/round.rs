//! Reads a topic's committed records into one data file.
//!
//! Keeps: the file has exactly the records between the former positions and the new ones, also after an error.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{
    Client, ClientError, Fetcher, FetcherOptions, IfMissing, OffsetSpec, PartitionRange, Start,
    Stop,
};
use chronik_iceberg::data_file::{DataFile, FileWriter};
use chronik_registry_client::Registry;
use chronik_types::{Instant, IsolationLevel, Offset, PartitionId, TopicId};
use tokio::time::timeout;

use crate::Error;
use crate::progress::{Log, Progress};
use crate::typed::{Columns, Converter};

/// A round ends with the row group that reaches this size.
const FILE_BYTES: usize = 32 << 20;
/// Other tables wait for the reader, so a round ends once no record has come for this long.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// And after this long, so that a slow backfill commits and takes turns.
const READ_TIME_MAX: Duration = Duration::from_secs(30);
/// How long a leader has to report its log.
const BOUNDS_PATIENCE: Duration = Duration::from_secs(3);

/// A topic, by both its name and its id.
pub(crate) struct Source<'a> {
    pub(crate) client: &'a Client,
    pub(crate) registry: Option<&'a Registry>,
    pub(crate) topic: &'a str,
    pub(crate) id: TopicId,
}

#[derive(Default)]
pub(crate) struct Logs {
    pub(crate) known: BTreeMap<PartitionId, Log>,
    /// They delay no other partition.
    pub(crate) unavailable: Vec<PartitionId>,
}

pub(crate) struct Read {
    /// `None` if there were only markers and aborted records.
    pub(crate) file: Option<DataFile>,
    /// With those that the file has added.
    pub(crate) columns: Columns,
    /// What has ended the reading early.
    pub(crate) error: Option<Error>,
}

#[derive(Default)]
struct Ended {
    error: Option<Error>,
    /// A record that was fetched, and is not in the file.
    left_out: Option<(PartitionId, Offset)>,
}

impl Source<'_> {
    /// Returns its partitions. Requests go by name, so a round checks this again before it commits.
    pub(crate) async fn check_id(&self) -> Result<Vec<PartitionId>, Error> {
        let topic = self.client.topic(self.topic, IfMissing::Fail).await?;
        match topic.id == Some(self.id) {
            true => Ok(topic.partitions.into_keys().collect()),
            false => Err(Error::TopicReplaced),
        }
    }

    pub(crate) async fn logs(&self) -> Result<Logs, Error> {
        let partitions = self.check_id().await?;
        let named = partitions.iter().map(|id| (self.topic.to_owned(), *id));
        let bounds = self.client.log_bounds(named.collect(), BOUNDS_PATIENCE);
        let bounds = bounds.await.into_iter();
        let starts =
            bounds.filter_map(|((_, id), bounds)| Some((id, bounds.end.and(bounds.start)?)));
        let starts: BTreeMap<_, _> = starts.collect();
        let latest: Vec<_> = starts.keys().map(|id| (*id, OffsetSpec::Latest)).collect();
        let ends = |isolation| {
            self.client
                .list_offsets_with(self.topic, &latest, isolation)
        };
        let stable = ends(IsolationLevel::ReadCommitted).await?;
        let ends = ends(IsolationLevel::ReadUncommitted).await?;
        let log = |id| {
            let end = (*ends.get(&id)?)?;
            Some(Log {
                start: *starts.get(&id)?,
                last_stable: (*stable.get(&id)?)?.offset.min(end.offset),
                high_watermark: end.offset,
                epoch: end.leader_epoch,
            })
        };
        let mut logs = Logs::default();
        for id in partitions {
            match log(id) {
                Some(log) => drop(logs.known.insert(id, log)),
                None => logs.unavailable.push(id),
            }
        }
        Ok(logs)
    }

    /// Reads from the positions towards `stops`, and advances the positions.
    pub(crate) async fn read(
        &self,
        progress: &mut Progress,
        stops: &BTreeMap<PartitionId, Offset>,
        columns: Columns,
    ) -> Result<Read, Error> {
        let mut file = FileWriter::new(columns.schema())?;
        let mut converter = Converter::new(self.registry, self.topic, columns);
        let deadline = self.client.clock().now() + READ_TIME_MAX;
        let (mut stops, mut error) = (stops.clone(), None);
        loop {
            let mut fetcher = self.open(progress, &stops).await?;
            let ended = self
                .fill(&mut fetcher, &mut converter, &mut file, deadline)
                .await?;
            let cluster = self.client.cluster();
            for partition in stops.keys() {
                let position = progress.positions.get_mut(partition);
                let reached = match ended.left_out {
                    Some((of, offset)) if of == *partition => Some(offset),
                    Some(_) | None => fetcher.position(self.topic, *partition),
                };
                let (position, reached) = position.zip(reached).expect("it has been read");
                if reached > position.offset {
                    let leader = cluster.leader(self.topic, *partition).ok();
                    position.epoch = position.epoch.max(leader.and_then(|leader| leader.epoch));
                    position.offset = reached;
                }
            }
            // A damaged batch stops only its own partition.
            let damaged = ended.error.as_ref().and_then(damaged_partition);
            error = error.or(ended.error);
            if damaged
                .and_then(|partition| stops.remove(&partition))
                .is_none()
            {
                break;
            }
        }
        Ok(Read {
            file: Some(file.finish()?).filter(|file| file.statistics.rows > 0),
            columns: converter.columns,
            error,
        })
    }

    async fn open(
        &self,
        progress: &Progress,
        stops: &BTreeMap<PartitionId, Offset>,
    ) -> Result<Fetcher, Error> {
        let range = |(partition, stop): (&PartitionId, &Offset)| PartitionRange {
            topic: self.topic.to_owned(),
            partition: *partition,
            start: Start::Offset(progress.positions[partition].offset),
            stop: Stop::Offset(*stop),
        };
        let ranges: Vec<_> = stops.iter().map(range).collect();
        // The bound on one batch stays high: it costs nothing until it is needed, and a lower one would stop the table.
        let options = FetcherOptions {
            isolation: IsolationLevel::ReadCommitted,
            max_bytes: 4 << 20,
            partition_max_bytes: 1 << 20,
            ..FetcherOptions::default()
        };
        Ok(Fetcher::open(self.client.clone(), &ranges, options).await?)
    }

    /// Fails only if the file cannot be used.
    async fn fill(
        &self,
        fetcher: &mut Fetcher,
        converter: &mut Converter<'_>,
        file: &mut FileWriter,
        deadline: Instant,
    ) -> Result<Ended, Error> {
        let clock = self.client.clock();
        let mut last_column = converter.columns.last_id();
        let mut ended = Ended::default();
        while file.encoded_bytes() < FILE_BYTES && clock.now() < deadline {
            let fetched = timeout(SILENCE_MAX, fetcher.next()).await;
            let fetched = fetched.map_err(|_| Error::Silent(SILENCE_MAX));
            let record = match fetched.and_then(|fetched| Ok(fetched?)) {
                Ok(Some(record)) => record,
                // The next round sees where retention has moved the log's start.
                Ok(None) | Err(Error::Cluster(ClientError::OffsetOutOfRange { .. })) => break,
                Err(error) => {
                    ended.error = Some(error);
                    break;
                }
            };
            let row = match converter.row(&record).await {
                Ok(row) => row,
                Err(error) => {
                    ended.error = Some(error);
                    ended.left_out = Some((record.partition, record.offset));
                    break;
                }
            };
            if converter.columns.last_id() != last_column {
                // A file has one schema, so its rows move to a new one.
                last_column = converter.columns.last_id();
                let wider = FileWriter::new(converter.columns.schema())?;
                let narrower = std::mem::replace(file, wider).finish()?;
                file.copy(narrower.bytes)?;
            }
            file.push(&row)?;
        }
        Ok(ended)
    }
}

fn damaged_partition(error: &Error) -> Option<PartitionId> {
    let Error::Cluster(error) = error else {
        return None;
    };
    match error.root() {
        ClientError::Batch { partition, .. } => Some(*partition),
        _ => None,
    }
}
