//! The built binary as a process: started, asked over sockets, killed.

mod acls;
mod addresses;
mod answers;
mod bad_input;
mod bench;
mod cluster;
mod compact;
mod config;
mod configs;
mod containers;
mod disk;
mod every_version;
mod filesystem;
mod groups;
mod idempotence;
mod input;
mod interfaces;
mod journal_dir;
mod kill;
mod large_requests;
mod node;
mod quotas;
mod readme;
mod retention;
mod sample;
mod sasl;
mod secured_commands;
mod small_volumes;
mod stalls;
mod stop;
mod tls;
mod traffic;
mod verify;
mod wire;
#[cfg(target_os = "linux")]
mod zero_copy;
