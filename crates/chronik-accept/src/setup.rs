//! The inputs of a part: the binary, a working folder, and the size of the run.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use chronik_testkit::{Launcher, Reserved};

use crate::parts::compare;
use crate::{Failure, tools};

/// The factor by which a time may exceed its target in the short form, which shares the machine with other work.
pub const SLACK: u32 = 5;

/// How long a start or a shutdown may take on a busy machine.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_secs(120);

/// How large a run is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Size {
    /// The full size, to which the targets apply.
    Long,
    /// A reduced size that runs the same code in seconds.
    Short,
}

impl Size {
    /// Returns `long` or `short`, depending on the size.
    pub(crate) fn pick<T>(self, long: T, short: T) -> T {
        match self {
            Self::Long => long,
            Self::Short => short,
        }
    }

    /// The latency percentile that is compared with the target: p99 in the long form, and p50 in the short form. The
    /// short form lasts only seconds, so one stall of a shared disk would delay more than 1 % of its requests, and p99
    /// would say nothing about the server.
    pub(crate) fn percentile(self) -> usize {
        self.pick(99, 50)
    }

    /// Returns the limit for a measured time: the target, multiplied by [`SLACK`] in the short form.
    pub(crate) fn bound(self, target: Duration) -> Duration {
        self.pick(target, target * SLACK)
    }
}

/// The environment and options with which a part runs. `cargo xtask accept` supplies the hidden flags.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct Setup {
    /// Measure this binary instead of building one
    #[arg(long = "binary", value_name = "PATH", value_parser = existing)]
    pub chronik: PathBuf,
    /// The binary that `upgrade` starts from, and that `transactions` and `registry` compare with
    #[arg(long = "old-binary", value_name = "PATH", value_parser = existing)]
    pub old_chronik: Option<PathBuf>,
    /// For `cluster`, `transactions` and `compare`: run for a few minutes at full size, on an `experiment` build. No
    /// page is written
    #[arg(long)]
    pub quick: bool,
    /// For `cluster`: test the run itself, in the short form, against Kafka nodes instead of Chronik nodes
    #[arg(long, requires = "kafka")]
    pub against_kafka: bool,
    /// The release of Kafka to compare with
    #[arg(long, value_name = "VERSION", default_value = "")]
    pub kafka_version: String,
    /// For `aged`: the fraction of the full size, such as 0.1. No page is written
    #[arg(long, value_name = "FRACTION")]
    pub scale: Option<f64>,
    /// For `aged`: set only the size of the large log, so that the run fits on a small disk. No results page is written
    #[arg(long, value_name = "MB")]
    pub log_megabytes: Option<u32>,
    /// A folder on a real disk, in which parts create and remove their own folders
    #[arg(long, hide = true)]
    pub work: PathBuf,
    /// The repository checkout, for the part that builds it
    #[arg(long, hide = true)]
    pub repository: PathBuf,
    /// The load program that uses librdkafka, if it could be built
    #[arg(long, hide = true)]
    pub librdkafka: Option<PathBuf>,
    /// The directory in which `cargo xtask setup` installs the third-party clients
    #[arg(long, hide = true)]
    pub installed: PathBuf,
    /// The program that prepares a real Kafka, if one is available
    #[arg(long, hide = true)]
    pub kafka: Option<PathBuf>,
    /// Whether this process has its own network namespace, in which it may create others
    #[arg(long, hide = true)]
    pub own_network: bool,
    /// Whether a missing tool or privilege is a failure instead of a skip, as in CI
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
    /// Whether the flags change what is measured, in which case the results must not be stored.
    pub fn is_trial(&self) -> bool {
        let is_scaled = self.scale.is_some() || self.log_megabytes.is_some();
        self.quick || is_scaled || self.compare != compare::Options::default()
    }

    /// Empties the working folder of everything that a killed run has left there, including mounted images.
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

    /// Brings up the loopback interface, which is down in a new network namespace.
    pub fn raise_loopback(&self) -> Result<(), Failure> {
        if self.own_network {
            tools::run(Command::new("ip").args(["link", "set", "lo", "up"])).map(drop)
        } else {
            Ok(())
        }
    }

    /// Creates a temporary folder that is removed when the value is dropped.
    pub(crate) fn folder(&self, name: &str) -> Result<tempfile::TempDir, Failure> {
        std::fs::create_dir_all(&self.work).map_err(Failure::io(self.work.display()))?;
        tempfile::Builder::new()
            .prefix(&format!("{name}-"))
            .tempdir_in(&self.work)
            .map_err(Failure::io(self.work.display()))
    }

    /// Returns a launcher for a single node. The node gets only these environment variables, and inherits none from
    /// this process.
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

    /// Returns a setup without any tools, for tests that start no process.
    #[cfg(test)]
    pub(crate) fn bare(strict: bool) -> Self {
        Self {
            strict,
            ..Self::default()
        }
    }
}

/// Runs a part's clients to completion. Each part has its own runtime, so that none of its tasks are still running
/// during the next part's measurements.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(Failure::io("cannot start threads"))?
        .block_on(work)
}

/// Prints a progress line to standard error.
pub(crate) fn progress(line: impl std::fmt::Display) {
    eprintln!("  {line}");
}
