//! Empties the trash, and hides the records that a shorter retention removes.
//!
//! Each node makes room for itself, and deletes the purged records of the partitions that it leads. The controller's
//! node purges what has expired or is not worth keeping.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::trash::{AlterTrash, Entry, Item, KeptRecords};
use chronik_controller::{MetadataImage, TopicImage};
use chronik_settings::topic::retention;
use chronik_types::{CollectBTree, Instant, Timestamp, TopicId, Uuid};
use futures_util::FutureExt;

use crate::broker::Broker;
use crate::broker::node_reports::Scope;
use crate::broker::trash::{ROOM_PERCENT, Room, log_purge};
use crate::telemetry::health::Stage;

const INTERVAL: Duration = Duration::from_secs(1);
/// The shortest pause between two rounds, unless the disk is filling.
const PAUSE: Duration = Duration::from_millis(50);
const TIMEOUT_MS: i32 = 5_000;
/// The most memory that the entries of records, and those of offsets, may take.
const BYTES_MAX: usize = 4 << 20;
/// The most entries of one group.
const OF_GROUP_MAX: usize = 10;
/// The space of a purged entry is expected to return at this rate or faster, in bytes per millisecond.
const FREED_PER_MS: u64 = 50_000;

struct Janitor {
    node: Arc<Broker>,
    /// The disk budget before the last purge, and until when its files may still be in the way.
    budget: Option<(u64, Instant)>,
    /// When each entry was first seen, or `None` once it is known to be worth keeping.
    seen: BTreeMap<Uuid, Option<Instant>>,
    has_purged_records: bool,
}

pub(crate) async fn run(node: Arc<Broker>) {
    node.health.reached(Stage::Ready).await;
    let mut images = node.image.clone();
    let mut janitor = Janitor {
        node: Arc::clone(&node),
        budget: None,
        seen: BTreeMap::new(),
        has_purged_records: false,
    };
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        janitor.delete_purged_records(&image).await;
        if image.trash().next().is_none() {
            drop(image);
            janitor.seen.clear();
            if images.changed().await.is_err() {
                return;
            }
            continue;
        }
        let room = janitor.make_room(&image).await;
        if node.quorum.is_led_here() {
            janitor.purge_needless(&image).await;
        }
        drop(image);
        let changed = async {
            tokio::time::sleep(PAUSE).await;
            let _ = tokio::time::timeout(INTERVAL, images.changed()).await;
        };
        let floor = room.limit / 100 * (100 - ROOM_PERCENT);
        tokio::select! {
            biased;
            () = changed => {}
            () = node.disk_space.until_below(floor), if room.excess() == 0 => tokio::time::sleep(PAUSE / 25).await,
        }
    }
}

/// The entries that may be purged, in the order in which they give way.
fn by_age(image: &MetadataImage) -> Vec<&Entry> {
    let is_free = |entry: &&Entry| {
        image.merge_of(TopicId::new(entry.id)).is_none()
            && entry.records().is_none_or(|kept| !kept.is_purged)
    };
    let mut entries: Vec<_> = image.trash().filter(is_free).collect();
    entries.sort_by_key(|entry| (entry.topic().is_some(), entry.author.at));
    entries
}

impl Janitor {
    async fn purge(&self, image: &MetadataImage, entries: Vec<&Entry>, cause: Option<&str>) {
        // One request must fit into one entry of the metadata log.
        for entries in entries.chunks(1_000) {
            let request = AlterTrash::Purge(entries.iter().map(|entry| entry.id).collect());
            if let (Ok(Ok(())), Some(cause)) = (self.node.submit(request, TIMEOUT_MS).await, cause)
            {
                entries
                    .iter()
                    .for_each(|entry| log_purge(image, entry, cause));
            }
        }
    }

    /// The bytes and the replicas that an entry holds on this node.
    fn share(&self, image: &MetadataImage, entry: &Entry) -> (u64, u64) {
        let replicas = &self.node.replicas;
        match &entry.item {
            Item::Topic(_) => {
                let id = TopicId::new(entry.id);
                let partitions = image
                    .topic_by_id(id)
                    .into_iter()
                    .flat_map(TopicImage::partitions);
                let held = partitions.filter_map(|(partition, _)| replicas.get(id, partition).ok());
                held.fold((0, 0), |(bytes, count), replica| {
                    (bytes + replica.size_bytes(), count + 1)
                })
            }
            Item::Records(kept) => {
                let sizes = kept.ranges.iter().filter_map(|((topic, id), range)| {
                    Some(
                        replicas
                            .get(*topic, *id)
                            .ok()?
                            .bytes_within(range.from..range.to),
                    )
                });
                // A former retention holds records before they are hidden.
                (sizes.sum::<u64>() + u64::from(!kept.settings.is_empty()), 0)
            }
            Item::Offsets(_) => (0, 0),
        }
    }

    /// Purges entries until this node has room again, and returns its disk budget.
    async fn make_room(&mut self, image: &MetadataImage) -> Room {
        let node = &self.node;
        node.disk_space.refresh();
        let mut room = node.disk_room().await;
        let now = node.env.clock.now();
        self.budget.take_if(|(_, until)| *until < now);
        room.limit = room.limit.max(self.budget.map_or(0, |(limit, _)| limit));
        let mut bytes = room.excess();
        let mut replicas = node.partition_room(image).excess();
        if bytes + replicas == 0 {
            return room;
        }
        for entry in image
            .trash()
            .filter(|entry| entry.records().is_some_and(|kept| kept.is_purged))
        {
            bytes = bytes.saturating_sub(self.share(image, entry).0);
        }
        let mut freed = 0;
        let mut entries = by_age(image);
        entries.retain(|entry| {
            let share = if bytes + replicas > 0 {
                self.share(image, entry)
            } else {
                (0, 0)
            };
            let helps = bytes.min(share.0) + replicas.min(share.1) > 0;
            if helps {
                freed += share.0;
                bytes = bytes.saturating_sub(share.0);
                replicas = replicas.saturating_sub(share.1);
            }
            helps
        });
        if freed > 0 {
            let until = now + INTERVAL + Duration::from_millis(freed / FREED_PER_MS);
            self.budget = Some((room.limit, until));
            room.used = room.used.saturating_sub(freed);
        }
        let cause = format!("node {} needs the room", node.config.node_id);
        self.purge(image, entries, Some(&cause)).await;
        room
    }

    /// Moves the log start offsets past purged records, and reports the partitions that no longer have an entry's
    /// records.
    async fn delete_purged_records(&mut self, image: &MetadataImage) {
        let node = &self.node;
        let mut has_purged = false;
        for (entry, kept) in image
            .trash()
            .filter_map(|entry| Some((entry, entry.records()?)))
        {
            has_purged |= kept.is_purged;
            let is_gone = |(topic, id): &(TopicId, _), to| {
                let Ok(partition) = node.replicas.get(*topic, *id) else {
                    return image.topic_by_id(*topic).is_none() && node.quorum.is_led_here();
                };
                let to = partition.hidden_end().min(to);
                if kept.is_purged && partition.led_since().is_some() {
                    // A failure is retried in the next round.
                    let _ = partition.delete_records(to);
                }
                matches!(partition.deleted_everywhere(to).now_or_never(), Some(Ok(_)))
            };
            let gone = kept
                .ranges
                .iter()
                .filter(|(key, range)| is_gone(key, range.to));
            let gone: Vec<_> = gone.map(|(key, _)| *key).collect();
            if !gone.is_empty() {
                node.replicas.logs().flush().await;
                let _ = node
                    .submit(AlterTrash::Release(entry.id, gone), TIMEOUT_MS)
                    .await;
            }
        }
        if std::mem::replace(&mut self.has_purged_records, has_purged) || has_purged {
            node.disk_space.report_shortage();
        }
    }

    async fn purge_needless(&mut self, image: &MetadataImage) {
        let node = Arc::clone(&self.node);
        let now = node
            .env
            .clock
            .trusted_wall()
            .unwrap_or_default()
            .as_millis();
        let kept = node
            .trash_time()
            .map(|time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
        let is_expired = |entry: &&Entry| {
            kept.is_none_or(|ms| entry.author.at.as_millis().saturating_add(ms) <= now)
        };
        let (expired, entries): (Vec<_>, Vec<_>) = by_age(image).into_iter().partition(is_expired);
        self.purge(image, expired, Some("it has expired")).await;
        let mut bytes = [0, 0];
        let mut of_group = BTreeMap::<&str, usize>::new();
        let (surplus, entries): (Vec<_>, Vec<_>) = entries.into_iter().rev().partition(|entry| {
            let count = entry
                .offsets()
                .map(|kept| of_group.entry(&kept.group).or_default());
            let is_frequent =
                count.is_some_and(|count| std::mem::replace(count, *count + 1) >= OF_GROUP_MAX);
            let total = &mut bytes[usize::from(entry.offsets().is_some())];
            *total += if is_frequent || entry.topic().is_some() {
                0
            } else {
                entry.bytes()
            };
            is_frequent || (*total > BYTES_MAX && entry.topic().is_none())
        });
        self.purge(image, surplus, Some("newer changes need the room"))
            .await;
        let blocking = entries
            .iter()
            .copied()
            .filter(|entry| blocks_a_drain(image, entry));
        self.purge(
            image,
            blocking.collect(),
            Some("it is offline, and its node is being removed"),
        )
        .await;
        let worthless = self.worthless(image, entries).await;
        self.purge(image, worthless, None).await;
    }

    /// Finds the empty topics, and the changes of settings that remove nothing. A topic is checked a moment after its
    /// deletion, when its leaders have stopped taking writes.
    async fn worthless<'a>(
        &mut self,
        image: &MetadataImage,
        mut entries: Vec<&'a Entry>,
    ) -> Vec<&'a Entry> {
        let node = &self.node;
        let now = node.env.clock.now();
        self.seen.retain(|id, _| image.trash_entry(*id).is_some());
        entries.retain(|entry| {
            let since = self.seen.entry(entry.id).or_insert(Some(now));
            since
                .take_if(|since| entry.topic().is_none() || now.since(*since) >= INTERVAL / 2)
                .is_some()
        });
        let mut reports = BTreeMap::new();
        if entries.iter().any(|entry| entry.topic().is_some()) {
            reports = node.node_reports(image, Scope::All, INTERVAL).await;
        }
        let is_empty = |topic: &TopicImage| {
            let mut sizes = topic.partitions().map(|(id, state)| {
                reports
                    .get(&state.leader?)?
                    .usage
                    .sizes
                    .get(&(topic.id, id))
            });
            image.tiering_store(&topic.name).is_none() && sizes.all(|size| size == Some(&0))
        };
        entries.retain(|entry| {
            node.is_harmless(image, entry)
                || image
                    .topic_by_id(TopicId::new(entry.id))
                    .is_some_and(is_empty)
        });
        entries
    }
}

/// Whether a deleted topic has an offline partition on a draining node, which the drain could never move.
fn blocks_a_drain(image: &MetadataImage, entry: &Entry) -> bool {
    let draining: BTreeSet<_> = image.draining_nodes().collect_btree();
    let topic = image
        .topic_by_id(TopicId::new(entry.id))
        .filter(|_| !draining.is_empty());
    let mut partitions = topic.into_iter().flat_map(TopicImage::partitions);
    partitions.any(|(_, state)| {
        state.leader.is_none() && state.replicas.iter().all(|node| draining.contains(node))
    })
}

/// Hides the records that are past their retention, but that the logs keep because its change can be undone.
pub(super) async fn hide_expired(node: &Broker, now: Timestamp) {
    let image = node.image();
    let mut done = BTreeSet::new();
    for entry in by_age(&image).into_iter().rev() {
        let Some(kept) = entry.records() else {
            continue;
        };
        let mut ranges = BTreeMap::new();
        for topic in node
            .shortened_topics(&image, entry)
            .filter(|topic| done.insert(topic.id))
        {
            let limits = retention(&image, &node.config, &topic.name);
            for (id, _) in topic.partitions() {
                let held = node.replicas.get(topic.id, id).ok();
                let held = held.filter(|_| image.merge_of(topic.id).is_none());
                let range = held.and_then(|held| {
                    held.expired_range(
                        limits,
                        if held.is_kept() {
                            Timestamp::default()
                        } else {
                            now
                        },
                    )
                });
                ranges.extend(range.map(|range| ((topic.id, id), range)));
            }
        }
        if !ranges.is_empty() {
            let item = Item::Records(KeptRecords {
                ranges,
                ..kept.clone()
            });
            // After a failure, the next check tries again.
            let added = vec![Entry {
                item,
                ..entry.clone()
            }];
            let _ = node.submit(AlterTrash::Add(added), TIMEOUT_MS).await;
        }
    }
}
