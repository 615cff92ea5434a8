//! An ext4 volume that is throttled to the throughput and IOPS caps of a baseline AWS gp3 volume, and may add latency.
//! `tests/measure/capped-volume` sets it up.
//!
//! The volume consists of two stacked loop devices. The upper device is mounted and the lower device is throttled, so
//! writes are counted after the kernel has merged them, as on a cloud volume. Dirty pages are limited to a small
//! amount, so that a short run behaves like a long run.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, Setup, tools};

const THROTTLE: &str = "/sys/fs/cgroup/blkio/blkio.throttle";
const CAPS: [(&str, u64); 2] = [("write_bps_device", 125 << 20), ("write_iops_device", 3000)];

/// A throttled volume, which is unmounted when dropped.
#[derive(Debug)]
pub(crate) struct CappedVolume {
    script: PathBuf,
    path: PathBuf,
    /// The mounted loop device, such as `/dev/loop0`.
    device: String,
    /// The loop device below `device`, to which the caps apply.
    lower: String,
}

impl CappedVolume {
    pub(crate) fn is_possible() -> bool {
        let has_caps = Path::new(&format!("{THROTTLE}.{}", CAPS[0].0)).exists();
        has_caps && tools::is_root() && tools::is_installed("losetup", "--version")
    }

    pub(crate) fn is_latency_possible() -> bool {
        Self::is_possible()
            && tools::run(Command::new("pkg-config").args(["--exists", "fuse3"])).is_ok()
    }

    /// Mounts a new volume on `path`, which must not exist. Its image is kept beside that path.
    pub(crate) fn mount(setup: &Setup, path: PathBuf) -> Result<Self, Failure> {
        Self::mount_with(setup, path, &[])
    }

    /// Like [`Self::mount`], for a volume whose reads and writes take 1 ms. Its image is in memory.
    pub(crate) fn mount_with_latency(setup: &Setup, path: PathBuf) -> Result<Self, Failure> {
        Self::mount_with(setup, path, &[("LATENCY_US", "1000")])
    }

    fn mount_with(
        setup: &Setup,
        path: PathBuf,
        variables: &[(&str, &str)],
    ) -> Result<Self, Failure> {
        std::fs::create_dir(&path).map_err(Failure::io(path.display()))?;
        let script = setup.repository.join("tests/measure/capped-volume");
        let device = tools::run(
            Command::new(&script)
                .arg("up")
                .arg(&path)
                .envs(variables.iter().copied()),
        )?;
        let mut volume = Self {
            script,
            path,
            device: device.trim().to_owned(),
            lower: String::new(),
        };
        volume.lower = read(&attribute(&volume.device, "loop/backing_file"))?
            .trim()
            .to_owned();
        Ok(volume)
    }

    pub(crate) fn limit_dirty_bytes(&self, bytes: u64) -> Result<(), Failure> {
        write(&attribute(&self.device, "bdi/max_bytes"), bytes)
    }

    pub(crate) fn set_capped(&self, is_capped: bool) -> Result<(), Failure> {
        let id = read(&attribute(&self.lower, "dev"))?;
        CAPS.into_iter().try_for_each(|(rule, cap)| {
            let cap = if is_capped { cap } else { 0 };
            write(
                &format!("{THROTTLE}.{rule}"),
                format!("{} {cap}", id.trim()),
            )
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Syncs the file system, and returns the number of bytes that the device has written since it was attached.
    pub(crate) fn sync(&self) -> Result<u64, Failure> {
        tools::run(Command::new("sync").arg("--file-system").arg(&self.path))?;
        Ok(512 * self.counter(6)?)
    }

    /// The number of writes and flushes so far, counted as the IOPS cap counts them.
    pub(crate) fn writes(&self) -> Result<u64, Failure> {
        self.counter(4)
    }

    fn counter(&self, field: usize) -> Result<u64, Failure> {
        let counters = read(&attribute(&self.lower, "stat"))?;
        let count = counters
            .split_whitespace()
            .nth(field)
            .and_then(|count| count.parse().ok());
        Ok(count.ok_or_else(|| format!("no field {field} in {counters}"))?)
    }
}

impl Drop for CappedVolume {
    fn drop(&mut self) {
        let _ = tools::run(Command::new(&self.script).arg("down").arg(&self.path));
    }
}

fn attribute(device: &str, name: &str) -> String {
    format!("/sys/block/{}/{name}", device.trim_start_matches("/dev/"))
}

fn read(path: &str) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(Failure::io(path))
}

fn write(path: &str, value: impl std::fmt::Display) -> Result<(), Failure> {
    std::fs::write(path, value.to_string()).map_err(Failure::io(path))
}
