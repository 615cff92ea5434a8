//! What a part is given: the binary, a folder, and how large the run is.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use chronik_testkit::{Launcher, Reserved};

use crate::{Failure, tools};

/// How far beyond its target a time may be in the short form: other work shares the machine there.
pub const SLACK: u32 = 5;

/// How long a start or a shutdown may take on a busy machine.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(120);

/// How large a run is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Size {
    /// The counts that the targets are about.
    Long,
    /// The same code in seconds.
    Short,
}

impl Size {
    /// One of two counts.
    pub(crate) fn pick<T>(self, long: T, short: T) -> T {
        match self {
            Self::Long => long,
            Self::Short => short,
        }
    }

    /// Which percentile of a run's latencies is judged. In the short form's seconds one pause of a disk
    /// that others use too is more than one request of a hundred, and says nothing about the server.
    pub(crate) fn percentile(self) -> usize {
        self.pick(99, 50)
    }

    /// What a time or a size is held against.
    pub(crate) fn bound(self, target: Duration) -> Duration {
        self.pick(target, target * SLACK)
    }
}

/// Where a part runs, and with what.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The binary to accept.
    pub chronik: PathBuf,
    /// The binary that the run `upgrade` starts from, and that `transactions` and `registry` compare with.
    pub old_chronik: Option<PathBuf>,
    /// A folder on a real disk; parts make folders of their own in it and remove them.
    pub work: PathBuf,
    /// The checkout, for the part that builds it.
    pub repository: PathBuf,
    /// The program around librdkafka, where it could be built.
    pub librdkafka: Option<PathBuf>,
    /// The directory in which `cargo xtask setup` installs the third-party clients.
    pub installed: PathBuf,
    /// The program that prepares a real Kafka, where there is one.
    pub kafka: Option<PathBuf>,
    /// Whether nodes of it take the place of the binary's, to try the runs themselves.
    pub against_kafka: bool,
    /// Whether this process has a network of its own, in which it may make others.
    pub own_network: bool,
    /// Whether a missing tool or right is a failure instead of a skip, as in CI.
    pub strict: bool,
    /// Whether the long form has fewer repetitions; the run `cluster` also leaves Kafka out.
    pub quick: bool,
    /// The fraction of its full size that the run `aged` builds, instead of the default of its form.
    pub scale: Option<f64>,
    /// The size of that run's large log, if it is not to follow the scale.
    pub log_megabytes: Option<u32>,
}

impl Setup {
    /// Makes the folder empty: what a killed run has left there, mounted images included, goes.
    pub fn clean(&self) -> Result<(), Failure> {
        let failed = || Failure::io(self.work.display());
        std::fs::create_dir_all(&self.work).map_err(failed())?;
        let work = self.work.canonicalize().map_err(failed())?;
        let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
        let folders = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        for folder in folders.filter(|folder| Path::new(folder).starts_with(&work)) {
            tools::run(Command::new("umount").arg(folder))?;
        }
        std::fs::remove_dir_all(&work)
            .and_then(|()| std::fs::create_dir_all(&work))
            .map_err(failed())
    }

    /// A new network has a loopback that is down.
    pub fn raise_loopback(&self) -> Result<(), Failure> {
        match self.own_network {
            true => tools::run(Command::new("ip").args(["link", "set", "lo", "up"])).map(drop),
            false => Ok(()),
        }
    }

    /// A folder that goes away with its value.
    pub(crate) fn folder(&self, name: &str) -> Result<tempfile::TempDir, Failure> {
        std::fs::create_dir_all(&self.work).map_err(Failure::io(self.work.display()))?;
        tempfile::Builder::new()
            .prefix(&format!("{name}-"))
            .tempdir_in(&self.work)
            .map_err(Failure::io(self.work.display()))
    }

    /// A single node of the binary. It sees these environment variables and none of ours.
    pub(crate) fn node(
        &self,
        data: &Path,
        at: &Reserved,
        environment: &[(&str, &str)],
    ) -> Launcher {
        let mut launcher = Launcher::new(&self.chronik, data);
        launcher.listen(at.address).timeout(NODE_TIMEOUT);
        launcher.clear_env().envs(environment.iter().copied());
        launcher
    }

    /// The binary's path.
    pub(crate) fn chronik(&self) -> &Path {
        &self.chronik
    }

    /// Without any tool, for tests that start nothing.
    #[cfg(test)]
    pub(crate) fn bare(strict: bool) -> Self {
        Self {
            strict,
            ..Self::default()
        }
    }
}

/// Runs a part's clients to the end. Each part has a runtime of its own, so that nothing of one
/// is left when the next one measures.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(Failure::io("cannot start threads"))?
        .block_on(work)
}

/// Progress for whoever waits.
pub(crate) fn progress(line: impl std::fmt::Display) {
    eprintln!("  {line}");
}
