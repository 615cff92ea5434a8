//! The `chronik` binary: `chronik start` runs a node, the other commands are its tools.

mod apply;
mod cli;
mod console;
mod logging;
mod manual;
mod os;
mod registry;
mod tables;

fn main() -> std::process::ExitCode {
    if cfg!(target_feature = "crt-static") {
        chronik_io::use_built_in_name_services();
    }
    cli::run(std::env::args_os().collect())
}
