//! Builds the warning that `chronik config` shows before it shortens the restore window. The warning describes the data
//! that would be deleted from the backup.

use std::time::Duration;

use chronik_client::health::ShorterWindow;
use chronik_client::{Client, ConfigChange, ConfigSource, ConfigTarget};
use chronik_import::deleted_topics;
use chronik_records::time::rfc3339;
use chronik_settings::Setting;
use chronik_types::Timestamp;
use chronik_types::words::span;

use super::store::{cluster_url, open_store};

const WINDOW: &str = ShorterWindow::SETTING;
/// The timeout for reading the backup store. It is needed because the machine that runs the command may have no access
/// to the store.
const STORE_WAIT: Duration = Duration::from_secs(5);

/// Returns the restore window after the changes, in milliseconds. If the setting is deleted, this is the smallest value
/// that any node would inherit.
async fn new_value(
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Option<u64> {
    if let ConfigChange::Set(_, value) = changes.iter().rfind(|change| change.name() == WINDOW)? {
        return value.trim().parse().ok();
    }
    let (nodes, deleted) = match target {
        ConfigTarget::Broker(node) => (vec![*node], ConfigSource::Broker),
        _ => (
            client.cluster().brokers.keys().copied().collect(),
            ConfigSource::Cluster,
        ),
    };
    let mut values = Vec::new();
    for node in nodes {
        let configs = client
            .document_configs(&ConfigTarget::Broker(node))
            .await
            .unwrap_or_default();
        let mut synonyms = configs
            .iter()
            .filter(|config| config.entry.name == WINDOW)
            .flat_map(|config| &config.synonyms);
        let inherited = synonyms
            .find(|synonym| synonym.source != deleted)
            .and_then(|synonym| synonym.value.as_deref());
        values.extend(
            inherited
                .unwrap_or(Setting::by_name(WINDOW)?.default)
                .trim()
                .parse::<u64>(),
        );
    }
    values.into_iter().min()
}

/// Returns a warning if the changes shorten the restore window.
pub(crate) async fn shorter_window(
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Option<String> {
    let is_of_nodes = matches!(target, ConfigTarget::Broker(_) | ConfigTarget::Cluster);
    let requested = Duration::from_millis(
        new_value(client, target, changes)
            .await
            .filter(|_| is_of_nodes)?,
    );
    Some(match client.describe_operations(false).await {
        Ok(operations) => loss(client, &ShorterWindow::of(&operations, requested)?).await,
        Err(_) => format!(
            "with a restore window of {}, the backup deletes everything older for good",
            span(requested)
        ),
    })
}

/// Whether the cluster's backup may contain deleted topics. Returns `false` only if the store confirms that it contains
/// none.
pub(crate) async fn may_have_deleted_topics(client: &Client) -> bool {
    let read = async {
        let store = open_store(&cluster_url(client, "").await.ok()?, false);
        let own = client.cluster().id.clone()?;
        let all = chronik_remote::clusters(&store).await.ok()?;
        if all.iter().all(|id| id.to_string() != own) {
            return Some(Vec::new());
        }
        deleted_topics(&store, own).await.ok()
    };
    !matches!(tokio::time::timeout(STORE_WAIT, read).await, Ok(Some(topics)) if topics.is_empty())
}

async fn loss(client: &Client, window: &ShorterWindow<'_>) -> String {
    let start = window.start_ms(client.clock().wall().as_millis());
    let read = async {
        let store = open_store(&window.backup.url.parse().ok()?, false);
        let topics = deleted_topics(&store, client.cluster().id.clone()?).await;
        let lost = topics
            .ok()?
            .into_iter()
            .filter(|topic| topic.is_expired(Timestamp::from_millis(start)));
        Some(lost.map(|topic| topic.name).collect())
    };
    let lost = tokio::time::timeout(STORE_WAIT, Box::pin(read)).await;
    window.warning(&rfc3339(start), lost.ok().flatten())
}
