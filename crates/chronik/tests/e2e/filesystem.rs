//! A small filesystem in an image file, private to one test. It can be filled, made read-only, frozen, or put through a
//! power cut.
//!
//! A test is skipped, with its reason, if this user cannot mount.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use crate::node::data_dir;

pub(crate) const MIB: u64 = 1 << 20;

/// Settings for a small journal, so that a node fits on such a filesystem and fills it quickly.
pub(crate) const SMALL_FILES: &str =
    "\"chronik.journal.file.bytes\" = 2097152\n\"chronik.journal.files.max\" = 4\n";

/// Returns mount options that make the kernel commit unsynced data only every ten minutes, so that during a test only
/// synced data reaches the disk. XFS has no such option, and commits every 30 seconds.
fn slow_commit_options() -> &'static str {
    if Kind::under_test() == Kind::Xfs {
        "loop"
    } else {
        "loop,commit=600"
    }
}

/// Whether this user is root; if not, the test is skipped.
pub(crate) fn is_root(test: &str, action: &str) -> bool {
    let is_root = rustix::process::getuid().is_root();
    if !is_root {
        skip(test, &format!("only root can {action}"));
    }
    is_root
}

/// Whether this user can mount filesystems. If not, the test is skipped. In an ordinary container, even root cannot
/// mount.
pub(crate) fn can_mount(test: &str) -> bool {
    static CAN_MOUNT: LazyLock<bool> = LazyLock::new(|| {
        let dir = data_dir();
        let succeeds =
            |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
        succeeds(
            Command::new("mount")
                .args(["-t", "tmpfs", "none"])
                .arg(dir.path()),
        ) && succeeds(Command::new("umount").arg("-l").arg(dir.path()))
            && succeeds(Command::new("losetup").arg("--find"))
    });
    if !*CAN_MOUNT {
        skip(test, "this user cannot mount a filesystem on a loop device");
    }
    *CAN_MOUNT
}

/// Reports that a test cannot run on this machine, so that `cargo xtask verify` can count the skipped tests. In CI, the
/// test fails instead.
pub(crate) fn skip(test: &str, why: &str) {
    assert!(std::env::var_os("CI").is_none(), "{test}: {why}");
    let thread = std::thread::current();
    let name = thread
        .name()
        .filter(|name| name.contains("::"))
        .unwrap_or(test);
    // Write to standard error directly, because the test harness would capture `eprintln!`.
    std::io::stderr()
        .write_all(format!("\nskipped test {name}: {why}\n").as_bytes())
        .unwrap();
}

/// Whether a program is installed. If not, the test is reported as skipped.
pub(crate) fn has_program(test: &str, program: &str) -> bool {
    let is_installed = Command::new(program).arg("-V").output().is_ok();
    if !is_installed {
        skip(test, &format!("{program} is not installed"));
    }
    is_installed
}

/// The filesystems that an image can have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Ext4,
    Xfs,
    /// exFAT, mounted through FUSE.
    Exfat,
}

impl Kind {
    /// Returns the filesystem that `TEST_FILESYSTEM` selects, ext4 by default. `cargo xtask verify --full` also runs
    /// the tests with `TEST_FILESYSTEM=xfs`.
    fn under_test() -> Self {
        if std::env::var_os("TEST_FILESYSTEM").is_some_and(|kind| kind == "xfs") {
            Self::Xfs
        } else {
            Self::Ext4
        }
    }
}

/// Runs a command that has to succeed.
pub(crate) fn run(command: &mut Command) {
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {error}");
}

/// A mounted filesystem, which is unmounted when dropped. It is ext4 or XFS of 64 MiB unless stated otherwise.
pub(crate) struct Filesystem {
    /// The directory with the image and the mount point.
    dir: tempfile::TempDir,
}

impl Filesystem {
    /// Mounts a filesystem of 64 MiB. Returns `None` if this user cannot mount.
    pub(crate) fn new(test: &str) -> Option<Self> {
        Self::sized(test, 64 * MIB)
    }

    /// Like [`Self::new`], with the given size.
    pub(crate) fn sized(test: &str, bytes: u64) -> Option<Self> {
        Self::mounted(test, Kind::under_test(), "loop", bytes)
    }

    pub(crate) fn xfs(test: &str, bytes: u64) -> Option<Self> {
        Self::mounted(test, Kind::Xfs, "loop", bytes)
    }

    /// Mounts exFAT, which ignores case and is not flushed by `syncfs`.
    pub(crate) fn exfat(test: &str) -> Option<Self> {
        has_program(test, "mount.exfat-fuse")
            .then(|| Self::mounted(test, Kind::Exfat, "loop", 256 * MIB))?
    }

    /// Mounts a tmpfs. Returns `None` if this user cannot mount.
    pub(crate) fn tmpfs(test: &str, bytes: u64) -> Option<Self> {
        Self::in_memory(test, "tmpfs", &format!("size={bytes}"))
    }

    /// Mounts a ramfs, which refuses `O_DIRECT`. Returns `None` if this user cannot mount.
    pub(crate) fn ramfs(test: &str) -> Option<Self> {
        Self::in_memory(test, "ramfs", "defaults")
    }

    fn in_memory(test: &str, kind: &str, options: &str) -> Option<Self> {
        if !can_mount(test) {
            return None;
        }
        let filesystem = Self { dir: data_dir() };
        std::fs::create_dir(filesystem.path()).unwrap();
        run(Command::new("mount")
            .args(["-t", kind, "-o", options, "none"])
            .arg(filesystem.path()));
        Some(filesystem)
    }

    /// Mounts a filesystem on which a power cut can be simulated. Returns `None` if this user cannot mount.
    pub(crate) fn with_power(test: &str) -> Option<Self> {
        Self::mounted(test, Kind::under_test(), slow_commit_options(), 64 * MIB)
    }

    fn mounted(test: &str, kind: Kind, options: &str, bytes: u64) -> Option<Self> {
        let (name, mkfs, flags): (_, _, &[_]) = match kind {
            Kind::Ext4 => ("ext4", "mkfs.ext4", &["-q", "-m", "0"]),
            // A size below 300 MiB needs `--unsupported`.
            Kind::Xfs => ("xfs", "mkfs.xfs", &["-q", "--unsupported"]),
            Kind::Exfat => ("exfat-fuse", "mkfs.exfat", &[]),
        };
        if !can_mount(test) || !has_program(test, mkfs) {
            return None;
        }
        let filesystem = Self { dir: data_dir() };
        let image = filesystem.image();
        let file = std::fs::File::create(&image).unwrap();
        file.set_len(bytes).unwrap();
        std::fs::create_dir(filesystem.path()).unwrap();
        run(Command::new(mkfs).args(flags).arg(&image));
        filesystem.mount(name, options);
        Some(filesystem)
    }

    fn mount(&self, kind: &str, options: &str) {
        run(Command::new("mount")
            .args(["-t", kind, "-o", options])
            .args([self.image(), self.path()]));
    }

    fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }

    /// The path for a node's data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.path().join("data")
    }

    pub(crate) fn remount(&self, option: &str) {
        let option = format!("remount,{option}");
        run(Command::new("mount").args(["-o", &option]).arg(self.path()));
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }

    /// Fills the filesystem until `left` bytes are free.
    pub(crate) fn fill_but(&self, left: u64) {
        let file = std::fs::File::create(self.ballast()).unwrap();
        assert!(self.space().0 >= left, "the volume is already fuller");
        let flags = rustix::fs::FallocateFlags::empty();
        let mut taken = 0;
        // A running node uses space too, so the free space is measured again after each small step.
        while let excess @ 1.. = self.space().0.saturating_sub(left) {
            let step = excess.min(MIB);
            rustix::fs::fallocate(&file, flags, taken, step).unwrap();
            taken += step;
        }
    }

    /// Takes every byte that is free now, as another program would.
    pub(crate) fn fill_completely(&self) {
        let mut options = std::fs::File::options();
        let file = options.create(true).append(true).open(self.ballast());
        let mut file = file.unwrap();
        for bytes in [1 << 20, 1 << 10] {
            let block = vec![1; bytes];
            while file.write_all(&block).is_ok() {}
        }
    }

    /// Returns the free and the total bytes.
    pub(crate) fn space(&self) -> (u64, u64) {
        let space = rustix::fs::statvfs(self.path()).unwrap();
        let block = space.f_frsize;
        (space.f_bavail * block, space.f_blocks * block)
    }

    pub(crate) fn free(&self) {
        std::fs::remove_file(self.ballast()).unwrap();
    }

    /// Copies the image as a power cut would leave it now, with synced data only. All processes that write to the
    /// filesystem must be paused.
    pub(crate) fn copy(&self) {
        std::fs::write(self.unsynced(), "in memory alone").unwrap();
        run(Command::new("cp")
            .arg("--sparse=always")
            .args([self.image(), self.image().with_extension("copy")]));
    }

    /// Remounts the filesystem from the image that [`Self::copy`] saved. No process may have a file open on it.
    pub(crate) fn restore_copy(&self) {
        run(Command::new("umount").arg(self.path()));
        std::fs::rename(self.image().with_extension("copy"), self.image()).unwrap();
        self.mount("auto", slow_commit_options());
        let kept = std::fs::read(self.unsynced()).unwrap_or_default();
        assert!(kept.is_empty(), "a power cut without a loss proves nothing");
    }

    /// The path of a file that is never synced, so that a power cut must lose its contents.
    fn unsynced(&self) -> PathBuf {
        self.path().join("unsynced")
    }

    /// Makes writes and syncs hang until the returned guard is dropped.
    pub(crate) fn freeze(&self) -> Frozen {
        run(Command::new("fsfreeze").arg("-f").arg(self.path()));
        Frozen(self.path())
    }
}

impl Drop for Filesystem {
    fn drop(&mut self) {
        // The unmount is lazy, because a node that a failed test left behind may still use the filesystem.
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

/// A guard that thaws a frozen filesystem when dropped.
pub(crate) struct Frozen(PathBuf);

impl Drop for Frozen {
    fn drop(&mut self) {
        // Until the thaw, a process that hangs in a write cannot even be killed.
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.0).status();
    }
}
