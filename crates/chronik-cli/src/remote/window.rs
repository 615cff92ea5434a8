//! Says what a shorter restore window deletes from the backup, before `chronik config` sets it.

use std::time::Duration;

use chronik_client::health::ShorterWindow;
use chronik_client::{Client, ConfigChange, ConfigTarget};
use chronik_import::deleted_topics;
use chronik_records::time::rfc3339;
use chronik_settings::Setting;
use chronik_types::Timestamp;
use chronik_types::words::span;

use super::store::open_store;

const WINDOW: &str = ShorterWindow::SETTING;
/// This shell may have no access to the store.
const STORE_WAIT: Duration = Duration::from_secs(5);

/// The value that the changes give the window, in milliseconds. The nodes' own files may have another default.
fn new_value(changes: &[ConfigChange]) -> Option<u64> {
    let value = changes.iter().rev().find_map(|change| match change {
        ConfigChange::Set(name, value) => (name == WINDOW).then_some(value.as_str()),
        ConfigChange::Delete(name) => Setting::by_name(name)
            .filter(|_| name == WINDOW)
            .map(|setting| setting.default),
    });
    value?.trim().parse().ok()
}

/// The warning, if the window becomes shorter.
pub(crate) async fn shorter_window(
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Option<String> {
    let is_of_nodes = matches!(target, ConfigTarget::Broker(_) | ConfigTarget::Cluster);
    let asked = Duration::from_millis(new_value(changes).filter(|_| is_of_nodes)?);
    Some(match client.describe_operations(false).await {
        Ok(operations) => loss(client, &ShorterWindow::of(&operations, asked)?).await,
        Err(_) => format!(
            "with a restore window of {}, the backup deletes everything older for good",
            span(asked)
        ),
    })
}

async fn loss(client: &Client, window: &ShorterWindow<'_>) -> String {
    let start = window.start_ms(client.clock().wall().as_millis());
    let read = async {
        let store = open_store(&window.backup.url.parse().ok()?, false);
        let topics = deleted_topics(&store, client.cluster().id.clone()?).await;
        let lost = (topics.ok()?.into_iter())
            .filter(|topic| topic.is_expired(Timestamp::from_millis(start)));
        Some(lost.map(|topic| topic.name).collect())
    };
    let lost = tokio::time::timeout(STORE_WAIT, Box::pin(read)).await;
    window.warning(&rfc3339(start), lost.ok().flatten())
}
