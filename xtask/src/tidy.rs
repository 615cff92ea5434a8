//! `cargo xtask tidy`: checks the project rules that can be checked automatically.
//!
//! The tree is read into memory once. Every rule is a pure function from files to findings, so that it can be tested on
//! a few lines of text. Rules about code ignore comments and strings, because prose may mention what code must not use.

mod admission;
mod code;
mod events;
mod layers;
mod links;
mod modules;
mod rules;
mod settings;
mod style;
#[cfg(test)]
mod tests;

use crate::process::root;
use std::fmt;
use std::path::Path;

/// A file of the repository: its path from the root with forward slashes, and its text.
pub(crate) struct SourceFile {
    path: String,
    text: String,
}

/// One violation of a rule.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    path: String,
    /// Counted from 1; 0 when the finding is about the whole file.
    line: usize,
    what: String,
}

/// The result of a tidy run.
pub(crate) struct Report {
    findings: Vec<Finding>,
    /// Notes about long files. They do not fail the check, because the author decides whether to split a file.
    remarks: Vec<Finding>,
    files: usize,
}

/// The folders to skip, because they hold no source files of the project. In a linked worktree `.git` is a file, which
/// is skipped too.
const SKIPPED: &[&str] = &[
    "target",
    ".git",
    "node_modules",
    "__pycache__",
    "chronik-data",
    "logs",
];

/// Checks the checkout.
pub(crate) fn check() -> Report {
    let mut files = Vec::new();
    read_tree(root(), "", &mut files);
    check_files(&files)
}

/// The paths of the checkout's text files, from its root.
pub(crate) fn paths() -> Vec<String> {
    let mut files = Vec::new();
    read_tree(root(), "", &mut files);
    files.into_iter().map(|file| file.path).collect()
}

fn check_files(files: &[SourceFile]) -> Report {
    let mut findings = rules::check(files);
    findings.extend(style::check(files));
    findings.extend(layers::check(files));
    findings.extend(links::check(files));
    findings.extend(modules::check(files));
    findings.extend(admission::check(files));
    findings.extend(events::check(files));
    findings.extend(settings::check(files));
    findings.sort_by(|a, b| (&a.path, a.line).cmp(&(&b.path, b.line)));
    Report {
        findings,
        remarks: rules::long_files(files),
        files: files.len(),
    }
}

fn read_tree(folder: &Path, below: &str, files: &mut Vec<SourceFile>) {
    let Ok(entries) = std::fs::read_dir(folder) else {
        return;
    };
    let mut entries: Vec<_> = entries.flatten().collect();
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = if below.is_empty() {
            name.clone()
        } else {
            format!("{below}/{name}")
        };
        let Ok(kind) = entry.file_type() else {
            continue;
        };
        if SKIPPED.contains(&name.as_str()) {
            continue;
        }
        if kind.is_dir() {
            read_tree(&entry.path(), &path, files);
        } else if kind.is_file()
            // Binary files, such as test vectors, are skipped, because no rule applies to them.
            && let Ok(text) = std::fs::read_to_string(entry.path())
        {
            files.push(SourceFile { path, text });
        }
    }
}

impl SourceFile {
    fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    fn is_generated(&self) -> bool {
        self.path.contains("/generated/") || self.path.ends_with("/generated.rs")
    }

    /// The crate below `crates/` that the file belongs to.
    fn crate_name(&self) -> Option<&str> {
        self.path.strip_prefix("crates/")?.split('/').next()
    }

    /// Whether the file contains only tests, benchmarks or examples.
    fn is_test(&self) -> bool {
        let folder = ["/tests/", "/benches/", "/examples/"];
        folder.iter().any(|f| self.path.contains(f))
            || self.path.ends_with("tests.rs")
            || self.path.ends_with("_test.rs")
    }
}

impl Report {
    pub(crate) fn verdict(&self) -> Result<(), String> {
        match self.findings.len() {
            0 => Ok(()),
            n => Err(format!("tidy: {n} findings in {} files", self.files)),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for remark in &self.remarks {
            writeln!(f, "note: {}: {}", remark.path, remark.what)?;
        }
        for finding in &self.findings {
            match finding.line {
                0 => writeln!(f, "{}: {}", finding.path, finding.what)?,
                line => writeln!(f, "{}:{line}: {}", finding.path, finding.what)?,
            }
        }
        writeln!(
            f,
            "tidy: {} files, {} findings",
            self.files,
            self.findings.len()
        )
    }
}
