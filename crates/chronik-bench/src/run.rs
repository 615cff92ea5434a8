//! The phases of a run: connect, produce, and read back. Depending on the workload, consumers and a fault accompany the
//! produce phase.
//!
//! The read-back is always a new pass from offset 0, because a consumer that followed the producers may have read a
//! record that the broker lost afterwards. In the `consume` and `share` workloads that pass is the measurement. Out of
//! scope: creating and deleting the topic, which the caller does. Dropping a run stops its clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use chronik_client::{Acks, Client, ConnectionOptions, OffsetSpec};
use chronik_io::task::LocalBoxFuture;
use chronik_types::PartitionId;
use chronik_verify::{TemporaryTopic, content};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use crate::consumer::{Consumer, EndOffsets, Since};
use crate::ledger::Tally;
use crate::meter::{Meter, nanos};
use crate::payload::{KEY_BYTES, Payloads};
use crate::producer::{Produced, Producer};
use crate::report::{self, Failover, ReadBack, Report, Sample, Transactions};
use crate::router::Target;
use crate::transactions::{self, Meters, Writer};
use crate::{Fault, Limit, Options, TransactionLoad, Workload, environment, share};

/// The timeline of a run with a duration has about this many samples.
const SAMPLES: u32 = 100;
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_millis(250);
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// With acks=0 or 1, the run waits for the high watermarks to cover all sent records. It stops waiting when they have
/// not advanced for this long.
const REPLICATION_WAIT: Duration = Duration::from_secs(15);

/// The state of a run, reported after every sample.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// `warming up`, `measuring`, `filling` or `reading back`.
    pub phase: &'static str,
    /// The time since the phase began.
    pub elapsed: Duration,
    /// The producers' latest sample.
    pub produce: Option<Sample>,
    /// The consumers' latest sample.
    pub consume: Option<Sample>,
}

/// What all clients of a run share.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) options: Options,
    pub(crate) target: Target,
    pub(crate) payloads: Payloads,
    epoch: Instant,
    producers_stopped: AtomicBool,
}

impl Context {
    /// Creates the context of a run whose clock starts at `epoch`.
    pub(crate) fn new(
        client: &Client,
        topic: &str,
        partitions: i32,
        options: &Options,
        epoch: Instant,
    ) -> Arc<Self> {
        Arc::new(Self {
            target: Target {
                client: client.clone(),
                topic: topic.to_owned(),
                partitions: partitions.unsigned_abs() as usize,
                connection: ConnectionOptions {
                    security: client.options().connection.security.clone(),
                    identities: client.options().connection.identities.clone(),
                    ..options.client().connection
                },
            },
            payloads: Payloads::new(
                options.record_size,
                options.compressibility,
                options.batch_size,
            ),
            options: options.clone(),
            epoch,
            producers_stopped: AtomicBool::new(false),
        })
    }

    /// The current time on the run's clock.
    pub(crate) fn now_ns(&self) -> u64 {
        nanos(self.epoch.elapsed())
    }

    pub(crate) fn instant(&self, at_ns: u64) -> Instant {
        self.epoch + Duration::from_nanos(at_ns)
    }

    /// The bytes of a record's key and value.
    pub(crate) fn record_bytes(&self) -> usize {
        self.options.record_size + if self.options.keys > 0 { KEY_BYTES } else { 0 }
    }

    pub(crate) fn stop_producers(&self) {
        self.producers_stopped.store(true, Ordering::Relaxed);
    }

    pub(crate) fn are_producers_stopped(&self) -> bool {
        self.producers_stopped.load(Ordering::Relaxed)
    }

    pub(crate) fn meter(&self, now_ns: u64, warmup: Duration) -> Arc<Meter> {
        Arc::new(Meter::new(
            now_ns,
            warmup,
            self.record_bytes(),
            self.target.partitions,
        ))
    }
}

/// Runs a benchmark on a new, empty topic. `fault` holds a fault and how long after the warm-up to inject it.
///
/// Fails if the clients cannot start; later errors are in the report.
pub fn run<'a>(
    client: &'a Client,
    topic: &'a TemporaryTopic,
    options: &'a Options,
    fault: Option<(Duration, Fault<'a>)>,
    progress: &'a dyn Fn(Progress),
) -> LocalBoxFuture<'a, Result<Report, String>> {
    Box::pin(async move {
        options.check(topic.partitions)?;
        let context = Context::new(
            client,
            &topic.name,
            topic.partitions,
            options,
            Instant::now(),
        );
        let mut producers = Vec::new();
        let mut writers = Vec::new();
        for id in 0..options.producers {
            let context = Arc::clone(&context);
            match options.workload {
                Workload::Transactions(load) => {
                    writers.push(Writer::connect(context, load, id).await?)
                }
                _ => producers.push(Producer::connect(context, id).await?),
            }
        }
        // Waits until the leaders are ready, because Metadata names the leader of a new partition before that broker
        // accepts records for it.
        high_watermarks(&context.target).await?;
        let broker = environment::broker(&context.target, topic).await;
        let mut run = Run {
            context,
            progress,
            report: Report {
                format: report::FORMAT,
                workload: options.workload.name().to_owned(),
                label: options.label.clone(),
                started_unix_ms: content::now().as_millis(),
                broker: broker.map_err(|error| format!("cannot describe the cluster: {error}"))?,
                client: environment::settings(options),
                machine: environment::machine(),
                ..Report::default()
            },
        };
        let executed = match options.workload {
            Workload::Transactions(load) => Box::pin(run.transact(load, writers)).await,
            _ => Box::pin(run.execute(producers, fault)).await,
        };
        if let Err(error) = executed {
            run.report.errors.push(error);
        }
        run.report.conclude();
        Ok(run.report)
    })
}

struct Run<'a> {
    context: Arc<Context>,
    progress: &'a dyn Fn(Progress),
    report: Report,
}

/// The name and the meters that a phase reports as its progress.
struct Phase<'a> {
    name: &'static str,
    produce: Option<&'a Meter>,
    consume: Option<&'a Meter>,
}

impl Run<'_> {
    async fn execute(
        &mut self,
        producers: Vec<Producer>,
        fault: Option<(Duration, Fault<'_>)>,
    ) -> Result<(), String> {
        let context = Arc::clone(&self.context);
        let is_followed = context.options.workload.consumes_while_producing();
        let consumers = if is_followed {
            connect_consumers(&self.context).await?
        } else {
            Vec::new()
        };
        let begin_ns = context.now_ns();
        let [written, read] = [(); 2].map(|()| context.meter(begin_ns, context.options.warmup));
        let ends = watch::Sender::new(None);
        let following = spawn_consumers(consumers, &ends, &read, Since::Send);
        let is_filling = matches!(
            context.options.workload,
            Workload::Consume | Workload::Share
        );
        let phase = Phase {
            name: if is_filling { "filling" } else { "measuring" },
            produce: Some(&written),
            consume: is_followed.then_some(&*read),
        };
        let work = async {
            let producing = produce(producers, begin_ns, &written);
            let (produced, failover) =
                tokio::join!(producing, self.inject(fault, written.start_ns()));
            let followed = async {
                ends.send_replace(Some(self.end_offsets(&produced).await?));
                join_consumers(following).await
            };
            let followed = followed.await;
            (produced, failover, followed)
        };
        let (produced, failover, followed) = self.observe(&phase, Box::pin(work)).await;

        let report = &mut self.report;
        let now_ns = context.now_ns();
        report.produce = written.finish(now_ns).filter(|_| !is_filling);
        report.consume = read.finish(now_ns);
        report.retried_batches = produced.retried_batches;
        report.unsent_records = produced.unsent;
        report.errors.extend(produced.error);
        match failover {
            Ok(failover) => report.failover = failover,
            Err(error) => report.errors.push(error),
        }
        let followed = followed?.compare(&produced.acknowledged);
        let mut read_back = self.read_back(&ends).await?.compare(&produced.acknowledged);
        if is_followed {
            read_back = worst_of(read_back, followed);
        }
        self.report.read_back = Some(read_back);
        Ok(())
    }

    async fn transact(
        &mut self,
        load: TransactionLoad,
        writers: Vec<Writer>,
    ) -> Result<(), String> {
        let context = Arc::clone(&self.context);
        let protocol = writers.first().map_or(0, |writer| writer.protocol() as i16);
        let begin_ns = context.now_ns();
        let [records, commits] = [(); 2].map(|()| context.meter(begin_ns, context.options.warmup));
        let meters = Arc::new(Meters { records, commits });
        let phase = Phase {
            name: "measuring",
            produce: Some(&meters.records),
            consume: None,
        };
        let work = transactions::transact(writers, begin_ns, &meters);
        let transacted = self.observe(&phase, work).await;

        let report = &mut self.report;
        let now_ns = context.now_ns();
        let commits = meters.commits.finish(now_ns).unwrap_or_default();
        report.produce = meters.records.finish(now_ns);
        report.unsent_records = transacted.unsent;
        let figures = report.transactions.insert(Transactions {
            protocol,
            records_per_transaction: load.records,
            partitions_per_transaction: load.partitions,
            abort_percent: load.abort_percent,
            committed: commits.records,
            per_second: commits.records_per_second,
            commit_latency_ms: commits.latency_ms,
            aborted: transacted.aborted_transactions,
            aborted_records_read: 0,
        });
        // The run ends here if a producer failed, because that producer's transaction stays open and would block the
        // read-back.
        transacted.error.map_or(Ok(()), Err)?;
        let (tally, aborted) = transactions::read_back(&context).await?;
        figures.aborted_records_read = aborted;
        report.read_back = Some(tally.compare(&transacted.committed));
        Ok(())
    }

    async fn inject(
        &self,
        fault: Option<(Duration, Fault<'_>)>,
        start_ns: u64,
    ) -> Result<Option<Failover>, String> {
        let Some((after, fault)) = fault else {
            return Ok(None);
        };
        tokio::time::sleep_until((self.context.instant(start_ns) + after).into()).await;
        let at_ns = self.context.now_ns().saturating_sub(start_ns);
        let injected = fault.inject(&self.context.target).await;
        Ok(Some(Failover {
            fault: injected.inspect_err(|_| self.context.stop_producers())?,
            at_seconds: at_ns as f64 / 1e9,
        }))
    }

    /// Returns the high watermarks. With acks=0 or 1, first waits for them to catch up with the sent records.
    async fn end_offsets(&self, produced: &Produced) -> Result<Arc<[i64]>, String> {
        let Context {
            options, target, ..
        } = &*self.context;
        let sent: u64 = produced
            .acknowledged
            .values()
            .map(|numbers| numbers.count())
            .sum();
        let mut previous = Vec::new();
        let mut changed = Instant::now();
        loop {
            let ends = high_watermarks(target).await?;
            let has_all = ends
                .iter()
                .zip(&produced.end_offsets)
                .all(|(end, needed)| end >= needed)
                && ends.iter().map(|end| end.unsigned_abs()).sum::<u64>() >= sent;
            if ends != previous {
                changed = Instant::now();
            }
            if has_all || options.acks == Acks::All || changed.elapsed() > REPLICATION_WAIT {
                return Ok(ends.into());
            }
            previous = ends;
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn read_back(&mut self, ends: &watch::Sender<EndOffsets>) -> Result<Tally, String> {
        let options = &self.context.options;
        let context = &self.context;
        if options.workload == Workload::Share {
            let offsets = ends
                .borrow()
                .iter()
                .flat_map(|ends| ends.iter())
                .sum::<i64>();
            return Box::pin(self.read_as_share_group(offsets.unsigned_abs())).await;
        }
        let is_measured = options.workload == Workload::Consume;
        if is_measured && !options.warmup.is_zero() {
            // The warm-up pass is cut off after the warm-up time. The measured pass then starts again from offset 0.
            if let Ok(read) = timeout(options.warmup, self.read_topic("warming up", ends)).await {
                read?;
            }
        }
        let name = if is_measured {
            "measuring"
        } else {
            "reading back"
        };
        let (tally, meter) = self.read_topic(name, ends).await?;
        if is_measured {
            self.report.consume = meter.finish(context.now_ns());
        }
        Ok(tally)
    }

    /// Reads the topic through a share group. There is no warm-up pass, because a share group delivers each record only
    /// once.
    async fn read_as_share_group(&mut self, records: u64) -> Result<Tally, String> {
        let members = share::join(&self.context).await?;
        let meter = self.context.meter(self.context.now_ns(), Duration::ZERO);
        let phase = Phase {
            name: "measuring",
            produce: None,
            consume: Some(&meter),
        };
        let reading = share::read(&self.context, members, records, &meter);
        let tally = self.observe(&phase, reading).await?;
        self.report.consume = meter.finish(self.context.now_ns());
        Ok(tally)
    }

    async fn read_topic(
        &self,
        name: &'static str,
        ends: &watch::Sender<EndOffsets>,
    ) -> Result<(Tally, Arc<Meter>), String> {
        let consumers = connect_consumers(&self.context).await?;
        let meter = self.context.meter(self.context.now_ns(), Duration::ZERO);
        let reading = join_consumers(spawn_consumers(consumers, ends, &meter, Since::Fetch));
        let phase = Phase {
            name,
            produce: None,
            consume: Some(&meter),
        };
        let tally = self.observe(&phase, reading).await?;
        Ok((tally, meter))
    }

    /// Samples the meters and reports progress until `work` ends.
    async fn observe<T>(&self, phase: &Phase<'_>, work: impl Future<Output = T>) -> T {
        let interval = match self.context.options.limit {
            Limit::Duration(duration) => duration / SAMPLES,
            Limit::Records(_) => Duration::ZERO,
        };
        let interval = interval.clamp(SAMPLE_INTERVAL_MIN, SAMPLE_INTERVAL_MAX);
        let mut ticks = tokio::time::interval_at((Instant::now() + interval).into(), interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let begin_ns = self.context.now_ns();
        let start_ns = phase.produce.map_or(begin_ns, Meter::start_ns);
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                result = &mut work => return result,
                _ = ticks.tick() => {}
            }
            let now_ns = self.context.now_ns();
            let (name, since_ns) = if now_ns < start_ns {
                ("warming up", begin_ns)
            } else {
                (phase.name, start_ns)
            };
            (self.progress)(Progress {
                phase: name,
                elapsed: Duration::from_nanos(now_ns - since_ns),
                produce: phase.produce.map(|meter| meter.sample(now_ns)),
                consume: phase.consume.map(|meter| meter.sample(now_ns)),
            });
        }
    }
}

/// Returns the high watermarks, indexed by partition. Waits for leaders that are not ready yet.
pub(crate) async fn high_watermarks(target: &Target) -> Result<Vec<i64>, String> {
    let ids = || (0..target.partitions as i32).map(PartitionId::new);
    let latest: Vec<_> = ids().map(|id| (id, OffsetSpec::Latest)).collect();
    let listed = target.client.list_offsets(&target.topic, &latest).await;
    let listed = listed.map_err(|error| format!("cannot list the end offsets: {error}"))?;
    let end = |id| listed[&id].map_or(0, |listed| listed.offset.get());
    Ok(ids().map(end).collect())
}

pub(crate) async fn produce(
    producers: Vec<Producer>,
    begin_ns: u64,
    meter: &Arc<Meter>,
) -> Produced {
    let runs = producers
        .into_iter()
        .map(|producer| producer.run(begin_ns, Arc::clone(meter)));
    let mut all = Produced::default();
    for produced in JoinSet::from_iter(runs).join_all().await {
        all.merge(produced);
    }
    all
}

pub(crate) async fn connect_consumers(context: &Arc<Context>) -> Result<Vec<Consumer>, String> {
    let mut consumers = Vec::new();
    for id in 0..context.options.consumers {
        consumers.push(Consumer::connect(Arc::clone(context), id).await?);
    }
    Ok(consumers)
}

pub(crate) fn spawn_consumers(
    consumers: Vec<Consumer>,
    ends: &watch::Sender<EndOffsets>,
    meter: &Arc<Meter>,
    since: Since,
) -> JoinSet<Result<Tally, String>> {
    let run = |consumer: Consumer| consumer.run(ends.subscribe(), Arc::clone(meter), since);
    consumers.into_iter().map(run).collect()
}

pub(crate) async fn join_consumers(
    consumers: JoinSet<Result<Tally, String>>,
) -> Result<Tally, String> {
    let mut all = Tally::default();
    for tally in consumers.join_all().await {
        all.merge(tally?);
    }
    Ok(all)
}

/// Merges the counts of the final read-back (`last`) with those of the consumers that ran alongside the producers
/// (`during`). Each anomaly count is the higher of the two, so an anomaly is reported if either pass found it.
fn worst_of(last: ReadBack, during: ReadBack) -> ReadBack {
    ReadBack {
        lost: last.lost.max(during.lost),
        duplicated: last.duplicated.max(during.duplicated),
        corrupt: last.corrupt.max(during.corrupt),
        ..last
    }
}
