//! The floor of a workload: the same client against the least that a durable broker must do.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use chronik_testkit::process::supervised;

use super::broker::BROKER_CORE;

/// When the floor's segments reach the disk. The name is also its "system" in the runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// As they grow: the limit of a sustained load.
    Before,
    /// After the run: the limit of a burst.
    Burst,
    /// Before each acknowledgement, without a journal: the limit where the disk's throughput is capped.
    Segments,
}

impl Way {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::Burst => "burst",
            Self::Segments => "segments",
        }
    }
}

/// The program `floor` of the librdkafka client, on the brokers' core.
pub(super) struct Floor {
    child: Child,
    pub(super) address: String,
}

impl Floor {
    /// For a run with this much payload.
    pub(super) fn start(program: &Path, dir: &Path, way: Way, bytes: u64) -> Result<Self, String> {
        let mut command = supervised("taskset");
        command.args(["-c", BROKER_CORE]).arg(program);
        command
            .args(["floor", "--way", way.name(), "--dir"])
            .arg(dir);
        if way == Way::Burst {
            command.args(["--journal-bytes", &(bytes / 4 * 5).to_string()]);
        }
        let child = command.stdout(Stdio::piped()).spawn();
        let mut floor = Self {
            child: child.map_err(|e| format!("cannot start the floor: {e}"))?,
            address: String::new(),
        };
        let stdout = floor.child.stdout.take().ok_or("its output is piped")?;
        let line = BufReader::new(stdout).lines().next().and_then(Result::ok);
        let address = line
            .as_ref()
            .and_then(|line| line.strip_prefix("listening "));
        address
            .ok_or("the floor did not start")?
            .clone_into(&mut floor.address);
        Ok(floor)
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
