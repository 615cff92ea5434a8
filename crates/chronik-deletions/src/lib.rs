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

use chronik_client::each_node::{Topics, Unavailable};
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
        if preview.deletions.is_empty() {
            preview.warnings.extend(short_retentions(changes));
        }
        Ok(preview)
    }

    /// Of deleting these topics.
    pub async fn of_topics(client: &Client, topics: &Topics) -> Self {
        let mut preview = Self::default();
        let causes: BTreeMap<_, _> = topics
            .keys()
            .map(|name| (name.clone(), vec![Cause::TopicDeleted]))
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
