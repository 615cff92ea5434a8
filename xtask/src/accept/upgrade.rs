//! The binaries that the rolling upgrade test starts from: fixed commits, each built once below
//! `target/upgrade`.

use crate::process::{cargo, command, create_dir, root, run_logged, succeeds, target};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The commits from which a cluster must support a rolling upgrade: the preview of 0.1.0, and every release.
const OLD_COMMITS: [&str; 8] = [
    "67ca4b9cffb0a00e517f9a131908a8adbac9d80f",
    "58fd2c2299550bde4f6978e23f2a5c4691e3c68a",
    "bbbae4e2d697a40862af7d51ccf62ffd4efc6028",
    "1dbe90f23c36091ba85d7a0eef3a612f4fc4bac1",
    "b7d436e7950570afba739219d6a586206130fd1d",
    "214bbd4f811bc69b4d5c8efe3277bd27bd3b731b",
    "d1b7925991c529dea5e11bcfcdc2cc6f4912a60a",
    "e78d48a45b76e73f1dac917c10c170777a04fa8e",
];

/// Returns the name of the part of the upgrade run that suits this old binary. The preview of 0.1.0 has its own part,
/// and is recognised as the only binary without the `user` command.
pub(super) fn part_for(binary: &Path) -> &'static str {
    if succeeds(command(binary).args(["user", "--help"])) {
        "secured"
    } else {
        "preview"
    }
}

/// Builds and returns the binaries of [`OLD_COMMITS`]. The builds share their compiled dependencies, which are deleted
/// afterwards.
pub(super) fn old_binaries(log: &Path, deadline: Duration) -> Result<Vec<PathBuf>, String> {
    let folder = target().join("upgrade");
    let binaries = OLD_COMMITS
        .iter()
        .map(|commit| old_binary(&folder, commit, log, deadline))
        .collect::<Result<_, _>>()?;
    let _ = std::fs::remove_dir_all(folder.join("build"));
    Ok(binaries)
}

/// Returns the binary of a commit, and builds it first unless it is cached.
fn old_binary(
    folder: &Path,
    commit: &str,
    log: &Path,
    deadline: Duration,
) -> Result<PathBuf, String> {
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
    Ok(binary)
}
