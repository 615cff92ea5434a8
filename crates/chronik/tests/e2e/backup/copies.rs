//! Tests of the store objects that all topics depend on. The tests cover the second copy of each object, the repair of
//! a damaged object, and a restore without these objects.

use super::damage::flip;
use super::*;

const FOLDERS: [&str; 3] = ["/catalog", "/nodes", "/groups"];

impl Site {
    /// Creates a site with one group and one record. The record is so old that the default retention would delete it.
    async fn with_old_record() -> Self {
        let site = Self::new();
        site.source
            .run("topic create orders -p 1 -c retention.ms=100d", "");
        site.source.run(
            "produce orders --json",
            r#"{"value":"a","timestamp":"-30d"}"#,
        );
        commit(&connect(&site.source).await, "billing", 1).await;
        site.backed_up();
        site
    }

    /// Corrupts the objects in these folders, after appending `suffix` to each folder name. Leaves the source node
    /// paused.
    fn damage(&self, folders: &[&str], suffix: &str) {
        self.source.pause().unwrap();
        for path in folders
            .iter()
            .flat_map(|folder| files(&self.store, &format!("{folder}{suffix}/")))
        {
            // Skip an object without a copy, because the node may have been paused between writing the two copies of an
            // index.
            let copy = FOLDERS
                .iter()
                .fold(path.display().to_string(), |path, folder| {
                    path.replace(&format!("{folder}/"), &format!("{folder}-copy/"))
                });
            if path.extension().is_none() && Path::new(&copy).exists() {
                flip(&path, 12);
            }
        }
    }
}

#[tokio::test]
async fn a_restore_works_from_either_copy_and_a_running_cluster_replaces_a_damaged_copy() {
    for suffix in ["", "-copy"] {
        let site = Site::with_old_record().await;
        site.damage(&FOLDERS, suffix);
        let verified = site.inspect("verify").json(1)["damaged"].to_string();
        let warnings = site.restore("--all")["warnings"].to_string();
        for folder in ["/catalog", "/groups"].map(|folder| format!("{folder}{suffix}/")) {
            assert!(
                verified.contains(&folder) && warnings.contains(&folder),
                "{verified} {warnings}"
            );
        }
        assert!(
            site.target
                .run("topic describe orders", "")
                .contains("retention.ms=8640000000")
        );
        assert_eq!(
            committed(&connect(&site.target).await, "billing").await,
            [1]
        );
        site.source.signal(chronik_testkit::Signal::CONT);
        until("the backup is intact again", || {
            site.inspect("verify").code == Some(0)
        });
    }
}

#[tokio::test]
async fn a_topic_whose_settings_are_unknown_deletes_nothing() {
    let site = Site::with_old_record().await;
    site.damage(&["/catalog", "/catalog-copy"], "");
    site.fails("--all", "--skip-damaged");
    let restored = site.restore("--all --skip-damaged --no-security");
    assert!(
        restored["warnings"]
            .to_string()
            .contains("delete and compact nothing"),
        "{restored}"
    );
    let described = site.target.run("topic describe", "");
    assert!(
        described.contains("retention.ms=-1") && described.contains("retention.bytes=-1"),
        "{described}"
    );
}
