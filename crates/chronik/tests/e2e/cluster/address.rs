//! Tests how the `chronik cluster` commands find the cluster: through a flag, an environment variable or a node's
//! configuration file.

use std::process::Command;

use super::status::said;
use crate::node::{Node, Reserved, data_dir};

const COMMANDS: [&str; 2] = ["status", "elect-leaders"];

/// Runs `chronik cluster` with these arguments and variables, without an inherited address or configuration file.
fn chronik(args: &[&str], environment: &[(&str, &str)]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_chronik"))
        .arg("cluster")
        .args(args)
        .env_remove("CHRONIK_BOOTSTRAP")
        .env_remove("CHRONIK_CONFIG")
        .envs(environment.iter().copied())
        .output()
        .unwrap();
    let text = said(&output.stdout) + &said(&output.stderr);
    (output.status.code(), text)
}

#[test]
fn an_empty_address_fails_with_one_line_that_says_how_to_set_it() {
    let dir = data_dir();
    let file = dir.path().join("chronik.toml");
    std::fs::write(&file, "node.id = 1\n").unwrap();
    let file = file.to_str().unwrap();
    for command in COMMANDS {
        let (code, text) = chronik(&[command], &[("CHRONIK_BOOTSTRAP", "")]);
        assert_eq!(code, Some(2), "{text}");
        assert_eq!(text.lines().count(), 1, "{text}");
        for way in ["--bootstrap", "CHRONIK_BOOTSTRAP", "--config"] {
            assert!(text.contains(way), "{text}");
        }
        // A file without `listeners` is an error too: the command does not assume the default listener.
        let (code, text) = chronik(&[command, "--config", file], &[]);
        assert_eq!(code, Some(2), "{text}");
        assert!(text.contains(file) && text.contains("listeners"), "{text}");
    }
}

#[test]
fn a_flag_overrides_the_environment_which_overrides_the_config_file() {
    let data = data_dir();
    let node = Node::start(data.path());
    let reserved = Reserved::new().unwrap();
    let nowhere = reserved.address.to_string();
    let dir = data_dir();
    // The secret file does not exist, because a user of these commands may have no access to the secret.
    let write = |name: &str, address: &str| {
        let file = dir.path().join(name);
        let text = format!(
            "listeners = \"0.0.0.0:1\"\nadvertised.listeners = {address:?}\nchronik.cluster.secret.file = \
             \"/not/there\"\n"
        );
        std::fs::write(&file, text).unwrap();
        file.to_str().unwrap().to_owned()
    };
    let right = write("right", &node.kafka);
    let wrong = write("wrong", &nowhere);
    let right = right.as_str();
    let wrong = wrong.as_str();
    let there = node.kafka.as_str();
    let nowhere = nowhere.as_str();
    let cases: [(&[&str], (&str, &str)); 4] = [
        (
            &["--bootstrap", there, "--config", wrong],
            ("CHRONIK_BOOTSTRAP", nowhere),
        ),
        (&["--config", wrong], ("CHRONIK_BOOTSTRAP", there)),
        (&["--config", right], ("CHRONIK_CONFIG", wrong)),
        (&[], ("CHRONIK_CONFIG", right)),
    ];
    for command in COMMANDS {
        for (flags, environment) in cases {
            let (code, text) = chronik(&[&[command], flags].concat(), &[environment]);
            assert_eq!(code, Some(0), "{flags:?} {environment:?}: {text}");
        }
    }
    let (code, text) = chronik(&["status", "--config", wrong], &[]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains(nowhere), "{text}");
}
