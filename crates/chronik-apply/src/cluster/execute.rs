//! Applies the changes of a plan, and reads them back. Adjacent changes of the same kind are sent together.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::Duration;

use chronik_client::{ClientError, NewTopic, Operation};
use chronik_registry_client::{Registry, RegistryError};
use chronik_types::CollectBTree;
use chronik_types::words::some_of;

use super::{Cluster, Error, REQUESTS_MAX, concurrently};
use crate::change::Change;
use crate::plan::Plan;
use crate::spec::{Listed, Spec};

/// The maximum number of metadata records that one request creates. It is a tenth of the controller's limit.
const RECORDS_PER_REQUEST: usize = 1000;
/// The partition count assumed for a topic that uses the brokers' default.
const DEFAULT_PARTITIONS: usize = 20;
/// How long to wait for the changes to become visible. A broker learns of a change some time after the controller has
/// confirmed it.
const READ_BACK_MAX: Duration = Duration::from_secs(30);

impl Cluster<'_> {
    pub(super) async fn execute(&self, plan: &Plan) -> Result<(), Error> {
        let is_of_registry = |change: &Listed<Change>| {
            matches!(
                change.value,
                Change::SetCompatibility { .. } | Change::RegisterSchema { .. }
            )
        };
        let (schemas, rest) = plan
            .changes
            .split_at(plan.changes.partition_point(is_of_registry));
        self.change_registry(schemas).await?;
        for stage in rest.chunk_by(|left, right| is_same_stage(&left.value, &right.value)) {
            match stage[0].value {
                Change::CreateTopic(_) => {
                    for topics in topic_batches(stage) {
                        self.client.create_missing_topics(&topics).await?;
                    }
                }
                Change::AddAcl(_) | Change::RemoveAcl(_) => self.change_acls(stage).await?,
                Change::RegisterSchema { .. } | Change::SetCompatibility { .. } => {
                    unreachable!("a plan begins with these")
                }
                // Change replication factors one topic at a time, so that each replica placement takes the earlier
                // placements into account.
                Change::SetReplicas { .. } => self.make_each(1, stage).await?,
                Change::AlterSettings { .. }
                | Change::AddPartitions { .. }
                | Change::AlterQuota { .. } => self.make_each(REQUESTS_MAX, stage).await?,
                Change::SetPassword { .. } => {
                    self.make_each(REQUESTS_MAX, stage).await?;
                    self.restore_credentials(stage).await?;
                }
            }
        }
        Ok(())
    }

    /// Applies registry changes in order, because a schema must be registered after the schemas that it references. If
    /// a change is refused, the compatibility levels changed so far are restored.
    async fn change_registry(&self, changes: &[Listed<Change>]) -> Result<(), Error> {
        for (made, change) in changes.chunks(1).enumerate() {
            let mut causes = match self.make_each(1, change).await {
                Ok(()) => continue,
                Err(Error::Refused(causes)) => causes,
                Err(other) => return Err(other),
            };
            for Listed { origin, value } in &changes[..made] {
                if let Change::SetCompatibility { subject, from, to } = value
                    && let Err(error) =
                        restore_level(self.registry()?, subject, from.as_deref()).await
                {
                    causes.push(origin.message(format!("the compatibility stays {to}: {error}")));
                }
            }
            return Err(Error::Refused(causes));
        }
        Ok(())
    }

    async fn change_acls(&self, stage: &[Listed<Change>]) -> Result<(), Error> {
        for batch in stage.chunks(RECORDS_PER_REQUEST) {
            let acls = Vec::from_iter(batch.iter().filter_map(|change| match &change.value {
                Change::AddAcl(acl) | Change::RemoveAcl(acl) => Some(acl.binding()),
                _ => None,
            }));
            if matches!(batch[0].value, Change::AddAcl(_)) {
                self.client.create_acls(&acls).await?;
            } else {
                self.client.delete_acls(&acls).await?;
            }
        }
        Ok(())
    }

    async fn make_each(&self, limit: usize, changes: &[Listed<Change>]) -> Result<(), Error> {
        let made = concurrently(
            limit,
            changes,
            async |Listed {
                       origin,
                       value: change,
                   }| {
                let text = |cause: String| {
                    origin.message(format!("{}: {cause}", change.summary().resource()))
                };
                self.make(change).await.map_err(|error| match error {
                    Error::Registry(error) if !error.is_outage() => {
                        Error::Refused(vec![text(error.to_string())])
                    }
                    Error::Client(error @ ClientError::Refused { .. }) => {
                        Error::Failed(text(error.to_string()))
                    }
                    other => other,
                })
            },
        );
        made.await.map(drop)
    }

    async fn make(&self, change: &Change) -> Result<(), Error> {
        let client = &self.client;
        match change {
            Change::SetCompatibility { subject, to, .. } => {
                self.registry()?.set_level(subject, to).await?
            }
            Change::RegisterSchema {
                subject,
                definition,
            } => {
                let registry = self.registry()?;
                let definition = registry
                    .number_references(subject, definition.clone())
                    .await?;
                registry.register(subject, &definition, false).await?;
            }
            Change::AlterSettings {
                target, changes, ..
            } => client.alter_configs(target, changes).await?,
            Change::AddPartitions { topic, to, .. } => client.create_partitions(topic, *to).await?,
            Change::SetReplicas { topic, to, .. } => {
                let planned = client
                    .operate(&Operation::SetReplicationFactor(topic.clone(), *to), false)
                    .await?;
                planned.refusal.map_or(Ok(()), Err)?;
            }
            Change::AlterQuota { entity, limits, .. } => client.alter_quota(entity, limits).await?,
            Change::SetPassword {
                user,
                password,
                credentials,
                ..
            } => {
                let password = password
                    .as_ref()
                    .expect("only the plan of a diff lacks a password");
                for &(mechanism, iterations) in credentials {
                    client
                        .set_credential(user, mechanism, password, iterations)
                        .await?;
                }
            }
            Change::CreateTopic(_) | Change::AddAcl(_) | Change::RemoveAcl(_) => {
                unreachable!("these are sent in batches")
            }
        }
        Ok(())
    }

    /// Rewrites a user's first credential if writing the second one deleted it. This can happen because Chronik, on a
    /// password change, deletes the user's credential for any mechanism that no listener enables.
    async fn restore_credentials(&self, stage: &[Listed<Change>]) -> Result<(), Error> {
        let users = self.client.users().await?;
        for change in stage {
            if let Change::SetPassword {
                user,
                password: Some(password),
                credentials,
                ..
            } = &change.value
                && let [(mechanism, iterations), _] = credentials[..]
                && users
                    .get(user)
                    .is_some_and(|stored| !stored.contains_key(&mechanism))
            {
                self.client
                    .set_credential(user, mechanism, password, iterations)
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn read_back(&self, spec: &Spec, made: &Plan) -> Result<(), Error> {
        let users = made
            .changes
            .iter()
            .filter_map(|change| match &change.value {
                Change::SetPassword { user, .. } => Some(user.as_str()),
                _ => None,
            });
        let users: BTreeSet<_> = users.collect_btree();
        let clock = self.client.clock();
        let deadline = clock.now() + READ_BACK_MAX;
        let mut pause = Duration::from_millis(20);
        loop {
            let is_last = clock.now() >= deadline;
            let state = self.read_listed(spec, &|user| users.contains(user)).await?;
            let left = Plan::new(spec, &state, &self.caller, false);
            if left.changes.is_empty() && left.problems.is_empty() {
                return Ok(());
            }
            if is_last {
                let left = some_of(left.lines());
                return Err(Error::Failed(format!(
                    "the cluster has accepted all changes, but still differs for this user: {left}"
                )));
            }
            clock.sleep_until(deadline.min(clock.now() + pause)).await;
            pause *= 2;
        }
    }
}

async fn restore_level(
    registry: &Registry,
    subject: &str,
    level: Option<&str>,
) -> Result<(), RegistryError> {
    if let Some(level) = level {
        return registry.set_level(subject, level).await;
    }
    let mut rest = registry.own_config(subject).await?.unwrap_or_default();
    rest.remove("compatibilityLevel");
    registry.delete_config(subject).await?;
    if rest.is_empty() {
        Ok(())
    } else {
        registry.set_config(subject, &rest).await
    }
}

fn is_same_stage(left: &Change, right: &Change) -> bool {
    match (left, right) {
        (
            Change::AlterSettings { target: left, .. },
            Change::AlterSettings { target: right, .. },
        ) => discriminant(left) == discriminant(right),
        _ => discriminant(left) == discriminant(right),
    }
}

/// Splits the new topics among the changes into batches that are small enough for one controller request.
pub(super) fn topic_batches(changes: &[Listed<Change>]) -> Vec<Vec<NewTopic>> {
    let mut batches = Vec::<Vec<_>>::new();
    let mut records = 0;
    for change in changes {
        let Change::CreateTopic(topic) = &change.value else {
            continue;
        };
        let partitions = topic
            .partitions
            .and_then(|count| usize::try_from(count).ok());
        let size = 1 + topic.configs.len() + partitions.unwrap_or(DEFAULT_PARTITIONS);
        records += size;
        match batches.last_mut() {
            Some(batch) if records <= RECORDS_PER_REQUEST => batch.push(topic.clone()),
            _ => {
                batches.push(vec![topic.clone()]);
                records = size;
            }
        }
    }
    batches
}
