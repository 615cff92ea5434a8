//! The layers within the larger crates: which of their modules may import which. Tests are exempt.

use super::code::product_code;
use super::{Finding, SourceFile};

/// The modules of a crate. ARCHITECTURE.md repeats the server's table.
struct Layers {
    sources: &'static str,
    /// The levels, lowest first. A module may import only from lower levels, never from its own level.
    levels: &'static [&'static str],
    /// Modules, each with the lower-level modules that it must nevertheless not import.
    excluded: &'static [(&'static str, &'static str)],
}

const CRATES: &[Layers] = &[
    Layers {
        sources: "crates/chronik-server/src/",
        levels: &[
            "resources telemetry",
            "net peer",
            "metadata replica",
            "coordinator",
            "broker",
            "health registry remote tables",
            "append diagnostics",
            "share",
            "services",
            "api tasks",
            "listener",
            "node",
        ],
        excluded: &[
            ("metadata", "net"),
            ("replica", "net"),
            ("coordinator", "net peer metadata"),
            ("registry", "net"),
            ("remote", "net peer"),
            ("tables", "net peer"),
            ("append", "net peer"),
            ("share", "net"),
            ("api", "peer"),
            ("tasks", "net"),
            ("listener", "tasks"),
        ],
    },
    Layers {
        sources: "crates/chronik-log/src/",
        levels: &[
            "batch codec_pool config error read_ahead stats",
            "epochs index journal",
            "shared transactions",
            "producers",
            "log",
            "inspect manager",
        ],
        excluded: &[("producers", "journal shared"), ("inspect", "shared")],
    },
    Layers {
        sources: "crates/chronik-coordinator/src/",
        levels: &[
            "assignor clock cluster deadlines encoding memory placement",
            "decision",
            "coordinator_shard group",
            "classic membership transaction",
            "consumer streams",
            "share",
            "shard",
        ],
        excluded: &[("transaction", "group"), ("streams", "classic")],
    },
    Layers {
        sources: "crates/chronik-controller/src/",
        levels: &[
            "acl config_def credentials durability error history intent quorum_recovery random trash",
            "operation quota",
            "record broker_config",
            "election entry group_config reassignment",
            "image",
            "growth",
            "advice log_ends placement planner readiness registry_topic snapshot",
            "backup request schema_validation tiering topic_import",
            "applied_files copied_acls deleted_topics disconnects missing_directory node_settings protections \
             record_losses table",
            "response topic_config",
            "controller typed_request",
            "batch",
        ],
        excluded: &[],
    },
    Layers {
        sources: "crates/chronik-settings/src/",
        levels: &[
            "endpoint features loggers",
            "advertised voters",
            "setting",
            "reader spelling tls",
            "authorization groups quotas session_timing startup_topics transactions",
            "table",
            "names reference",
            "node_config",
            "access broker console internal_topics oidc",
            "connection_limits entry_points group_settings restrictions safest topic",
            "first_admin in_force placeholders protections shared_security unenforced",
            "weaknesses",
        ],
        excluded: &[],
    },
    Layers {
        sources: "crates/chronik-import/src/",
        levels: &[
            "finding listed_topic observer settings throttle",
            "error topic_copy",
            "route selection",
            "requests",
            "endpoint",
            "brokers groups migration reader target",
            "copy hidden quiet restore topics transactions verify",
            "back comparison follow plan",
            "promote standby",
        ],
        excluded: &[],
    },
];

impl Layers {
    fn level(&self, module: &str) -> Option<usize> {
        self.levels.iter().position(|level| is_among(module, level))
    }

    fn excludes(&self, module: &str, imported: &str) -> bool {
        let mut excluded = self.excluded.iter();
        excluded.any(|(name, lower)| *name == module && is_among(imported, lower))
    }
}

fn is_among(name: &str, names: &str) -> bool {
    names.split(' ').any(|other| other == name)
}

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let sources = files
        .iter()
        .filter(|file| file.is_rust() && !file.is_test());
    sources.flat_map(check_file).collect()
}

fn check_file(file: &SourceFile) -> Vec<Finding> {
    let layered = CRATES
        .iter()
        .find_map(|layers| Some((file.path.strip_prefix(layers.sources)?, layers)));
    let Some((path, layers)) = layered else {
        return Vec::new();
    };
    let name = path.split(['/', '.']).next().unwrap_or_default();
    let finding = |line, what| Finding {
        path: file.path.clone(),
        line,
        what,
    };
    if ["lib", "testing"].contains(&name) {
        return Vec::new();
    }
    let Some(level) = layers.level(name) else {
        let what = format!("{name} is in no layer: add it to xtask/src/tidy/modules.rs");
        return vec![finding(0, what)];
    };
    let code = product_code(&file.text);
    let depth = path.split('/').count();
    let mut findings = Vec::new();
    for (at, imported) in imports(&code, depth) {
        let what = match layers.level(imported) {
            _ if imported == name => continue,
            Some(lower) if lower < level && !layers.excludes(name, imported) => continue,
            Some(_) => format!("{name} must not import {imported}: imports point down the layers"),
            None => format!("name the module that defines `{imported}`, not the crate's root"),
        };
        findings.push(finding(code[..at].matches('\n').count() + 1, what));
    }
    findings
}

/// Returns the first segment of every path that starts at the crate root, with the path's position. A path starts at
/// the root if it begins with `crate::`, or with `super::` repeated `depth` times.
fn imports(code: &str, depth: usize) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    for root in ["crate::".to_owned(), "super::".repeat(depth)] {
        for (at, _) in code.match_indices(&root) {
            if !code[..at].ends_with(|c: char| is_word(c) || c == ':') {
                let names = first_segments(&code[at + root.len()..]);
                found.extend(names.into_iter().map(|name| (at, name)));
            }
        }
    }
    found
}

/// Returns `a` for `a::b`, and `a` and `c` for `{a::{b, x}, c}`.
fn first_segments(path: &str) -> Vec<&str> {
    fn word(text: &str) -> &str {
        let text = text.trim_start();
        text.split(|c| !is_word(c) && c != '*')
            .next()
            .unwrap_or_default()
    }
    if !path.starts_with('{') {
        return vec![word(path)];
    }
    let mut names = Vec::new();
    let mut depth = 0;
    for (at, c) in path.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 1 => break,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 1 && matches!(c, '{' | ',') {
            names.push(word(&path[at + 1..]));
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}
