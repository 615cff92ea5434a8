//! The processes of a chaos run with transactions, and functions that wait for their progress.
//!
//! Every wait for outputs ends early when the tally has an anomaly or a process exits unexpectedly.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::process::ChildStdin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::time::sleep;

use super::program::{self, Application, INSTANCES};
use super::tally::{PARTITIONS, Tally};
use crate::Failure;
use crate::chaos::Options;
use crate::chaos::processes::{Program, check_running, start_cluster};
use crate::chaos::system::{POLL_INTERVAL, WAIT_LIMIT};
use crate::cluster::Cluster;
use crate::load::connect;

const INPUT_INTERVAL: Duration = Duration::from_millis(30);

/// Segments roll by time, so that transactions span segments even under this light load.
const SEGMENT_MS: &str = "20000";

#[derive(Debug)]
pub(super) struct System<'a> {
    options: &'a Options,
    applications: BTreeMap<(usize, Application), Program>,
    observer: Option<Program>,
    pub(super) cluster: Cluster,
    tally: SharedTally,
    started: Instant,
}

impl<'a> System<'a> {
    pub(super) async fn start(options: &'a Options) -> Result<Self, Failure> {
        let started = Instant::now();
        program::compile(options)?;
        let cluster = start_cluster(options, &[("log.roll.ms", SEGMENT_MS)]).await?;
        cluster.create("input", PARTITIONS as i32).await?;
        for application in &options.applications {
            // The file source writes records without keys, so their order is preserved only in a single partition.
            let is_connect = *application == Application::Connect;
            let partitions = if is_connect { 1 } else { PARTITIONS as i32 };
            cluster.create(&application.to_string(), partitions).await?;
        }
        let mut system = Self {
            options,
            applications: BTreeMap::new(),
            observer: None,
            cluster,
            tally: SharedTally(Arc::new(Mutex::new(Tally::new(&options.applications)))),
            started,
        };
        let path = options.work.join("input.txt");
        let file = File::create(&path).map_err(Failure::io(path.display()))?;
        let observer = system.start_observer()?.child.stdin.take();
        let observer = observer.expect("it is piped");
        let tally = system.tally.clone();
        std::thread::spawn(move || {
            if let Err(error) = feed(observer, file, &tally, started) {
                let text = format!("cannot write an input: {error}");
                tally.lock().fail(started.elapsed(), text);
            }
        });
        system.start_applications(&INSTANCES)?;
        Ok(system)
    }

    /// Kills all processes and returns the tally. The nodes' data is kept if the run has failed.
    pub(super) fn stop(mut self, failure: Option<Failure>) -> Tally {
        let mut tally = std::mem::take(&mut *self.tally.lock());
        if let Some(failure) = failure.filter(|_| tally.anomalies.is_empty()) {
            tally.fail(self.elapsed(), failure.to_string());
        }
        self.cluster.keep_data(!tally.anomalies.is_empty());
        tally
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    fn start_observer(&mut self) -> Result<&mut Program, Failure> {
        let tally = self.tally.clone();
        let started = self.started;
        let on_event =
            move |line: String| tally.lock().handle_observer_event(started.elapsed(), &line);
        let mut command = program::observer(self.options);
        command.arg(self.cluster.bootstrap());
        let name = "observer".to_owned();
        let observer = Program::start(name, &mut command, self.options, on_event)?;
        Ok(self.observer.insert(observer))
    }

    pub(super) fn start_applications(&mut self, instances: &[usize]) -> Result<(), Failure> {
        for &application in &self.options.applications {
            for &instance in instances.iter().filter(|n| application.has_instance(**n)) {
                let tally = self.tally.clone();
                let started = self.started;
                let on_event = move |line: String| {
                    tally
                        .lock()
                        .handle_application_event(started.elapsed(), application, &line);
                };
                let mut command = application.command(instance, self.options);
                command.arg(self.cluster.bootstrap());
                let name = format!("{application}-{instance}");
                let program = Program::start(name, &mut command, self.options, on_event)?;
                self.applications.insert((instance, application), program);
            }
        }
        Ok(())
    }

    pub(super) fn kill_applications(&mut self, instances: &[usize]) {
        self.applications
            .retain(|(instance, _), _| !instances.contains(instance));
    }

    pub(super) async fn pause_applications(
        &self,
        instance: usize,
        lasts: Duration,
    ) -> Result<(), Failure> {
        let signal = |signal| {
            let mut chosen = self.applications.iter().filter(|(id, _)| id.0 == instance);
            chosen.try_for_each(|(_, program)| program.signal(signal))
        };
        signal(Signal::STOP)?;
        sleep(lasts).await;
        signal(Signal::CONT)
    }

    /// Waits until all replicas are in sync, and then elects the preferred leaders.
    pub(super) async fn wait_healthy(&mut self) -> Result<(), Failure> {
        let whole = self.cluster.wait_until_in_sync().await;
        self.check().and(whole)?;
        let admin = connect(&self.cluster.bootstrap()).await?;
        admin.elect_leaders(false, None).await?;
        Ok(())
    }

    /// Waits until every application has written the outputs of all inputs older than `age_max`.
    pub(super) async fn wait_for_backlog(&mut self, age_max: Duration) -> Result<(), Failure> {
        self.wait_for_inputs_before(|now| now.saturating_sub(age_max))
            .await
    }

    /// Waits until every partition has outputs for inputs that are sent after this call.
    pub(super) async fn wait_for_new_outputs(&mut self) -> Result<(), Failure> {
        sleep(Duration::from_secs(1)).await;
        let now = self.elapsed();
        self.wait_for_inputs_before(|_| now).await
    }

    /// Stops sending inputs, waits for all outputs, and reads the outputs again from the start.
    pub(super) async fn verify_end(&mut self) -> Result<(), Failure> {
        self.tally.lock().is_feeding = false;
        self.wait_for_backlog(Duration::ZERO).await?;
        self.observer = None;
        self.tally.lock().rewind();
        self.start_observer()?;
        self.wait_for_backlog(Duration::ZERO).await?;
        self.tally.lock().check_protocols(self.elapsed());
        self.check()
    }

    async fn wait_for_inputs_before(
        &mut self,
        limit: impl Fn(Duration) -> Duration,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_LIMIT;
        loop {
            self.check()?;
            let Some(missing) = self.tally.lock().missing_before(limit(self.elapsed())) else {
                return Ok(());
            };
            if Instant::now() > deadline {
                return Err(Failure::new(format!("after {WAIT_LIMIT:?}, {missing}")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn check(&mut self) -> Result<(), Failure> {
        if let Some(anomaly) = self.tally.lock().anomalies.first() {
            return Err(Failure::new(&anomaly.text));
        }
        let programs = self.applications.values_mut().chain(&mut self.observer);
        check_running(&mut self.cluster, programs)
    }
}

/// Writes each input to the observer, which produces it, and to the file that Kafka Connect's source reads. The
/// observer exits when its standard input closes, so this thread keeps the pipe open for the whole run.
fn feed(
    mut observer: ChildStdin,
    mut file: File,
    tally: &SharedTally,
    started: Instant,
) -> std::io::Result<()> {
    while Arc::strong_count(&tally.0) > 1 {
        let input = tally.lock().next_input(started.elapsed());
        if let Some(input) = input {
            observer.write_all(format!("{} {input}\n", input % PARTITIONS).as_bytes())?;
            file.write_all(format!("{input}\n").as_bytes())?;
        }
        std::thread::sleep(INPUT_INTERVAL);
    }
    Ok(())
}

#[derive(Clone, Debug)]
struct SharedTally(Arc<Mutex<Tally>>);

impl SharedTally {
    fn lock(&self) -> MutexGuard<'_, Tally> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
