//! An ext4 volume with the caps of a plain gp3 volume. It adds no latency.
//!
//! The caps name only its own loop device. Little may wait in the page cache, so a short run behaves like a long one.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, tools};

const THROTTLE: &str = "/sys/fs/cgroup/blkio/blkio.throttle";
const CAPS: [(&str, u64); 2] = [("write_bps_device", 125 << 20), ("write_iops_device", 3000)];
const DIRTY_BYTES_MAX: u64 = 192 << 20;
const VOLUME_BYTES: u64 = 16 << 30;

/// Unmounted when dropped.
pub(crate) struct CappedVolume {
    path: PathBuf,
    /// Such as `/dev/loop0`.
    device: String,
}

impl CappedVolume {
    pub(crate) fn is_possible() -> bool {
        let has_caps = Path::new(&format!("{THROTTLE}.{}", CAPS[0].0)).exists();
        has_caps && tools::is_root() && tools::is_there("losetup", "--version")
    }

    /// Creates its image and its mount point in `folder`.
    pub(crate) fn mount(folder: &Path) -> Result<Self, Failure> {
        let (image, path) = (folder.join("image"), folder.join("volume"));
        let created = std::fs::File::create(&image).and_then(|file| file.set_len(VOLUME_BYTES));
        created.map_err(Failure::io(image.display()))?;
        std::fs::create_dir(&path).map_err(Failure::io(path.display()))?;
        let attach = ["--direct-io=on", "--find", "--show"];
        let device = tools::run(Command::new("losetup").args(attach).arg(image))?;
        let device = device.trim().to_owned();
        let volume = Self { path, device };
        // Otherwise the kernel would zero its tables during the runs.
        let options = "lazy_itable_init=0,lazy_journal_init=0,nodiscard";
        tools::run(Command::new("mkfs.ext4").args(["-q", "-E", options, &volume.device]))?;
        tools::run(Command::new("mount").arg(&volume.device).arg(&volume.path))?;
        for (rule, cap) in CAPS {
            volume.throttle(rule, cap)?;
        }
        write(&volume.attribute("bdi/strict_limit"), 1)?;
        write(&volume.attribute("bdi/max_bytes"), DIRTY_BYTES_MAX)?;
        Ok(volume)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes everything back, and returns the bytes that the device has written since it was attached.
    pub(crate) fn sync(&self) -> Result<u64, Failure> {
        tools::run(Command::new("sync").arg("--file-system").arg(&self.path))?;
        let counters = self.read("stat")?;
        let sectors = counters.split_whitespace().nth(6);
        let sectors = sectors.and_then(|count| count.parse::<u64>().ok());
        Ok(512 * sectors.ok_or_else(|| format!("no written sectors in {counters}"))?)
    }

    fn attribute(&self, name: &str) -> String {
        let device = self.device.trim_start_matches("/dev/");
        format!("/sys/block/{device}/{name}")
    }

    fn read(&self, name: &str) -> Result<String, Failure> {
        let path = self.attribute(name);
        std::fs::read_to_string(&path).map_err(Failure::io(&path))
    }

    /// A cap of 0 removes the rule.
    fn throttle(&self, rule: &str, cap: u64) -> Result<(), Failure> {
        let line = format!("{} {cap}", self.read("dev")?.trim());
        write(&format!("{THROTTLE}.{rule}"), line)
    }
}

impl Drop for CappedVolume {
    /// The next user of the loop device would inherit the caps. Steps fail for what `mount` has not reached.
    fn drop(&mut self) {
        for (rule, _) in CAPS {
            let _ = self.throttle(rule, 0);
        }
        let _ = write(&self.attribute("bdi/strict_limit"), 0);
        let _ = write(&self.attribute("bdi/max_ratio"), 100);
        let _ = tools::run(Command::new("umount").arg("--lazy").arg(&self.path));
        let _ = tools::run(Command::new("losetup").args(["--detach", &self.device]));
    }
}

fn write(path: &str, value: impl std::fmt::Display) -> Result<(), Failure> {
    std::fs::write(path, value.to_string()).map_err(Failure::io(path))
}
