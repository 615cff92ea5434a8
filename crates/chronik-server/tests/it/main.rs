//! Integration tests that run whole nodes in this process, on real sockets and a real disk.

mod cluster;
mod log;
