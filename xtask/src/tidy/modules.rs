//! The layers of `chronik-server`, `chronik-log` and `chronik-coordinator`: which of their modules may import
//! which. Tests are exempt.

use super::code::product_code;
use super::{Finding, SourceFile};

/// (module, level, lower modules that it still must not import). A module imports only from lower
/// levels, never from its own. ARCHITECTURE.md has the same tables.
type Module = (&'static str, u8, &'static [&'static str]);

/// The layered crates by their source directories.
const CRATES: &[(&str, &[Module])] = &[
    ("crates/chronik-server/src/", SERVER),
    ("crates/chronik-log/src/", LOG),
    ("crates/chronik-coordinator/src/", COORDINATOR),
];

const SERVER: &[Module] = &[
    ("resources", 1, &[]),
    ("telemetry", 1, &[]),
    ("net", 2, &[]),
    ("peer", 2, &[]),
    ("security", 2, &[]),
    ("metadata", 3, &["net"]),
    ("replica", 3, &["net"]),
    ("coordinator", 4, &["net", "peer", "metadata"]),
    ("broker", 5, &[]),
    ("registry", 6, &["net"]),
    ("remote", 6, &["net", "peer"]),
    ("append", 7, &["net", "peer"]),
    ("share", 8, &["net"]),
    ("services", 9, &[]),
    ("api", 10, &["peer"]),
    ("tasks", 10, &["net"]),
    ("listener", 11, &["tasks"]),
    ("node", 12, &[]),
];

const LOG: &[Module] = &[
    ("batch", 1, &[]),
    ("codec_pool", 1, &[]),
    ("config", 1, &[]),
    ("error", 1, &[]),
    ("read_ahead", 1, &[]),
    ("stats", 1, &[]),
    ("epochs", 2, &[]),
    ("index", 2, &[]),
    ("journal", 2, &[]),
    ("shared", 3, &[]),
    ("transactions", 3, &[]),
    ("producers", 4, &["journal", "shared"]),
    ("log", 5, &[]),
    ("inspect", 6, &["shared"]),
    ("manager", 6, &[]),
];

const COORDINATOR: &[Module] = &[
    ("assignor", 1, &[]),
    ("clock", 1, &[]),
    ("cluster", 1, &[]),
    ("deadlines", 1, &[]),
    ("encoding", 1, &[]),
    ("memory", 1, &[]),
    ("placement", 1, &[]),
    ("decision", 2, &[]),
    ("coordinator_shard", 3, &[]),
    ("group", 3, &[]),
    ("classic", 4, &[]),
    ("membership", 4, &[]),
    ("transaction", 4, &["group"]),
    ("consumer", 5, &[]),
    ("streams", 5, &["classic"]),
    ("share", 6, &[]),
    ("shard", 7, &[]),
];

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let sources = files
        .iter()
        .filter(|file| file.is_rust() && !file.is_test());
    sources.flat_map(check_file).collect()
}

fn check_file(file: &SourceFile) -> Vec<Finding> {
    let layered = CRATES
        .iter()
        .find_map(|(sources, modules)| Some((file.path.strip_prefix(sources)?, *modules)));
    let Some((path, modules)) = layered else {
        return Vec::new();
    };
    let module = |name: &str| modules.iter().find(|(known, ..)| *known == name);
    let name = path.split(['/', '.']).next().unwrap_or_default();
    let finding = |line, what| Finding {
        path: file.path.clone(),
        line,
        what,
    };
    if ["lib", "testing"].contains(&name) {
        return Vec::new();
    }
    let Some((_, level, excluded)) = module(name) else {
        let what = format!(
            "{name} is in no layer: add it to xtask/src/tidy/modules.rs and ARCHITECTURE.md"
        );
        return vec![finding(0, what)];
    };
    let code = product_code(&file.text);
    let depth = path.split('/').count();
    let mut findings = Vec::new();
    for (at, imported) in imports(&code, depth) {
        let what = match module(imported) {
            _ if imported == name => continue,
            Some((_, lower, _)) if lower < level && !excluded.contains(&imported) => continue,
            Some(_) => format!("{name} must not import {imported}: imports point down the layers"),
            None => format!("name the module that defines `{imported}`, not the crate's root"),
        };
        findings.push(finding(code[..at].matches('\n').count() + 1, what));
    }
    findings
}

/// The first segment of every path that starts at the crate's root, with its position. `depth`
/// times `super::` reaches the root too.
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

/// `a` of `a::b`, and `a` and `c` of `{a::{b, x}, c}`.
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
    let (mut names, mut depth) = (Vec::new(), 0);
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
