//! Tests each rule on the smallest file that violates it, and on a similar file that does not.

use super::{SourceFile, check_files};

/// Returns tidy's findings for one file.
fn tidy(path: &str, text: &str) -> Vec<String> {
    let file = SourceFile {
        path: path.to_owned(),
        text: text.to_owned(),
    };
    let report = check_files(&[file]);
    let line = |finding: &super::Finding| format!("{}: {}", finding.line, finding.what);
    report.findings.iter().map(line).collect()
}

fn assert_finding(path: &str, text: &str, part: &str) {
    let reported = tidy(path, text);
    assert!(
        reported.iter().any(|line| line.contains(part)),
        "{path} {text:?} must say {part:?}: {reported:?}"
    );
}

fn assert_no_finding(path: &str, text: &str) {
    assert_eq!(tidy(path, text), Vec::<String>::new(), "{path} {text:?}");
}

const LOG: &str = "crates/chronik-log/src/log/a.rs";

#[test]
fn a_rust_file_opens_with_its_doc() {
    assert_finding(LOG, "use a::b;\n", "opens without");
    assert_no_finding(LOG, "//! A.\n");
    assert_no_finding("tests/a.py", "import a\n");
}

#[test]
fn a_page_is_not_compiled_into_a_test() {
    let include = |path| format!("//! A.\nconst A: &str = include_str!({path:?});\n");
    assert_finding(LOG, &include("../docs/a.md"), "at run time");
    assert_no_finding(LOG, &include("a.tsv"));
}

#[test]
fn unfinished_words_fail_in_crates() {
    for word in ["FIXME", "XXX", "TODO", "CRITICAL", "Phase 2", "\u{1F680}"] {
        assert_eq!(
            tidy(LOG, &format!("//! A.\n// {word} later\n")).len(),
            1,
            "{word}"
        );
    }
    assert_no_finding(LOG, "//! TODOS and a Phase of the moon -> \u{2192}\n");
    assert_no_finding("xtask/src/a.rs", "//! TODO is a word.\n");
}

#[test]
fn only_the_allowed_crates_may_use_openraft_and_turmoil() {
    assert_finding(
        LOG,
        "//! A.\nuse openraft::Raft;\n",
        "only chronik-raft may use openraft",
    );
    assert_no_finding(
        "crates/chronik-raft/src/a.rs",
        "//! A.\nuse openraft::Raft;\n",
    );
    assert_no_finding(
        LOG,
        "//! Not openraft.\n// openraft does this differently\n",
    );
    assert_finding(
        "crates/chronik-server/src/a.rs",
        "//! A.\nfn f() { turmoil::x() }\n",
        "seam",
    );
    assert_no_finding("crates/chronik-io/src/a.rs", "//! A.\nuse turmoil::net;\n");
}

#[test]
fn files_sockets_and_clocks_are_used_only_through_chronik_io() {
    for call in [
        "std::fs::read(p)",
        "tokio::net::x()",
        "Instant::now()",
        "std::time::SystemTime::now()",
    ] {
        let text = format!("//! A.\nfn f() {{ {call} }}\n");
        assert_finding(LOG, &text, "outside the seam");
        assert_no_finding("crates/chronik-io/src/a.rs", &text);
        assert_no_finding("crates/chronik/src/cli/a.rs", &text);
        assert_no_finding("crates/chronik-log/tests/it/a.rs", &text);
        assert_no_finding("crates/chronik-log/src/a/tests.rs", &text);
    }
    assert_no_finding(
        LOG,
        "//! A.\n#[cfg(test)]\nmod tests {\n fn f() { std::fs::read(p) }\n}\n",
    );
    assert_no_finding(
        LOG,
        "//! A.\nfn f() { chronik_std::fs::x(); \"std::fs\" }\n",
    );
}

#[test]
fn maps_with_random_order_fail_where_they_are_simulated() {
    let import = "//! A.\nuse std::collections::{BTreeMap, HashMap};\n";
    assert_finding(LOG, import, "default hasher");
    assert_finding(
        LOG,
        "//! A.\nfn f() -> std::collections::HashSet<u8> {}\n",
        "default hasher",
    );
    assert_no_finding("crates/chronik/src/a.rs", import);
    assert_no_finding(
        LOG,
        "//! A.\nuse std::collections::BTreeMap;\nuse hashbrown::HashMap;\n",
    );
    assert_no_finding(
        LOG,
        "//! A.\n#[cfg(test)]\nmod tests { use std::collections::HashSet; }\n",
    );
}

#[test]
fn only_the_binary_reads_the_environment() {
    let text = "//! A.\nfn f() { std::env::var(\"HOME\") }\n";
    assert_eq!(tidy(LOG, text).len(), 1);
    assert_no_finding("crates/chronik/src/config.rs", text);
    assert_no_finding(
        LOG,
        "//! A.\nconst V: &str = env!(\"CARGO_PKG_VERSION\");\n",
    );
}

#[test]
fn long_files_are_listed_and_longer_ones_fail() {
    let lines = |n: usize| format!("//! A.\n{}", "a\n".repeat(n - 1));
    assert_no_finding(LOG, &lines(1000));
    assert_finding(LOG, &lines(1001), "1001 lines");
    assert_no_finding("crates/chronik-protocol/src/generated/a.rs", &lines(5000));
    let file = |n| SourceFile {
        path: LOG.to_owned(),
        text: lines(n),
    };
    assert_eq!(check_files(&[file(800)]).remarks.len(), 0);
    assert_eq!(check_files(&[file(801)]).remarks.len(), 1);
}

#[test]
fn a_page_has_one_title() {
    assert_no_finding("docs/a.md", "# A\n\n## B\n\n```sh\n# no title\n```\n");
    assert_finding("docs/a.md", "# A\n# B\n", "2 titles");
    assert_finding("docs/a.md", "text\n", "0 titles");
}

#[test]
fn the_docs_have_a_limit_of_words() {
    let page = format!("# A\n{}", "word\n".repeat(40_000));
    assert_no_finding("docs/a.md", &page);
    assert_finding("docs/cli.md", &page, "40002 generated words");
    assert_finding(
        "docs/a.md",
        &(page + &"word\n".repeat(25_000)),
        "65002 hand-written",
    );
}

#[test]
fn a_link_leads_to_a_page_and_a_heading_that_exist() {
    let page = |link| format!("# A\n## The `_b`, or c\n[text]({link})\n```sh\n# d\n```\n");
    for link in ["#the-_b-or-c", "../docs/a.md#a", "https://a.example/b.md"] {
        assert_no_finding("docs/a.md", &page(link));
    }
    for link in ["#d", "a.md#b", "b.md", "../a.md"] {
        assert_finding("docs/a.md", &page(link), "3: the link to");
    }
}

#[test]
fn no_file_names_a_path_outside_the_repository() {
    let place = concat!("/wo", "rk/somewhere");
    assert_finding(
        "docs/a.md",
        &format!("# A\nsee {place}\n"),
        "outside the repository",
    );
    assert_no_finding(
        "docs/a.md",
        concat!("# A\nnetwo", "rk/x and target/clients/wo", "rk/x\n"),
    );
}

#[test]
fn crates_have_only_the_allowed_dependencies() {
    let manifest = |name: &str, dependency: &str| {
        tidy(
            &format!("crates/{name}/Cargo.toml"),
            &format!("[package]\nname = \"{name}\"\n\n[dependencies]\n{dependency}\n"),
        )
    };
    assert_eq!(
        manifest("chronik-log", "chronik-io.workspace = true"),
        Vec::<String>::new()
    );
    assert_eq!(
        manifest("chronik-log", "chronik-server.workspace = true").len(),
        1
    );
    assert_eq!(
        manifest("chronik-io", "chronik-log = { path = \"../chronik-log\" }").len(),
        1
    );
    assert_eq!(
        manifest("chronik-server", "openraft.workspace = true").len(),
        1
    );
    assert_eq!(
        manifest("chronik-controller", "tokio.workspace = true").len(),
        1
    );
    assert_eq!(
        manifest("chronik-novelty", "bytes = \"1\"").len(),
        1,
        "a crate without a layer"
    );
}

#[test]
fn only_the_simulation_compiles_the_broken_variants_in() {
    let enabled = r#"chronik-variants = { workspace = true, features = ["sim"] }"#;
    let log = "crates/chronik-log/Cargo.toml";
    for (path, section, line) in [
        (log, "dependencies", enabled),
        (log, "dev-dependencies", enabled),
        (log, "features", r#"default = ["chronik-variants/sim"]"#),
        (log, "dependencies.chronik-variants", "workspace = true"),
        ("Cargo.toml", "workspace.dependencies", enabled),
        (
            "crates/chronik-variants/Cargo.toml",
            "features",
            r#"default = ["sim"]"#,
        ),
    ] {
        assert_finding(path, &format!("[{section}]\n{line}\n"), "only chronik-sim");
    }
    assert_no_finding(log, "[dependencies]\nchronik-variants.workspace = true\n");
    assert_no_finding(
        "crates/chronik-sim/Cargo.toml",
        &format!("[dependencies]\n{enabled}\n"),
    );
}

#[test]
fn dev_dependencies_may_point_to_higher_layers() {
    let text = "[dev-dependencies]\nchronik-server.workspace = true\n";
    assert_no_finding("crates/chronik-log/Cargo.toml", text);
}

#[test]
fn the_invariants_page_names_only_tests_that_exist() {
    let page = |text: &str| SourceFile {
        path: "docs/contributing/invariants.md".to_owned(),
        text: format!("# A\n{text}\n"),
    };
    let file = |path: &str, text: &str| SourceFile {
        path: path.to_owned(),
        text: text.to_owned(),
    };
    let rust = || file(LOG, "//! A.\nfn what_is_written_is_read() {}\n");
    let client = || {
        file(
            "tests/clients/suites/a.py",
            "@test(\"kcat.roundtrip\", X)\n",
        )
    };
    let findings = |text: &str| check_files(&[page(text), rust(), client()]).findings.len();
    assert_eq!(findings("`what_is_written_is_read` and `node.rs`"), 0);
    assert_eq!(findings("`what_is_written_is_lost`"), 1);
    assert_eq!(findings("`kcat.roundtrip` and `kcat.roundtrip.gzip`"), 0);
    assert_eq!(findings("`kcat.nothing`"), 1);
}

#[test]
fn a_module_of_the_server_imports_only_from_lower_layers() {
    let partition = "crates/chronik-server/src/replica/partition.rs";
    let code = |line: &str| format!("//! A.\n{line}\n");
    for allowed in [
        "use crate::peer::Peers;",
        "use crate::{replica::manager, resources::{data_dir, disk_space},};",
        "use super::manager;",
        "#[cfg(test)]\nmod tests { use crate::node::Node; }",
    ] {
        assert_no_finding(partition, &code(allowed));
    }
    for (upward, module) in [
        ("use crate::broker::Broker;", "broker"),
        ("fn f(_: crate::api::Context) {}", "api"),
        ("use crate::{peer::{a, b}, node::Node};", "node"),
        ("use super::super::tasks::retention;", "tasks"),
        ("use crate::metadata::quorum;", "metadata"),
        ("use crate::net::Frame;", "net"),
    ] {
        assert_finding(
            partition,
            &code(upward),
            &format!("2: replica must not import {module}"),
        );
    }
    assert_finding(partition, &code("use crate::Node;"), "not the crate's root");
    assert_finding(
        "crates/chronik-server/src/misc.rs",
        "//! A.\n",
        "in no layer",
    );
}

#[test]
fn a_cycle_in_a_layered_crate_is_a_finding() {
    let import = |module: &str| format!("//! A.\nuse crate::{module};\n");
    for (name, lower, higher) in [
        ("coordinator", "group", "classic"),
        ("coordinator", "membership", "streams"),
        ("coordinator", "consumer", "share"),
        ("coordinator", "decision", "shard"),
        ("controller", "image", "controller"),
        ("controller", "tiering", "topic_config"),
        ("settings", "reader", "node_config"),
        ("import", "requests", "endpoint"),
    ] {
        let path = |file: &str| format!("crates/chronik-{name}/src/{file}");
        assert_no_finding(&path(&format!("{higher}/a.rs")), &import(lower));
        let finding = format!("2: {lower} must not import {higher}");
        assert_finding(&path(&format!("{lower}.rs")), &import(higher), &finding);
    }
}

#[test]
fn a_cycle_in_the_log_crate_is_a_finding_also_through_the_crate_root() {
    let code = |line: &str| format!("//! A.\n{line}\n");
    let path = |file: &str| format!("crates/chronik-log/src/{file}");
    assert_no_finding(&path("log.rs"), &code("use crate::{journal, shared};"));
    assert_no_finding(&path("shared.rs"), &code("/// See [`crate::LogManager`]."));
    for (file, line, part) in [
        (
            "shared.rs",
            "use crate::log::PartitionLog;",
            "2: shared must not import log",
        ),
        (
            "producers.rs",
            "use super::log::State;",
            "2: producers must not import log",
        ),
        (
            "journal/files.rs",
            "use super::super::shared;",
            "2: journal must not import shared",
        ),
        (
            "log/a.rs",
            "fn f() { crate::manager::f() }",
            "2: log must not import manager",
        ),
        (
            "journal/queue.rs",
            "use crate::PartitionLog;",
            "not the crate's root",
        ),
        (
            "log.rs",
            "use crate::{shared, LogManager};",
            "not the crate's root",
        ),
        ("shared.rs", "use super::*;", "not the crate's root"),
        ("tier.rs", "", "in no layer"),
    ] {
        assert_finding(&path(file), &code(line), part);
    }
}

#[test]
fn a_node_takes_its_locks_from_chronik_io() {
    for lock in [
        "use std::sync::{\n    Arc, Mutex,\n};",
        "struct A(std::sync::RwLock<u8>);",
    ] {
        assert_finding(LOG, &format!("//! A.\n{lock}\n"), "chronik_io::sync");
    }
    assert_no_finding(
        LOG,
        "//! A.\nuse std::sync::Arc;\nuse chronik_io::sync::Mutex;\n",
    );
}
