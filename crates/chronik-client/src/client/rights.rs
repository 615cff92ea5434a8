//! Checks the permissions of the client's user without changing anything.

use std::collections::{BTreeMap, BTreeSet};

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Str};
use chronik_types::{CollectBTree, ErrorCode, Groups, Principal};
use m::metadata_request::MetadataRequestTopic;

use super::Client;
use crate::ClientError;

/// The first version of Metadata that reports the authorized operations of topics (Kafka 2.3).
const RIGHTS_MIN: i16 = 8;

/// The operations that are allowed on a resource, with one bit for each ACL operation code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rights(i32);

impl Rights {
    /// Whether the operation with this code is denied. Returns `false` if the server did not report the authorized
    /// operations.
    pub const fn lacks(self, operation: i8) -> bool {
        self.0 != i32::MIN && self.0 & (1 << (operation & 31)) == 0
    }
}

impl Client {
    /// Returns the user's permissions on these topics, which need not exist.
    pub fn topic_rights<'a>(
        &'a self,
        topics: &'a [String],
    ) -> BoxFuture<'a, Result<BTreeMap<String, Rights>, ClientError>> {
        Box::pin(async move {
            let named = |name: &String| MetadataRequestTopic {
                name: Some(name.into()),
                ..Default::default()
            };
            let request = m::MetadataRequest {
                topics: Some(topics.iter().map(named).collect()),
                allow_auto_topic_creation: false,
                include_topic_authorized_operations: self.version_of(ApiKey::Metadata).await?
                    >= RIGHTS_MIN,
                ..Default::default()
            };
            self.try_any(&request, |response| {
                let rights = response.topics.into_iter().filter_map(|topic| {
                    let is_hidden = topic.error_code == ErrorCode::TopicAuthorizationFailed.code();
                    let bits = (!is_hidden).then_some(topic.topic_authorized_operations);
                    Some((topic.name?.to_string(), Rights(bits.unwrap_or(0))))
                });
                Ok(rights.collect_btree())
            })
            .await
        })
    }

    /// Returns the user's permissions on the cluster. If the user lacks the Describe permission on the cluster, the
    /// server reports no permissions at all.
    pub fn cluster_rights(&self) -> BoxFuture<'_, Result<Rights, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                ..Default::default()
            };
            self.try_any(&request, |response| {
                let message = response.error_message.as_deref();
                ClientError::check(ApiKey::DescribeCluster, "", response.error_code, message)?;
                Ok(Rights(response.cluster_authorized_operations))
            })
            .await
        })
    }

    /// Returns this client's principal as the cluster sees it, or `None` if the broker does not report it.
    pub fn own_principal(&self) -> BoxFuture<'_, Result<Option<Principal>, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeClusterRequest {
                include_principal: true,
                ..Default::default()
            };
            let response = self.try_any(&request, Ok).await?;
            let groups = if response.groups_unknown {
                Groups::Unknown
            } else {
                Groups::named(response.groups.iter().map(Str::as_str))
            };
            Ok(
                Principal::parse(&response.principal)
                    .map(|principal| principal.with_groups(groups)),
            )
        })
    }

    /// Estimates whether this user may describe all groups. The check uses a made-up group name that no ACL is expected
    /// to mention.
    pub fn may_describe_any_group(&self) -> BoxFuture<'_, Result<bool, ClientError>> {
        Box::pin(async move {
            // Any node can serve this check, because every node checks the permission before it checks whether it is
            // the coordinator. FindCoordinator is avoided because it could create `__consumer_offsets`.
            let request = m::DescribeGroupsRequest {
                groups: vec![Str::from_static("__no_such_group")],
                ..Default::default()
            };
            let denied = ErrorCode::GroupAuthorizationFailed.code();
            self.try_any(&request, |response| {
                Ok(response
                    .groups
                    .iter()
                    .all(|group| group.error_code != denied))
            })
            .await
        })
    }

    /// Returns the transactional ids among `ids` that this user may not describe. The ids need not exist.
    pub fn hidden_transactions<'a>(
        &'a self,
        ids: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = m::DescribeTransactionsRequest {
                transactional_ids: ids.iter().map(Str::from).collect(),
            };
            let denied = ErrorCode::TransactionalIdAuthorizationFailed.code();
            self.try_any(&request, |response| {
                let hidden = response
                    .transaction_states
                    .iter()
                    .filter(|state| state.error_code == denied);
                Ok(hidden
                    .map(|state| state.transactional_id.to_string())
                    .collect())
            })
            .await
        })
    }

    /// Lists the topics that have logs on the brokers, including topics that this user may not describe. Requires the
    /// Describe permission on the cluster, and does not retry.
    pub fn stored_topics(&self) -> BoxFuture<'_, Result<BTreeSet<String>, ClientError>> {
        Box::pin(async move {
            let api = ApiKey::DescribeLogDirs;
            let cluster = self.cluster();
            let request = &m::DescribeLogDirsRequest {
                topics: None,
                ..Default::default()
            };
            let lists = cluster.brokers.values().map(|broker| async move {
                let response = self.connection(&broker.addr).await?.ask(request).await?;
                ClientError::check(api, "", response.error_code, None)?;
                // Treat an empty result as a denial, because Kafka before 3.2 reports a denied request that way,
                // without an error code.
                let denied = response
                    .results
                    .is_empty()
                    .then_some(ErrorCode::ClusterAuthorizationFailed);
                ClientError::check(api, "", denied.map_or(0, ErrorCode::code), None)?;
                let topics = response.results.into_iter().flat_map(|dir| dir.topics);
                Ok::<Vec<_>, ClientError>(topics.map(|topic| topic.name.to_string()).collect())
            });
            let lists = futures_util::future::try_join_all(lists.collect::<Vec<_>>()).await?;
            Ok(lists.into_iter().flatten().collect_btree())
        })
    }

    /// Whether this user has the Read permission on a group, which is required to commit the group's offsets.
    pub fn may_read_group<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move {
            // Test the permission with a heartbeat to any node, since every node checks the permission first. The
            // heartbeat has no effect, because no group has this member.
            let request = m::HeartbeatRequest {
                group_id: group.into(),
                member_id: Str::from_static("__no_such_member"),
                ..Default::default()
            };
            let denied = ErrorCode::GroupAuthorizationFailed.code();
            (self.try_any(&request, |response| Ok(response.error_code != denied))).await
        })
    }
}
