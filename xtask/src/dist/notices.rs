//! Collects the licences of the third-party code in the binary into one text file, which every package includes.
//!
//! Out of scope: the console's libraries, whose licences are at the top of its script.

use super::{failed, output};
use crate::process::{cargo, command, root};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const INTRODUCTION: &str = "\
Chronik is licensed under Apache-2.0; see LICENSE. Its binary also contains the software below, unmodified.
The source of each crate is at https://crates.io/crates/NAME/VERSION. The Rust standard library is licensed
under MIT OR Apache-2.0. The licences of the console's libraries are at the top of /console/app.js.
";
const GLIBC_LICENCE: &str = "/usr/share/common-licenses/LGPL-2.1";
/// The name of a licence file begins with one of these prefixes, ignoring case.
const PREFIXES: [&str; 5] = ["licence", "license", "copying", "copyright", "notice"];
/// Crates that are published without a licence file. Each is paired with a crate of the same author and licence that
/// has such a file.
const SIBLINGS: [(&str, &str); 5] = [
    ("jsonschema-graph", "jsonschema"),
    ("jsonschema-regex", "jsonschema"),
    ("jsonschema-value", "jsonschema"),
    ("uuid-simd", "outref"),
    ("vsimd", "outref"),
];
const PROTOBUF_NOTICE: &str = "crates/chronik-schema/NOTICE";

pub(super) fn text() -> Result<String, String> {
    let mut notices = format!("{INTRODUCTION}\n");
    // Many crates have the same licence text, which is printed only once.
    let mut users = BTreeMap::<String, BTreeSet<String>>::new();
    let crates = linked_crates()?;
    for (name, package) in &crates {
        let licence = package["license"].as_str().unwrap_or("see below");
        notices += &format!("{name}: {licence}\n");
        let source = sibling(package, &crates).unwrap_or(package);
        let manifest = Path::new(source["manifest_path"].as_str().unwrap_or_default());
        let files = licence_files(manifest.parent().unwrap_or(manifest))?;
        if files.is_empty() && !licence.contains("OR Apache-2.0") {
            return Err(format!("{name} has no licence file"));
        }
        for file in files {
            users.entry(read(&file)?).or_default().insert(name.clone());
        }
    }
    notices += &section(&glibc()?, &read(Path::new(GLIBC_LICENCE))?);
    let protobuf = read(&root().join(PROTOBUF_NOTICE))?;
    notices += &section("The schema registry's built-in Protobuf files", &protobuf);
    for (licence, names) in users {
        notices += &section(&Vec::from_iter(names).join("\n"), &licence);
    }
    Ok(notices)
}

fn sibling<'a>(package: &Value, crates: &'a BTreeMap<String, Value>) -> Option<&'a Value> {
    let (_, sibling) = SIBLINGS.iter().find(|(name, _)| package["name"] == *name)?;
    let is_sibling =
        |other: &&Value| other["name"] == *sibling && other["license"] == package["license"];
    crates.values().find(is_sibling)
}

fn section(heading: &str, licence: &str) -> String {
    format!("\n{}\n{heading}\n\n{licence}\n", "=".repeat(80))
}

fn glibc() -> Result<String, String> {
    let about = output(command("ldd").arg("--version"))?;
    let build = about.lines().next().unwrap_or_default();
    Ok(format!(
        "The GNU C Library {}\n\n\
         Copyright (C) Free Software Foundation, Inc. Its source is at https://sourceware.org/glibc/ and in the\n\
         distribution's source package of that version. To link Chronik with another build of it, run\n\
         `cargo xtask dist` in Chronik's source, at the commit that `chronik --version` prints.",
        build.trim_start_matches("ldd ")
    ))
}

/// Returns the third-party packages that are linked into the binary, keyed by `NAME VERSION`.
fn linked_crates() -> Result<BTreeMap<String, Value>, String> {
    let mut tree = cargo(["tree", "--locked", "--package=chronik", "--prefix=none"]);
    let tree = output(tree.args(["--edges=normal,no-proc-macro", "--no-dedupe"]))?;
    let linked: BTreeSet<&str> = tree.lines().collect();
    let mut metadata = cargo(["metadata", "--locked", "--format-version=1"]);
    let metadata = output(metadata.arg("--filter-platform=host-tuple"))?;
    let metadata: Value = serde_json::from_str(&metadata)
        .map_err(|error| format!("cannot parse cargo's metadata: {error}"))?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    // The crates of this workspace are left out: `cargo tree` prints a path after their version, so their lines do not
    // match.
    let named = packages.filter_map(|package| {
        let name = package["name"].as_str()?;
        let version = package["version"].as_str()?;
        let is_linked = linked.contains(format!("{name} v{version}").as_str());
        is_linked.then(|| (format!("{name} {version}"), package.clone()))
    });
    Ok(named.collect())
}

/// Finds the licence files in `dir` and in its subdirectories, which hold the licences of bundled code. Hidden
/// directories are skipped.
fn licence_files(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for entry in dir.read_dir().map_err(failed("read", dir))? {
        let entry = entry.map_err(failed("read", dir))?;
        let path = entry.path();
        let name = entry.file_name().to_ascii_lowercase();
        let name = name.to_string_lossy();
        if name.starts_with('.') {
            continue;
        }
        if path.is_dir() {
            files.extend(licence_files(&path)?);
        } else if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            files.push(path);
        }
    }
    Ok(files)
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(failed("read", path))?;
    let text = String::from_utf8_lossy(&bytes).replace('\r', "");
    Ok(text.trim_matches('\n').to_owned())
}
