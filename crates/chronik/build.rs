//! Passes the git commit to `chronik --version`, and compresses the manual for `src/manual.rs`.
//!
//! The script reruns only when the product's sources or the manual change. After any other commit, the binary reports
//! an earlier commit that has the same sources.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::write::DeflateEncoder;

/// Crates that the binary does not link.
const TOOLS: [&str; 3] = ["chronik-accept", "chronik-sim", "chronik-testkit"];
const DOCS: &str = "../../docs";
const CHANGELOG: &str = "../../CHANGELOG.md";

fn main() -> io::Result<()> {
    write_manual()?;
    let sources = [
        "build.rs",
        "../../Cargo.toml",
        "../../Cargo.lock",
        DOCS,
        CHANGELOG,
    ];
    let mut sources = Vec::from(sources.map(String::from));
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
    Ok(())
}

/// Writes the name and the text of each page, each followed by a zero byte.
fn write_manual() -> io::Result<()> {
    let mut pages = vec![PathBuf::from(CHANGELOG)];
    for entry in std::fs::read_dir(DOCS)? {
        pages.push(entry?.path());
    }
    pages.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages.sort();
    let folder = std::env::var_os("OUT_DIR").expect("Cargo sets it");
    let file = File::create(Path::new(&folder).join("manual.deflate"))?;
    let mut encoder = DeflateEncoder::new(file, Compression::best());
    for path in pages {
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let name = name.to_lowercase().replace("readme", "index");
        write!(encoder, "{name}\0{}\0", std::fs::read_to_string(&path)?)?;
    }
    encoder.finish().map(drop)
}

/// The output of a git command, if this is a checkout and git is installed.
fn git(arguments: &[&str], paths: &[String]) -> Option<String> {
    let output = Command::new("git").args(arguments).args(paths).output();
    let output = output.ok().filter(|output| output.status.success())?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned())
}
