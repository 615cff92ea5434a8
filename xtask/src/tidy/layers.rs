//! Checks the manifests against the allowed dependencies between crates.

use super::{Finding, SourceFile};

/// The crate with the deliberate bugs. Its `sim` feature compiles them in.
const VARIANTS: &str = "chronik-variants";

/// Each crate, with the workspace crates that it may depend on. Any other such dependency is an error.
const ALLOWED: &[(&str, &[&str])] = &[
    ("chronik-types", &[]),
    (VARIANTS, &[]),
    ("chronik-regex", &[]),
    ("chronik-manual", &[]),
    ("chronik-config", &["chronik-types"]),
    ("chronik-protocol", &["chronik-types"]),
    ("chronik-io", &["chronik-types"]),
    (
        "chronik-controller",
        &["chronik-config", "chronik-types", "chronik-regex", VARIANTS],
    ),
    ("chronik-replication", &["chronik-types", VARIANTS]),
    (
        "chronik-coordinator",
        &["chronik-types", "chronik-protocol", VARIANTS],
    ),
    ("chronik-records", &["chronik-types", "chronik-protocol"]),
    ("chronik-schema", &["chronik-types", "chronik-regex"]),
    ("chronik-registry", &["chronik-schema"]),
    (
        "chronik-registry-client",
        &[
            "chronik-protocol",
            "chronik-io",
            "chronik-http",
            "chronik-records",
            "chronik-schema",
        ],
    ),
    (
        "chronik-log",
        &[
            "chronik-config",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            VARIANTS,
        ],
    ),
    (
        "chronik-raft",
        &[
            "chronik-types",
            "chronik-controller",
            "chronik-io",
            VARIANTS,
        ],
    ),
    ("chronik-iceberg", &[]),
    ("chronik-findings", &["chronik-config", "chronik-types"]),
    // This crate must not depend on the server, because it reads topics as a client.
    (
        "chronik-tables",
        &[
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-client",
            "chronik-iceberg",
            "chronik-schema",
            "chronik-registry-client",
        ],
    ),
    (
        "chronik-tls",
        &["chronik-config", "chronik-types", "chronik-io"],
    ),
    ("chronik-http", &["chronik-io"]),
    (
        "chronik-buckets",
        &["chronik-types", "chronik-io", "chronik-http", "chronik-tls"],
    ),
    (
        "chronik-settings",
        &[
            "chronik-config",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-replication",
            "chronik-log",
            "chronik-raft",
            "chronik-tls",
            VARIANTS,
        ],
    ),
    (
        "chronik-client",
        &[
            "chronik-config",
            "chronik-findings",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-tls",
        ],
    ),
    ("chronik-metrics", &[]),
    (
        "chronik-security",
        &[
            "chronik-config",
            "chronik-regex",
            "chronik-types",
            "chronik-io",
            "chronik-controller",
            "chronik-settings",
            "chronik-metrics",
            "chronik-tls",
            "chronik-http",
        ],
    ),
    (
        "chronik-server",
        &[
            "chronik-config",
            "chronik-security",
            "chronik-metrics",
            "chronik-findings",
            "chronik-remote",
            "chronik-types",
            "chronik-regex",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-replication",
            "chronik-coordinator",
            "chronik-log",
            "chronik-raft",
            "chronik-tls",
            "chronik-http",
            "chronik-settings",
            "chronik-client",
            VARIANTS,
        ],
    ),
    (
        "chronik-apply",
        &[
            "chronik-config",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-settings",
            "chronik-client",
            "chronik-deletions",
            "chronik-access",
            "chronik-registry-client",
        ],
    ),
    (
        "chronik-copy",
        &[
            "chronik-config",
            "chronik-types",
            "chronik-protocol",
            "chronik-client",
            "chronik-schema",
            "chronik-registry-client",
        ],
    ),
    (
        "chronik-access",
        &[
            "chronik-config",
            "chronik-types",
            "chronik-controller",
            "chronik-client",
        ],
    ),
    (
        "chronik-deletions",
        &[
            "chronik-config",
            "chronik-findings",
            "chronik-types",
            "chronik-protocol",
            "chronik-controller",
            "chronik-settings",
            "chronik-records",
            "chronik-client",
        ],
    ),
    // This crate must not depend on the server, because all its requests must pass through a node's request admission.
    (
        "chronik-console",
        &[
            "chronik-manual",
            "chronik-config",
            "chronik-findings",
            "chronik-deletions",
            "chronik-access",
            "chronik-copy",
            "chronik-remote",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-settings",
            "chronik-records",
            "chronik-http",
            "chronik-registry-client",
            "chronik-client",
        ],
    ),
    (
        "chronik-verify",
        &[
            "chronik-config",
            "chronik-types",
            "chronik-io",
            "chronik-client",
        ],
    ),
    (
        "chronik-bench",
        &[
            "chronik-config",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-client",
            "chronik-verify",
        ],
    ),
    (
        "chronik-remote",
        &[
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            VARIANTS,
        ],
    ),
    (
        "chronik-import",
        &[
            "chronik-config",
            "chronik-access",
            "chronik-records",
            "chronik-registry",
            "chronik-remote",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-client",
            VARIANTS,
        ],
    ),
    // This crate must not depend on the server, so that a change to the server does not recompile the commands.
    (
        "chronik-cli",
        &[
            "chronik-manual",
            "chronik-config",
            "chronik-findings",
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-log",
            "chronik-tls",
            "chronik-http",
            "chronik-settings",
            "chronik-records",
            "chronik-schema",
            "chronik-registry-client",
            "chronik-client",
            "chronik-verify",
            "chronik-bench",
            "chronik-import",
            "chronik-deletions",
            "chronik-access",
            "chronik-copy",
            "chronik-apply",
            "chronik-remote",
            "chronik-buckets",
            "chronik-security",
        ],
    ),
    (
        "chronik",
        &[
            "chronik-manual",
            "chronik-config",
            "chronik-findings",
            "chronik-types",
            "chronik-io",
            "chronik-settings",
            "chronik-server",
            "chronik-console",
            "chronik-schema",
            "chronik-registry",
            "chronik-registry-client",
            "chronik-tables",
            "chronik-protocol",
            "chronik-cli",
        ],
    ),
    // This crate tests a node from outside and links none of the server's crates, so that its measurements do not
    // depend on those crates.
    (
        "chronik-accept",
        &[
            "chronik-types",
            "chronik-protocol",
            "chronik-client",
            "chronik-verify",
            "chronik-bench",
            "chronik-testkit",
        ],
    ),
    // This crate has no workspace dependencies, because xtask depends on it and no task starts before xtask is
    // compiled.
    ("chronik-testkit", &[]),
    // The simulator depends on many crates, because its invariants read the state of every layer.
    (
        "chronik-sim",
        &[
            "chronik-types",
            "chronik-protocol",
            "chronik-io",
            "chronik-controller",
            "chronik-replication",
            "chronik-coordinator",
            "chronik-log",
            "chronik-raft",
            "chronik-client",
            "chronik-settings",
            "chronik-server",
            "chronik-verify",
            "chronik-remote",
            "chronik-import",
            VARIANTS,
        ],
    ),
];

/// Third-party packages that only certain crates may use: (package, the crates that may depend on it).
const CONFINED: &[(&str, &[&str])] = &[
    ("openraft", &["chronik-raft"]),
    ("turmoil", &["chronik-io", "chronik-sim"]),
    ("object_store", &["chronik-buckets"]),
    ("parquet", &["chronik-iceberg"]),
    ("axum", &["chronik-server", "chronik-console"]),
    ("prost", &["chronik-console", "chronik-schema"]),
];

/// Crates whose manifests must have no dependency for tokio, files, sockets, clocks or entropy.
const PURE: &[&str] = &[
    VARIANTS,
    "chronik-types",
    "chronik-protocol",
    "chronik-controller",
    "chronik-replication",
    "chronik-coordinator",
    "chronik-records",
    "chronik-schema",
    "chronik-registry",
    "chronik-iceberg",
    "chronik-findings",
    "chronik-regex",
    "chronik-config",
    "chronik-metrics",
];
const IMPURE: &[&str] = &[
    "tokio",
    "rustix",
    "rand",
    "getrandom",
    "turmoil",
    "openraft",
    "tempfile",
];

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let manifests = files
        .iter()
        .filter(|f| f.path.starts_with("crates/") && f.path.ends_with("/Cargo.toml"));
    let mut findings: Vec<_> = manifests.flat_map(check_manifest).collect();
    findings.extend(files.iter().flat_map(check_variants_are_off));
    findings
}

/// Checks that only the simulator enables the deliberate bugs in `chronik-variants`. Every other manifest must refer to
/// `chronik-variants` without enabling a feature, and `chronik-variants` must have no default feature.
fn check_variants_are_off(file: &SourceFile) -> Vec<Finding> {
    const PLAIN: &[&str] = &[
        "chronik-variants.workspace = true",
        r#"chronik-variants = { path = "crates/chronik-variants" }"#,
        r#""crates/chronik-variants","#,
    ];
    if !file.path.ends_with("Cargo.toml") {
        return Vec::new();
    }
    let may_enable = |line: &str| match file.crate_name() {
        Some("chronik-sim") => false,
        Some(VARIANTS) => line.starts_with("default"),
        _ => line.contains(VARIANTS) && !line.starts_with('#') && !PLAIN.contains(&line),
    };
    let lines = (1..).zip(file.text.lines());
    lines
        .filter(|(_, text)| may_enable(text.trim()))
        .map(|(line, _)| Finding {
            path: file.path.clone(),
            line,
            what: format!("only chronik-sim may turn on a feature of {VARIANTS}"),
        })
        .collect()
}

fn check_manifest(manifest: &SourceFile) -> Vec<Finding> {
    let Some(name) = manifest.crate_name() else {
        return Vec::new();
    };
    let finding = |line, what| Finding {
        path: manifest.path.clone(),
        line,
        what,
    };
    let Some((_, allowed)) = ALLOWED.iter().find(|(crate_name, _)| *crate_name == name) else {
        return vec![finding(
            0,
            format!(
                "{name} is in no layer: add it to xtask/src/tidy/layers.rs and ARCHITECTURE.md"
            ),
        )];
    };
    let mut findings = Vec::new();
    let mut section = String::new();
    for (index, line) in manifest.text.lines().enumerate() {
        if let Some(header) = line.trim().strip_prefix('[') {
            section = header.trim_end_matches(']').to_owned();
            continue;
        }
        let dependency = line
            .split(['=', '.', ' '])
            .next()
            .unwrap_or_default()
            .trim();
        // Dev-dependencies are not restricted.
        if !section.ends_with("dependencies")
            || section.contains("dev-")
            || dependency.is_empty()
            || dependency.starts_with('#')
        {
            continue;
        }
        let line = index + 1;
        if dependency.starts_with("chronik") && !allowed.contains(&dependency) {
            findings.push(finding(
                line,
                format!("{name} must not depend on {dependency}"),
            ));
        }
        let confined = CONFINED.iter().find(|(package, _)| *package == dependency);
        if let Some((_, allowed_crates)) =
            confined.filter(|(_, allowed_crates)| !allowed_crates.contains(&name))
        {
            findings.push(finding(
                line,
                format!(
                    "only {} may depend on {dependency}",
                    allowed_crates.join(" and ")
                ),
            ));
        }
        if PURE.contains(&name) && IMPURE.contains(&dependency) {
            findings.push(finding(
                line,
                format!("{name} is pure and must not depend on {dependency}"),
            ));
        }
    }
    findings
}
