//! Collects the data that the rules of `chronik-findings` need to check this node: certificates, addresses, the disk,
//! and the sizes of partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::MetadataImage;
use chronik_findings::Finding;
use chronik_findings::disk::TopicUsage;
use chronik_findings::nodes::{self, Advertised};
use chronik_security::tls::TRUST_STORE;
use chronik_settings::topic::full_disk_retention_ms;
use chronik_types::{PartitionId, TopicId};
use futures_util::future::join_all;

use super::Diagnostics;

const CONNECT_MAX: Duration = Duration::from_secs(3);
/// The maximum number of topics that are checked for a hot partition in one round. The largest topics are chosen.
const HOT_TOPICS_MAX: usize = 20;

/// The record counts of a topic's replicas on this node.
#[derive(Default)]
struct Spread {
    records: i64,
    largest_led: Option<(i64, PartitionId)>,
}

impl Diagnostics {
    /// Runs the checks that are cheap enough to repeat for each request.
    pub(super) fn check_now(&self, image: &MetadataImage) -> Vec<Finding> {
        let now = self.now();
        let me = self.node.config.node_id;
        let mut findings = self
            .events
            .read(|events| nodes::unclean_elections(now, events));
        findings.extend(
            self.advertised(image)
                .iter()
                .filter_map(|listener| listener.duplicate(me)),
        );
        findings.extend(self.receivers.finding(now, me));
        findings.extend(self.crashes());
        let jump_ms = self.node.env.clock.jump_ms();
        findings.extend(jump_ms.map(|ahead_ms| nodes::clock_jump(me, ahead_ms)));
        let config = &*self.node.config;
        let overruled =
            chronik_settings::broker::BrokerSettings { image, config }.first_overruled();
        findings.extend(
            overruled.map(|(name, other, value)| nodes::overruled_setting(me, name, other, value)),
        );
        for first in self.security.certificates() {
            let finding =
                nodes::certificate(now, me, first.listener, &first.subject, first.validity_ms);
            // A trust store may hold expired CAs that no peer uses.
            findings.extend(finding.map(|finding| finding.as_note_if(first.store == TRUST_STORE)));
        }
        findings
    }

    /// Returns a finding if this node keeps crashing.
    pub(super) fn crashes(&self) -> Option<Finding> {
        let now = self.now();
        self.events
            .read(|events| nodes::crashes(now, self.node.config.node_id, events))
    }

    pub(super) async fn check_node(self: &Arc<Self>) -> Vec<Finding> {
        let (mut findings, spreads) = self.read_logs(Self::check_logs).await;
        findings.extend(self.hot_partitions(spreads).await);
        if self.registry.is_read_only().await {
            findings.push(nodes::registry_read_only());
        }
        if self.receivers.has_url() {
            for listener in self
                .advertised(&self.node.image())
                .iter()
                .filter(|listener| listener.addresses.len() > 2)
            {
                let dials =
                    listener.addresses.iter().map(
                        async |(id, address)| match tokio::time::timeout(
                            CONNECT_MAX,
                            chronik_io::net::connect(address),
                        )
                        .await
                        {
                            Ok(connected) => connected.err().map(|error| (*id, error.to_string())),
                            Err(_) => Some((*id, "timed out".to_owned())),
                        },
                    );
                let failures: Vec<_> = join_all(Vec::from_iter(dials))
                    .await
                    .into_iter()
                    .flatten()
                    .collect();
                findings.extend(listener.unreachable(self.node.config.node_id, &failures));
            }
        }
        findings
    }

    fn check_logs(&self) -> (Vec<Finding>, BTreeMap<TopicId, Spread>) {
        let node = &self.node;
        let now = self.now();
        let image = self.node.image();
        let me = node.config.node_id;
        let mut topics = BTreeMap::<&str, TopicUsage>::new();
        let mut spreads = BTreeMap::<TopicId, Spread>::new();
        let mut log_bytes = 0;
        let mut trash_bytes = 0;
        let partitions = node.replicas.all();
        for partition in &partitions {
            let (topic, number) = partition.key();
            log_bytes += partition.size_bytes();
            trash_bytes += partition.trash_bytes();
            // Only in-sync replicas count, because a replica that is catching up grows only until it reaches the
            // leader's size.
            let Some(state) = image
                .topic_by_id(topic)
                .and_then(|topic_image| topic_image.partition(number))
                .filter(|state| state.isr.contains(&me) && !image.is_trashed(topic))
            else {
                continue;
            };
            let usage = topics.entry(partition.topic.as_str()).or_default();
            partition.add_usage(now, usage);
            let gives_way = image
                .topic_by_id(topic)
                .and_then(|topic| full_disk_retention_ms(&image, &node.config, topic));
            usage.retention_ms = usage.retention_ms.into_iter().chain(gives_way).min();
            if !partition.is_compacted() {
                let offsets = partition.log_offsets();
                let spread = spreads.entry(topic).or_default();
                let records = offsets.log_end.get() - offsets.log_start.get();
                spread.records += records;
                spread.largest_led = spread
                    .largest_led
                    .max((state.leader == Some(me)).then_some((records, number)));
            }
        }
        let filling = node.disk_space.latest().and_then(|space| {
            let others = space
                .total
                .saturating_sub(space.available)
                .saturating_sub(log_bytes);
            let topics = topics
                .into_iter()
                .map(|(name, usage)| (name.to_owned(), usage))
                .collect();
            self.forecast.lock().update(
                now,
                me,
                node.disk_space.usable(space) + trash_bytes,
                others,
                topics,
            )
        });
        let uncleanable = node
            .replicas
            .logs()
            .stats()
            .cleaner_uncleanable
            .into_iter()
            .map(|(partition, why)| nodes::compaction_failing(me, &partition, &why));
        (uncleanable.chain(filling).collect(), spreads)
    }

    async fn hot_partitions(&self, spreads: BTreeMap<TopicId, Spread>) -> Vec<Finding> {
        let image = self.node.image();
        let now = self.now();
        let suspects = spreads.into_iter().filter_map(|(id, spread)| {
            let (topic, (records, number)) = image.topic_by_id(id).zip(spread.largest_led)?;
            nodes::is_hot(records, spread.records, topic.partition_count())
                .then_some((records, topic, number))
        });
        let mut suspects: Vec<_> = suspects.collect();
        suspects.sort_by_key(|(records, ..)| -records);
        suspects.truncate(HOT_TOPICS_MAX);
        let keys = suspects
            .iter()
            .flat_map(|(_, topic, _)| topic.partitions().map(|(number, _)| (topic.id, number)))
            .collect();
        let bounds = self.node.log_bounds(keys).await;
        let findings = suspects.into_iter().filter_map(|(records, topic, number)| {
            let sizes = topic.partitions().map(|(number, _)| {
                bounds
                    .get(&(topic.id, number))
                    .map(|log| log.end.get() - log.start.get())
            });
            let total = sizes
                .sum::<Option<i64>>()
                .filter(|total| nodes::is_hot(records, *total, topic.partition_count()))?;
            let clients = self
                .node
                .clients
                .usage(None, Some(&BTreeSet::from([topic.id])), |_| {
                    Some(topic.name.to_string())
                })
                .clients;
            let writers = clients.iter().filter(|client| {
                !client.writes.is_empty()
                    && client.last_request_ms_ago < now.rounds(20).unsigned_abs()
            });
            let writers: BTreeSet<_> = writers
                .take(10)
                .map(|client| client.identity.to_string())
                .collect();
            (!writers.is_empty()).then(|| {
                nodes::hot_partition(
                    topic.name.as_str(),
                    number.get(),
                    records,
                    total.max(records),
                    writers,
                )
            })
        });
        findings.collect()
    }

    /// The advertised addresses of each listener. An additional listener is left out if every node advertises the same
    /// loopback port for it, because such a listener is meant for local tools.
    fn advertised(&self, image: &MetadataImage) -> Vec<Advertised<'_>> {
        let is_loopback = |host: &str| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        };
        let own = &self.node.addresses.advertised;
        let listeners = own.iter().filter_map(|listener| {
            let mut brokers = self.node.brokers(image, &listener.name);
            brokers.retain(|broker| !broker.is_fenced);
            let is_local = own.len() > 1
                && brokers
                    .iter()
                    .all(|broker| is_loopback(&broker.host) && broker.port == listener.port);
            let addresses = brokers.into_iter().map(|broker| {
                (
                    broker.node,
                    if broker.host.contains(':') {
                        format!("[{}]:{}", broker.host, broker.port)
                    } else {
                        format!("{}:{}", broker.host, broker.port)
                    },
                )
            });
            (!is_local).then(|| Advertised {
                listener: &listener.name,
                addresses: addresses.collect(),
            })
        });
        listeners.collect()
    }
}
