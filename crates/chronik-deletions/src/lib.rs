//! What a change would delete, for the commands and the console.
//!
//! ```text
//! changed settings ─► each topic's causes ─► counts of records and rows ─► sentences
//! ```
//! Keeps: it changes nothing, and what cannot be counted is named.
//! Absent: the restore window, whose preview needs the store (`ShorterWindow`).

mod count;
mod effects;
mod retention;
mod text;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::each_node::{Topics, Unavailable};
use chronik_client::health::TableState;
use chronik_client::{Client, ClientError, ConfigChange, ConfigTarget};
use serde::Serialize;

pub use self::count::Deletion;
pub use self::effects::affects_topics;
use self::retention::Cause;
pub use self::text::{describe_trim, short_retentions};

/// What is deleted now.
#[derive(Serialize, Default, Debug)]
pub struct Preview {
    /// The largest is the first.
    pub deletions: Vec<Deletion>,
    pub warnings: Vec<String>,
    pub unavailable: Unavailable,
}

impl Preview {
    /// Of valid changes, for those of `topics` that they apply to.
    pub async fn of_settings(
        client: &Client,
        topics: &Topics,
        target: &ConfigTarget,
        changes: &[ConfigChange],
    ) -> Result<Self, ClientError> {
        let mut preview = Self::default();
        let causes = effects::causes(client, topics, target, changes, &mut preview).await?;
        preview.deletions = count::count(client, topics, &causes, &mut preview.unavailable).await;
        let untiered = causes
            .iter()
            .filter(|(_, causes)| causes.contains(&Cause::Untiered));
        let untiered: Vec<_> = untiered.map(|(name, _)| name.clone()).collect();
        preview
            .warnings
            .extend(lagging_tables(client, &untiered).await);
        if preview.deletions.is_empty() {
            preview.warnings.extend(short_retentions(changes));
        }
        Ok(preview)
    }

    /// Of deleting these topics.
    pub async fn of_topics(client: &Client, topics: &Topics) -> Self {
        let mut preview = Self::of_cause(client, topics, Cause::TopicDeleted).await;
        preview.warnings = lagging_tables(client, &Vec::from_iter(topics.keys().cloned())).await;
        preview
    }

    /// Of a retention that begins to apply to a table's rows.
    pub async fn of_table_retention(client: &Client, topics: &Topics, retention: Duration) -> Self {
        Self::of_cause(client, topics, Cause::RowAge(retention)).await
    }

    async fn of_cause(client: &Client, topics: &Topics, cause: Cause) -> Self {
        let mut preview = Self::default();
        let causes: BTreeMap<_, _> = topics
            .keys()
            .map(|name| (name.clone(), vec![cause]))
            .collect();
        preview.deletions = count::count(client, topics, &causes, &mut preview.unavailable).await;
        preview
    }

    /// For a terminal.
    pub fn lines(&self) -> Vec<String> {
        const SHOWN_MAX: usize = 10;
        let (shown, rest) = self.deletions.split_at(SHOWN_MAX.min(self.deletions.len()));
        let more = (!rest.is_empty()).then(|| text::describe_rest(rest));
        shown
            .iter()
            .map(|deletion| deletion.text.clone())
            .chain(more)
            .chain(self.warnings.clone())
            .collect()
    }
}

/// Those of `topics` that keep fewer records after the changes. The backup should get their records first.
pub async fn topics_at_risk(
    client: &Client,
    topics: &Topics,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Result<Vec<String>, ClientError> {
    let mut causes =
        effects::causes(client, topics, target, changes, &mut Preview::default()).await?;
    causes.retain(|_, causes| causes.iter().any(|cause| cause.needs_upload()));
    Ok(causes.into_keys().collect())
}

/// A warning for each of these topics whose table may not catch up in the seconds for which a deletion waits.
pub async fn lagging_tables(client: &Client, topics: &[String]) -> Vec<String> {
    if topics.is_empty() {
        return Vec::new();
    }
    let tables = client.tables(Some(topics), false).await.tables.into_iter();
    let warnings = tables
        .filter(|table| table.state != TableState::Current)
        .map(|table| {
            let lag = table
                .lag_offsets
                .filter(|lag| *lag > 0)
                .map(|lag| format!(" and lacks {lag} offsets"));
            format!(
                "the table of {} is {}{}, so deleted records may never become rows",
                table.topic,
                table.state.name(),
                lag.unwrap_or_default()
            )
        });
    warnings.collect()
}
