//! The I/O layer: a node gets all its files, sockets, clocks, random numbers and tasks from this crate.
//!
//! There are two implementations. The real one uses rustix and tokio. With the feature `sim`, sockets and time come
//! from turmoil and the disk is an in-memory [`fs::Disk`], so a whole cluster runs in one thread and a seed reproduces
//! the run. The crates above this one never check which implementation they use. Out of scope: any knowledge of Kafka,
//! logs or metadata.

pub mod allocator;
pub mod env;
mod fatal_signal;
pub mod fs;
mod machine;
#[cfg(target_os = "macos")]
mod macos;
pub mod net;
pub mod panic;
mod process;
mod resolver;
pub mod store;
pub mod sync;
pub mod task;
pub mod text;
pub mod thread;
mod waits;

pub use env::{Clock, Env, Exit, ExitCode, MOVE_ASIDE, Rng, WallReference};
pub use fatal_signal::log_fatal_signals;
pub use machine::{
    host_name, is_device_error, is_out_of_space, is_too_many_open_files, is_world_readable,
    memory_bytes, open_files_max, page_bytes, processors, read_small_file, system_open_files_max,
    too_many_open_files,
};
pub use process::ProcessUsage;
pub use resolver::use_built_in_name_services;
pub use waits::{Wait, WaitCause, Waits};
