//! `chronik table erase`.

use serde_json::json;

use super::{attempt, caught_up, url};
use crate::backup::files;
use crate::node::{Node, data_dir};

#[test]
fn an_erased_key_is_removed_from_every_file_across_a_restart_and_the_command_reports_when() {
    let dir = data_dir();
    let lake = dir.path().join("lake");
    let start = || Node::start_with(&dir.path().join("data"), &["--set", &url("table", &lake)]);
    let has_key = || {
        files(&lake, "").iter().any(|path| {
            String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).contains("anna")
        })
    };
    let node = start();
    node.run("topic create t -p 2 -c chronik.table=append", "");
    for lines in ["anna:1\nbert:1\n\0\x01:1\n", "anna:2\n", "bert:2\n"] {
        node.run("produce t -K :", lines);
        caught_up(&node);
    }
    // This record is not in the table yet.
    node.run("produce t -K :", "\"anna\":3\n");
    let erase = "table erase t --key anna --key nobody --key-base64 AAE= --json";
    assert_eq!(
        attempt(&node, &format!("{erase} --dry-run")).json(0)["rows"],
        4
    );
    assert_eq!(caught_up(&node)["rows"], 6);

    let erased = attempt(&node, erase).json(0);
    assert_eq!(
        json!([erased["rows"], erased["files"], erased["unmatched_keys"]]),
        json!([4, 3, ["nobody"]])
    );
    assert!(
        erased["warnings"]
            .to_string()
            .contains("the topic and its backup may still have")
    );
    node.kill();
    let node = start();
    let table = caught_up(&node);
    assert!(
        table["rows"] == 2 && table["erased_until_ms"].is_i64() && has_key(),
        "{table}"
    );
    attempt(&node, &format!("{erase} --wait 1ms")).json(1);
    assert!(
        node.run("topic alter t --dry-run -c chronik.table=off", "")
            .contains("have erased rows")
    );

    node.run("topic alter t -c chronik.table.history.ms=1000", "");
    assert!(attempt(&node, &format!("{erase} --wait 60s")).json(0)["erased_until_ms"].is_null());
    assert!(!has_key());
    assert_eq!(caught_up(&node)["rows"], 2);

    std::fs::write(&files(&lake, ".parquet")[0], "cut").unwrap();
    super::assert_refused(
        &attempt(&node, "table erase t --key bert"),
        "erased 1 row in 1 file, but damaged files may have more",
    );
}

#[test]
fn a_rebuild_leaves_out_erased_rows_also_of_another_key_version() {
    let dir = data_dir();
    let lake = dir.path().join("lake");
    let node = Node::start_with(&dir.path().join("data"), &["--set", &url("table", &lake)]);
    node.run("topic create t -p 3 -c chronik.table=append", "");
    node.run(
        "produce t -K =",
        "{\"id\":2}=a\n{\"id\":1}=b\n{\"id\":1,\"shop\":7}=c\n",
    );
    let erase = r#"table erase t --key {"id":1}"#;
    super::assert_refused(&attempt(&node, erase), "erased 1 row in 1 file, but 1 more");
    for (action, rows) in [("keep", 0), ("erase", 1)] {
        assert_eq!(
            attempt(&node, &format!("{erase} --other-versions {action} --json")).json(0)["rows"],
            rows
        );
    }
    node.run("produce t -K =", "{\"id\":1}=later\n");
    assert_eq!(caught_up(&node)["rows"], 2);
    node.kill();

    std::fs::remove_dir_all(lake.join("t")).unwrap();
    let node = Node::start_with(&dir.path().join("data"), &["--set", &url("table", &lake)]);
    assert_eq!(caught_up(&node)["rows"], 2);
}

#[test]
fn erased_rows_return_neither_in_another_store_nor_under_another_name() {
    let dir = data_dir();
    let [data, store, old, new] = ["data", "store", "old", "new"].map(|name| dir.path().join(name));
    let start = |lake| {
        Node::start_with(
            &data,
            &[
                "--set",
                &url("table", lake),
                "--set",
                &url("remote", &store),
            ],
        )
    };
    let node = start(&old);
    node.run("topic create t -p 1 -c chronik.table=append", "");
    node.run("produce t -K :", "anna:1\nbert:1\n");
    node.run("table erase t --key anna", "");
    node.run("remote status --wait 60s", "");
    node.run(
        &format!("remote restore t --as copy --from {}", store.display()),
        "",
    );
    node.run("topic alter copy -c chronik.table=append", "");
    assert_eq!(
        attempt(&node, "table status copy --wait 60s --json").json(0)["tables"][0]["rows"],
        1
    );
    node.run("topic delete copy --yes --backup-wait 0s", "");
    node.kill();

    let node = start(&new);
    crate::backup::until("the table asks for the list of erasures", || {
        let status = attempt(&node, "table status");
        (status.stdout + &status.stderr).contains("copy the folder chronik=erased/t")
    });
    assert!(files(&new, ".parquet").is_empty());
    let copied = dir.path().join("copied");
    crate::filesystem::run(
        std::process::Command::new("cp")
            .arg("-r")
            .args([&old.join("chronik=erased"), &copied]),
    );
    std::fs::create_dir_all(&new).unwrap();
    std::fs::rename(copied, new.join("chronik=erased")).unwrap();
    assert_eq!(caught_up(&node)["rows"], 1);
}
