//! Reads a topic's committed records into one data file.
//!
//! Upholds invariant I21: the file has exactly the records between the previous positions and the new ones, except for
//! erased records. This also holds after an error. If a request is slow while another table is waiting, the round gives
//! up its turn (its permit to read), and holds no rows in memory while it waits.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_client::{
    Client, ClientError, FetchedRecord, Fetcher, FetcherOptions, IfMissing, OffsetSpec,
    PartitionRange, Start, Stop,
};
use chronik_iceberg::data_file::{DataFile, FileWriter};
use chronik_registry_client::Registry;
use chronik_types::{IsolationLevel, Offset, PartitionId, TopicId};
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use crate::Error;
use crate::limits::{Limits, ONE_FILE_BYTES_MAX, Share};
use crate::progress::{Gap, Log, Progress};
use crate::rows::{Identity, identity};
use crate::typed::{Columns, Converter};

/// A round ends after the row group with which the file reaches this size.
const FILE_BYTES: usize = 32 << 20;
/// The range for the size of a fetch from one leader. The size is kept small, because the leader serves these fetches
/// at the same priority as producers. It grows with the number of partitions, because each fetch request lists them
/// all.
const FETCH_BYTES: RangeInclusive<usize> = (256 << 10)..=(4 << 20);
const FETCH_BYTES_PER_PARTITION: usize = 4 << 10;
/// How long a round keeps its turn while it waits for a request, or for memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A round fails once no record has arrived for this long.
const RECORD_TIMEOUT: Duration = Duration::from_secs(15);
/// A round ends after this long, so that a slow backfill still commits.
const READ_TIME_MAX: Duration = Duration::from_secs(30);
/// A round ends after this long if another table is waiting for a turn.
const TURN_MAX: Duration = Duration::from_secs(5);
/// How long a round waits for a leader to report the bounds of its log.
const LOG_BOUNDS_TIMEOUT: Duration = Duration::from_secs(3);

/// The topic that a round reads, identified by both its name and its id.
pub(crate) struct Source<'a> {
    pub(crate) client: Client,
    pub(crate) registry: Option<Registry>,
    pub(crate) limits: &'a Limits,
    pub(crate) topic: &'a str,
    pub(crate) id: TopicId,
}

#[derive(Default)]
pub(crate) struct Logs {
    pub(crate) known: BTreeMap<PartitionId, Log>,
    /// The partitions whose leaders did not respond. They do not delay the other partitions.
    pub(crate) unavailable: Vec<PartitionId>,
}

pub(crate) struct Read<'a> {
    /// `None` if the round read only transaction markers and aborted records.
    pub(crate) file: Option<DataFile>,
    /// The table's columns, including those that the file has added.
    pub(crate) columns: Columns,
    /// The ranges in which compaction had removed records.
    pub(crate) compacted: Vec<Gap>,
    /// The error that ended the read early.
    pub(crate) error: Option<Error>,
    /// Counts the file against the memory budget until this value is dropped.
    _memory: Share<'a>,
}

/// The offset at which reading stops, for each partition.
pub(crate) type Stops = BTreeMap<PartitionId, Offset>;

/// How a table's previous round has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Previous {
    ReachedStops,
    LeftBacklog,
    /// The previous round failed. The next round waits for a response from its source before it takes a turn.
    Failed,
}

/// A file that is being filled.
struct Rows<'a> {
    file: FileWriter,
    is_empty: bool,
    converter: Converter<'a>,
    /// How long a request may take before the round gives up its turn to a waiting table.
    stall_timeout: Duration,
}

enum End {
    /// The round has reached its stop offsets, or a limit.
    Done,
    /// A slow leader or schema registry keeps other tables waiting.
    Stalled,
    Failed(Error),
}

/// The partition and offset of a record that was fetched but not written to the file.
type LeftOut = Option<(PartitionId, Offset)>;

impl<'a> Source<'a> {
    /// Checks that the topic still has the expected id, and returns its partitions. Requests address the topic by name,
    /// so a round checks the id again before it commits.
    pub(crate) async fn check_id(&self) -> Result<Vec<PartitionId>, Error> {
        let topic = self.client.topic(self.topic, IfMissing::Fail).await?;
        if topic.id == Some(self.id) {
            Ok(topic.partitions.into_keys().collect())
        } else {
            Err(Error::TopicReplaced)
        }
    }

    pub(crate) async fn logs(&self) -> Result<Logs, Error> {
        let partitions = self.check_id().await?;
        let named = partitions.iter().map(|id| (self.topic.to_owned(), *id));
        let bounds = self.client.log_bounds(named.collect(), LOG_BOUNDS_TIMEOUT);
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
        stops: &Stops,
        columns: Columns,
        previous: Previous,
        erased: &[Identity],
    ) -> Result<Read<'a>, Error> {
        let mut rows = Rows {
            file: FileWriter::new(columns.schema())?,
            is_empty: true,
            converter: Converter::new(self.registry.as_ref(), self.topic, columns),
            stall_timeout: STALL_TIMEOUT,
        };
        let mut stops = stops.clone();
        let mut error = None;
        let mut turn = None;
        let mut stalled = (previous == Previous::Failed).then(|| stops.clone());
        let mut compacted = Vec::new();
        while !stops.is_empty() {
            if let Some(stalled) = stalled.take() {
                turn = None;
                self.await_source(progress, &stalled, &mut rows).await?;
            }
            if turn.is_none() {
                turn = Some(self.limits.turn(previous == Previous::LeftBacklog).await);
            }
            let bytes = (stops.len() * FETCH_BYTES_PER_PARTITION)
                .clamp(*FETCH_BYTES.start(), *FETCH_BYTES.end());
            let mut fetcher = self.open(progress, &stops, bytes as i32).await?;
            let (end, left_out) = self.fill(&mut fetcher, &mut rows, erased).await?;
            self.advance(progress, &stops, &fetcher, left_out);
            compacted.extend(stops.keys().filter_map(|&partition| {
                let missing = fetcher.missing(self.topic, partition)?;
                Some(Gap {
                    partition,
                    from: missing.start,
                    to: missing.end,
                })
            }));
            match end {
                End::Stalled if rows.is_empty => {
                    let mut waiting = stops.clone();
                    waiting.retain(|id, _| left_out.is_none_or(|(of, _)| of == *id));
                    stalled = Some(waiting);
                }
                // If a round stalls after it has read rows, it ends with those rows. The next round can then wait for
                // the source without holding rows in memory.
                End::Stalled | End::Done => break,
                End::Failed(failure) => {
                    // A damaged batch stops only its own partition.
                    let damaged = damaged_partition(&failure).and_then(|id| stops.remove(&id));
                    error = error.or(Some(failure));
                    if damaged.is_none() {
                        break;
                    }
                }
            }
        }
        let file = Some(rows.file.finish()?).filter(|file| file.statistics.rows > 0);
        Ok(Read {
            _memory: self
                .limits
                .hold(file.as_ref().map_or(0, |file| file.bytes.len())),
            file,
            columns: rows.converter.columns,
            compacted,
            error,
        })
    }

    fn advance(
        &self,
        progress: &mut Progress,
        stops: &Stops,
        fetcher: &Fetcher,
        left_out: LeftOut,
    ) {
        let cluster = self.client.cluster();
        for partition in stops.keys() {
            let position = progress.positions.get_mut(partition);
            let reached = match left_out {
                Some((of, offset)) if of == *partition => Some(offset),
                Some(_) | None => fetcher.position(self.topic, *partition),
            };
            let (position, reached) = position.zip(reached).expect("the partition has been read");
            if reached > position.offset {
                let leader = cluster.leader(self.topic, *partition).ok();
                position.epoch = position.epoch.max(leader.and_then(|leader| leader.epoch));
                position.offset = reached;
            }
        }
    }

    /// Waits, without holding a turn, until one record and its schemas have arrived. Keeps the schemas and discards the
    /// record.
    async fn await_source(
        &self,
        progress: &Progress,
        stops: &Stops,
        rows: &mut Rows<'_>,
    ) -> Result<(), Error> {
        let start = self.client.clock().now();
        let record = next(&mut self.open(progress, stops, 1).await?).await;
        match record {
            Ok(Some(record)) => rows.converter.prepare(record).await?,
            Err(error) if damaged_partition(&error).is_none() => return Err(error),
            Ok(None) | Err(_) => {}
        }
        // Increase the stall timeout, so that a table whose source is slow but working does not lose every turn.
        let waited = self.client.clock().now().since(start);
        rows.stall_timeout = ((rows.stall_timeout + waited) * 2).min(TURN_MAX);
        Ok(())
    }

    async fn open(
        &self,
        progress: &Progress,
        stops: &Stops,
        max_bytes: i32,
    ) -> Result<Fetcher, Error> {
        let range = |(partition, stop): (&PartitionId, &Offset)| PartitionRange {
            topic: self.topic.to_owned(),
            partition: *partition,
            start: Start::Offset(progress.positions[partition].offset),
            stop: Stop::Offset(*stop),
        };
        let ranges: Vec<_> = stops.iter().map(range).collect();
        // Leave the size limit for a single batch at its high default. It costs no memory until a large batch arrives,
        // and with a lower limit the table could not read past that batch.
        let options = FetcherOptions {
            isolation: IsolationLevel::ReadCommitted,
            max_bytes,
            partition_max_bytes: max_bytes.min(*FETCH_BYTES.start() as i32),
            ..FetcherOptions::default()
        };
        Ok(Fetcher::open(self.client.clone(), &ranges, options).await?)
    }

    /// Appends fetched records to the file. Returns an error only if the file is unusable; other failures are returned
    /// as [`End::Failed`].
    async fn fill(
        &self,
        fetcher: &mut Fetcher,
        rows: &mut Rows<'_>,
        erased: &[Identity],
    ) -> Result<(End, LeftOut), Error> {
        let Rows {
            file,
            converter,
            is_empty,
            stall_timeout,
        } = rows;
        let clock = self.client.clock();
        let limits = self.limits;
        let start = clock.now();
        let mut last_column = converter.columns.last_id();
        let mut available_bytes = limits.available_bytes();
        while file.encoded_bytes() < FILE_BYTES && file.held_bytes() < ONE_FILE_BYTES_MAX {
            let spent = clock.now().since(start);
            if spent >= READ_TIME_MAX || (spent >= TURN_MAX && limits.is_contended()) {
                break;
            }
            // Yield, because the requests of the other tables run on this thread too.
            consume_budget().await;
            if file.held_bytes() > available_bytes {
                if !limits
                    .wait_for_memory(file.held_bytes(), STALL_TIMEOUT)
                    .await
                {
                    break;
                }
                available_bytes = limits.available_bytes();
            }
            let record = match limits.unless_stalled(*stall_timeout, next(fetcher)).await {
                Some(Ok(Some(record))) if erased.binary_search(&identity(&record)).is_ok() => {
                    continue;
                }
                Some(Ok(Some(record))) => record,
                Some(Ok(None)) => break,
                Some(Err(error)) => return Ok((End::Failed(error), None)),
                None => return Ok((End::Stalled, None)),
            };
            let left_out = Some((record.partition, record.offset));
            let row = match limits
                .unless_stalled(*stall_timeout, converter.row(&record))
                .await
            {
                Some(Ok(row)) => row,
                Some(Err(error)) => return Ok((End::Failed(error), left_out)),
                None => return Ok((End::Stalled, left_out)),
            };
            if converter.columns.last_id() != last_column {
                // The record has added columns. A file has only one schema, so the rows so far are copied to a new
                // file.
                last_column = converter.columns.last_id();
                let wider = FileWriter::new(converter.columns.schema())?;
                let narrower = std::mem::replace(file, wider).finish()?;
                file.copy(narrower.bytes)?;
            }
            file.push(&row)?;
            *is_empty = false;
        }
        Ok((End::Done, None))
    }
}

async fn next(fetcher: &mut Fetcher) -> Result<Option<FetchedRecord>, Error> {
    match timeout(RECORD_TIMEOUT, fetcher.next()).await {
        // Retention has moved the log start offset past the position. End this round; the next one continues at the new
        // log start offset.
        Ok(Err(ClientError::OffsetOutOfRange { .. })) => Ok(None),
        Ok(fetched) => Ok(fetched?),
        Err(_) => Err(Error::RecordTimeout(RECORD_TIMEOUT)),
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
