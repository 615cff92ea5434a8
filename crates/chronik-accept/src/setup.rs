//! What a part is given: the binary, a folder, and how large the run is.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use chronik_testkit::{Launcher, Reserved};

use crate::parts::compare;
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

/// Where a part runs, and with what. `cargo xtask accept` supplies the hidden flags.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct Setup {
    /// Measure this binary, and build none
    #[arg(long = "binary", value_name = "PATH", value_parser = existing)]
    pub chronik: PathBuf,
    /// The binary that `upgrade` starts from, and that `transactions` and `registry` compare with
    #[arg(long = "old-binary", value_name = "PATH", value_parser = existing)]
    pub old_chronik: Option<PathBuf>,
    /// For `cluster`, `transactions` and `compare`: a few minutes at full size, on an `experiment` build and without a page
    #[arg(long)]
    pub quick: bool,
    /// For `cluster`: check the run itself, in the short form, with nodes of Kafka in place of the binary's
    #[arg(long, requires = "kafka")]
    pub against_kafka: bool,
    /// The release of Kafka to compare with
    #[arg(long, value_name = "VERSION", default_value = "")]
    pub kafka_version: String,
    /// For `aged`: the fraction of the full size, such as 0.1. No page is written
    #[arg(long, value_name = "FRACTION")]
    pub scale: Option<f64>,
    /// For `aged`: the size of the large log alone, for a small disk. No page is written
    #[arg(long, value_name = "MB")]
    pub log_megabytes: Option<u32>,
    /// A folder on a real disk; parts make folders of their own in it and remove them
    #[arg(long, hide = true)]
    pub work: PathBuf,
    /// The checkout, for the part that builds it
    #[arg(long, hide = true)]
    pub repository: PathBuf,
    /// The program around librdkafka, where it could be built
    #[arg(long, hide = true)]
    pub librdkafka: Option<PathBuf>,
    /// The directory in which `cargo xtask setup` installs the third-party clients
    #[arg(long, hide = true)]
    pub installed: PathBuf,
    /// The program that prepares a real Kafka, where there is one
    #[arg(long, hide = true)]
    pub kafka: Option<PathBuf>,
    /// Whether this process has a network of its own, in which it may make others
    #[arg(long, hide = true)]
    pub own_network: bool,
    /// Whether a missing tool or right is a failure instead of a skip, as in CI
    #[arg(long, hide = true)]
    pub strict: bool,
    #[command(flatten)]
    pub(crate) compare: compare::Options,
}

/// The absolute form of a path that exists.
pub(crate) fn existing(path: &str) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(path)
}

impl Setup {
    /// Whether its flags change what is measured, so that the results must not be kept.
    pub fn is_trial(&self) -> bool {
        let is_scaled = self.scale.is_some() || self.log_megabytes.is_some();
        self.quick || is_scaled || self.compare != compare::Options::default()
    }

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
