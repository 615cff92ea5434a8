//! Acceptance runs: the targets that a node must reach, measured from outside on the built binary.
//!
//! Each part is a function from a [`Setup`] and a [`Size`] to an [`Outcome`], whose rows list measurements next to
//! their targets. The long form uses the full counts and the targets stated on the results page. The short form runs
//! the same code in seconds, for `cargo xtask verify --full`, and fails on a time only if it exceeds [`SLACK`] times
//! its target. The checks of a history are never relaxed.
//!
//! A part starts its own nodes in its own directories, talks to them over sockets and reads the kernel's statistics
//! about them. Out of scope: no server code is linked in, and nothing here depends on how a node implements its
//! guarantees.

mod bench;
mod capped_volume;
pub mod chaos;
mod check;
mod cli;
mod cluster;
mod committed;
mod disk;
mod failure;
mod final_check;
mod image;
mod kafka;
mod latencies;
mod librdkafka;
mod load;
mod machine;
mod outcome;
mod page_cache;
mod parts;
mod process;
mod report;
mod requests;
mod setup;
mod tools;

pub use failure::Failure;
pub use machine::Machine;
pub use outcome::{Outcome, Row, Verdict};
pub use parts::{Part, RUNS, Run};
pub use report::{Finished, page};
pub use setup::{SLACK, Setup, Size};
