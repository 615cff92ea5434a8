//! The binary that the rolling upgrade test starts from. It is built once, below `target/upgrade`.

use crate::process::{cargo, command, create_dir, root, run_logged, succeeds, target};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The release from which a cluster must support a rolling upgrade.
const LAST_RELEASE: &str = "e78d48a45b76e73f1dac917c10c170777a04fa8e";

/// Returns the binary of [`LAST_RELEASE`], and builds it first unless it is cached.
pub(super) fn old_binary(log: &Path, deadline: Duration) -> Result<PathBuf, String> {
    let commit = LAST_RELEASE;
    let folder = &target().join("upgrade");
    let binary = folder.join(format!("chronik-{}", &commit[..7]));
    if binary.is_file() {
        return Ok(binary);
    }
    let mut exists = command("git");
    exists.args(["cat-file", "-e", &format!("{commit}^{{commit}}")]);
    if !succeeds(&mut exists) {
        return Err(format!(
            "the upgrade test builds commit {commit}, which is not in {}. In a shallow clone, \
             run `git fetch --unshallow`; or run `cargo xtask accept upgrade --old-binary PATH`",
            root().display()
        ));
    }
    let source = folder.join("source");
    // A build that was interrupted may have left the files of another commit.
    let _ = std::fs::remove_dir_all(&source);
    create_dir(&source)?;
    let tarball = source.join("source.tar");
    let mut archive = command("git");
    archive.args(["archive", commit, "-o"]).arg(&tarball);
    let mut extract = command("tar");
    // `--touch` gives the extracted files the current time. If they kept the commit's time, cargo would consider them
    // older than the previous commit's build, and would not recompile them.
    extract
        .args(["--touch", "-xf"])
        .arg(&tarball)
        .arg("-C")
        .arg(&source);
    let mut build = cargo(["build", "--locked", "-p", "chronik"]);
    build
        .current_dir(&source)
        .env("CARGO_TARGET_DIR", folder.join("build"))
        // The test's load is light, so a short build matters more than a fast binary.
        .env("CARGO_PROFILE_DEV_OPT_LEVEL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("CARGO_INCREMENTAL", "0")
        // This keeps git from finding the surrounding checkout, whose commit would otherwise appear in `--version`.
        .env("GIT_CEILING_DIRECTORIES", folder);
    for mut step in [archive, extract, build] {
        run_logged(&mut step, log, deadline)?;
    }
    std::fs::rename(folder.join("build/debug/chronik"), &binary)
        .map_err(|e| format!("cannot create {}: {e}", binary.display()))?;
    let _ = std::fs::remove_dir_all(&source);
    let _ = std::fs::remove_dir_all(folder.join("build"));
    Ok(binary)
}
