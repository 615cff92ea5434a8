//! Process settings that a node and the long-running commands share: resource limits, the allocator and signals.

use chronik_io::ExitCode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::Failure;

/// Raises the soft limit on open files, which is often only 1,024, to the hard limit.
pub fn raise_open_files() -> std::io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit
        .maximum
        .into_iter()
        .chain(chronik_io::system_open_files_max())
        .min();
    if limit.current.unwrap_or(u64::MAX) >= wanted.unwrap_or(u64::MAX) {
        return Ok(());
    }
    let raised = Rlimit {
        current: wanted,
        maximum: limit.maximum,
    };
    Ok(setrlimit(Resource::Nofile, raised)?)
}

/// Makes glibc keep up to 8 MiB of free memory in a heap. By default, glibc returns all free memory above 128 KiB to
/// the kernel, so the requests of the next group commit cause page faults to get it back. glibc raises its thresholds
/// to fit the largest block freed so far (mallopt(3)), so this function allocates and frees one large block. It does
/// not set the thresholds directly, because they would then stop adapting to larger blocks.
pub fn keep_free_memory() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 << 20)));
}

/// Installs a handler for the signal.
pub fn signals(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|e| {
        Failure::new(
            ExitCode::Failure,
            format!("cannot install the signal handlers: {e}"),
        )
    })
}
