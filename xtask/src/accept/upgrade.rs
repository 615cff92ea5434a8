//! The binary that the rolling upgrade test starts from: a fixed commit, built once below
//! `target/upgrade`.

use crate::process::{cargo, command, create_dir, root, run_logged, succeeds, target};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The oldest commit from which a cluster must be upgradable node by node.
const OLD_COMMIT: &str = "67ca4b9cffb0a00e517f9a131908a8adbac9d80f";

/// Returns the old binary, and builds it first unless it is cached.
pub(super) fn old_binary(log: &Path, deadline: Duration) -> Result<PathBuf, String> {
    let folder = target().join("upgrade");
    let binary = folder.join(format!("chronik-{}", &OLD_COMMIT[..7]));
    if binary.is_file() {
        return Ok(binary);
    }
    let mut exists = command("git");
    exists.args(["cat-file", "-e", &format!("{OLD_COMMIT}^{{commit}}")]);
    if !succeeds(&mut exists) {
        return Err(format!(
            "the upgrade test builds commit {OLD_COMMIT}, which is not in {}. In a shallow clone, \
             run `git fetch --unshallow`; or run `cargo xtask accept upgrade --old-binary PATH`",
            root().display()
        ));
    }
    let source = folder.join("source");
    create_dir(&source)?;
    let tarball = source.join("source.tar");
    let mut archive = command("git");
    archive.args(["archive", OLD_COMMIT, "-o"]).arg(&tarball);
    let mut extract = command("tar");
    extract.arg("-xf").arg(&tarball).arg("-C").arg(&source);
    let mut build = cargo(["build", "--locked", "-p", "chronik"]);
    build
        .current_dir(&source)
        .env("CARGO_TARGET_DIR", source.join("target"))
        // The load is light: a short build matters more than a fast binary.
        .env("CARGO_PROFILE_DEV_OPT_LEVEL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("CARGO_INCREMENTAL", "0")
        // Otherwise `--version` would show the commit of the surrounding checkout.
        .env("GIT_CEILING_DIRECTORIES", &folder);
    for mut step in [archive, extract, build] {
        run_logged(&mut step, log, deadline)?;
    }
    std::fs::rename(source.join("target/debug/chronik"), &binary)
        .map_err(|e| format!("cannot create {}: {e}", binary.display()))?;
    let _ = std::fs::remove_dir_all(&source);
    Ok(binary)
}
