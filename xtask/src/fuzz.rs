//! `cargo xtask fuzz`: builds the targets in `fuzz/` with coverage counters and runs libFuzzer.
//!
//! Stable Rust supports the coverage counters but no sanitizer, which is acceptable because the fuzzed crates contain
//! no `unsafe`. The corpus and the failing inputs stay in `target/fuzz`.

use crate::process::{cargo, command, create_dir, root, run_logged, run_shown_to_end, target};
use clap::builder::PossibleValuesParser;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const TARGETS: [&str; 10] = [
    "frames",
    "requests",
    "batches",
    "sasl",
    "peer",
    "handshake",
    "raft",
    "certificates",
    "schemas",
    "registry",
];

/// The targets that have seed inputs in the repository, each with the folder of its seeds.
const SEEDS: [(&str, &str); 3] = [
    ("certificates", "crates/chronik-tls/tests/data"),
    (
        "schemas",
        "crates/chronik-registry/tests/it/fuzz/seeds/schemas",
    ),
    (
        "registry",
        "crates/chronik-registry/tests/it/fuzz/seeds/registry",
    ),
];

const RUSTFLAGS: &str = "-Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The target to run; by default all, one after the other
    #[arg(value_parser = PossibleValuesParser::new(TARGETS))]
    target: Option<String>,
    /// How long each target runs
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
}

/// The `fuzz` stage of `verify --full`: compiles the targets, and runs each for a few seconds.
pub(crate) fn run_stage(log: &Path, deadline: Duration) -> Result<(), String> {
    let args = Args {
        target: None,
        seconds: 3,
    };
    fuzz(&args, |command| run_logged(command, log, deadline))
}

pub(crate) fn run(args: &Args) -> Result<(), String> {
    fuzz(args, run_shown_to_end)
}

fn fuzz(args: &Args, run: impl Fn(&mut Command) -> Result<(), String>) -> Result<(), String> {
    let folder = target().join("fuzz");
    let host = host()?;
    // `--target` is explicit, because cargo then does not apply `RUSTFLAGS` to the build scripts.
    let mut build = cargo(["build", "--locked", "--manifest-path=fuzz/Cargo.toml"]);
    build.args(["--target", &host, "--target-dir"]).arg(&folder);
    build.args(args.target.iter().map(|only| format!("--bin={only}")));
    run(build.env("RUSTFLAGS", RUSTFLAGS))?;
    let is_chosen = |name: &&str| args.target.as_deref().is_none_or(|only| only == *name);
    for name in TARGETS.into_iter().filter(is_chosen) {
        let corpus = folder.join("corpus").join(name);
        create_dir(&corpus)?;
        let program = folder.join(&host).join("debug").join(name);
        let mut fuzzer = command(&program);
        fuzzer
            .arg(format!("-max_total_time={}", args.seconds))
            .arg(format!("-artifact_prefix={}/{name}-", folder.display()))
            .args([
                "-timeout=20",
                "-len_control=0",
                "-verbosity=0",
                "-print_funcs=0",
                "-print_final_stats=1",
            ])
            .arg(corpus);
        if let Some((_, seeds)) = SEEDS.into_iter().find(|(target, _)| *target == name) {
            // libFuzzer writes only to the first folder, so the seeds stay unchanged.
            fuzzer.arg(root().join(seeds));
        }
        println!("fuzzing {name} for {} s", args.seconds);
        run(&mut fuzzer).map_err(|why| {
            let program = program.display();
            format!("{why}\nto repeat it, run {program} with the input file named above")
        })?;
    }
    Ok(())
}

/// The target triple of this machine.
fn host() -> Result<String, String> {
    let output = command("rustc").args(["--print", "host-tuple"]).output();
    let output = output.map_err(|error| format!("cannot run rustc: {error}"))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
