//! Writes a line to the node's log for each metadata change that a client requests. This covers topics, partitions,
//! replicas and configurations.
//!
//! The active controller logs a change once, when the change is applied. For a large request, the first changes get
//! their own lines and the rest are counted. For configurations only the names are logged, because a value may be a
//! secret. If the controller loses its leadership while a change is in flight, the change may take effect without being
//! logged.
//!
//! A line that names the client may precede the changes. That line is written only if the node that received the
//! request also names the client in its audit log.

use chronik_controller::{
    ConfigAlteration, ControllerRequest, ControllerResponse, ItemResult, PartitionResults,
    Requester, applied_files,
};

/// The most changes of one request that get their own log lines.
const LINES_MAX: usize = 10;
/// A list of names in a log line is truncated once it reaches this many bytes. The name that reaches the limit is still
/// included.
const NAMES_BYTES: usize = 1_000;

/// The changes that one request has made.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Changes {
    /// The name of the request.
    request: &'static str,
    first: Vec<Change>,
    /// The number of changes beyond those in `first`.
    more: usize,
}

#[derive(PartialEq, Eq, Debug)]
enum Change {
    TopicCreated {
        topic: String,
        partitions: i32,
        replication_factor: i16,
    },
    TopicDeleted {
        topic: String,
    },
    PartitionsAdded {
        topic: String,
        /// The topic's new partition count.
        partitions: i32,
    },
    ReplicasChanging {
        topics: String,
        partitions: usize,
    },
    OperationAccepted {
        operation: &'static str,
        node: Option<i32>,
        moves: usize,
    },
    QuotaChanged {
        entity: String,
        keys: String,
    },
    ConfigChanged {
        resource: String,
        keys: String,
        /// Whether all other settings of the resource were reset to their defaults.
        replaced: bool,
    },
}

impl Changes {
    /// Collects the changes of a request that produced metadata records. Request types that are not listed in the
    /// `match` yield no changes.
    pub(crate) fn of(request: &ControllerRequest, response: &ControllerResponse) -> Self {
        let (first, more) = match (request, response) {
            (ControllerRequest::CreateTopics(_), ControllerResponse::CreateTopics(results)) => {
                succeeded(results, |topic, created| Change::TopicCreated {
                    topic: topic.clone(),
                    partitions: created.partitions,
                    replication_factor: created.replication_factor,
                })
            }
            (ControllerRequest::DeleteTopics(_), ControllerResponse::DeleteTopics(results)) => {
                succeeded(results, |_, deleted| Change::TopicDeleted {
                    topic: deleted.name.as_str().to_owned(),
                })
            }
            (
                ControllerRequest::CreatePartitions(requested),
                ControllerResponse::CreatePartitions(results),
            ) => succeeded(results, |topic, ()| {
                let mut all = requested.topics.iter();
                let requested = all.find(|requested| requested.name == *topic);
                Change::PartitionsAdded {
                    topic: topic.clone(),
                    partitions: requested.map_or(0, |requested| requested.count),
                }
            }),
            (_, ControllerResponse::AlterPartitionReassignments(Ok(topics))) => {
                (vec![replicas_changing(topics)], 0)
            }
            (ControllerRequest::IncrementalAlterConfigs(requested), _)
                if requested
                    .resources
                    .iter()
                    .any(|altered| applied_files::is_store(&altered.resource)) =>
            {
                (Vec::new(), 0)
            }
            (
                ControllerRequest::IncrementalAlterConfigs(requested),
                ControllerResponse::IncrementalAlterConfigs(results),
            ) => succeeded(results, |resource, ()| {
                let mut all = requested.resources.iter();
                let altered = all.find(|altered| altered.resource == *resource);
                Change::ConfigChanged {
                    resource: resource.to_string(),
                    keys: altered.map_or_else(String::new, keys),
                    replaced: altered.is_some_and(|altered| altered.replace),
                }
            }),
            (
                ControllerRequest::AlterClientQuotas(requested),
                ControllerResponse::AlterClientQuotas(results),
            ) => {
                let results: Vec<_> = requested
                    .entries
                    .iter()
                    .zip(results.iter().cloned())
                    .collect();
                succeeded(&results, |entry, ()| {
                    let keys: Vec<_> = entry.changes.iter().map(|(key, _)| key.name()).collect();
                    Change::QuotaChanged {
                        entity: entry.entity.to_string(),
                        keys: keys.join(","),
                    }
                })
            }
            (ControllerRequest::Operate(requested), ControllerResponse::Operate(plan)) => {
                let accepted = Change::OperationAccepted {
                    operation: requested.operation.name(),
                    node: requested.operation.node().map(chronik_types::NodeId::get),
                    moves: plan.moves.len(),
                };
                (vec![accepted], 0)
            }
            _ => (Vec::new(), 0),
        };
        Self {
            request: request.name(),
            first,
            more,
        }
    }

    /// Logs the changes.
    pub(crate) fn log(self, requester: Option<&Requester>) {
        if let Some(requester) = requester {
            tracing::info!(
                event = "change_applied",
                request = self.request,
                principal = requester.principal.as_str(),
                peer = %requester.address,
                "the controller applied a client's request"
            );
        }
        self.first.iter().for_each(Change::log);
        if self.more > 0 {
            tracing::info!(
                event = "more_changed",
                request = self.request,
                count = self.more,
                "the same request made further changes that are not logged individually"
            );
        }
    }
}

impl Change {
    fn log(&self) {
        match self {
            Self::TopicCreated {
                topic,
                partitions,
                replication_factor,
            } => {
                tracing::info!(
                    event = "topic_created",
                    topic,
                    partitions,
                    replication_factor,
                    "topic created"
                );
            }
            Self::TopicDeleted { topic } => {
                tracing::info!(event = "topic_deleted", topic, "topic deleted");
            }
            Self::PartitionsAdded { topic, partitions } => {
                tracing::info!(
                    event = "partitions_added",
                    topic,
                    partitions,
                    "partitions added"
                );
            }
            Self::ReplicasChanging { topics, partitions } => {
                tracing::info!(
                    event = "replicas_changing",
                    topics,
                    partitions,
                    "partition reassignment started"
                );
            }
            Self::OperationAccepted {
                operation,
                node,
                moves,
            } => {
                tracing::info!(
                    event = "operation_accepted",
                    operation,
                    node,
                    moves,
                    "cluster operation accepted"
                );
            }
            Self::QuotaChanged { entity, keys } => {
                tracing::info!(
                    event = "quota_changed",
                    entity,
                    keys,
                    "client quota changed"
                );
            }
            Self::ConfigChanged {
                resource,
                keys,
                replaced,
            } => {
                tracing::info!(
                    event = "config_changed",
                    resource,
                    keys,
                    replaced,
                    "configuration changed"
                );
            }
        }
    }
}

/// Returns the changes of the first items that succeeded, and the number of further successful items.
fn succeeded<N, T>(
    results: &[(N, ItemResult<T>)],
    change: impl Fn(&N, &T) -> Change,
) -> (Vec<Change>, usize) {
    let mut all = results
        .iter()
        .filter_map(|(name, result)| Some((name, result.as_ref().ok()?)));
    let first = all.by_ref().take(LINES_MAX);
    let first: Vec<Change> = first.map(|(name, item)| change(name, item)).collect();
    (first, all.count())
}

/// Summarizes a reassignment request as one change, because it may name thousands of partitions.
fn replicas_changing(topics: &PartitionResults) -> Change {
    let mut partitions = 0;
    let changing = topics.iter().filter(|(_, results)| {
        let begun = results.iter().filter(|(_, result)| result.is_ok()).count();
        partitions += begun;
        begun > 0
    });
    let topics: Vec<&str> = changing.map(|(topic, _)| topic.as_str()).collect();
    Change::ReplicasChanging {
        topics: names(&topics),
        partitions,
    }
}

fn keys(altered: &ConfigAlteration) -> String {
    let keys: Vec<&str> = altered.ops.iter().map(|(key, _)| key.as_str()).collect();
    names(&keys)
}

/// Joins as many names as fit in a log line, and appends the number of the remaining names.
pub(crate) fn names(all: &[&str]) -> String {
    let mut bytes = 0;
    let fitting = all.iter().take_while(|name| {
        let fits = bytes < NAMES_BYTES;
        bytes += name.len();
        fits
    });
    let fitting = fitting.count();
    let text = all[..fitting].join(",");
    match all.len() - fitting {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller::{
        AlterConfigOp, ApiError, ConfigResource, CreateTopics, CreatedTopic,
        IncrementalAlterConfigs,
    };
    use chronik_types::{ErrorCode, PartitionId, TopicId, Uuid};

    use super::*;

    #[test]
    fn a_large_request_has_a_few_lines_and_a_count() {
        let created = |partitions| CreatedTopic {
            id: TopicId::new(Uuid::ZERO),
            partitions,
            replication_factor: 3,
            configs: Default::default(),
        };
        let refused = Err(ApiError::bare(ErrorCode::TopicAlreadyExists));
        let mut results = vec![("there".to_owned(), refused)];
        results.extend((0..1_000).map(|n| (format!("t{n}"), Ok(created(n + 1)))));
        let request = ControllerRequest::CreateTopics(CreateTopics {
            topics: Vec::new(),
            validate_only: false,
        });
        let changes = Changes::of(&request, &ControllerResponse::CreateTopics(results));
        assert_eq!((changes.first.len(), changes.more), (LINES_MAX, 990));
        let first = Change::TopicCreated {
            topic: "t0".to_owned(),
            partitions: 1,
            replication_factor: 3,
        };
        assert_eq!(changes.first[0], first);
    }

    #[test]
    fn configurations_are_logged_by_name_only() {
        let set = |value: &str| AlterConfigOp::Set(Some(value.to_owned()));
        let request = ControllerRequest::IncrementalAlterConfigs(IncrementalAlterConfigs {
            author: None,
            resources: vec![ConfigAlteration {
                resource: ConfigResource::ClusterDefault,
                ops: vec![
                    ("some.password".to_owned(), set("secret")),
                    ("log.retention.ms".to_owned(), AlterConfigOp::Delete),
                ],
                replace: false,
            }],
            validate_only: false,
        });
        let results = vec![(ConfigResource::ClusterDefault, Ok(()))];
        let response = ControllerResponse::IncrementalAlterConfigs(results);
        let changed = Change::ConfigChanged {
            resource: "cluster".to_owned(),
            keys: "some.password,log.retention.ms".to_owned(),
            replaced: false,
        };
        assert_eq!(Changes::of(&request, &response).first, [changed]);
    }

    #[test]
    fn a_reassignment_is_logged_once_with_its_topics() {
        let partition = |id, result: ItemResult<()>| (PartitionId::new(id), result);
        let refused = || Err(ApiError::bare(ErrorCode::InvalidReplicaAssignment));
        let results = vec![
            (
                "a".to_owned(),
                vec![partition(0, Ok(())), partition(1, Ok(()))],
            ),
            ("b".to_owned(), vec![partition(0, refused())]),
            (
                "c".to_owned(),
                vec![partition(0, refused()), partition(1, Ok(()))],
            ),
        ];
        let changing = Change::ReplicasChanging {
            topics: "a,c".to_owned(),
            partitions: 3,
        };
        assert_eq!(replicas_changing(&results), changing);
    }

    #[test]
    fn a_long_list_of_names_is_truncated() {
        let long = "x".repeat(NAMES_BYTES);
        assert_eq!(names(&["a", "b"]), "a,b");
        assert_eq!(
            names(&["a", long.as_str(), "b", "c"]),
            format!("a,{long} and 2 more")
        );
        assert_eq!(names(&[]), "");
    }
}
