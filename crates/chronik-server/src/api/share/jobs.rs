//! DescribeShareJobs and AlterShareJobs: v0, Chronik extensions. They show a share group's jobs in one partition, and
//! retry, discard or restore the failed ones. The partition's leader serves them, also while the group runs. Failed
//! jobs are listed as one [`FailedPage`] with the name 0.

use std::ops::RangeInclusive;
use std::sync::Arc;

use chronik_controller::acl::AclOperation;
use chronik_coordinator::{JobChange, Refusal};
use chronik_protocol::FailedPage;
use chronik_protocol::generated::{
    AlterShareJobsRequest, AlterShareJobsResponse, DescribeShareJobsRequest,
    DescribeShareJobsResponse,
};
use chronik_types::{ChronikVersion, ErrorCode, GroupProtocol, PartitionId};

use super::super::access::TopicKey;
use super::super::groups::check_protocol;
use super::super::{Access, Context, Handled, Handler};
use crate::replica::error_code::of_partition;
use crate::share::SharePartition;

const RETRY: i8 = 0;
const DISCARD: i8 = 1;
const RESTORE: i8 = 2;
const CANCEL_RETRY: i8 = 3;

/// Returns a group's state for a partition, after the coordinator has confirmed that it is current.
async fn current_state(
    context: &Context,
    group: &str,
    topic: &str,
    index: i32,
) -> Result<Arc<SharePartition>, Refusal> {
    check_protocol(context, GroupProtocol::Share).await?;
    context.authorize_group(group)?;
    let node = &context.node;
    let image = node.image();
    if !image.has_level(ChronikVersion::SafeDefaults) {
        return Err(Refusal::new(
            ErrorCode::UnsupportedVersion,
            "Failed jobs are kept once `chronik cluster upgrade` has run.",
        ));
    }
    let topic = context.resolve_topic(&image, TopicKey::Name(topic))?;
    let log = node.partition(topic.id, PartitionId::new(index));
    let log = log
        .and_then(|log| log.positions(None).map(|_| log))
        .map_err(|error| of_partition(&error))?;
    let group = node.shares.group(group);
    let config = group.config(node);
    let refused = Box::pin(
        node.shares
            .load(&group, &config, std::slice::from_ref(&log)),
    )
    .await;
    match refused.first() {
        Some((_, ErrorCode::UnknownTopicOrPartition)) => {
            return Err(Refusal::new(
                ErrorCode::GroupIdNotFound,
                "The group has not read this partition.",
            ));
        }
        Some((_, code)) => return Err((*code).into()),
        None => {}
    }
    let partition = group
        .last_loaded(log.key())
        .ok_or(ErrorCode::CoordinatorNotAvailable)?;
    partition.touch(&node.shares, &config);
    match node.shares.save_one(&group.id, &partition).await {
        // A coordinator that is out of memory has still accepted this node as the owner, and a discard is the remedy.
        Ok(()) | Err(ErrorCode::GroupMaxSizeReached) => Ok(partition),
        Err(code) => Err(code.into()),
    }
}

pub(in crate::api) struct DescribeShareJobs;

impl Handler for DescribeShareJobs {
    type Request = DescribeShareJobsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Describe).and_topics(AclOperation::Describe);

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<DescribeShareJobsResponse> {
        match current_state(
            &context,
            &request.group_id,
            &request.topic_name,
            request.partition_index,
        )
        .await
        {
            Ok(partition) => partition.describe_jobs(&context.node.shares, request.from_offset),
            Err(refusal) => DescribeShareJobsResponse {
                error_code: refusal.code.code(),
                error_message: refusal.text(),
                ..DescribeShareJobsResponse::default()
            },
        }
        .into()
    }
}

pub(in crate::api) struct AlterShareJobs;

impl Handler for AlterShareJobs {
    type Request = AlterShareJobsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> =
        Access::groups(AclOperation::Read).and_topics(AclOperation::Read);

    async fn handle(context: Context, request: Self::Request) -> Handled<AlterShareJobsResponse> {
        match alter(&context, request).await {
            Ok(changed) => AlterShareJobsResponse {
                changed,
                ..AlterShareJobsResponse::default()
            },
            Err(refusal) => AlterShareJobsResponse {
                error_code: refusal.code.code(),
                error_message: refusal.text(),
                changed: 0,
            },
        }
        .into()
    }
}

async fn alter(context: &Context, request: AlterShareJobsRequest) -> Result<i64, Refusal> {
    let AlterShareJobsRequest {
        group_id,
        topic_name,
        partition_index,
        action,
        failed_page,
    } = request;
    let partition = current_state(context, &group_id, &topic_name, partition_index).await?;
    let verb = match action {
        RETRY => "retry",
        DISCARD => "discard",
        RESTORE => "restore",
        CANCEL_RETRY => "cancel the retry of",
        _ => {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                "The action is unknown.",
            ));
        }
    };
    let log_end = partition.log.log_offsets().log_end.get();
    let page = FailedPage::parse(0, &failed_page);
    let page = page
        .ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "The list of jobs is malformed."))?;
    let changes = page.ranges().into_iter().map(|(offsets, failure)| {
        let change = match action {
            RETRY => JobChange::Retry,
            DISCARD => JobChange::Discard,
            CANCEL_RETRY => JobChange::CancelRetry,
            _ => JobChange::Restore(failure),
        };
        (offsets.start..offsets.end.min(log_end), change)
    });
    let mut changes: Vec<_> = changes.filter(|(offsets, _)| !offsets.is_empty()).collect();
    let changed = partition
        .change_jobs(&context.node.shares, &mut changes)
        .await?;
    let jobs = format!("{changed} failed jobs of share group {group_id}");
    context.audit_change(
        &format!("{verb} {jobs} in {topic_name}-{partition_index}"),
        Ok(()),
    );
    Ok(changed)
}
