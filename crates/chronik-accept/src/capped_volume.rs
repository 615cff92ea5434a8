//! An ext4 volume that is throttled to the throughput and IOPS caps of a baseline AWS gp3 volume. The volume adds no
//! latency.
//!
//! The volume consists of two stacked loop devices. The upper device is mounted and the lower device is throttled, so
//! writes are counted after the kernel has merged them, as on a cloud volume. Dirty pages are limited to a small
//! amount, so that a short run behaves like a long run.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, tools};

const THROTTLE: &str = "/sys/fs/cgroup/blkio/blkio.throttle";
const CAPS: [(&str, u64); 2] = [("write_bps_device", 125 << 20), ("write_iops_device", 3000)];
const DIRTY_BYTES_MAX: u64 = 192 << 20;
const VOLUME_BYTES: u64 = 16 << 30;

/// A throttled volume, which is unmounted when dropped.
pub(crate) struct CappedVolume {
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

    /// Creates the volume's image file and mount point in `folder`, and mounts the volume.
    pub(crate) fn mount(folder: &Path) -> Result<Self, Failure> {
        let image = folder.join("image");
        let path = folder.join("volume");
        let created = std::fs::File::create(&image).and_then(|file| file.set_len(VOLUME_BYTES));
        created.map_err(Failure::io(image.display()))?;
        std::fs::create_dir(&path).map_err(Failure::io(path.display()))?;
        let mut volume = Self {
            path,
            device: String::new(),
            lower: attach(&image)?,
        };
        volume.device = attach(Path::new(&volume.lower))?;
        // Without these options the kernel would zero the inode tables and the journal during the measurements.
        let options = "lazy_itable_init=0,lazy_journal_init=0,nodiscard";
        tools::run(Command::new("mkfs.ext4").args(["-q", "-E", options, &volume.device]))?;
        tools::run(Command::new("mount").arg(&volume.device).arg(&volume.path))?;
        volume.set_capped(true)?;
        write(&attribute(&volume.device, "bdi/strict_limit"), 1)?;
        volume.limit_dirty_bytes(DIRTY_BYTES_MAX)?;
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
    /// Resets the caps, which the next user of the loop device would otherwise inherit. Errors are ignored, because
    /// `mount` may have failed before it set everything up.
    fn drop(&mut self) {
        let _ = self.set_capped(false);
        let _ = write(&attribute(&self.device, "bdi/strict_limit"), 0);
        let _ = write(&attribute(&self.device, "bdi/max_ratio"), 100);
        let _ = tools::run(Command::new("umount").arg("--lazy").arg(&self.path));
        for device in [&self.device, &self.lower] {
            let _ = tools::run(Command::new("losetup").args(["--detach", device]));
        }
    }
}

/// Attaches a loop device to `backing`, and returns the device's path.
fn attach(backing: &Path) -> Result<String, Failure> {
    let flags = ["--direct-io=on", "--find", "--show"];
    Ok(
        tools::run(Command::new("losetup").args(flags).arg(backing))?
            .trim()
            .to_owned(),
    )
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
