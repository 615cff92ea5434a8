//! Submits a client's administrative change to the controller, and writes it to the audit log.
//!
//! Each audit line names the requested change and its outcome. After REQUEST_TIMED_OUT or NOT_CONTROLLER the change may
//! still have been applied. Only the names of configurations are logged, because a value may be a secret.

use std::collections::BTreeMap;

use chronik_controller::trash::Author;
use chronik_controller::{
    ApiError, ControllerRequest, ControllerResponse, ElectionType, ItemResult, Operation,
    PartitionResults, Plan, Requester, TopicRef, TypedRequest,
};
use chronik_io::task;
use chronik_types::{CollectBTree, ErrorCode, Principal};

use super::Context;
use crate::metadata::change_log::names;

impl Context {
    /// Submits a change on the client's behalf, and waits until this node has applied it.
    pub(crate) async fn submit<R: TypedRequest>(
        &self,
        request: R,
        timeout_ms: i32,
    ) -> Result<R::Response, ApiError> {
        if !self.is_audited() {
            return self.submit_unless_stranded(None, request, timeout_ms).await;
        }
        // Submit from a detached task, so that the audit line is written even if the connection closes. The change
        // itself can close the connection, if it deletes the client's user.
        let context = self.clone();
        let request = request.into_request();
        let submitted = async move { context.submit_audited(request, timeout_ms).await };
        task::detached(submitted).await.map(R::response)
    }

    /// Submits a change, but fails with NOT_CONTROLLER if this node stays cut off from the controller. On that failure,
    /// the change is removed from the queue of requests for the controller. If the change stayed queued, it could be
    /// applied long after the client has retried.
    async fn submit_unless_stranded<R: TypedRequest>(
        &self,
        requester: Option<Requester>,
        request: R,
        timeout_ms: i32,
    ) -> Result<R::Response, ApiError> {
        tokio::select! {
            biased;
            response = self.node.submit_for(requester, request, timeout_ms) => response,
            () = self.until_stranded() => Err(ApiError::bare(ErrorCode::NotController)),
        }
    }

    async fn submit_audited(
        &self,
        request: ControllerRequest,
        timeout_ms: i32,
    ) -> Result<ControllerResponse, ApiError> {
        let changes = requested(&request);
        let result = self
            .submit_unless_stranded(self.requester(), request, timeout_ms)
            .await;
        let outcomes = result.as_ref().map_err(|e| e.code).and_then(outcomes);
        for (index, change) in changes.iter().enumerate() {
            let outcome = match &outcomes {
                Ok(outcomes) => outcomes.of(index, change),
                Err(code) => Err(*code),
            };
            self.audit_change(&change.text, outcome);
        }
        if let Ok(ControllerResponse::DeleteAcls(Ok(matches))) = &result {
            for acl in matches.iter().flatten() {
                self.audit_change(&format!("delete ACL {acl}"), Ok(()));
            }
        }
        result
    }

    /// Submits a cluster operation on the client's behalf.
    pub(super) async fn operate(
        &self,
        operation: Operation,
        dry_run: bool,
        timeout_ms: i32,
    ) -> Plan {
        let change = match operation.node() {
            Some(node) => format!("{} node {node}", operation.name()),
            None => on_topics(operation.name(), &operated_topics(&operation)),
        };
        let planned = self
            .node
            .operate_for(self.requester(), operation, dry_run, timeout_ms);
        let plan = planned.await;
        if !dry_run {
            let refusal = plan.refusal.as_ref();
            self.audit_change(&change, refusal.map_or(Ok(()), |error| Err(error.code)));
        }
        plan
    }

    /// Writes a change to the audit log. `change` must not contain a secret.
    pub(crate) fn audit_change(&self, change: &str, outcome: Result<(), ErrorCode>) {
        if self.is_audited() {
            let request = self.api_key.name();
            let outcome = outcome.err();
            let outcome = outcome.map_or("ok", ErrorCode::name);
            let groups = self
                .allowing_groups
                .as_ref()
                .map(|groups| Vec::from_iter(groups.lock().clone()).join(","));
            let allowed_by = groups.as_deref().filter(|groups| !groups.is_empty());
            self.node
                .security
                .audit
                .change(self.caller(), request, change, outcome, allowed_by);
        }
    }

    /// The client as the author of a change that can be undone; `None` if the cluster keeps no trash.
    pub(super) fn author(&self) -> Option<Author> {
        self.node.trash_time().map(|_| Author {
            user: self.principal.as_str().to_owned(),
            at: self.node.env.clock.latest_wall(),
        })
    }

    /// The client as it appears in the controller's log; `None` if its changes are not audited.
    pub(super) fn requester(&self) -> Option<Requester> {
        self.is_audited().then(|| Requester {
            principal: self.principal.clone(),
            address: self.connection.peer,
        })
    }

    /// Whether the client's changes are written to the audit log. Auditing is skipped only if the client is anonymous
    /// and the node has no authorizer.
    fn is_audited(&self) -> bool {
        self.node.config.authorizer.is_some() || self.principal != Principal::anonymous()
    }
}

/// One line of the audit log.
struct Change {
    /// The key for looking up the change's result, if the response does not list its results in the order of the
    /// request.
    key: String,
    text: String,
}

/// Lists the changes in a request. A validate-only request has none.
fn requested(request: &ControllerRequest) -> Vec<Change> {
    use ControllerRequest as Request;
    fn each<T>(items: &[T], change: impl Fn(&T) -> (String, String)) -> Vec<Change> {
        let changes = items.iter().map(change);
        changes.map(|(key, text)| Change { key, text }).collect()
    }
    let keyed = |verb: &str, key: &str| (key.to_owned(), format!("{verb} {key}"));
    let unkeyed = |text: String| (String::new(), text);
    match request {
        Request::CreateTopics(request) if request.validate_only => Vec::new(),
        Request::CreatePartitions(request) if request.validate_only => Vec::new(),
        Request::IncrementalAlterConfigs(request) if request.validate_only => Vec::new(),
        Request::AlterClientQuotas(request) if request.validate_only => Vec::new(),
        Request::UpdateFeatures(request) if request.validate_only => Vec::new(),
        Request::CreateTopics(request) => each(&request.topics, |t| keyed("create topic", &t.name)),
        Request::DeleteTopics(request) => each(&request.topics, |topic| {
            keyed("delete topic", &topic_key(topic))
        }),
        Request::CreatePartitions(request) => each(&request.topics, |topic| {
            let verb = format!("set {} partitions on topic", topic.count);
            keyed(&verb, &topic.name)
        }),
        Request::IncrementalAlterConfigs(request) => each(&request.resources, |altered| {
            let keys: Vec<&str> = altered.ops.iter().map(|(key, _)| key.as_str()).collect();
            let verb = if altered.replace { "replace" } else { "alter" };
            let resource = altered.resource.to_string();
            let text = format!("{verb} configs of {resource}: {}", names(&keys));
            (resource, text)
        }),
        Request::AlterPartitionReassignments(request) => each(&request.topics, |(topic, _)| {
            keyed("reassign partitions of topic", topic)
        }),
        Request::UpdateFeatures(request) => each(&request.updates, |update| {
            unkeyed(format!(
                "set feature {} to {}",
                update.feature, update.level
            ))
        }),
        Request::AlterScramCredentials(request) => each(&request.alterations, |change| {
            let verb = change.credential.as_ref().map_or("delete", |_| "set");
            let mechanism = change.mechanism.map_or("SCRAM", |known| known.name());
            keyed(
                &format!("{verb} {mechanism} credential of user"),
                &change.user,
            )
        }),
        // The handler audits this request itself, so that the line can include the token's id.
        Request::AlterToken(_) => Vec::new(),
        Request::AlterClientQuotas(request) => each(&request.entries, |entry| {
            let changes = entry.changes.iter().map(|(key, value)| match value {
                Some(value) => format!("{}={}", key.name(), value.get()),
                None => format!("remove {}", key.name()),
            });
            let changes = changes.collect::<Vec<_>>().join(", ");
            unkeyed(format!("alter quotas of {}: {changes}", entry.entity))
        }),
        Request::RemoveBroker { node } => {
            each(&[node], |n| unkeyed(format!("unregister node {n}")))
        }
        Request::ElectLeaders(request) => {
            let topics = request.topics.iter().flatten();
            let topics: Vec<&str> = topics.map(|(topic, _)| topic.as_str()).collect();
            let action = match request.kind {
                ElectionType::Preferred => "preferred leader election",
                ElectionType::Unclean => "unclean leader election",
            };
            each(&[action], |action| unkeyed(on_topics(action, &topics)))
        }
        Request::CreateAcls(acls) => each(acls, |acl| unkeyed(format!("create ACL {acl}"))),
        Request::DeleteAcls(filters) => each(&[filters.len()], |count| {
            unkeyed(format!("delete the ACLs that match {count} filter(s)"))
        }),
        other => each(&[other.name()], |name| unkeyed((*name).to_owned())),
    }
}

fn operated_topics(operation: &Operation) -> Vec<&str> {
    let mut topics: Vec<&str> = match operation {
        Operation::SetReplicationFactor(topics) => topics.iter().map(|t| t.0.as_str()).collect(),
        Operation::Reassign(partitions) => partitions.iter().map(|p| p.0.as_str()).collect(),
        Operation::CancelMoves(topics) => topics.iter().map(|t| t.0.as_str()).collect(),
        Operation::RecreatePartitions { topics, .. } => topics.iter().map(String::as_str).collect(),
        _ => Vec::new(),
    };
    topics.dedup();
    topics
}

/// Describes an action on the given topics, or on all topics if the list is empty.
fn on_topics(action: &str, topics: &[&str]) -> String {
    match topics {
        [] => format!("{action} on all topics"),
        _ => format!("{action} on topics {}", names(topics)),
    }
}

/// The failures within a response.
enum Outcomes {
    ByKey(BTreeMap<String, ErrorCode>),
    InOrder(Vec<Option<ErrorCode>>),
}

impl Outcomes {
    fn of(&self, index: usize, change: &Change) -> Result<(), ErrorCode> {
        let failure = match self {
            Self::ByKey(failures) => failures.get(&change.key).copied(),
            Self::InOrder(failures) => failures.get(index).copied().flatten(),
        };
        failure.map_or(Ok(()), Err)
    }
}

/// Returns the errors of the individual items, or `Err` if the whole request failed.
fn outcomes(response: &ControllerResponse) -> Result<Outcomes, ErrorCode> {
    use ControllerResponse as Response;
    fn failure<T>(result: &ItemResult<T>) -> Option<ErrorCode> {
        result.as_ref().err().map(|error| error.code)
    }
    fn by_key<K, T>(results: &[(K, ItemResult<T>)], key: impl Fn(&K) -> String) -> Outcomes {
        let failures = results.iter();
        let failures = failures.filter_map(|(k, result)| Some((key(k), failure(result)?)));
        Outcomes::ByKey(failures.collect_btree())
    }
    fn by_topic(topics: &PartitionResults) -> Outcomes {
        let failures = topics.iter().filter_map(|(topic, partitions)| {
            let first = partitions.iter().find_map(|(_, result)| failure(result))?;
            Some((topic.clone(), first))
        });
        Outcomes::ByKey(failures.collect_btree())
    }
    Ok(match response {
        Response::CreateTopics(results) => by_key(results, String::clone),
        Response::DeleteTopics(results) => by_key(results, topic_key),
        Response::AlterScramCredentials(results) => by_key(results, String::clone),
        Response::CreatePartitions(results) => by_key(results, String::clone),
        Response::IncrementalAlterConfigs(results) => by_key(results, ToString::to_string),
        Response::AlterPartitionReassignments(Ok(topics)) => by_topic(topics),
        Response::CreateAcls(Ok(results)) | Response::AlterClientQuotas(results) => {
            Outcomes::InOrder(results.iter().map(failure).collect())
        }
        Response::AlterPartitionReassignments(Err(error))
        | Response::ElectLeaders(Err(error))
        | Response::UpdateFeatures(Err(error))
        | Response::RemoveBroker(Err(error))
        | Response::CreateAcls(Err(error))
        | Response::DeleteAcls(Err(error)) => return Err(error.code),
        _ => Outcomes::InOrder(Vec::new()),
    })
}

fn topic_key(topic: &TopicRef) -> String {
    match topic {
        TopicRef::Name(name) => name.clone(),
        TopicRef::Id(id) => format!("with id {id}"),
    }
}
