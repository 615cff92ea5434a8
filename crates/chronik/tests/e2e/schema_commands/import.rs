//! `chronik schema import` from one node's registry into another's.

use std::io::{BufRead as _, BufReader, Read as _};

use rustix::process::{Pid, Signal, kill_process};

use super::{ID, NOTE, RegistryNode, order};
use crate::node::ended;
use crate::registry::{Registry, schema};

#[test]
fn an_import_keeps_ids_versions_references_contexts_deletions_and_settings() {
    let source = RegistryNode::start();
    let target = RegistryNode::start();
    for (subject, text) in [
        ("gone", schema("Gone")),
        ("o", order(&[ID])),
        ("o", order(&[ID, NOTE])),
        (":.eu:a/b", schema("A")),
    ] {
        source.feed(&format!("schema register {subject} -"), &text);
    }
    source.feed(
        "schema register all - --reference Order=o:2",
        r#"["null","Order"]"#,
    );
    source.feed("schema register last -", &schema("Last"));
    for line in [
        "delete last --permanent --yes",
        "delete gone --yes",
        "delete o --version 1 --yes",
        "compatibility --set FULL",
        "compatibility :.eu: --set NONE",
        "compatibility o --set FORWARD",
        "mode o --set READONLY",
    ] {
        source.ok(&format!("schema {line}"));
    }
    let import = format!("schema import {}", source.url());
    target.feed("schema register own -", &schema("Own"));
    target.fails(
        &import,
        "",
        1,
        "version 1 of gone has the id 1, which the target uses",
    );
    target.ok("schema delete own --permanent --yes");
    assert_eq!(target.json(&format!("{import} --dry-run"))["versions"], 5);
    assert!(target.ok("schema list").starts_with("no subjects"));

    assert_eq!(
        target.ok(&import),
        "imported 5 versions, 2 soft deletes and 4 settings; the target already had 0 versions\n"
    );
    for line in [
        "list --deleted",
        "list o --deleted",
        "get all",
        "get :.eu:a/b",
        "compatibility",
        "compatibility :.eu:",
        "compatibility o",
        "mode",
        "mode :.eu:",
        "mode o",
    ] {
        let line = format!("schema {line}");
        assert_eq!(target.json(&line), source.json(&line), "{line}");
    }
    assert!(
        target
            .ok(&import)
            .starts_with("imported 0 versions, 0 soft deletes and 0 settings")
    );
    assert!(
        target
            .feed("schema register new -", &schema("New"))
            .ends_with("id 6\n")
    );
}

#[test]
fn an_interrupted_import_resets_import_mode_and_a_second_run_completes_it() {
    const COUNT: usize = 30;
    let source = RegistryNode::start();
    let target = RegistryNode::start();
    let registry = Registry::of(&source.node);
    for index in 0..COUNT {
        registry.id_of(&format!("s{index}"), &format!("R{index}"));
    }
    let import = format!("schema import {}", source.url());
    let mut child = target.command(&import).spawn().unwrap();
    let mut errors = BufReader::new(child.stderr.take().unwrap());
    let has_started = |line: std::io::Result<String>| line.unwrap().starts_with("importing");
    assert!((&mut errors).lines().any(has_started));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let mut rest = String::new();
    errors.read_to_string(&mut rest).unwrap();
    // On a busy machine the import can be complete before the signal arrives.
    assert_eq!(
        ended(&mut child) == Some(1),
        rest.contains("interrupted; the import is incomplete"),
        "{rest}"
    );
    assert_eq!(target.ok("schema mode"), "READWRITE\n");

    // Simulate a killed import, which leaves the registry in IMPORT mode.
    target.ok("schema mode --set IMPORT");
    assert!(target.run("schema list", "").error.contains("mode IMPORT"));
    target.ok(&import);
    assert_eq!(target.json("schema list"), source.json("schema list"));
    assert_eq!(target.ok("schema mode"), "READWRITE\n");
}
