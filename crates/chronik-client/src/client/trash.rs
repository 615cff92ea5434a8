//! Lists, undoes and purges the changes in the trash.

use chronik_io::task::BoxFuture;
use chronik_protocol::ApiKey;
use chronik_protocol::generated as m;
use chronik_types::{CollectBTree, ErrorCode, NodeId, Offset, PartitionId, Uuid};

use super::coordinator::CoordinatorKey::Group;
use super::{Client, Commit, Commits, DescribedGroup};
use crate::ClientError;
use crate::each_node::Unavailable;
use crate::trash::{FormerOffsets, Trash, TrashEntry, TrashKind};

/// How often the members of a group are removed, if one rejoins before the offsets are set.
const REMOVALS_MAX: usize = 20;

fn read(response: m::DescribeTrashResponse) -> Result<Trash, ClientError> {
    let api = ApiKey::DescribeTrash;
    ClientError::check(
        api,
        "",
        response.error_code,
        response.error_message.as_deref(),
    )?;
    serde_json::from_slice(&response.report).map_err(|error| ClientError::Incomplete {
        api,
        subject: error.to_string(),
    })
}

fn id_of(entry: &TrashEntry) -> Uuid {
    entry.id.parse().unwrap_or(Uuid::ZERO)
}

impl Client {
    /// The changes that this user may undo.
    pub fn trash(&self) -> BoxFuture<'_, Result<Trash, ClientError>> {
        Box::pin(async {
            self.try_any(&m::DescribeTrashRequest::default(), read)
                .await
        })
    }

    /// The trash as each of these nodes sees it. A node that does not respond is left out.
    pub async fn trash_on_nodes(&self, nodes: &[NodeId]) -> Vec<Trash> {
        let request = |node: &NodeId| (*node, m::DescribeTrashRequest::default());
        let requests = nodes.iter().map(request).collect();
        let mut unavailable = Unavailable::default();
        let responses = self.request_from_each(requests, 0, &mut unavailable).await;
        let reports = responses.into_iter().map(|(_, response)| read(response));
        reports.flatten().collect()
    }

    /// How long a deletion made now could be undone, in milliseconds. The error says why it could not.
    pub fn undo_time(&self) -> BoxFuture<'_, Result<u64, String>> {
        Box::pin(async {
            let nodes: Vec<_> = self.cluster().brokers.keys().copied().collect();
            let reports = self.trash_on_nodes(&nodes).await;
            let kept_ms = reports.iter().map(|report| report.kept_ms).min();
            match reports.into_iter().find_map(|report| report.obstacle) {
                Some(obstacle) => Err(obstacle),
                None => kept_ms.ok_or_else(|| "this cluster has no trash".to_owned()),
            }
        })
    }

    /// Undoes a change. If a deleted topic's name is in use, this only starts the merge, whose entry stays in the trash
    /// until it ends. The members of a group are made to rejoin.
    pub fn undo<'a>(&'a self, entry: &'a TrashEntry) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let undo = id_of(entry);
            if entry.kind == TrashKind::Group {
                let with_offsets_of = undo;
                let request = m::DescribeTrashRequest { with_offsets_of };
                let entries = self.try_any(&request, read).await?.entries;
                if let Some(former) = entries.iter().find_map(|entry| entry.offsets.clone()) {
                    self.restore_offsets(&entry.name, former).await?;
                }
                // The cluster takes that commit for a reset, whose entry would make the next undo revert this one.
                let mut own = self.trash().await?.entries;
                own.retain(|new| {
                    new.kind == entry.kind
                        && new.name == entry.name
                        && entries.iter().all(|old| old.id != new.id)
                });
                self.purge(&own).await?;
            }
            let purge = Vec::new();
            self.alter_trash(m::AlterTrashRequest { undo, purge }).await
        })
    }

    /// Gives up these changes, and deletes their data.
    pub fn purge<'a>(&'a self, entries: &[TrashEntry]) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(self.alter_trash(m::AlterTrashRequest {
            undo: Uuid::ZERO,
            purge: entries.iter().map(id_of).collect(),
        }))
    }

    async fn alter_trash(&self, request: m::AlterTrashRequest) -> Result<(), ClientError> {
        self.try_any(&request, |response| {
            let message = response.error_message.as_deref();
            ClientError::check(ApiKey::AlterTrash, "", response.error_code, message)
        })
        .await
    }

    async fn restore_offsets(&self, group: &str, former: FormerOffsets) -> Result<(), ClientError> {
        if let Some(topic) = former.deleted_topics.first() {
            let text = format!("topic {topic} is deleted; undo that first");
            let code = ErrorCode::PolicyViolation.code();
            return ClientError::check(ApiKey::AlterTrash, group, code, Some(&text));
        }
        let commits = former
            .offsets
            .into_iter()
            .map(|(topic, id, offset, metadata)| {
                let offset = Offset::new(offset);
                ((topic, PartitionId::new(id)), Commit { offset, metadata })
            });
        let commits: Commits = commits.collect_btree();
        if former.is_share_group {
            return self.set_positions(group, true, &commits).await;
        }
        let all: Vec<_> = commits
            .iter()
            .map(|(at, commit)| (at, commit.offset, &*commit.metadata))
            .collect();
        let mut attempts = 0;
        loop {
            self.remove_members(&self.describe_group(group).await?)
                .await?;
            attempts += 1;
            match self.commit_without_member(group, &all).await {
                Err(error)
                    if error.code() == Some(ErrorCode::UnknownMemberId)
                        && attempts < REMOVALS_MAX => {}
                done => return done,
            }
        }
    }

    /// Commits offsets for a group, or sets the start offsets of a share group.
    pub async fn set_positions(
        &self,
        group: &str,
        is_share_group: bool,
        commits: &Commits,
    ) -> Result<(), ClientError> {
        if !is_share_group {
            return self.commit_offsets(group, commits).await;
        }
        let offsets = commits
            .iter()
            .map(|(at, commit)| (at.clone(), commit.offset));
        self.set_share_group_offsets(group, &offsets.collect_btree())
            .await
    }

    /// Removes all members from a consumer group. Each rejoins at its next request, and reads the committed offsets.
    pub async fn remove_members(&self, group: &DescribedGroup) -> Result<(), ClientError> {
        if group.members.is_empty() {
            return Ok(());
        }
        let members = group
            .members
            .iter()
            .map(|member| m::leave_group_request::MemberIdentity {
                member_id: member.id.as_str().into(),
                group_instance_id: member.instance.as_deref().map(Into::into),
                reason: Some(chronik_types::group_event::OFFSETS_RESTORED.into()),
            });
        let request = m::LeaveGroupRequest {
            group_id: group.group.as_str().into(),
            members: members.collect(),
            ..Default::default()
        };
        let left = self.call_coordinator(Group(&group.group), &request, i16::MAX, |response| {
            ClientError::check(ApiKey::LeaveGroup, &group.group, response.error_code, None)
        });
        left.await.map(drop)
    }
}
