//! The stages of `cargo xtask verify`: what each runs, and which stages it waits for.

use super::{changed, core_tests, messages};
use crate::clients::{self, Broker};
use crate::process::{
    PACKAGES, build_tested, cargo, cargo_in_background, command, in_ci, installed, on_simulator,
    on_tested, output, run_logged,
};
use crate::slow_tests::{self, Tier};
use crate::{accept, chaos, codegen, console, dist, fuzz, lint, platforms, rdkafka, setup, tidy};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// One stage, as a row of a stage table.
pub(super) struct Stage {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// The stages that this stage waits for, if they are selected too. They all come earlier in the table.
    pub(super) after: &'static [&'static str],
    /// Whether the stage runs only with `--full` or `--seeds`, or when `--only` names it.
    pub(super) is_long: bool,
    /// The deadline for each command of the stage.
    pub(super) minutes_max: u64,
    pub(super) run: fn(&Run) -> Result<(), String>,
}

const FMT: Stage = Stage {
    name: "fmt",
    about: "rustfmt has nothing to change",
    after: &[],
    is_long: false,
    minutes_max: 5,
    run: fmt,
};

const TIDY: Stage = Stage {
    name: "tidy",
    about: "the project rules that can be checked automatically",
    after: &[],
    is_long: false,
    minutes_max: 2,
    run: |run| tidy_logged(&run.log),
};

/// The deadline for builds. It is long, because a cold build of the simulator gets the CPU only after the node's build.
pub(super) const BUILD_MINUTES_MAX: u64 = 45;

/// The deadline for the client suites. With `--full` the long client tests run too, and [`clients::ALL_DRIVERS_MAX`]
/// applies instead.
const CLIENTS_MINUTES_MAX: u64 = 20;

/// The stages of `verify`. They are ordered as follows:
/// - Downloads run at the same time as the builds.
/// - No build runs at the same time as the process tests. Those tests use session timeouts of two seconds, and an fsync
///   that queues behind a linker's writes can take longer than that.
/// - The simulation writes little to disk, so it runs alongside the process tests at low priority.
/// - The client suites run next.
/// - The chaos run follows the client suites, because on two cores its clients can starve the controller of another
///   cluster of CPU time.
/// - Timed runs come last, on an otherwise idle machine.
pub(super) const STAGES: &[Stage] = &[
    Stage {
        name: "setup",
        about: "dependencies of the build and of the client suites",
        after: &[],
        is_long: false,
        minutes_max: 15,
        run: |run| {
            if run.is_full {
                setup::run(&run.log, setup::Scope::Full, in_ci())
            } else {
                setup::run(&run.log, setup::Scope::Gate, false)
            }
        },
    },
    FMT,
    TIDY,
    Stage {
        name: "codegen",
        about: "the generated protocol code is up to date",
        after: &[],
        is_long: false,
        minutes_max: 2,
        run: |run| run.note(codegen::run(true)),
    },
    Stage {
        name: "lint",
        about: "ruff and go vet on newer files; Biome, tsc and current assets for the console; the packages for tests",
        after: &["setup"],
        is_long: false,
        minutes_max: 5,
        run: lint,
    },
    Stage {
        name: "deny",
        about: "licences, bans and sources of the dependencies",
        after: &["setup"],
        is_long: false,
        minutes_max: 5,
        run: deny,
    },
    Stage {
        name: "build",
        about: "the node and its tests compile, and `cargo b` and `cargo t` share that build",
        after: &[],
        is_long: false,
        minutes_max: BUILD_MINUTES_MAX,
        run: build,
    },
    Stage {
        name: "simbuild",
        about: "the simulator and its tests compile, and `cargo xtask sim` shares that build",
        after: &[],
        is_long: false,
        minutes_max: BUILD_MINUTES_MAX,
        run: simbuild,
    },
    Stage {
        name: "test",
        about: "unit, property, vector and process tests, except the slow ones",
        after: &["setup", "build", "simbuild"],
        is_long: false,
        minutes_max: 35,
        run: test,
    },
    Stage {
        name: "cluster",
        about: "third-party clients against three nodes",
        after: &["setup", "build", "test"],
        is_long: false,
        minutes_max: CLIENTS_MINUTES_MAX,
        run: |run| clients(run, true, Tier::Gate),
    },
    Stage {
        name: "clients",
        about: "the client tests that need a single node; with --full, all of them",
        after: &["setup", "build", "test"],
        is_long: false,
        minutes_max: CLIENTS_MINUTES_MAX,
        run: |run| {
            clients(
                run,
                false,
                if run.is_full { Tier::Both } else { Tier::Gate },
            )
        },
    },
    Stage {
        name: "crash",
        about: "no acknowledged record is lost by kill -9 or a power cut",
        after: &["setup", "build", "test", "cluster", "clients"],
        is_long: false,
        minutes_max: 10,
        run: |run| accept::run_untimed(&run.log, run.deadline),
    },
    Stage {
        name: "chaos",
        about: "third-party clients under faults: a minute; with --full, 30 minutes",
        after: &["setup", "build", "test", "cluster", "clients"],
        is_long: false,
        minutes_max: 45,
        run: chaos,
    },
    Stage {
        name: "sim",
        about: "simulation tests",
        after: &["build", "simbuild"],
        is_long: false,
        // The deadline is long, because the stage gets only the CPU time that all other stages leave.
        minutes_max: 45,
        run: sim,
    },
    Stage {
        name: "clippy",
        about: "no warning in any target",
        after: &["build", "simbuild"],
        is_long: false,
        minutes_max: 25,
        run: clippy,
    },
    Stage {
        name: "slow",
        about: "the end-to-end and client tests of tests/slow-tests.txt",
        after: &[
            "setup", "build", "test", "cluster", "clients", "crash", "chaos",
        ],
        is_long: true,
        minutes_max: 35,
        run: slow,
    },
    Stage {
        name: "doc",
        about: "rustdoc without a warning",
        after: &["build", "clippy"],
        is_long: true,
        minutes_max: 25,
        run: doc,
    },
    Stage {
        name: "soakbuild",
        about: "the optimised simulator of the long runs compiles",
        after: &["build", "simbuild", "test", "cluster", "clients", "sim"],
        is_long: true,
        minutes_max: BUILD_MINUTES_MAX,
        run: |run| run.cargo(on_optimised_simulator("build")),
    },
    Stage {
        name: "seeds",
        about: "further seeds of every simulation scenario",
        after: &["soakbuild"],
        is_long: true,
        // The deadline is long, because the stage runs at the lowest priority, in parallel with the chaos runs.
        minutes_max: 180,
        run: |run| soak(run, &["--seeds", "31..130"]),
    },
    Stage {
        name: "variants",
        about: "the simulation finds each deliberately broken variant",
        after: &["soakbuild", "seeds"],
        is_long: true,
        minutes_max: 60,
        run: |run| soak(run, &["variants"]),
    },
    Stage {
        name: "transactions",
        about: "exactly once under faults: three client libraries, Kafka Streams and Connect",
        after: &[
            "setup", "build", "test", "cluster", "clients", "crash", "chaos", "slow",
        ],
        is_long: true,
        minutes_max: 35,
        run: |run| with_clients(run, || chaos::run_transactions(&run.log, run.deadline)),
    },
    Stage {
        name: "console",
        about: "the console in headless Chromium, against three nodes",
        after: &[
            "setup", "lint", "build", "test", "cluster", "clients", "crash", "chaos", "slow",
        ],
        is_long: true,
        minutes_max: 20,
        run: browser,
    },
    Stage {
        name: "accept",
        about: "the acceptance runs with small counts",
        after: &[
            "setup",
            "build",
            "test",
            "cluster",
            "clients",
            "crash",
            "chaos",
            "sim",
            "clippy",
            "doc",
            "variants",
            "transactions",
            "console",
        ],
        is_long: true,
        // The deadline is long, because five of the ten parts of `compare` already take nine minutes on two slow
        // cores.
        minutes_max: 40,
        run: |run| accept::run_short(&run.log, run.deadline),
    },
    Stage {
        name: "upgrade",
        about: "a rolling upgrade of three nodes from the last release, under load",
        after: &[
            "setup",
            "build",
            "test",
            "cluster",
            "clients",
            "crash",
            "chaos",
            "sim",
            "clippy",
            "doc",
            "variants",
            "transactions",
            "console",
            "accept",
        ],
        is_long: true,
        minutes_max: 30,
        run: |run| accept::run_upgrade(&run.log, run.deadline),
    },
    Stage {
        name: "dist",
        about: "the packages on Podman, systemd and a kubelet; alert rules; `cargo install`",
        after: &[
            "setup", "build", "test", "cluster", "clients", "crash", "chaos", "sim", "clippy",
            "doc", "variants", "accept", "upgrade",
        ],
        is_long: true,
        minutes_max: 75,
        run: |run| dist::run_stage(&run.log, run.deadline),
    },
    Stage {
        name: "fuzz",
        about: "the fuzz targets compile, and each runs for a few seconds",
        after: &["dist"],
        is_long: true,
        minutes_max: 20,
        run: |run| fuzz::run_stage(&run.log, run.deadline),
    },
    Stage {
        name: "measure",
        about: "the scripts in tests/measure work, with small counts",
        // The scripts need MinIO, which the client tests install.
        after: &["setup", "build", "cluster", "clients", "fuzz"],
        is_long: true,
        minutes_max: 5,
        run: measure,
    },
    Stage {
        name: "xfs",
        about: "the tests of power cuts, full disks and truncation on XFS",
        after: &["setup", "build", "test", "fuzz", "measure"],
        is_long: true,
        minutes_max: 20,
        run: xfs,
    },
    Stage {
        name: "matrix",
        about: "the simulation damages every kind of file in every way, and makes an operator's mistakes",
        after: &["soakbuild", "variants", "xfs"],
        is_long: true,
        minutes_max: 60,
        run: |run| soak(run, &["matrix"]).and_then(|()| soak(run, &["all-mistakes"])),
    },
    Stage {
        name: "macos",
        about: "the binary type-checks for macOS",
        after: &["setup", "matrix"],
        is_long: true,
        minutes_max: BUILD_MINUTES_MAX,
        run: |run| on_platform(run, platforms::check_macos),
    },
    Stage {
        name: "arm64",
        about: "built with the oldest supported Rust and emulated, a node opens the stored samples, produces, \
                restarts and consumes",
        after: &["setup", "build", "matrix", "macos"],
        is_long: true,
        minutes_max: BUILD_MINUTES_MAX,
        run: |run| on_platform(run, platforms::test_arm64),
    },
    Stage {
        name: "outages",
        about: "real clients while one node has a faulty network or disk, with and without TLS",
        after: &["setup", "build", "matrix", "macos", "arm64"],
        is_long: true,
        minutes_max: 70,
        run: |run| with_clients(run, || chaos::run_outages(&run.log, run.deadline)),
    },
];

/// The stages of `--quick`.
pub(super) const QUICK: &[Stage] = &[
    FMT,
    TIDY,
    Stage {
        name: "test",
        about: "the tests of the changed crates",
        after: &[],
        is_long: false,
        minutes_max: BUILD_MINUTES_MAX,
        run: changed::test,
    },
    Stage {
        name: "clippy",
        about: "no warning in the changed crates",
        after: &["test"],
        is_long: false,
        minutes_max: BUILD_MINUTES_MAX,
        run: changed::clippy,
    },
    Stage {
        name: "seeds",
        about: "two seeds of every simulation scenario",
        after: &[],
        is_long: true,
        minutes_max: BUILD_MINUTES_MAX,
        run: |run| {
            let mut simulator = on_simulator(cargo_in_background(["run"]));
            simulator.args(["--", "--seeds", "1..2"]);
            run.cargo(simulator)
        },
    },
];

/// The log, the deadline and the options of a running stage.
pub(super) struct Run {
    pub(super) log: PathBuf,
    pub(super) deadline: Duration,
    pub(super) against_kafka: bool,
    pub(super) is_full: bool,
    /// Whether to leave out the tests of `cargo xtask test`.
    pub(super) skips_core_tests: bool,
    /// The commit that `--quick` compares with.
    pub(super) since: Option<String>,
}

impl Run {
    pub(super) fn cargo(&self, mut command: Command) -> Result<(), String> {
        run_logged(&mut command, &self.log, self.deadline)
    }

    /// Handles the result of a stage that runs inside this process: an error is written to the log, as for any other
    /// stage.
    fn note(&self, result: Result<(), String>) -> Result<(), String> {
        if let Err(reason) = &result {
            append(&self.log, reason)?;
        }
        result.map_err(|reason| reason.lines().next().unwrap_or_default().to_owned())
    }
}

pub(super) fn append(log: &Path, text: &str) -> Result<(), String> {
    let mut file = crate::process::open_log(log)?;
    writeln!(file, "{text}").map_err(|e| format!("cannot write {}: {e}", log.display()))
}

fn fmt(run: &Run) -> Result<(), String> {
    let check = ["--", "--check", "--color", "never"];
    let mut ours = cargo(["fmt", "--all"]);
    let mut rdkafka = cargo(["fmt", "--manifest-path", rdkafka::MANIFEST]);
    ours.args(check);
    rdkafka.args(check);
    all([run.cargo(ours), run.cargo(rdkafka)])
}

fn build(run: &Run) -> Result<(), String> {
    let binary = || cargo(["b"]);
    let tests = || cargo(["t", "--no-run"]);
    let node = messages::build_shared(run, build_tested, &[&binary, &tests]);
    all([node, run.cargo(rdkafka_build()?)])
}

fn simbuild(run: &Run) -> Result<(), String> {
    let simulator = || on_simulator(cargo_in_background(["build"]));
    messages::build_shared(run, || sim_tests("--no-run"), &[&simulator])
}

/// Returns a cargo command for the tests of the program in `tests/clients/rdkafka`.
fn rdkafka_tests(mode: &str) -> Result<Command, String> {
    let mut command = rdkafka::cargo_without_c("test")?;
    command.arg(mode);
    Ok(command)
}

fn rdkafka_build() -> Result<Command, String> {
    rdkafka_tests("--no-run")
}

/// Returns a cargo command that can compile while the tests run. Cargo locks the folder that it builds in, so the
/// command uses the simulator's profile, which has a different folder from the tests.
fn beside_tests(subcommand: &str, packages: &[&str]) -> Command {
    let mut command = cargo_in_background([subcommand, "--locked", "--profile", "sim"]);
    command.args(packages);
    command
}

pub(super) fn sim_tests(mode: &str) -> Command {
    on_simulator(cargo_in_background(["test", mode]))
}

pub(super) fn sim(run: &Run) -> Result<(), String> {
    let mut test = sim_tests("--no-fail-fast");
    test.envs(run.is_full.then_some(("SIM_ALL_SEEDS", "1")));
    run.cargo(test)
}

fn on_optimised_simulator(subcommand: &str) -> Command {
    cargo_in_background([
        subcommand,
        "--locked",
        "--profile=soak",
        "--package=chronik-sim",
        "--features=sim",
    ])
}

fn soak(run: &Run, args: &[&str]) -> Result<(), String> {
    let mut simulator = on_optimised_simulator("run");
    simulator.arg("--").args(args);
    run.cargo(simulator)
}

/// Fails on any clippy or compiler warning. The builds have already run clippy on most code. Only the code that the
/// `sim` feature adds to other crates needs a separate clippy run.
fn clippy(run: &Run) -> Result<(), String> {
    let mut featured = beside_tests("clippy", &["-p", "chronik-io", "-p", "chronik-variants"]);
    featured.args(["--features=sim", "--all-targets", "--", "-D", "warnings"]);
    all([
        messages::forbid_warnings(run, || Ok(build_tested())),
        messages::forbid_warnings(run, || Ok(sim_tests("--no-run"))),
        messages::forbid_warnings(run, rdkafka_build),
        run.cargo(featured),
    ])
}

fn lint(run: &Run) -> Result<(), String> {
    let skip = |linter: &str| {
        if in_ci() {
            Err(format!("{linter} is not installed"))
        } else {
            append(
                &run.log,
                &format!("skipped suite {linter}: it is not installed"),
            )
        }
    };
    let python = match lint::files(".py") {
        files if files.is_empty() => Ok(()),
        files => match setup::tool("ruff") {
            Some(ruff) => run.cargo(lint::ruff(&ruff, &files)),
            None => skip("ruff"),
        },
    };
    // `franzregistry` is vetted only with `--full`, because `go vet` compiles a program's libraries and a plain
    // `verify` has no other use for them.
    let mut go = lint::files(".go");
    go.retain(|file| run.is_full || !file.contains("/franzregistry/"));
    let go = match go {
        files if files.is_empty() => Ok(()),
        files if installed("go") => lint::go_vet(&files, &run.log),
        _ => skip("go vet"),
    };
    let pages = if installed("npm") {
        console::prepare(&run.log).and_then(|()| {
            all(std::iter::once(console::check())
                .chain(console::check_npm_package())
                .map(|check| run.cargo(check)))
        })
    } else {
        skip("npm")
    };
    let types = match setup::tool("mypy").zip(setup::clients_python()) {
        Some((mypy, python)) => run.cargo(lint::mypy(&mypy, &python)),
        None => skip("mypy"),
    };
    all([python, types, go, pages])
}

fn browser(run: &Run) -> Result<(), String> {
    match ["npm", "chromium"]
        .into_iter()
        .find(|name| !installed(name))
    {
        None => console::prepare(&run.log).and_then(|()| run.cargo(console::browser_tests())),
        Some(program) if in_ci() => Err(format!("{program} is not installed")),
        Some(program) => append(
            &run.log,
            &format!("skipped suite console: {program} is not installed"),
        ),
    }
}

/// Sets up a test command. Property tests get a fixed seed, so that a failure is caused by the change and not by a new
/// random case. A manual `cargo t` draws new cases.
pub(super) fn for_tests(mut command: Command) -> Command {
    command.env("PROPTEST_RNG_SEED", "1");
    if std::env::var_os("RUST_TEST_THREADS").is_none() {
        // The tests get one more thread than there are cores, because the process tests spend most of their time
        // waiting.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        command.env("RUST_TEST_THREADS", (cores + 1).to_string());
    }
    command
}

fn test(run: &Run) -> Result<(), String> {
    let mut tests = for_tests(on_tested(["test", "--no-fail-fast"]));
    tests.args(["--", "--exact"]);
    let mut skipped: Vec<_> = slow_tests::end_to_end().map(str::to_owned).collect();
    if run.skips_core_tests {
        skipped.extend(core_tests::names()?);
    }
    tests.args(skipped.iter().map(|name| format!("--skip={name}")));
    all([
        end_to_end_tests().and_then(|listing| slow_tests::check_names(&listing)),
        run.cargo(tests),
        rdkafka_tests("--no-fail-fast").and_then(|test| run.cargo(test)),
    ])
}

/// What the binary of the end-to-end tests prints for `--list`.
pub(super) fn end_to_end_tests() -> Result<String, String> {
    output(&mut cargo(["t", "--locked", "--test=e2e", "--", "--list"]))
}

fn slow(run: &Run) -> Result<(), String> {
    let mut tests = for_tests(cargo(["t", "--locked", "--test=e2e", "--", "--exact"]));
    tests.args(slow_tests::end_to_end());
    all([
        run.cargo(tests),
        clients(run, true, Tier::Slow),
        // With `--full`, the `clients` stage already runs the slow single-node tests.
        if run.is_full {
            Ok(())
        } else {
            clients(run, false, Tier::Slow)
        },
    ])
}

fn on_platform(run: &Run, check: fn(&Path, Duration) -> Result<(), String>) -> Result<(), String> {
    match platforms::missing() {
        None => check(&run.log, run.deadline),
        Some(program) if in_ci() => Err(format!("{program} is not installed")),
        Some(program) => append(
            &run.log,
            &format!("skipped suite platforms: {program} is not installed"),
        ),
    }
}

fn measure(run: &Run) -> Result<(), String> {
    const SCRIPTS: [(&str, &[&str]); 13] = [
        ("backup", &[]),
        ("container", &["connections=20", "paused=5"]),
        ("groups", &[]),
        ("grown", &[]),
        ("http_events", &[]),
        ("jobs", &[]),
        ("migration", &["catch-up", "lag"]),
        ("replication", &[]),
        ("restore", &[]),
        ("tables", &["backfill"]),
        ("tiering", &[]),
        ("volume", &[]),
        ("width", &[]),
    ];
    rdkafka::build(&run.log)?;
    let target = crate::process::target();
    all(SCRIPTS.map(|(script, parts)| {
        let needed = match script {
            "container" => Some("/sys/fs/cgroup/memory"),
            "replication" => Some("/dev/net/tun"),
            "volume" => Some("/usr/include/fuse3"),
            _ => None,
        };
        if let Some(path) = needed.filter(|path| !Path::new(path).exists()) {
            return append(
                &run.log,
                &format!("skipped suite measure: {script}.py needs {path}"),
            );
        }
        let mut python = command(target.join("clients/venv/bin/python"));
        python
            .arg(format!("tests/measure/{script}.py"))
            .arg(target.join("debug/chronik"))
            .args(parts);
        run_logged(python.env("MEASURE_BRIEFLY", "1"), &run.log, run.deadline)
    }))
}

/// Mounts an XFS image, and runs the tests that depend on the filesystem. Their temporary directories are on that
/// image, and the volumes that they create also use XFS.
fn xfs(run: &Run) -> Result<(), String> {
    const TESTS: [&str; 10] = [
        "disk::",
        "disks::",
        "_volumes::",
        "power::",
        "rot::",
        "journal_dir::",
        "zero_copy::",
        "region::",
        "restart::",
        "conformance::",
    ];
    let image = crate::process::target().join("xfs.img");
    let dir = crate::process::target().join("tmp");
    let tool = |program: &str, flags: &[&str], paths: &[&std::path::Path]| {
        let mut command = crate::process::command(program);
        crate::process::run_logged(command.args(flags).args(paths), &run.log, run.deadline)
    };
    crate::process::create_dir(&dir)?;
    tool("truncate", &["-s", "16G"], &[&image])?;
    tool("mkfs.xfs", &["-qf"], &[&image])?;
    tool("mount", &["-o", "loop"], &[&image, &dir])?;
    let mut tests = for_tests(on_tested(["test", "--no-fail-fast", "--tests"]));
    tests
        .arg("--")
        .args(TESTS)
        .env("TEST_FILESYSTEM", "xfs")
        .env("TMPDIR", &dir);
    all([
        run.cargo(tests),
        tool("umount", &["-l"], &[&dir]),
        tool("rm", &[], &[&image]),
    ])
}

fn clients(run: &Run, cluster: bool, tier: Tier) -> Result<(), String> {
    let options = clients::Options {
        broker: Broker::started(run.against_kafka, cluster),
        only: Vec::new(),
        record: false,
        // Without `--full`, the single-node run leaves out the tests that have just run against three nodes.
        single_node_only: !cluster && !run.is_full,
        is_short: !run.is_full,
        tier,
        deadline: if run.is_full {
            clients::ALL_DRIVERS_MAX
        } else {
            run.deadline
        },
    };
    clients::run(&options, &run.log)
}

fn chaos(run: &Run) -> Result<(), String> {
    with_clients(run, || {
        chaos::run_stage(run.is_full, &run.log, run.deadline)
    })
}

/// Runs a chaos stage. Outside CI, logs it as skipped if its clients are missing.
fn with_clients(run: &Run, stage: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    match chaos::clients() {
        Err(missing) if !in_ci() => append(&run.log, &format!("skipped suite chaos: {missing}")),
        _ => stage(),
    }
}

fn doc(run: &Run) -> Result<(), String> {
    let mut doc = beside_tests("doc", &PACKAGES);
    doc.args(["--no-deps", "--document-private-items", "--keep-going"]);
    doc.env("RUSTDOCFLAGS", "-D warnings");
    run.cargo(doc)
}

fn deny(run: &Run) -> Result<(), String> {
    match setup::tool("cargo-deny") {
        Some(program) => {
            let mut check = command(program);
            check.args([
                "--offline",
                "--locked",
                "check",
                "licenses",
                "bans",
                "sources",
            ]);
            run.cargo(check)
        }
        None if in_ci() => Err("cargo-deny is not installed".to_owned()),
        None => append(&run.log, "skipped suite deny: cargo-deny is not installed"),
    }
}

fn tidy_logged(log: &Path) -> Result<(), String> {
    let report = tidy::check();
    append(log, &report.to_string())?;
    report.verdict()
}

/// Combines results into one that reports all failures, not only the first.
pub(super) fn all(results: impl IntoIterator<Item = Result<(), String>>) -> Result<(), String> {
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n"))
    }
}
