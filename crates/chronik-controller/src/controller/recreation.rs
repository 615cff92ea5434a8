//! Checks a request to recreate the partitions of lost nodes. `planner/recreation.rs` places them.
//!
//! The operator must name the lost nodes, so that the partitions of a node that is merely restarting are not recreated
//! empty.

use chronik_types::NodeId;

use super::Controller;
use super::operations::{check_known, refuse, refuse_unplaced, topic_named};
use crate::error::ItemResult;
use crate::image::MetadataImage;
use crate::operation::Plan;
use crate::planner::Planner;
use crate::record::MetadataRecord;

/// Recreates the partitions of `topics`, or of all topics, whose replicas are all on `lost` nodes.
pub(super) fn recreate(
    controller: &Controller,
    image: &MetadataImage,
    planner: Planner<'_>,
    (lost, topics): (&[NodeId], &[String]),
    records: &mut Vec<MetadataRecord>,
) -> ItemResult<Plan> {
    let mut nodes = lost.to_vec();
    nodes.sort_unstable();
    nodes.dedup();
    for node in &nodes {
        check_known(controller, image, *node)?;
        if image.is_active(*node) && image.partitions_awaiting(*node) == 0 {
            return refuse(format!(
                "Node {node} is running, so its replicas are not lost; `chronik cluster status` names \
                 the next step."
            ));
        }
    }
    let ids = topics.iter().map(|name| Ok(topic_named(image, name)?.id));
    let mut ids = ids.collect::<ItemResult<Vec<_>>>()?;
    ids.sort_unstable();
    let (mut plan, recreated) = planner.recreate(|topic, state| {
        (ids.is_empty() || ids.binary_search(&topic.id).is_ok())
            && state.leader.is_none()
            && state.replicas.iter().all(|node| {
                nodes.contains(node)
                    && (!image.is_active(*node) || state.awaited_node() == Some(*node))
            })
    });
    records.extend(recreated);
    refuse_unplaced(&mut plan, image.undrain_advice());
    Ok(plan)
}
