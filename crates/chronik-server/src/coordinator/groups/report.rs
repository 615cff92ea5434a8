//! Groups on `/metrics` and `/groups`: counts, members and committed offsets.

use std::time::Duration;

use bytes::Bytes;
use chronik_controller::MetadataImage;
use chronik_coordinator::{GroupShard, GroupState, GroupView, ShardCounts};
use chronik_metrics::Scrape;
use chronik_protocol::{Limits, Str, decode_assignment};
use chronik_types::CollectBTree;
use prometheus_client::metrics::MetricType;
use serde_json::{Value, json};

use super::GroupCoordinator;
use super::lag::{AllBounds, BoundsSource};

/// The maximum number of series of one kind in a scrape, because each series adds load to the operator's Prometheus.
pub(super) const SERIES_MAX: usize = 10_000;
/// The longest group name in a label, in bytes.
pub(super) const LABEL_MAX: usize = 255;
/// The limits of one `/groups` page.
const PAGE: PageLimits = PageLimits {
    groups: 1_000,
    offsets: 10_000,
    left_out: 0,
};

/// The most topics and partitions that one page lists in member assignments.
const ASSIGNED_MAX: usize = 10_000;
/// The protocol type whose assignment format Kafka defines.
const CONSUMER: &str = "consumer";

/// The remaining capacity of a `/groups` page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PageLimits {
    groups: usize,
    offsets: usize,
    /// The number of groups that did not fit on the page.
    left_out: usize,
}

/// How many members a group has.
#[derive(Debug)]
struct GroupSize {
    group: Str,
    state: GroupState,
    members: usize,
}

impl GroupCoordinator {
    /// Adds the metrics of the groups that this node coordinates.
    pub(crate) async fn add_metrics(&self, scrape: &mut Scrape) {
        let mut member_count = 0;
        let mut facts = ShardCounts::default();
        let mut sizes = Vec::new();
        for shard in self.shards() {
            // A shard that is loading or unloading is skipped.
            let read_state = |shard: &GroupShard| {
                let members: usize = shard.sizes().map(|(.., members)| members).sum();
                (shard.facts(), group_sizes(shard, SERIES_MAX), members)
            };
            if let Ok((of_shard, sizes_of_shard, members)) =
                self.runtime.read_state(shard, read_state).await
            {
                member_count += members;
                add(&mut facts, &of_shard);
                merge_sizes(&mut sizes, sizes_of_shard);
            }
        }
        let loads = self.runtime.load_stats();
        let load_seconds: Duration = loads.iter().map(|load| load.took).sum();
        let unreadable: u64 = loads.iter().map(|load| load.unreadable).sum();
        let damaged: u64 = loads.iter().map(|load| load.damaged).sum();
        let help = "Groups that this node coordinates, by state.";
        let by_state = scrape.family(MetricType::Gauge, "groups", help);
        let mut groups = 0;
        for (state, count) in [
            ("Empty", facts.empty),
            ("PreparingRebalance", facts.preparing_rebalance),
            ("CompletingRebalance", facts.completing_rebalance),
            ("NotReady", facts.not_ready),
            ("Assigning", facts.assigning),
            ("Reconciling", facts.reconciling),
            ("Stable", facts.stable),
        ] {
            groups += count;
            by_state.add(&[("state", state)], count);
        }
        let help = "Groups of the consumer protocol (KIP-848) that this node coordinates.";
        scrape.gauge("consumer_protocol_groups", help, facts.consumer_groups);
        scrape.gauge(
            "share_groups",
            "Share groups that this node coordinates.",
            facts.share_groups,
        );
        scrape.gauge(
            "streams_groups",
            "Streams groups that this node coordinates.",
            facts.streams_groups,
        );
        let help = "Groups without a series of members: too many groups, or too long a name.";
        scrape.gauge("groups_left_out", help, groups - sizes.len());
        scrape.gauge(
            "group_offsets",
            "Committed offsets of these groups.",
            facts.offsets,
        );
        let help = "Offsets of open transactions, which wait for their markers.";
        scrape.gauge("group_pending_offsets", help, facts.pending_offsets);
        let help = "Bytes of member metadata and assignments in memory.";
        scrape.gauge("group_held_bytes", help, facts.held_bytes);
        let help = "Partitions of __consumer_offsets that are loaded.";
        scrape.gauge("group_shards_loaded", help, loads.len());
        let help = "Sum of the load times of these partitions.";
        scrape.gauge(
            "group_shards_load_seconds",
            help,
            load_seconds.as_secs_f64(),
        );
        let help = "Unreadable records of __consumer_offsets that were skipped while loading.";
        scrape.gauge("group_records_unreadable", help, unreadable);
        let help = "Corrupt ranges of __consumer_offsets that were skipped while loading.";
        scrape.gauge("group_damaged_parts", help, damaged);
        let help = "Members of a group, with its state.";
        let members = scrape.family(MetricType::Gauge, "group_members", help);
        for size in &sizes {
            members.add(
                &[("group", &size.group), ("state", size.state.as_str())],
                size.members,
            );
        }
        let listed: usize = sizes.iter().map(|size| size.members).sum();
        if member_count > listed {
            members.add(&[], member_count - listed);
        }
    }

    /// Builds the `/groups` page. It shows every group, or only `group` together with its events.
    pub(crate) async fn page(
        &self,
        image: &MetadataImage,
        group: Option<&str>,
        source: &impl BoundsSource,
    ) -> Value {
        let shards = match group {
            Some(group) => self.partition_for(image, group).into_iter().collect(),
            None => self.shards(),
        };
        let _alone = self.page.lock().await;
        let mut groups = Vec::new();
        let mut unavailable = Vec::new();
        let mut limit = PAGE;
        for shard in shards {
            let group = group.map(Str::from);
            let read_state = move |shard: &GroupShard| match group {
                Some(group) => (Vec::from_iter(shard.group(&group, limit.offsets)), limit),
                None => views(shard, limit),
            };
            match self.runtime.read_state(shard, read_state).await {
                Ok((views, left)) => {
                    groups.extend(views);
                    limit = left;
                }
                Err(code) => {
                    unavailable.push(json!({"shard": shard.get(), "error": code.name()}));
                }
            }
        }
        groups.sort_by(|a, b| a.id.as_str().cmp(b.id.as_str()));
        for view in &mut groups {
            view.offsets
                .retain(|(topic, ..)| !image.is_hidden_name(topic));
        }
        let offsets = groups.iter().flat_map(|view| &view.offsets);
        let keys =
            offsets.filter_map(|(topic, partition, _)| Some((image.topic(topic)?.id, *partition)));
        let bounds = self.bounds(keys.collect_btree(), source).await;
        let is_one = group.is_some();
        let mut assigned_left = ASSIGNED_MAX;
        let groups = groups
            .iter()
            .map(|view| Self::group_json(image, &bounds, view, is_one, &mut assigned_left));
        json!({
            "groups": groups.collect::<Vec<_>>(),
            "groups_left_out": limit.left_out,
            "unavailable": unavailable,
        })
    }

    /// Builds the JSON of one group. `limit` is how many more topics and partitions the page may list in member
    /// assignments.
    fn group_json(
        image: &MetadataImage,
        bounds: &AllBounds,
        view: &GroupView,
        with_events: bool,
        limit: &mut usize,
    ) -> Value {
        // Show a classic group's assignment only once the group is stable. Until then, its members have either no
        // assignment or the assignment of an earlier generation.
        let is_assigned = view.group_type != "classic"
            || view.state == GroupState::Stable && view.protocol_type.as_deref() == Some(CONSUMER);
        let members = view.members.iter().map(|member| {
            let assigned = if is_assigned {
                assigned(&member.assignment, limit)
            } else {
                None
            };
            json!({
                "id": member.id.as_str(),
                "instance": member.instance.as_deref(),
                "client_id": member.client.id.as_str(),
                "host": member.client.host.as_str(),
                "assigned": assigned,
            })
        });
        let offsets = view.offsets.iter().map(|(topic, partition, committed)| {
            let bounds = image
                .topic(topic)
                .and_then(|topic| bounds.get(&(topic.id, *partition)));
            json!({
                "topic": topic,
                "partition": partition.get(),
                "offset": committed.offset.get(),
                "end": bounds.map(|bounds| bounds.end(committed.offset).get()),
                "lag": bounds.map(|bounds| bounds.lag(committed.offset)),
            })
        });
        let mut page = json!({
            "group": view.id.as_str(),
            "type": view.group_type,
            "state": view.state.as_str(),
            "generation": view.generation,
            "protocol_type": view.protocol_type.as_deref(),
            "protocol": view.protocol.as_deref(),
            "leader": view.leader.as_deref(),
            "members": members.collect::<Vec<_>>(),
            "pending_members": view.pending_members,
            "offsets": offsets.collect::<Vec<_>>(),
            "offsets_left_out": view.offsets_left_out,
        });
        if with_events {
            let events = view.events.iter().map(|event| {
                json!({
                    "at_ms": event.at.as_millis(),
                    "generation": event.generation,
                    "what": event.what,
                })
            });
            page["events"] = events.collect::<Vec<_>>().into();
        }
        page
    }
}

/// Returns the groups of a shard that fit within `limit`, and the remaining limit.
fn views(shard: &GroupShard, mut limit: PageLimits) -> (Vec<GroupView>, PageLimits) {
    let mut views = Vec::new();
    for id in shard.group_ids() {
        if limit.groups == 0 || limit.offsets == 0 {
            limit.left_out += 1;
            continue;
        }
        if let Some(mut view) = shard.group(id, limit.offsets) {
            view.events.clear();
            limit.groups -= 1;
            limit.offsets -= view.offsets.len();
            views.push(view);
        }
    }
    (views, limit)
}

/// Returns the sizes of at most `max` groups of a shard, groups with members first.
fn group_sizes(shard: &GroupShard, max: usize) -> Vec<GroupSize> {
    let sizes = shard.sizes().take(max);
    let sizes = sizes.map(|(group, state, members)| GroupSize {
        group: group.clone(),
        state,
        members,
    });
    sizes.collect()
}

/// Returns a consumer's assigned partitions, by topic. Returns `None` if the assignment cannot be decoded or exceeds
/// `limit`.
fn assigned(assignment: &Bytes, limit: &mut usize) -> Option<Vec<Value>> {
    let limits = Limits {
        elements_max: *limit,
        ..Limits::default()
    };
    let read = decode_assignment(assignment, limits).ok()?;
    let topics = read.assigned_partitions.iter();
    let named: usize = topics.clone().map(|of| 1 + of.partitions.len()).sum();
    *limit = limit.saturating_sub(named);
    let topics = topics.map(|of| json!({"topic": of.topic.as_str(), "partitions": of.partitions}));
    Some(topics.collect())
}

fn add(sum: &mut ShardCounts, of_shard: &ShardCounts) {
    sum.empty += of_shard.empty;
    sum.preparing_rebalance += of_shard.preparing_rebalance;
    sum.completing_rebalance += of_shard.completing_rebalance;
    sum.assigning += of_shard.assigning;
    sum.reconciling += of_shard.reconciling;
    sum.consumer_groups += of_shard.consumer_groups;
    sum.share_groups += of_shard.share_groups;
    sum.streams_groups += of_shard.streams_groups;
    sum.not_ready += of_shard.not_ready;
    sum.stable += of_shard.stable;
    sum.offsets += of_shard.offsets;
    sum.pending_offsets += of_shard.pending_offsets;
    sum.held_bytes += of_shard.held_bytes;
}

/// Adds a shard's groups to `reported`, up to [`SERIES_MAX`]. Groups with members come first.
fn merge_sizes(reported: &mut Vec<GroupSize>, of_shard: Vec<GroupSize>) {
    let of_shard = of_shard.into_iter();
    reported.extend(of_shard.filter(|size| size.group.len() <= LABEL_MAX));
    reported.sort_by_key(|size| size.members == 0);
    reported.truncate(SERIES_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_with_members_are_reported_first_and_overlong_names_are_left_out() {
        let sizes = |names: &str, members, count| -> Vec<GroupSize> {
            let groups = (0..count).map(|n| format!("{names}{n}"));
            let sizes = groups.map(|group| GroupSize {
                group: group.into(),
                state: GroupState::Empty,
                members,
            });
            sizes.collect()
        };
        let mut reported = Vec::new();
        merge_sizes(&mut reported, sizes("idle", 0, SERIES_MAX));
        merge_sizes(&mut reported, sizes(&"x".repeat(LABEL_MAX), 1, 3));
        merge_sizes(&mut reported, sizes("busy", 1, 2));
        assert_eq!(reported.len(), SERIES_MAX);
        let first: Vec<_> = reported[..3]
            .iter()
            .map(|size| size.group.as_str())
            .collect();
        assert_eq!(first, ["busy0", "busy1", "idle0"]);
    }

    #[test]
    fn an_assignment_is_reported_if_it_can_be_decoded_and_fits_the_limit() {
        // Version 0, one topic "t" with partitions 0 and 3, and no user data.
        let bytes = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x03\xff\xff\xff\xff";
        let given = Bytes::from_static(bytes);
        let reported = json!([{"topic": "t", "partitions": [0, 3]}]);
        let mut limit = 4;
        assert_eq!(json!(assigned(&given, &mut limit)), reported);
        assert_eq!(limit, 1);
        assert_eq!(assigned(&given, &mut limit), None);
        assert_eq!(assigned(&Bytes::from_static(b"\0"), &mut limit), None);
        assert_eq!(assigned(&Bytes::new(), &mut limit), Some(Vec::new()));
    }
}
