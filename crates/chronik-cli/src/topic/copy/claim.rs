//! A copy's claim on its consumer group. Two copies that resumed at the same offsets would write every record twice.
//!
//! The claim is the metadata of the group's commits. It names the running copy, changes with each commit, and is empty
//! once the copy has ended. A claim that no longer changes is taken over, and its copy then stops at its next commit.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{Client, ClientError, Commit, Commits};
use chronik_io::Rng;
use chronik_types::{ErrorCode, Offset, PartitionId};
use tokio::time::sleep;

use super::ranges::Ranges;
use crate::{Failure, Outcome, cluster, failure};

const PREFIX: &str = "chronik topic copy ";
/// A running copy commits several times within this time.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The time within which the claim of a copy that has started at the same moment becomes visible.
const SETTLE: Duration = Duration::from_millis(200);

pub(super) struct Claim {
    client: Client,
    group: String,
    topic: String,
    /// The start of this copy's metadata.
    owner: String,
    commits: u64,
}

impl Claim {
    /// Commits the start of the ranges. Fails if another copy uses the group for one of their partitions.
    pub(super) async fn take(
        client: &Client,
        group: &str,
        ranges: &Ranges,
    ) -> Result<Self, Failure> {
        let mut claim = Self {
            client: client.clone(),
            group: group.to_owned(),
            topic: ranges.topic.clone(),
            owner: format!("{PREFIX}{} ", Rng::from_entropy().uuid()),
            commits: 0,
        };
        let starts = ranges
            .offsets
            .iter()
            .map(|(id, offsets)| (*id, offsets.start))
            .collect();
        if ranges
            .committed
            .values()
            .any(|commit| commit.metadata.starts_with(PREFIX))
        {
            sleep(SILENCE_MAX).await;
        }
        if claim.read(&starts).await? != ranges.committed {
            return Err(claim.conflict());
        }
        claim.write(&starts, false).await?;
        sleep(SETTLE).await;
        claim.commit(&starts, false).await?;
        Ok(claim)
    }

    /// Commits the offsets, unless another copy has taken the group over. The last commit ends the claim.
    pub(super) async fn commit(
        &mut self,
        offsets: &BTreeMap<PartitionId, Offset>,
        is_last: bool,
    ) -> Outcome {
        let commits = self.read(offsets).await?;
        if !commits
            .values()
            .all(|commit| commit.metadata.starts_with(&self.owner))
        {
            return Err(self.conflict());
        }
        self.write(offsets, is_last).await
    }

    async fn read(&self, offsets: &BTreeMap<PartitionId, Offset>) -> Result<Commits, Failure> {
        let commits = self.client.group_commits(&self.group, &self.topic).await;
        let mut commits = commits.map_err(|error| self.explain(&error))?;
        commits.retain(|(_, id), _| offsets.contains_key(id));
        Ok(commits)
    }

    async fn write(&mut self, offsets: &BTreeMap<PartitionId, Offset>, is_last: bool) -> Outcome {
        self.commits += 1;
        let metadata = if is_last {
            String::new()
        } else {
            format!("{}{}", self.owner, self.commits)
        };
        let commits = offsets.iter().map(|(id, &offset)| {
            (
                (self.topic.clone(), *id),
                Commit {
                    offset,
                    metadata: metadata.clone(),
                },
            )
        });
        let committed = self
            .client
            .commit_offsets(&self.group, &commits.collect())
            .await;
        committed.map_err(|error| self.explain(&error))
    }

    fn conflict(&self) -> Failure {
        failure(format!(
            "another copy or consumer is using the group {}; give each copy a group of its own",
            self.group
        ))
    }

    fn explain(&self, error: &ClientError) -> Failure {
        let group = &self.group;
        match error.code() {
            Some(
                ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound | ErrorCode::NonEmptyGroup,
            ) => failure(format!(
                "the group {group} has members, or is a share group; give the copy a group of its own"
            )),
            _ => failure(format!(
                "cannot commit to the group {group}: {}",
                cluster::words(error)
            )),
        }
    }
}
