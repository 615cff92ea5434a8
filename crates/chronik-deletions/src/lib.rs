//! Previews which data a change would delete. The commands and the console use this crate.
//!
//! ```text
//! changed settings ─► each topic's causes ─► counts of records and rows ─► sentences
//! ```
//! Invariant: a preview changes nothing, and reports any data that it could not count.
//! Out of scope: previewing a shorter restore window of the backup, which needs the object store (see `ShorterWindow`
//! in `chronik-client`).

mod count;
mod effects;
mod retention;
mod text;
mod undo;
mod users;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::each_node::{Topics, Unavailable};
use chronik_client::health::TableStatus;
use chronik_client::{Client, ClientError, ConfigChange, ConfigTarget, Topic};
use chronik_config::{list, name};
use chronik_controller::table;
use serde::Serialize;

pub use self::count::Deletion;
pub use self::effects::affects_topics;
use self::retention::Cause;
pub use self::text::{describe_trim, short_retentions};
pub use self::undo::Undo;

/// The data that a change would delete immediately.
#[derive(Serialize, Default, Debug)]
pub struct Preview {
    /// The deletions, with the largest first.
    pub deletions: Vec<Deletion>,
    pub warnings: Vec<String>,
    /// Whether the deletions can be undone. `None` if there are none.
    pub undo: Option<Undo>,
    /// How many of the warnings are about a node that did not respond.
    #[serde(skip)]
    pub silent_nodes: usize,
    pub unavailable: Unavailable,
    /// For a change of settings, the result of [`topics_at_risk`].
    #[serde(skip)]
    pub at_risk: Vec<String>,
    /// Warnings about data that may be lost later because of the change, even if nothing is deleted immediately.
    #[serde(skip)]
    pub later_losses: Vec<String>,
}

impl Preview {
    /// Previews a change of settings for the affected topics among `topics`. The changes must be valid.
    pub async fn of_settings(
        client: &Client,
        topics: &Topics,
        target: &ConfigTarget,
        changes: &[ConfigChange],
    ) -> Result<Self, ClientError> {
        Self::of_combined_settings(client, topics, target, changes, &BTreeMap::new()).await
    }

    /// Like [`Self::of_settings`], but also applies the per-topic changes in `of_topics`.
    pub async fn of_combined_settings(
        client: &Client,
        topics: &Topics,
        target: &ConfigTarget,
        changes: &[ConfigChange],
        of_topics: &BTreeMap<String, Vec<ConfigChange>>,
    ) -> Result<Self, ClientError> {
        let mut preview = Self::default();
        let causes =
            effects::causes(client, topics, target, changes, of_topics, &mut preview).await?;
        preview.deletions = count::count(client, topics, &causes, &mut preview.unavailable).await;
        let untiered = causes
            .iter()
            .filter(|(_, causes)| causes.contains(&Cause::Untiered));
        let untiered: Vec<_> = untiered.map(|(name, _)| name.clone()).collect();
        preview
            .warnings
            .extend(lagging_tables(client, &untiered).await);
        let turns_table_off = |change: &ConfigChange| match change {
            ConfigChange::Set(name, mode) => name == table::MODE && !table::is_on(mode),
            ConfigChange::Delete(name) => name == table::MODE,
        };
        let loses_table = |name: &&String| {
            changes
                .iter()
                .chain(of_topics.get(*name).into_iter().flatten())
                .any(turns_table_off)
        };
        let tables = tables_of(
            client,
            &Vec::from_iter(topics.keys().filter(loses_table).cloned()),
        )
        .await;
        preview
            .warnings
            .extend(tables.iter().filter_map(text::erased_rows_warning));
        preview.warnings.extend(short_retentions(changes));
        preview
            .warnings
            .extend(of_topics.values().flat_map(|own| short_retentions(own)));
        preview.warnings.dedup();
        let is_retention =
            |cause: &Cause| matches!(cause, Cause::Age(_) | Cause::Size(_) | Cause::FullDisk);
        preview.undo = match causes.values().flatten().all(is_retention) {
            _ if preview.deletions.is_empty() => None,
            true => Some(Undo::of_records(client).await),
            false => Some(Undo::impossible(
                "the trash keeps only what a shorter retention removes",
            )),
        };
        preview.later_losses = text::later_losses(&causes);
        preview.at_risk = needing_upload(causes);
        Ok(preview)
    }

    /// Previews the deletion of these topics.
    pub async fn of_topics(client: &Client, topics: &Topics) -> Self {
        let mut preview = Self::of_cause(client, topics, Cause::TopicDeleted).await;
        let tables = tables_of(client, &Vec::from_iter(topics.keys().cloned())).await;
        preview.warnings.extend(
            tables
                .iter()
                .flat_map(|table| [text::lagging(table), text::erased_rows_warning(table)])
                .flatten(),
        );
        preview.undo = match topics
            .keys()
            .any(|name| internal_topic_contents(name).is_some())
        {
            _ if preview.deletions.is_empty() => None,
            true => Some(Undo::impossible("the trash keeps no internal topic")),
            false => Some(Undo::of_records(client).await),
        };
        if !topics.is_empty() {
            let names = Vec::from_iter(topics.keys().cloned());
            preview.warnings.extend(users::describe(
                &names,
                &Box::pin(client.client_list(Some(&names))).await,
            ));
            preview
                .warnings
                .extend(Box::pin(users::unread(client, topics)).await);
        }
        preview
    }

    /// Previews the effect of applying `retention` to the rows of these topics' tables.
    pub async fn of_table_retention(client: &Client, topics: &Topics, retention: Duration) -> Self {
        let mut preview = Self::of_cause(client, topics, Cause::RowAge(retention)).await;
        let undo = Undo::impossible("the trash keeps no rows of a table");
        preview.undo = Some(undo).filter(|_| !preview.deletions.is_empty());
        preview
    }

    async fn of_cause(client: &Client, topics: &Topics, cause: Cause) -> Self {
        let mut preview = Self::default();
        let causes: BTreeMap<_, _> = topics
            .keys()
            .map(|name| (name.clone(), vec![cause]))
            .collect();
        preview.deletions = count::count(client, topics, &causes, &mut preview.unavailable).await;
        preview
            .warnings
            .extend(preview.unavailable.reasons().map(|(node, reason)| {
            format!(
                "this also deletes the records on node {node}, which cannot be counted: {reason}"
            )
        }));
        preview
    }

    /// Formats the preview as lines for a terminal.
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

/// Returns the topics among `topics` that keep fewer records after the changes. Their records should be uploaded to the
/// backup first.
pub async fn topics_at_risk(
    client: &Client,
    topics: &Topics,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Result<Vec<String>, ClientError> {
    let causes = effects::causes(
        client,
        topics,
        target,
        changes,
        &BTreeMap::new(),
        &mut Preview::default(),
    )
    .await?;
    Ok(needing_upload(causes))
}

fn needing_upload(mut causes: BTreeMap<String, Vec<Cause>>) -> Vec<String> {
    causes.retain(|_, causes| causes.iter().any(|cause| cause.needs_upload()));
    causes.into_keys().collect()
}

/// Returns a warning for each of these topics whose table lags behind the topic. A deletion waits only a few seconds
/// for the table, so the table may not catch up before the records are deleted.
pub async fn lagging_tables(client: &Client, topics: &[String]) -> Vec<String> {
    tables_of(client, topics)
        .await
        .iter()
        .filter_map(text::lagging)
        .collect()
}

async fn tables_of(client: &Client, topics: &[String]) -> Vec<TableStatus> {
    match topics {
        [] => Vec::new(),
        _ => client.tables(Some(topics), false).await.tables,
    }
}

/// Describes the data that is lost if an internal topic is deleted. Such a deletion must be forced. Returns `None` for
/// other topics.
pub fn internal_topic_contents(topic: &str) -> Option<&'static str> {
    match topic {
        "__consumer_offsets" => Some("all consumer groups and their committed offsets"),
        "__transaction_state" => Some("the state of all transactional producers"),
        "__share_group_state" => Some("the state of all share groups"),
        _ => None,
    }
}

/// Returns the reason why DeleteRecords would reject the topic, if any. The DeleteRecords response itself gives no
/// reason.
pub async fn trim_rejection_reason(
    client: &Client,
    topic: &str,
) -> Result<Option<&'static str>, ClientError> {
    let configs = client.describe_topic_configs(topic).await?;
    let policy = configs
        .iter()
        .find(|entry| entry.name == name::CLEANUP_POLICY)
        .and_then(|entry| entry.value.as_deref());
    let has = |wanted| list(policy.unwrap_or_default()).any(|item| item == wanted);
    Ok((has("compact") && !has("delete")).then_some(
        "only compaction removes records from a topic with \
        cleanup.policy=compact; set it to compact,delete first",
    ))
}

/// Describes the harm of adding partitions to a topic whose keys must stay together: a compacted one with records.
pub async fn growth_harm(client: &Client, name: &str, topic: &Topic) -> Option<String> {
    let configs = client.describe_topic_configs(name).await.ok()?;
    let policy = configs
        .into_iter()
        .find(|config| config.name == name::CLEANUP_POLICY)?
        .value?;
    list(&policy).find(|item| *item == "compact")?;
    let topics = Topics::from([(name.to_owned(), topic.clone())]);
    let counted = Preview::of_cause(client, &topics, Cause::TopicDeleted).await;
    counted.deletions.first().map(|_| {
        format!(
            "{name} is compacted: with more partitions its keys move, so their former values stay for ever and \
             tombstones miss them; `chronik topic copy` into a larger topic keeps the keys together"
        )
    })
}
