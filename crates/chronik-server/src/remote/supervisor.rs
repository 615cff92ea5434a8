//! The backup task of a node with a store. It starts the backup rounds, checks the partitions, and starts the jobs that
//! are due.
//!
//! The checks between rounds upload full chunks while they are still in the page cache, pick up partitions that this
//! node has begun to lead, and find records to evict. Invariant: the supervisor's own loop never waits for the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_remote::{Horizon, Round};
use chronik_settings::broker::BrokerSettings;
use chronik_types::{CollectBTree, Instant};

use super::context::{Context, Tick};
use super::jobs::Jobs;
use super::led::LedPartition;
use super::logged_failure::{Change, LoggedFailure};
use super::offsets::OffsetsWriter;
use super::{Remote, catalog, eviction, index, store_check, store_marks, sweep, upload};

/// Runs all loops of the backup, until the task is aborted.
pub(crate) async fn run(remote: Arc<Remote>) {
    let node = &remote.node;
    let mut images = node.image.clone();
    let ready = images.wait_for(|image| node.replicas.broker_epoch(image).is_some());
    if ready.await.is_err() {
        return;
    }
    let (Some(store), Some(archive)) = (&remote.store, remote.archive()) else {
        return;
    };
    let context = &Context::new(Arc::clone(&remote), archive.clone());
    remote.backup_state.lock().started = Some(context.wall());
    tracing::info!(event = "remote_backup_started", url = %store.url, "backing up topics and group offsets");
    // Reads of tiered records go on meanwhile. No upload starts before the first check of the store.
    let write = async {
        let writer = super::ownership::Writer::of(context);
        Box::pin(super::ownership::acquire(context, writer)).await;
        tokio::join!(
            biased;
            Box::pin(store_check::run(context)),
            Box::pin(catalog::run(context)),
            Box::pin(index::run(context, writer)),
            Box::pin(store_marks::run(context)),
            Box::pin(sweep::run(context)),
            Box::pin(eviction::pressure::run(context)),
        )
    };
    tokio::join!(biased; Box::pin(write), Box::pin(supervise(context)));
}

async fn supervise(context: &Context) {
    let remote = &context.remote;
    let settings = context.settings;
    let mut jobs = Jobs::default();
    let mut offsets = OffsetsWriter::default();
    let mut tick = Tick::default();
    let mut reported = Reported::default();
    loop {
        follow_settings(context);
        remote.maintain_reader(&jobs);
        let (has_id, store_changes, is_requested) = {
            let mut backup_state = remote.backup_state.lock();
            let is_requested = std::mem::take(&mut backup_state.is_round_requested);
            (
                backup_state.store_id.is_some(),
                backup_state.store_changes,
                is_requested,
            )
        };
        if is_requested {
            context.rounds.lock().restart();
        }
        if std::mem::replace(&mut tick.store_changes, store_changes) != store_changes {
            offsets = OffsetsWriter::default();
            context.rounds.lock().restart();
        }
        if has_id {
            let wall = context.wall();
            let is_round = context.rounds.lock().begin(wall);
            if is_round {
                tick.round = wall;
                context.ticks.send_replace(tick);
            }
            for write in jobs.run_during(offsets.read_due(context, tick.round)).await {
                jobs.start(write.run(context));
            }
            if is_round {
                // The round must count as later than its group offsets, on every node's clock.
                let is_alone = is_requested && context.node.image().brokers().count() == 1;
                let halves = if is_alone { 1 } else { 3 };
                jobs.run_during(tokio::time::sleep(settings.margin() * halves / 2))
                    .await;
                let began = wall;
                let sampled = settings.on_slowest_clock(context.wall());
                context
                    .rounds
                    .lock()
                    .on_sampled(context.now(), Round { began, sampled });
            }
            check_partitions(context, &jobs, is_round);
            offsets.report(context);
        }
        context.ticks.send_replace(tick);
        reported.log_changes(remote, context.now());
        let until_round = context.rounds.lock().until_next(context.wall());
        let pause = tokio::time::timeout(settings.tick().min(until_round), remote.wake.notified());
        let _ = jobs.run_during(pause).await;
    }
}

fn follow_settings(context: &Context) {
    let config = &context.node.config;
    let image = &*context.node.image();
    let [uploads, downloads] = BrokerSettings { image, config }.tiering_rates();
    context.pace.set_rate(uploads);
    context.remote.reader.pace.set_rate(downloads);
    let is_swept = context.horizon().is_some();
    context.remote.backup_state.lock().is_swept = is_swept;
}

/// Updates the set of partitions that this node leads and backs up, and returns it.
fn follow_leaders(context: &Context) -> Vec<Arc<LedPartition>> {
    let known = context.remote.led.lock().clone();
    let led = context
        .node
        .replicas
        .all()
        .into_iter()
        .filter_map(|partition| {
            let since = partition.led_since()?;
            let is_same = |led: &&Arc<LedPartition>| {
                Arc::ptr_eq(&led.partition, &partition) && led.since == since
            };
            match known.get(&partition.key()).filter(is_same) {
                // An entry is kept while its upload is running, even if the topic's backup was turned off. Otherwise,
                // turning the backup on again could start a second, concurrent upload of the partition.
                Some(led) if partition.is_backed_up() || led.lock().upload.is_running() => {
                    Some(Arc::clone(led))
                }
                Some(_) => None,
                None => LedPartition::new(context, partition).map(Arc::new),
            }
        });
    let led: Vec<_> = led.collect();
    let present = led.iter().map(|led| (led.partition_key(), Arc::clone(led)));
    let present: BTreeMap<_, _> = present.collect_btree();
    for (partition_key, former) in &known {
        if !present
            .get(partition_key)
            .is_some_and(|led| Arc::ptr_eq(led, former))
        {
            former.retire();
        }
    }
    *context.remote.led.lock() = present;
    led
}

fn check_partitions<'a>(context: &'a Context, jobs: &Jobs<'a>, is_round: bool) {
    let horizon = sweep::marked_horizon(context);
    let scanned = context.wall();
    let mut refused = Vec::new();
    let mut evictions = Vec::new();
    for led in follow_leaders(context) {
        led.update(context, |machines, view| {
            machines.upload.observe(view, is_round);
            let check = eviction::next_check(context, &led, machines, view);
            evictions.extend(check.map(|check| (Arc::clone(&led), check)));
            match machines.upload.awaits_retry(view.now) {
                Some(failures) => refused.push((failures, Arc::clone(&led))),
                None => upload::start_main(context, jobs, &led, machines, view),
            }
            upload::start_replacement(context, jobs, &led, machines, view);
            let is_due = |horizon: &Horizon| {
                machines
                    .sweep
                    .begin(&machines.upload, view.now, horizon.time)
            };
            if let Some(horizon) = horizon.filter(is_due) {
                jobs.start(sweep::partition(context, Arc::clone(&led), horizon));
            }
        });
    }
    // While the store refuses every write, only one retry is admitted at a time. The partitions with the fewest
    // failures go first, so that they take turns.
    refused.sort_by_key(|(failures, _)| *failures);
    for (_, led) in refused {
        if context
            .gate
            .lock()
            .admit_retry(context.now(), context.stored())
        {
            led.update(context, |machines, view| {
                upload::start_main(context, jobs, &led, machines, view);
            });
        }
    }
    if !evictions.is_empty() {
        jobs.start(eviction::run(context, evictions));
    }
    context.remote.backup_state.lock().scanned = Some(scanned);
}

/// The failures that have been logged and have not ended yet.
#[derive(Default)]
struct Reported {
    upload: LoggedFailure,
    eviction: LoggedFailure,
    sweep: LoggedFailure,
}

impl Reported {
    fn log_changes(&mut self, remote: &Remote, now: Instant) {
        let errors = remote.errors();
        match self.upload.observe(errors.upload, now) {
            Some(Change::Failed(error)) => {
                tracing::warn!(event = "remote_upload_failed", %error, "cannot upload to the backup; retrying");
            }
            Some(Change::Recovered) => {
                remote.backup_state.lock().recoveries += 1;
                remote
                    .all_led()
                    .iter()
                    .for_each(|led| led.lock().sweep.on_store_recovered());
                tracing::info!(
                    event = "remote_upload_recovered",
                    "uploads to the backup succeed again"
                );
            }
            None => {}
        }
        if let Some(Change::Failed(error)) = self.eviction.observe(errors.eviction, now) {
            eviction::log_failure(&error);
        }
        if let Some(Change::Failed(error)) = self.sweep.observe(errors.sweep, now) {
            sweep::log_failure(&error);
        }
    }
}
