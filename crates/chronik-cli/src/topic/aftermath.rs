//! The notes that `topic delete` prints after a deletion: how to restore a topic, and whether a client has created it
//! again. They are best effort, so a failed request only leaves a note out.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_client::{Client, ConfigTarget};
use chronik_controller::backup;
use chronik_controller::registry_topic::is_true;
use chronik_deletions::Undo;
use chronik_types::words::{counted, shell_word, some_of};
use clap::ArgMatches;
use tokio::time::{sleep, timeout};

use crate::output::note;
use crate::repeated_options;

/// How long a deleted topic with connected clients is watched. A busy producer creates it again within 100 ms.
const WATCHED: Duration = Duration::from_secs(1);
const LOOKUP_MAX: Duration = Duration::from_secs(3);
/// With more topics than this, their settings are not read, and no restore command is printed for each.
const TOPICS_MAX: usize = 20;

/// What the notes need to know from before the deletion.
#[derive(Default)]
pub(super) struct Aftermath {
    has_backup: bool,
    in_backup: BTreeSet<String>,
    has_clients: bool,
}

impl Aftermath {
    pub(super) async fn before_deletion(
        client: &Client,
        names: &[String],
        has_backup: bool,
    ) -> Self {
        let mut known = Self {
            has_backup,
            ..Self::default()
        };
        let lookups = async {
            let own_id = &client.options().connection.client_id;
            let clients = client.client_list(Some(names)).await.items;
            known.has_clients = clients
                .iter()
                .any(|other| other.connections > 0 && other.identity.client_id != *own_id);
            for name in names
                .iter()
                .filter(|_| has_backup && names.len() <= TOPICS_MAX)
            {
                let Ok(settings) = client
                    .describe_configs(&ConfigTarget::Topic(name.clone()))
                    .await
                else {
                    continue;
                };
                let enabled = settings
                    .iter()
                    .find(|setting| setting.name == backup::ENABLED);
                if enabled
                    .and_then(|setting| setting.value.as_deref())
                    .is_none_or(is_true)
                {
                    known.in_backup.insert(name.clone());
                }
            }
        };
        let _ = timeout(LOOKUP_MAX, lookups).await;
        known
    }

    pub(super) async fn report(
        &self,
        args: &ArgMatches,
        client: &Client,
        deleted: &[&str],
        undo: Option<&Undo>,
    ) {
        let restorable = deleted
            .iter()
            .filter(|name| self.in_backup.contains(**name));
        let restorable: Vec<_> = restorable.map(shell_word).collect();
        if let Some(undo) = undo {
            let shown = deleted.iter().take(TOPICS_MAX);
            shown.for_each(|name| crate::guard::note_undo(args, undo, "topic", name));
        } else if !restorable.is_empty() {
            let names = restorable.join(" ");
            let options = repeated_options::of_connection(args);
            note(&format!(
                "to undo this within the backup's restore window, run `chronik backup restore {names}{options}`"
            ));
        } else if self.has_backup && deleted.len() > TOPICS_MAX {
            note(
                "`chronik backup list` shows the deleted topics that `chronik backup restore` can bring back",
            );
        }
        if !self.has_clients || deleted.is_empty() {
            return;
        }
        sleep(WATCHED).await;
        let Ok(Ok(topics)) = timeout(LOOKUP_MAX, client.all_topics()).await else {
            return;
        };
        let recreated = deleted.iter().filter_map(|name| {
            Some(format!(
                "{name} with {}",
                counted(topics.get(*name)?.partitions.len(), "partition")
            ))
        });
        let recreated = some_of(recreated);
        if !recreated.is_empty() {
            note(&format!(
                "chronik: warning: a client has already created a new, empty topic {recreated}; stop the clients that \
                 `chronik client list` shows for it, or set auto.create.topics.enable=false"
            ));
        }
    }
}
