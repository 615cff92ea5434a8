//! The processes that the chaos runs with and without transactions both use: three nodes, and client programs that
//! report events as lines of text.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

use rustix::process::{Pid, Signal, kill_process};

use super::Options;
use crate::cluster::{Cluster, NODES, System, index};
use crate::{Failure, Setup};

/// The node settings that the chaos runs with and without transactions share.
const SETTINGS: [(&str, &str); 6] = [
    // Auto-creation is off, because a producer would otherwise create the deleted topic again.
    ("auto.create.topics.enable", "false"),
    ("group.initial.rebalance.delay.ms", "300"),
    // The check interval is short, so that producer state can expire even on a node that a fault has just restarted.
    ("producer.id.expiration.check.interval.ms", "25"),
    // Small files, so that the light load rolls segments and causes checkpoints.
    ("log.segment.bytes", "1048576"),
    ("chronik.journal.file.bytes", "8388608"),
    ("chronik.checkpoint.max.bytes", "8388608"),
];

/// Starts the nodes with `settings` in addition to `SETTINGS`, and waits until they form a cluster.
pub(super) async fn start_cluster(
    options: &Options,
    settings: &[(&str, &str)],
) -> Result<Cluster, Failure> {
    let setup = Setup {
        chronik: options.binary.clone(),
        work: options.work.clone(),
        kafka: Some(options.kafka.clone()),
        against_kafka: options.against_kafka,
        ..Setup::default()
    };
    let mut cluster = Cluster::of(&setup, System::Chronik, "node")?;
    // The data is kept for debugging unless the run passes.
    cluster.keep_data(true);
    for id in NODES {
        let launcher = cluster.nodes.launcher_mut(index(id)).supervised();
        for (name, value) in SETTINGS.iter().chain(settings) {
            launcher.setting(name, value);
        }
    }
    cluster.start_all()?;
    cluster.wait_until_in_sync().await?;
    Ok(cluster)
}

/// Fails if a node or a program has exited by itself.
pub(super) fn check_running<'a>(
    cluster: &mut Cluster,
    programs: impl IntoIterator<Item = &'a mut Program>,
) -> Result<(), Failure> {
    for id in NODES {
        if let Ok(node) = cluster.nodes.node_mut(index(id))
            && !node.is_alive()
        {
            let status = node.wait_exit()?;
            return Err(Failure::new(format!("node {id} ended with {status}")));
        }
    }
    programs.into_iter().try_for_each(Program::check_running)
}

/// A running program. Dropping it kills the program and waits until all its events are delivered.
#[derive(Debug)]
pub(super) struct Program {
    name: String,
    pub(super) child: Child,
    reader: Option<JoinHandle<()>>,
}

impl Program {
    /// Starts the program in the run's directory, and appends its standard error to `NAME.log` there.
    pub(super) fn start(
        name: String,
        command: &mut Command,
        options: &Options,
        on_event: impl FnMut(String) + Send + 'static,
    ) -> Result<Self, Failure> {
        let path = options.work.join(format!("{name}.log"));
        let log = File::options().create(true).append(true).open(&path);
        let mut child = command
            .current_dir(&options.work)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_err(Failure::io(path.display()))?)
            .spawn()
            .map_err(Failure::io(format!("cannot start {name}")))?;
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let read = move || output.lines().map_while(Result::ok).for_each(on_event);
        Ok(Self {
            name,
            child,
            reader: Some(std::thread::spawn(read)),
        })
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        kill_process(Pid::from_child(&self.child), signal)
            .map_err(|e| Failure::new(format!("cannot signal {}: {e}", self.name)))
    }

    fn check_running(&mut self) -> Result<(), Failure> {
        match self.child.try_wait().map_err(Failure::io(&self.name))? {
            Some(status) => Err(Failure::new(format!("{} ended with {status}", self.name))),
            None => Ok(()),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = self.reader.take().map(JoinHandle::join);
    }
}
