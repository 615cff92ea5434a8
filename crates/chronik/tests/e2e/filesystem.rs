//! A small filesystem of a test's own, in a file: it can be full, read-only, stand still, or lose its
//! power.
//!
//! A test is skipped, with its reason, if this user cannot mount.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use crate::node::data_dir;

pub(crate) const MIB: u64 = 1 << 20;

/// Settings with which a node finds room on it, and fills it early.
pub(crate) const SMALL_FILES: &str =
    "\"chronik.journal.file.bytes\" = 2097152\n\"chronik.journal.files.max\" = 4\n";

/// With these options the kernel writes by itself only every ten minutes: what is on the disk was
/// synced.
/// XFS has no such option, and waits 30 seconds.
fn unhurried() -> &'static str {
    if Kind::under_test() == Kind::Xfs {
        "loop"
    } else {
        "loop,commit=600"
    }
}

/// Whether this user is root; if not, the test is skipped.
pub(crate) fn is_root(test: &str, may: &str) -> bool {
    let is_root = rustix::process::getuid().is_root();
    if !is_root {
        skip(test, &format!("only root can {may}"));
    }
    is_root
}

/// Whether this user can mount, which root in an ordinary container cannot; if not, the test is skipped.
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

/// Reports a test that cannot run on this machine, for `cargo xtask verify` to count. In CI that is a failure.
pub(crate) fn skip(test: &str, why: &str) {
    assert!(std::env::var_os("CI").is_none(), "{test}: {why}");
    let thread = std::thread::current();
    let name = thread
        .name()
        .filter(|name| name.contains("::"))
        .unwrap_or(test);
    // The test harness captures `eprintln!`, but not a direct write.
    std::io::stderr()
        .write_all(format!("\nskipped test {name}: {why}\n").as_bytes())
        .unwrap();
}

/// Whether a program is installed; if not, the test is skipped by name.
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
    /// Through FUSE.
    Exfat,
}

impl Kind {
    /// `cargo xtask verify --full` also runs the tests with `TEST_FILESYSTEM=xfs`.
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

/// ext4 or XFS of 64 MiB unless stated otherwise, unmounted when dropped.
pub(crate) struct Filesystem {
    /// Where the image and the mount point are.
    dir: tempfile::TempDir,
}

impl Filesystem {
    /// None where this user may not mount.
    pub(crate) fn new(test: &str) -> Option<Self> {
        Self::sized(test, 64 * MIB)
    }

    /// The same with a size of the caller's.
    pub(crate) fn sized(test: &str, bytes: u64) -> Option<Self> {
        Self::mounted(test, Kind::under_test(), "loop", bytes)
    }

    pub(crate) fn xfs(test: &str, bytes: u64) -> Option<Self> {
        Self::mounted(test, Kind::Xfs, "loop", bytes)
    }

    /// One that ignores case, and that `syncfs` does not reach.
    pub(crate) fn exfat(test: &str) -> Option<Self> {
        has_program(test, "mount.exfat-fuse")
            .then(|| Self::mounted(test, Kind::Exfat, "loop", 256 * MIB))?
    }

    /// A tmpfs; none where this user may not mount.
    pub(crate) fn tmpfs(test: &str, bytes: u64) -> Option<Self> {
        Self::in_memory(test, "tmpfs", &format!("size={bytes}"))
    }

    /// A ramfs, which refuses `O_DIRECT`; none where this user may not mount.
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

    /// One whose power can be cut; none where this user may not mount.
    pub(crate) fn with_power(test: &str) -> Option<Self> {
        Self::mounted(test, Kind::under_test(), unhurried(), 64 * MIB)
    }

    fn mounted(test: &str, kind: Kind, options: &str, bytes: u64) -> Option<Self> {
        let (name, mkfs, flags): (_, _, &[_]) = match kind {
            Kind::Ext4 => ("ext4", "mkfs.ext4", &["-q", "-m", "0"]),
            // A size below 300 MiB needs this flag.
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

    /// For a node's data.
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

    /// Fills it until `left` bytes are free.
    pub(crate) fn fill_but(&self, left: u64) {
        let file = std::fs::File::create(self.ballast()).unwrap();
        assert!(self.space().0 >= left, "the volume is already fuller");
        let (flags, mut taken) = (rustix::fs::FallocateFlags::empty(), 0);
        // A running node takes space too, so each small step measures again.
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

    /// Free bytes, and all bytes.
    pub(crate) fn space(&self) -> (u64, u64) {
        let space = rustix::fs::statvfs(self.path()).unwrap();
        let block = space.f_frsize;
        (space.f_bavail * block, space.f_blocks * block)
    }

    pub(crate) fn free(&self) {
        std::fs::remove_file(self.ballast()).unwrap();
    }

    /// Keeps what a power cut would leave now: what was synced, and not what is in memory alone. All
    /// who write here stand still.
    pub(crate) fn copy(&self) {
        std::fs::write(self.unsynced(), "in memory alone").unwrap();
        run(Command::new("cp")
            .arg("--sparse=always")
            .args([self.image(), self.image().with_extension("copy")]));
    }

    /// Goes on with what [`Self::copy`] has kept. Nobody has a file open here any more.
    pub(crate) fn go_on_from_the_copy(&self) {
        run(Command::new("umount").arg(self.path()));
        std::fs::rename(self.image().with_extension("copy"), self.image()).unwrap();
        self.mount("auto", unhurried());
        let kept = std::fs::read(self.unsynced()).unwrap_or_default();
        assert!(kept.is_empty(), "a power cut without a loss proves nothing");
    }

    /// What nobody syncs.
    fn unsynced(&self) -> PathBuf {
        self.path().join("unsynced")
    }

    /// Writes and syncs hang until what is returned is dropped.
    pub(crate) fn freeze(&self) -> Frozen {
        run(Command::new("fsfreeze").arg("-f").arg(self.path()));
        Frozen(self.path())
    }
}

impl Drop for Filesystem {
    fn drop(&mut self) {
        // Lazily: a node that a failing test leaves behind may still hold it.
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

/// A filesystem that stands still.
pub(crate) struct Frozen(PathBuf);

impl Drop for Frozen {
    fn drop(&mut self) {
        // A process that hangs in a write cannot even be killed before.
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.0).status();
    }
}
