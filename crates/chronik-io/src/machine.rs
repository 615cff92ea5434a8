//! Information about the machine, such as its name and memory size. Out of scope: anything that a simulation needs to
//! vary.

/// The host name, or `localhost` if it is empty.
#[must_use]
pub fn host_name() -> String {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    if name.is_empty() {
        "localhost".to_owned()
    } else {
        name
    }
}

/// Whether the path names a regular file whose mode lets every user read it.
#[must_use]
pub fn is_world_readable(path: &std::path::Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::metadata(path)
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o004 != 0)
}

/// Reads a regular file of up to 64 KiB. Returns `None` for any other file, because reading a pipe would consume it.
#[must_use]
pub fn read_small_file(path: &std::path::Path) -> Option<Vec<u8>> {
    let is_small =
        std::fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() <= 64 << 10);
    is_small.then(|| std::fs::read(path).ok())?
}

/// Bytes of memory that this process may use: the machine's, or its cgroup's limit if that is lower.
#[cfg(target_os = "linux")]
#[must_use]
pub fn memory_bytes() -> Option<u64> {
    // Read `/proc/meminfo` instead of calling `sysinfo`, because the wrapper of `sysinfo` cannot return an error if a
    // sandbox lacks that system call.
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|text| text.trim_end_matches("kB").trim().parse::<u64>().ok());
    let machine = kib.map(|kib| kib.saturating_mul(1024));
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = cgroup_memory_limit(&cgroups, "/sys/fs/cgroup".as_ref());
    limit.into_iter().chain(machine).min()
}

/// Returns the lowest memory limit among the cgroups in `cgroups` (the text of `/proc/self/cgroup`) and their parents.
/// Missing directories are skipped, because in a container the listed path often does not exist: the container's own
/// cgroup is then the root of the mount.
#[cfg(target_os = "linux")]
fn cgroup_memory_limit(cgroups: &str, mount: &std::path::Path) -> Option<u64> {
    let lowest = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = match controllers {
            // Above `memory.high`, the kernel throttles the process instead of killing it.
            "" => (mount.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let levels = std::path::Path::new(path.trim_start_matches('/')).ancestors();
        let dirs = levels.map(|level| root.join(level));
        let paths = dirs.flat_map(|dir| files.iter().map(move |file| dir.join(file)));
        let limits = paths.filter_map(|path| std::fs::read_to_string(path).ok());
        // A cgroup without a limit has `max` in this file, which fails to parse and is skipped.
        limits
            .filter_map(|text| text.trim().parse::<u64>().ok())
            .min()
    };
    cgroups.lines().filter_map(lowest).min()
}

/// The size of main memory in bytes, if the system reports it.
#[cfg(not(target_os = "linux"))]
#[must_use]
pub fn memory_bytes() -> Option<u64> {
    #[cfg(target_os = "macos")]
    return crate::macos::sysctl(c"hw.memsize");
    #[cfg(not(target_os = "macos"))]
    None
}

/// The system's limit on the open files of a process, on systems where the hard limit does not reflect it.
#[must_use]
pub fn system_open_files_max() -> Option<u64> {
    #[cfg(target_os = "macos")]
    return crate::macos::sysctl(c"kern.maxfilesperproc");
    #[cfg(not(target_os = "macos"))]
    None
}

/// The size of a memory page. In a simulation it is 4 KiB on every machine.
#[must_use]
pub fn page_bytes() -> u64 {
    if cfg!(feature = "sim") {
        4096
    } else {
        rustix::param::page_size() as u64
    }
}

/// The number of processors that this process may use, or 1 if the system does not report it.
#[must_use]
pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// How many files this process may have open.
#[must_use]
pub fn open_files_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| {
        usize::try_from(limit).unwrap_or(usize::MAX)
    })
}

/// The error EMFILE (too many open files).
#[must_use]
pub fn too_many_open_files() -> std::io::Error {
    rustix::io::Errno::MFILE.into()
}

/// Whether a file could not be opened because there are too many open already.
#[must_use]
pub fn is_too_many_open_files(error: &std::io::Error) -> bool {
    use rustix::io::Errno;
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

/// Whether the filesystem, or the user's quota on it, is full.
#[must_use]
pub fn is_out_of_space(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull, WriteZero};
    matches!(error.kind(), StorageFull | QuotaExceeded | WriteZero)
}

/// Whether the error is a failure of the device itself: a bad sector or a missing disk (EIO), or a bad checksum or
/// corrupt structure detected by the filesystem (EBADMSG, EUCLEAN).
#[must_use]
pub fn is_device_error(error: &std::io::Error) -> bool {
    use rustix::io::Errno;
    match Errno::from_io_error(error) {
        Some(Errno::IO | Errno::BADMSG) => true,
        #[cfg(target_os = "linux")]
        Some(Errno::UCLEAN) => true,
        _ => false,
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_memory_limit_is_the_lowest_of_the_cgroup_and_its_parents() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pod/app/memory.max", "max\n"),
            ("pod/memory.max", "134217728\n"),
            ("pod/throttled/memory.high", "67108864\n"),
            ("memory/memory.limit_in_bytes", "268435456\n"),
        ] {
            let file = mount.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let limit = |cgroups| cgroup_memory_limit(cgroups, mount.path());
        assert_eq!(limit("0::/pod/app\n"), Some(128 << 20));
        assert_eq!(
            limit("4:memory:/docker/abc\n1:cpu:/pod\n0::/\n"),
            Some(256 << 20)
        );
        assert_eq!(limit("0::/pod/throttled\n"), Some(64 << 20));
        assert_eq!(limit("0::/other\n"), None);
    }
}
