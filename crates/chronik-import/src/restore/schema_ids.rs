//! Refuses to restore records whose schema ids refer to different schemas in the target's registry.
//!
//! Out of scope: a registry whose topic is not `_schemas`. Also, when topics are selected by name, only the subjects
//! that begin with one of those names are checked.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{ClientError, Fetcher, FetcherOptions, PartitionRange, Start, Stop};
use chronik_controller::registry_topic::TOPIC;
use chronik_remote::Choice;
use chronik_types::PartitionId;
use chronik_types::words::some_of;
use serde_json::Value;

use super::{PlannedTopic, Restore, RestoreOptions, TargetState};
use crate::error::Error;

/// A version of a subject, from a value in `_schemas`.
struct Registered {
    subject: String,
    /// The schema's context and id.
    id: (String, i64),
    schema: String,
}

impl Registered {
    fn parse(value: Option<&[u8]>) -> Option<Self> {
        let value: Value = serde_json::from_slice(value?).ok()?;
        let subject = value["subject"].as_str()?;
        let (context, subject) = subject
            .strip_prefix(":.")
            .and_then(|rest| rest.split_once(':'))
            .unwrap_or(("", subject));
        Some(Self {
            subject: subject.to_owned(),
            id: (context.to_owned(), value["id"].as_i64()?),
            schema: value["schema"].as_str()?.split_whitespace().collect(),
        })
    }
}

impl Restore<'_> {
    pub(super) async fn check_schema_ids(
        &self,
        plan: &[PlannedTopic],
        options: &RestoreOptions,
    ) -> Result<(), Error> {
        if options.ignores_schema_ids
            || self.target.client.cluster().id == Some(self.cluster())
            || plan.iter().any(|topic| topic.name == TOPIC)
            || plan.iter().all(|topic| topic.state != TargetState::Absent)
            || self.schemas_at_target().await?.is_some()
        {
            return Ok(());
        }
        let is_used = |subject: &str| {
            options.selection.names.is_none()
                || plan.iter().any(|topic| {
                    subject
                        .strip_prefix(&topic.original.name)
                        .is_some_and(|rest| rest.starts_with('-'))
                })
        };
        let cause = match self.conflicting_subjects().await {
            Ok(subjects) if !subjects.iter().any(|subject| is_used(subject)) => return Ok(()),
            Ok(subjects) => format!(
                "the target's registry has other schemas under the ids of {}, so consumers would decode the restored \
                 records wrongly",
                some_of(subjects.iter().filter(|subject| is_used(subject)))
            ),
            Err(error) => {
                format!("cannot compare the schema ids of the backup and the target: {error}")
            }
        };
        Err(Error::Failed(format!(
            "{cause}. Restore with {TOPIC} into a cluster without schemas, or pass --ignore-schema-ids"
        )))
    }

    async fn conflicting_subjects(&self) -> Result<BTreeSet<String>, Error> {
        let mut displaced = BTreeSet::new();
        let Some(topic) = self
            .backup
            .catalog
            .topics
            .iter()
            .find(|topic| topic.name == TOPIC && topic.deleted.is_none())
        else {
            return Ok(displaced);
        };
        if self.target.existing(&[TOPIC.to_owned()]).await?.is_empty() {
            return Ok(displaced);
        }
        let theirs = self.schemas_of_target().await.map_err(Error::Target)?;
        let key = (topic.id, PartitionId::new(0));
        let point = self.backup.partition(key, Choice::default()).await?;
        let differs = |ours: &Registered| {
            theirs
                .get(&ours.id)
                .is_some_and(|schema| *schema != ours.schema)
        };
        self.read_schemas(key, &point, &mut |_, _, value| {
            displaced.extend(
                Registered::parse(value)
                    .filter(differs)
                    .map(|ours| ours.subject),
            )
        })
        .await?;
        Ok(displaced)
    }

    async fn schemas_of_target(&self) -> Result<BTreeMap<(String, i64), String>, ClientError> {
        let range = PartitionRange {
            topic: TOPIC.to_owned(),
            partition: PartitionId::new(0),
            start: Start::Earliest,
            stop: Stop::HighWatermark,
        };
        let mut fetcher = Fetcher::open(
            self.target.client.clone(),
            &[range],
            FetcherOptions::default(),
        )
        .await?;
        let mut schemas = BTreeMap::new();
        while let Some(record) = fetcher.next().await? {
            schemas.extend(
                Registered::parse(record.value.as_deref()).map(|found| (found.id, found.schema)),
            );
        }
        Ok(schemas)
    }
}
