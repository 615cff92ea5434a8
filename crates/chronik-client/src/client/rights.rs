//! What the client's user may do, found out without changing anything.

use std::collections::BTreeMap;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Str};
use chronik_types::{CollectBTree, ErrorCode};
use m::metadata_request::MetadataRequestTopic;

use super::Client;
use crate::ClientError;

/// The operations that are allowed on a resource, with a bit for each code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rights(i32);

impl Rights {
    /// Whether the operation with this code is denied. False if the server did not say.
    pub const fn lacks(self, operation: i8) -> bool {
        self.0 != i32::MIN && self.0 & (1 << (operation & 31)) == 0
    }
}

impl Client {
    /// The rights on topics, which need not exist.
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
                include_topic_authorized_operations: true,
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

    /// The rights on the cluster. Without Describe on it, the server reports none.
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

    /// Whether this user may describe a group that no ACL names, and so probably all groups.
    pub fn may_describe_any_group(&self) -> BoxFuture<'_, Result<bool, ClientError>> {
        Box::pin(async move {
            // Any node checks the right first. FindCoordinator could create `__consumer_offsets`.
            let request = m::DescribeGroupsRequest {
                groups: vec![Str::from_static("__no_such_group")],
                ..Default::default()
            };
            let denied = ErrorCode::GroupAuthorizationFailed.code();
            self.try_any(&request, |response| {
                Ok(response.groups.iter().all(|it| it.error_code != denied))
            })
            .await
        })
    }

    /// Whether this user has Read on a group, which committing its offsets needs.
    pub fn may_read_group<'a>(
        &'a self,
        group: &'a str,
    ) -> BoxFuture<'a, Result<bool, ClientError>> {
        Box::pin(async move {
            // Any node checks the right first, and no group has this member.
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
