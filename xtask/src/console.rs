//! `cargo xtask console`: builds, checks and tests the console's pages, with the tools that the console's lock file
//! pins. The built pages are committed, so `cargo build` does not need these tools. The tools run in a copy of the
//! sources below `target/`.

use crate::accept::release_or;
use crate::foreign::{copy, same};
use crate::process::{
    built, cargo, command, create_dir, installed, root, run_logged, run_shown_to_end, target,
};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const FOLDERS: [&str; 3] = ["src", "test", "dist"];
const FILES: [&str; 6] = [
    ".npmrc",
    "biome.json",
    "build.mjs",
    "package.json",
    "package-lock.json",
    "tsconfig.json",
];
const INSTALL_MAX: Duration = Duration::from_secs(600);

#[derive(clap::Subcommand)]
pub(crate) enum Console {
    /// Format the pages' source, and build the assets that the binary embeds
    Build,
    /// Run Biome and the type checker, and check that the built assets are current
    Check,
    /// Run the browser tests in headless Chromium, against three nodes
    Test {
        /// Write a screenshot of every page, light and dark, to target/screenshots
        #[arg(long)]
        screenshots: bool,
    },
    /// Measure the cost of a live tail, and the pages of a cluster with 5,000 topics
    Measure {
        /// Measure this binary instead of building the release binary
        #[arg(long, value_name = "PATH")]
        binary: Option<PathBuf>,
    },
}

pub(crate) fn run(what: &Console) -> Result<(), String> {
    prepare(&target().join("verify/console-install.log"))?;
    match what {
        Console::Build => {
            run_shown_to_end(&mut script("fix"))?;
            copy_sources(&work_dir(), &sources())
        }
        Console::Check => run_shown_to_end(&mut check()),
        Console::Test { screenshots } => {
            run_shown_to_end(&mut cargo(["b"]))?;
            let mut test = browser_tests();
            if *screenshots {
                test.env("CONSOLE_SCREENSHOTS", target().join("screenshots"));
            }
            run_shown_to_end(&mut test)
        }
        Console::Measure { binary } => {
            let binary = release_or(binary.as_deref())?;
            run_shown_to_end(&mut on_nodes("measure", &binary))
        }
    }
}

/// Copies the sources, and installs the pinned tools unless they are already installed.
pub(crate) fn prepare(log: &Path) -> Result<(), String> {
    for folder in FOLDERS {
        let _ = std::fs::remove_dir_all(work_dir().join(folder));
    }
    create_dir(&work_dir())?;
    copy_sources(&sources(), &work_dir())?;
    let pins = sources().join("package-lock.json");
    let stamp = work_dir().join("node_modules/installed.json");
    if same(&pins, &stamp) {
        return Ok(());
    }
    if !installed("npm") {
        return Err("npm is not installed".to_owned());
    }
    let mut npm = command("npm");
    npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]);
    run_logged(npm.current_dir(work_dir()), log, INSTALL_MAX)?;
    copy(&pins, &stamp)
}

pub(crate) fn check() -> Command {
    script("check")
}

/// Returns the commands that run Biome and the type checker on the npm package in `deploy/testing`, which has no tools
/// of its own.
pub(crate) fn check_npm_package() -> [Command; 2] {
    let modules = work_dir().join("node_modules");
    let [mut biome, mut tsc] =
        ["biome", "tsc"].map(|tool| command(modules.join(".bin").join(tool)));
    biome
        .args(["check", "--error-on-warnings", "."])
        .current_dir(root().join("deploy/testing/npm"));
    tsc.args(["--project", "deploy/testing/npm", "--typeRoots"])
        .arg(modules.join("@types"));
    [biome, tsc]
}

/// The browser tests, against the debug binary.
pub(crate) fn browser_tests() -> Command {
    on_nodes("test", &built("debug", "chronik"))
}

fn on_nodes(name: &str, binary: &Path) -> Command {
    let mut script = script(name);
    script.env("CONSOLE_BINARY", binary);
    script.env("CONSOLE_WORK", target().join("tmp"));
    script
}

fn script(name: &str) -> Command {
    let mut npm = command("npm");
    npm.args(["run", "--silent", name]).current_dir(work_dir());
    npm
}

fn copy_sources(from: &Path, to: &Path) -> Result<(), String> {
    let mut cp = command("cp");
    cp.arg("-R").args(FOLDERS).args(FILES).arg(to);
    run_shown_to_end(cp.current_dir(from))
}

fn work_dir() -> PathBuf {
    target().join("console")
}

fn sources() -> PathBuf {
    root().join("crates/chronik-console/web")
}
