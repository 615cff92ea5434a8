//! Validates each change with the cluster without applying it, and counts the records that the new settings would
//! delete.

use std::collections::BTreeMap;

use chronik_client::{ClientError, ConfigChange, ConfigTarget, Operation};
use chronik_config::{GROUP_CONFIGS, TOPIC_CONFIGS, name};
use chronik_controller::acl::AclOperation;
use chronik_deletions::{Preview, affects_topics, short_retentions};
use chronik_settings::nearest;
use chronik_types::words::{counted, some_of};
use chronik_types::{CollectBTree, ErrorCode};

use super::execute::topic_batches;
use super::{Cluster, Error, Purpose, REQUESTS_MAX, concurrently};
use crate::change::Change;
use crate::plan::Plan;
use crate::spec::{Listed, Spec};
use crate::state::State;

impl Cluster<'_> {
    pub(super) async fn check(
        &self,
        spec: &Spec,
        plan: &mut Plan,
        purpose: Purpose,
    ) -> Result<(), Error> {
        let mut problems = plan.problems.clone();
        let mut transient = None;
        let mut denied = 0;
        for (change, error) in self.refusals(plan).await? {
            match error.code() {
                Some(
                    ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed,
                ) if purpose == Purpose::Diff => denied += 1,
                // These errors are transient: nodes are still starting, or another client is changing the topic.
                Some(
                    ErrorCode::InvalidReplicationFactor
                    | ErrorCode::TopicAlreadyExists
                    | ErrorCode::ReassignmentInProgress,
                ) => {
                    transient.get_or_insert_with(|| describe(spec, change, &error));
                }
                _ => problems.push(describe(spec, change, &error)),
            }
        }
        if denied > 0 {
            plan.notes.push(format!(
                "not validated, because this user may not make them: {}",
                counted(denied, "change")
            ));
        }
        if purpose != Purpose::Diff {
            problems.extend(self.check_access(plan).await?);
        }
        if !problems.is_empty() {
            problems.extend(transient);
            return Err(Error::Refused(problems));
        }
        transient.map_or(Ok(()), |text| Err(Error::Failed(text)))
    }

    async fn refusals<'a>(
        &self,
        plan: &'a Plan,
    ) -> Result<Vec<(&'a Listed<Change>, ClientError)>, Error> {
        let client = &self.client;
        let batches = topic_batches(&plan.changes);
        let of_topics = concurrently(4, &batches, async |topics| {
            Ok(client.validate_topics(topics).await?)
        });
        let of_topics: BTreeMap<_, _> = of_topics.await?.into_iter().flatten().collect_btree();
        let refusals = concurrently(REQUESTS_MAX, &plan.changes, async |change| {
            let result = match &change.value {
                Change::CreateTopic(topic) => {
                    of_topics.get(&topic.name).cloned().map_or(Ok(()), Err)
                }
                Change::AlterSettings {
                    target, changes, ..
                } => client.validate_configs(target, changes).await,
                Change::AddPartitions { topic, to, .. } => {
                    client.submit_partitions(topic, *to, true).await
                }
                Change::AlterQuota { entity, limits, .. } => {
                    client.submit_quota(entity, limits, true).await
                }
                Change::SetReplicas { topic, to, .. } => {
                    let planned = client
                        .operate(&Operation::SetReplicationFactor(topic.clone(), *to), true)
                        .await?;
                    planned.refusal.map_or(Ok(()), Err)
                }
                // These APIs have no validate-only mode.
                Change::SetCompatibility { .. }
                | Change::RegisterSchema { .. }
                | Change::AddAcl(_)
                | Change::SetPassword { .. }
                | Change::RemoveAcl(_) => Ok(()),
            };
            match result {
                Ok(()) => Ok(None),
                Err(error @ ClientError::Refused { .. }) => Ok(Some((change, error))),
                Err(error) => Err(error.into()),
            }
        });
        Ok(refusals.await?.into_iter().flatten().collect())
    }

    async fn check_access(&self, plan: &Plan) -> Result<Vec<String>, Error> {
        let mut problems = Vec::new();
        let is_access = |change: &&Listed<Change>| {
            matches!(
                change.value,
                Change::AddAcl(_) | Change::RemoveAcl(_) | Change::SetPassword { .. }
            )
        };
        if let Some(change) = plan.changes.iter().find(is_access) {
            match self.client.cluster_rights().await {
                Ok(rights) if rights.lacks(AclOperation::Alter.code()) => {
                    problems.push(change.origin.message(
                        "changing ACLs and passwords needs the right to alter the cluster",
                    ));
                }
                Ok(_) | Err(ClientError::Version { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        for Listed { origin, value } in &plan.changes {
            if let Change::SetPassword {
                user,
                password: None,
                ..
            } = value
            {
                problems.push(origin.message(format!(
                    "user {user} needs a password: add `password`, or pass \
                    --password-dir with a file named {user}"
                )));
            }
        }
        Ok(problems)
    }

    pub(super) async fn preview(&self, plan: &mut Plan, state: &State) -> Result<(), Error> {
        let mut of_topics = BTreeMap::<String, Vec<ConfigChange>>::new();
        let mut uncounted = Vec::new();
        for (target, changes) in plan
            .settings()
            .filter(|(target, changes)| affects_topics(target, changes))
        {
            if let ConfigTarget::Topic(name) = target {
                of_topics
                    .entry(name.clone())
                    .or_default()
                    .extend_from_slice(changes);
            }
            if !state.is_chronik && changes.iter().any(can_expose_default_retention) {
                uncounted.push(target.to_string());
            }
        }
        let affects_all = affects_topics(&ConfigTarget::Cluster, plan.cluster_settings());
        if of_topics.is_empty() && !affects_all {
            return Ok(());
        }
        if of_topics.is_empty() && self.is_empty().await? {
            plan.notes.extend(short_retentions(plan.cluster_settings()));
            return Ok(());
        }
        let mut topics = self.client.all_topics().await?;
        topics.retain(|name, _| affects_all || of_topics.contains_key(name));
        let preview = Preview::of_combined_settings(
            &self.client,
            &topics,
            &ConfigTarget::Cluster,
            plan.cluster_settings(),
            &of_topics,
        )
        .await?;
        let is_harmless = plan.risks.is_empty()
            && uncounted.is_empty()
            && preview.at_risk.is_empty()
            && preview.later_losses.is_empty()
            && preview.deletions.is_empty();
        plan.risks_may_pass = is_harmless
            && preview.silent_nodes > 0
            && preview.silent_nodes == preview.warnings.len();
        plan.risks.extend(preview.lines());
        plan.risks.extend(preview.undo.map(|undo| undo.text));
        plan.risks.extend(preview.later_losses);
        if !preview.at_risk.is_empty() {
            plan.risks.push(format!(
                "these topics keep fewer records from now on: {}",
                some_of(&preview.at_risk)
            ));
        }
        plan.shrinking_topics = preview.at_risk;
        if !uncounted.is_empty() {
            plan.risks.push(format!(
                "the brokers' log.retention.hours is not counted, and may delete records of {}",
                some_of(uncounted)
            ));
        }
        Ok(())
    }
}

/// Whether the change removes `retention.ms` or `log.retention.ms`. The topic may then fall back to
/// `log.retention.hours`, which Kafka does not report among its synonyms.
fn can_expose_default_retention(change: &ConfigChange) -> bool {
    matches!(change, ConfigChange::Delete(name) if name == name::RETENTION_MS || name == name::LOG_RETENTION_MS)
}

/// Formats a refusal. The message points to the line of the setting that the error names, and suggests the setting that
/// was probably meant.
fn describe(spec: &Spec, change: &Listed<Change>, error: &ClientError) -> String {
    let cause = match error {
        ClientError::Refused {
            code,
            message: Some(message),
            ..
        } => format!("{message} ({code})"),
        other => other.to_string(),
    };
    let (settings, known): (_, Vec<_>) = match &change.value {
        Change::CreateTopic(chronik_client::NewTopic { name, .. })
        | Change::AlterSettings {
            target: ConfigTarget::Topic(name),
            ..
        } => (
            Some(&spec.topics[name].value.settings),
            TOPIC_CONFIGS.iter().map(|row| row.name).collect(),
        ),
        Change::AlterSettings {
            target: ConfigTarget::Group(name),
            ..
        } => (
            Some(&spec.groups[name].value),
            GROUP_CONFIGS.iter().map(|row| row.name).collect(),
        ),
        Change::AlterSettings { .. } => (
            spec.cluster.as_ref().map(|cluster| &cluster.value),
            Vec::new(),
        ),
        _ => (None, Vec::new()),
    };
    let named = settings
        .into_iter()
        .flatten()
        .filter(|(name, _)| cause.contains(*name))
        .max_by_key(|(name, _)| name.len());
    let near = named
        .and_then(|(name, _)| nearest(&name.to_lowercase(), known).filter(|near| near != name));
    let advice = near
        .map(|near| format!("; did you mean {near}?"))
        .unwrap_or_default();
    let origin = named.map_or(&change.origin, |(_, setting)| &setting.origin);
    origin.message(format!(
        "{}: {cause}{advice}",
        change.value.summary().resource()
    ))
}
