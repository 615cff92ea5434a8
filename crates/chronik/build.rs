//! Passes the git commit to `chronik --version`.
//!
//! The script reruns only when the product's sources change, so that a documentation commit rebuilds nothing. After
//! such a commit, the binary reports an earlier commit that has the same sources.

use std::process::Command;

/// Crates that the binary does not link.
const TOOLS: [&str; 3] = ["chronik-accept", "chronik-sim", "chronik-testkit"];

fn main() {
    let mut sources =
        Vec::from(["build.rs", "../../Cargo.toml", "../../Cargo.lock"].map(String::from));
    for entry in std::fs::read_dir("..").into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        // List only existing paths, because Cargo reruns this script in every build if a listed path does not exist.
        if !TOOLS.contains(&name.as_str()) && entry.path().join("src").is_dir() {
            sources.push(format!("../{name}/src"));
        }
    }
    for source in &sources {
        println!("cargo::rerun-if-changed={source}");
    }
    let commit = git(&["rev-parse", "--short=12", "HEAD"], &[]);
    let changes = git(
        &["--no-optional-locks", "status", "--porcelain", "--"],
        &sources,
    );
    let suffix = match changes.as_deref() {
        None | Some("") => "",
        Some(_) => "-dirty",
    };
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=BUILD_COMMIT={commit}{suffix}");
}

/// The output of a git command, if this is a checkout and git is installed.
fn git(arguments: &[&str], paths: &[String]) -> Option<String> {
    let output = Command::new("git").args(arguments).args(paths).output();
    let output = output.ok().filter(|output| output.status.success())?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned())
}
