//! Checks other platforms from Linux on amd64: the arm64 binary runs under qemu-user, and the macOS build is
//! type-checked.
//!
//! The toolchain comes from conda-forge, which has the standard library for both platforms. Its version is the
//! workspace's `rust-version`, so these builds also check the minimum supported Rust version.

use crate::process::{
    built, command, create_dir, installed, on_tested, output, run_logged, target,
};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const RUST_VERSION: &str = env!("CARGO_PKG_RUST_VERSION");
const ARM64: &str = "aarch64-unknown-linux-gnu";
const MACOS: &str = "aarch64-apple-darwin";
const LINKER: &str = "aarch64-linux-gnu-gcc";
const QEMU: &str = "qemu-aarch64-static";

/// The first program that is missing for these checks.
pub(crate) fn missing() -> Option<&'static str> {
    ["micromamba", LINKER, QEMU]
        .into_iter()
        .find(|program| !installed(program))
}

fn folder() -> PathBuf {
    target().join("platforms")
}

/// Returns a cargo command that builds or checks the binary for another platform. Installs the toolchain first if it is
/// missing.
fn cross(
    subcommand: &str,
    platform: &str,
    log: &Path,
    deadline: Duration,
) -> Result<Command, String> {
    let toolchain = target().join(format!("tools/rust-{RUST_VERSION}"));
    if !toolchain.join("bin/cargo").exists() {
        let packages = [
            "rust".to_owned(),
            format!("rust-std-{ARM64}"),
            format!("rust-std-{MACOS}"),
        ];
        let mut create = command("micromamba");
        create.args([
            "create",
            "--yes",
            "--quiet",
            "--override-channels",
            "--channel=conda-forge",
        ]);
        create
            .arg("--root-prefix")
            .arg(target().join("tools/mamba"))
            .arg("--prefix")
            .arg(&toolchain);
        run_logged(
            create.args(packages.map(|name| format!("{name}={RUST_VERSION}"))),
            log,
            deadline,
        )?;
    }
    let mut cargo = command(toolchain.join("bin/cargo"));
    cargo
        .args([
            subcommand,
            "--locked",
            "-p",
            "chronik",
            "--target",
            platform,
            "--target-dir",
        ])
        .arg(folder());
    cargo
        .env("RUSTC", toolchain.join("bin/rustc"))
        .env("CARGO_INCREMENTAL", "0");
    Ok(cargo)
}

pub(crate) fn check_macos(log: &Path, deadline: Duration) -> Result<(), String> {
    let mut check = cross("check", MACOS, log, deadline)?;
    let metadata = output(&mut crate::process::cargo([
        "metadata",
        "--locked",
        "--format-version=1",
        "--filter-platform",
        MACOS,
    ]))?;
    let metadata: serde_json::Value =
        serde_json::from_str(&metadata).map_err(|error| error.to_string())?;
    // Cargo skips the build script of a native library that is overridden in its configuration, so no macOS SDK is
    // needed.
    let packages = metadata["packages"].as_array().into_iter().flatten();
    for library in packages.filter_map(|package| package["links"].as_str()) {
        check.arg(format!(
            "--config=target.{MACOS}.{library}.rustc-link-lib=[]"
        ));
    }
    run_logged(&mut check, log, deadline)
}

/// Runs tests against the emulated arm64 binary. The tests open the stored samples, produce, restart the node and
/// consume.
pub(crate) fn test_arm64(log: &Path, deadline: Duration) -> Result<(), String> {
    let mut build = cross("build", ARM64, log, deadline)?;
    run_logged(
        build.arg(format!("--config=target.{ARM64}.linker='{LINKER}'")),
        log,
        deadline,
    )?;
    create_dir(&folder())?;
    let emulated = folder().join("emulated");
    let binary = folder().join(ARM64).join("debug/chronik");
    let evidence = folder().join("emulated-runs");
    let _ = std::fs::remove_file(&evidence);
    let script = format!(
        "#!/bin/sh\necho \"$1\" >>'{}'\nexec {QEMU} -L /usr/aarch64-linux-gnu '{}' \"$@\"\n",
        evidence.display(),
        binary.display()
    );
    std::fs::write(&emulated, script)
        .and_then(|()| std::fs::set_permissions(&emulated, PermissionsExt::from_mode(0o755)))
        .map_err(|error| format!("cannot write {}: {error}", emulated.display()))?;
    // The path of the native binary is compiled into the tests. The tests therefore run in their own mount namespace,
    // in which the emulation script is mounted over that path.
    let shell = r#"mount --bind "$0" "$1" && shift && exec "$@""#;
    let native = built("debug", "chronik");
    let runner = serde_json::json!([
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        shell,
        emulated,
        native
    ]);
    let mut tests = on_tested(["test", "--test", "e2e"]);
    tests.arg(format!("--config=target.'cfg(unix)'.runner={runner}"));
    run_logged(tests.args(["--", "sample::"]), log, deadline)?;
    let commands = std::fs::read_to_string(&evidence).unwrap_or_default();
    if commands.lines().any(|command| command == "start") {
        Ok(())
    } else {
        Err("no test started the arm64 binary".to_owned())
    }
}
