//! `chaos`: one chaos run, reported like a test. `cargo xtask chaos` builds and calls it.
//!
//! Exits with 0 if the run is clean, else with 1.

use std::process::ExitCode;

use chronik_accept::chaos::{self, Options};
use clap::Parser;

fn main() -> ExitCode {
    match chaos::run(Options::parse()) {
        Ok(summary) => {
            println!("{summary}\ntest chaos ... ok\ntest result: ok. 1 passed; 0 failed");
            ExitCode::SUCCESS
        }
        Err(report) => {
            println!("{report}\ntest chaos ... FAILED\ntest result: FAILED. 0 passed; 1 failed");
            ExitCode::FAILURE
        }
    }
}
