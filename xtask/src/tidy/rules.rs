//! The rules that apply to single files. Each finding says what to use instead.

use super::code::{code_only, product_code};
use super::{Finding, SourceFile};

/// The limits on a file's length: tidy prints a note above `LINES_LISTED`, and fails above `LINES_MAX`.
const LINES_LISTED: usize = 800;
const LINES_MAX: usize = 1000;

/// The crates that are linked into the simulation, where everything must be deterministic.
const SIMULATED: &[&str] = &[
    "chronik-types",
    "chronik-variants",
    "chronik-protocol",
    "chronik-io",
    "chronik-controller",
    "chronik-replication",
    "chronik-findings",
    "chronik-coordinator",
    "chronik-log",
    "chronik-raft",
    "chronik-remote",
    "chronik-tls",
    "chronik-http",
    "chronik-settings",
    "chronik-client",
    "chronik-metrics",
    "chronik-security",
    "chronik-server",
    "chronik-verify",
    "chronik-sim",
];

/// Code that product crates must not contain: (text, exempt crates, what to use instead). The command line of
/// `chronik`, the acceptance runs and tests are exempt from the bans on direct I/O and clocks in `BANNED_OUTSIDE`.
const BANNED_CODE: &[(&str, &[&str], &str)] = &[
    (
        "openraft",
        &["chronik-raft"],
        "only chronik-raft may use openraft",
    ),
    (
        "turmoil",
        &["chronik-io", "chronik-sim"],
        "use the seam of chronik-io",
    ),
];
const BANNED_OUTSIDE: &[(&str, &str)] = &[
    ("std::fs", "use chronik_io's file system"),
    ("tokio::fs", "use chronik_io's file system"),
    ("tokio::net", "use chronik_io's sockets"),
    ("std::net::Tcp", "use chronik_io's sockets"),
    (
        "SystemTime::now",
        "take the time as a parameter, or use chronik_io's clock",
    ),
    (
        "Instant::now",
        "take the time as a parameter, or use chronik_io's clock",
    ),
    ("spawn_blocking", "use chronik_io's disk pool"),
    ("thread::sleep", "use chronik_io's clock"),
];

const ENVIRONMENT: &[&str] = &["env::var", "env::vars", "env::set_var", "env::remove_var"];

/// Markers of unfinished work. They are matched only as whole words.
const BANNED_WORDS: &[&str] = &["FIXME", "XXX", "TODO", "CRITICAL"];

/// Paths outside the repository. The strings are split, so that this file does not violate its own rule.
const OUTSIDE: &[&str] = &[concat!("/wo", "rk/"), concat!("../sha", "red")];

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = pages_name_real_tests(files);
    findings.extend(docs_stay_short(files));
    for file in files {
        let mut check = Check {
            file,
            findings: &mut findings,
        };
        check.names_nothing_outside();
        if file.is_rust() {
            check.opens_with_its_doc();
            check.is_not_too_long();
            check.includes_no_page();
        }
        if file.path.ends_with(".md") {
            check.has_one_title();
        }
        if file.path.starts_with("crates/") {
            check.has_no_banned_words();
            if file.is_rust() {
                check.keeps_to_its_layer();
                check.does_io_only_through_chronik_io();
                check.takes_locks_from_chronik_io();
                check.detaches_no_thread();
                check.has_no_random_order();
                check.reads_no_environment();
            }
        }
    }
    findings
}

/// The pages that are generated from the code, or checked against it name by name.
const GENERATED_PAGES: [&str; 5] = ["cli", "configurations", "findings", "log-events", "metrics"];

/// Checks the number of words in `docs` and in the pages beside the README, as `wc -w` counts them.
fn docs_stay_short(files: &[SourceFile]) -> impl Iterator<Item = Finding> {
    let pages = files.iter().filter(|file| {
        file.path.ends_with(".md") && (file.path.starts_with("docs/") || !file.path.contains('/'))
    });
    let (generated, written): (Vec<_>, Vec<_>) = pages.partition(|page| {
        let mut names = GENERATED_PAGES.iter();
        names.any(|name| page.path == format!("docs/{name}.md"))
    });
    let limits = [
        ("generated", generated, 35_000),
        ("hand-written", written, 65_000),
    ];
    limits.into_iter().filter_map(|(kind, pages, max)| {
        let words = pages.iter().flat_map(|page| page.text.split_whitespace());
        let count = words.count();
        (count > max).then(|| Finding {
            path: "docs".to_owned(),
            line: 0,
            what: format!(
                "{count} {kind} words, at most {max}: cut facts that readers do not need"
            ),
        })
    })
}

/// The pages that name the test for each guarantee.
const TEST_PAGES: &[&str] = &[
    "docs/contributing/invariants.md",
    "docs/contributing/scenarios.md",
];

/// Checks that every test named on these pages exists, as a Rust function or as a client test.
fn pages_name_real_tests(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let clients = || {
        files
            .iter()
            .filter(|f| f.path.starts_with("tests/clients/suites/"))
    };
    for page in files
        .iter()
        .filter(|f| TEST_PAGES.contains(&f.path.as_str()))
    {
        for (index, line) in page.text.lines().enumerate() {
            for name in line.split('`').skip(1).step_by(2) {
                let exists = if is_client_test(name) {
                    // A parameterised test, such as one that runs once per codec, is registered without the last part
                    // of its name.
                    let family = name.rsplit_once('.').map_or(name, |(family, _)| family);
                    let registered =
                        |f: &SourceFile, name| f.text.contains(&format!("@test(\"{name}\""));
                    clients().any(|f| registered(f, name) || registered(f, family))
                } else if is_test_name(name) {
                    let function = format!("fn {name}(");
                    files
                        .iter()
                        .any(|f| f.is_rust() && f.text.contains(&function))
                } else {
                    true
                };
                if !exists {
                    findings.push(Finding {
                        path: page.path.clone(),
                        line: index + 1,
                        what: format!("no test is called {name}"),
                    });
                }
            }
        }
    }
    findings
}

/// Whether `name` looks like the name of a Rust test: at least four words in snake case.
fn is_test_name(name: &str) -> bool {
    let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    name.chars().all(word) && name.matches('_').count() >= 3
}

fn is_client_test(name: &str) -> bool {
    let suites = ["confluent.", "java.", "kafka_python.", "kcat."];
    suites.iter().any(|suite| name.starts_with(suite))
}

/// Returns a note for each file that is long enough to consider splitting it.
pub(super) fn long_files(files: &[SourceFile]) -> Vec<Finding> {
    let lines = |file: &SourceFile| file.text.lines().count();
    let long = |file: &&SourceFile| {
        file.is_rust()
            && !file.is_generated()
            && (LINES_LISTED + 1..=LINES_MAX).contains(&lines(file))
    };
    let remark = |file: &SourceFile| Finding {
        path: file.path.clone(),
        line: 0,
        what: format!("{} lines; above {LINES_MAX} it fails", lines(file)),
    };
    files.iter().filter(long).map(remark).collect()
}

struct Check<'a> {
    file: &'a SourceFile,
    findings: &'a mut Vec<Finding>,
}

impl Check<'_> {
    fn find(&mut self, line: usize, what: impl Into<String>) {
        self.findings.push(Finding {
            path: self.file.path.clone(),
            line,
            what: what.into(),
        });
    }

    /// Adds a finding for every line of `text` that matches `test`.
    fn find_lines(&mut self, text: &str, test: impl Fn(&str) -> bool, what: &str) {
        for (index, line) in text.lines().enumerate() {
            if test(line) {
                self.find(index + 1, what);
            }
        }
    }

    fn names_nothing_outside(&mut self) {
        for place in OUTSIDE {
            let named = |line: &str| {
                line.match_indices(place).any(|(at, _)| {
                    !line[..at].ends_with(|c: char| c.is_alphanumeric() || "._-/}*".contains(c))
                })
            };
            self.find_lines(
                &self.file.text,
                named,
                "names a place outside the repository",
            );
        }
    }

    fn opens_with_its_doc(&mut self) {
        if !self.file.text.starts_with("//!") {
            self.find(
                1,
                "opens without `//!`: say what the file is, which invariants it maintains, and what is absent",
            );
        }
    }

    fn is_not_too_long(&mut self) {
        let lines = self.file.text.lines().count();
        if lines > LINES_MAX && !self.file.is_generated() {
            self.find(0, format!("{lines} lines, at most {LINES_MAX}: split it"));
        }
    }

    fn includes_no_page(&mut self) {
        let includes = |line: &str| line.contains("include_str!(\"") && line.contains(".md\")");
        self.find_lines(
            &self.file.text,
            includes,
            "read the page at run time (chronik_testkit::repository_file): an edit to it must compile only the binary",
        );
    }

    fn has_one_title(&mut self) {
        let mut fenced = false;
        let mut titles = 0;
        for line in self.file.text.lines() {
            fenced ^= line.trim_start().starts_with("```");
            titles += usize::from(!fenced && line.starts_with("# "));
        }
        if titles != 1 {
            self.find(0, format!("{titles} titles (`# `), a page has one"));
        }
    }

    fn has_no_banned_words(&mut self) {
        for word in BANNED_WORDS {
            let what = format!("{word}: do it now, or say why it is right as it is");
            self.find_lines(&self.file.text, |line| has_word(line, word), &what);
        }
        let phase = |line: &str| {
            line.match_indices("Phase ").any(|(at, found)| {
                line[at + found.len()..].starts_with(|c: char| c.is_ascii_digit())
            })
        };
        self.find_lines(
            &self.file.text,
            phase,
            "describe the code as it is, not the phase in which it was written",
        );
        self.find_lines(&self.file.text, |line| line.contains(is_emoji), "no emoji");
    }

    fn keeps_to_its_layer(&mut self) {
        let name = self.file.crate_name().unwrap_or_default().to_owned();
        let code = code_only(&self.file.text);
        for (text, allowed_crates, instead) in BANNED_CODE {
            if !allowed_crates.contains(&name.as_str()) {
                self.find_lines(&code, |line| has_word(line, text), instead);
            }
        }
    }

    fn does_io_only_through_chronik_io(&mut self) {
        // The benchmark, the acceptance runs and the test kit are exempt, because they work with real processes, files
        // and clocks.
        let exempt = [
            "chronik-io",
            "chronik",
            "chronik-cli",
            "chronik-accept",
            "chronik-bench",
            "chronik-testkit",
        ]
        .contains(&self.file.crate_name().unwrap_or_default())
            || self.file.path.starts_with("crates/chronik-sim/src/bin/")
            || self.file.path == "crates/chronik-sim/src/main.rs"
            || self.file.is_test();
        if exempt {
            return;
        }
        let code = product_code(&self.file.text);
        for (text, instead) in BANNED_OUTSIDE {
            let what = format!("{text} outside the seam: {instead}");
            self.find_lines(&code, |line| starts_word(line, text), &what);
        }
    }

    fn detaches_no_thread(&mut self) {
        let is_tool = matches!(
            self.file.crate_name(),
            Some("chronik-accept" | "chronik-testkit")
        );
        if is_tool || self.file.is_test() {
            return;
        }
        let detaches = |line: &str| {
            let is_joined = ["chronik_io::thread", "crate::thread", "spawn_scoped"]
                .iter()
                .any(|text| line.contains(text));
            (line.contains("thread::spawn") || line.contains("thread::Builder")) && !is_joined
        };
        self.find_lines(
            &product_code(&self.file.text),
            detaches,
            "use chronik_io's tasks or threads: detaching a thread can crash glibc",
        );
    }

    fn takes_locks_from_chronik_io(&mut self) {
        let in_node = [
            "chronik-log",
            "chronik-raft",
            "chronik-security",
            "chronik-server",
        ];
        let is_in_node = in_node.contains(&self.file.crate_name().unwrap_or_default());
        if !is_in_node || self.file.is_test() {
            return;
        }
        let code = product_code(&self.file.text);
        for (at, _) in code.match_indices("std::sync::") {
            let rest = &code[at + "std::sync::".len()..];
            let end = if rest.starts_with('{') { '}' } else { '<' };
            let named = rest.split([end, ';', '(']).next().unwrap_or_default();
            if has_word(named, "Mutex") || has_word(named, "RwLock") {
                let line = code[..at].matches('\n').count() + 1;
                self.find(
                    line,
                    "use chronik_io::sync: a panic under its locks stops the node",
                );
            }
        }
    }

    fn has_no_random_order(&mut self) {
        let simulated = SIMULATED.contains(&self.file.crate_name().unwrap_or_default());
        if !simulated || self.file.is_test() {
            return;
        }
        let code = product_code(&self.file.text);
        let imports_std = code.contains("std::collections");
        let random = |line: &str| {
            let map = has_word(line, "HashMap") || has_word(line, "HashSet");
            let default =
                line.contains("collections::") || (imports_std && line.contains("::new()"));
            (map && default) || has_word(line, "RandomState")
        };
        self.find_lines(
            &code,
            random,
            "a map with the default hasher has a different order in every run: use \
                                        BTreeMap, or a map with a fixed hasher",
        );
    }

    fn reads_no_environment(&mut self) {
        let is_command_line = matches!(self.file.crate_name(), Some("chronik" | "chronik-cli"));
        let is_build_script = self.file.path == "crates/chronik-types/build.rs";
        if is_command_line || is_build_script || self.file.is_test() {
            return;
        }
        let code = product_code(&self.file.text);
        for text in ENVIRONMENT {
            // A line with `env::var_os` matches once for every pattern. `dedup` below leaves one finding for it.
            let read = |line: &str| has_word(line, text) || line.contains("env::var_os");
            self.find_lines(
                &code,
                read,
                "only the configuration of `chronik` reads the environment",
            );
        }
        self.findings.dedup();
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Whether `text` occurs in the line at the start of a word.
fn starts_word(line: &str, text: &str) -> bool {
    line.match_indices(text)
        .any(|(at, _)| !line[..at].ends_with(is_word))
}

/// Whether `text` occurs in the line as a whole word.
fn has_word(line: &str, text: &str) -> bool {
    line.match_indices(text).any(|(at, _)| {
        !line[..at].ends_with(is_word) && !line[at + text.len()..].starts_with(is_word)
    })
}

fn is_emoji(c: char) -> bool {
    matches!(u32::from(c), 0x1F000..=0x1FAFF | 0x2600..=0x27BF | 0x2B50..=0x2B55 | 0xFE0F)
}
