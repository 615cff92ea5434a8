//! Process settings that a node and the long-running commands share: limits, the allocator, signals.

use chronik_io::ExitCode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::Failure;

/// Raises the soft limit of open files, often only 1,024, to the hard one.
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

/// Has glibc keep up to 8 MiB of free memory in a heap. At first it hands back all above 128 KiB, and the
/// requests of the next journal window fault it in again. Its limits follow the largest block that
/// was freed (mallopt(3)); setting them would keep them from following larger ones.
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
