//! Tests of how much backlog a leader's fetch session sends, under replication throttles and with a flow control
//! window.

use bytes::Bytes;
use chronik_controller::{MoveCause, PlannedMove};
use tokio::sync::mpsc;

use super::*;
use crate::peer::frame::Reply;
use crate::replica::replication::follower_session::{self, Numbered};
use crate::replica::replication::wire::{
    Begin, FollowerOffsets, Grant, ReplicaFetchRequest, Window, decode_parts,
};

const TOPIC: TopicId = TopicId::new(Uuid::from_bytes([1; 16]));
/// The only partition for which the follower is in sync. The follower lacks the records of all other partitions.
const IN_SYNC: u32 = 0;
const PARTITIONS: u32 = 4;
const BATCHES: usize = 3;

/// A leader with records in every partition, and the connection of its follower.
struct Link {
    manager: Arc<ReplicaManager>,
    image: MetadataImage,
    requests: mpsc::Sender<Numbered>,
    answers: mpsc::Receiver<Reply>,
    /// The partitions that the next request starts to fetch.
    begin: Vec<Begin>,
    _dir: tempfile::TempDir,
}

fn id(index: u32) -> PartitionId {
    PartitionId::new(i32::try_from(index).unwrap())
}

fn name() -> TopicName {
    TopicName::new("throttled").unwrap()
}

fn led_here(replicas: Vec<NodeId>) -> PartitionRegistration {
    PartitionRegistration {
        isr: replicas.clone(),
        replicas,
        leader: Some(NODE),
        leader_epoch: LeaderEpoch::new(0),
        ..PartitionRegistration::default()
    }
}

impl Link {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let manager = manager(dir.path()).await;
        let mut image = MetadataImage::default();

        let topic = MetadataRecord::TopicCreated {
            id: TOPIC,
            name: name(),
        };
        let mut records = vec![broker(NODE), broker(OTHER), topic];
        records.extend(
            (0..PARTITIONS).map(|index| MetadataRecord::PartitionCreated {
                topic: TOPIC,
                partition: id(index),
                registration: match index {
                    IN_SYNC => led_here(vec![NODE, OTHER]),
                    _ => led_here(vec![NODE]),
                },
            }),
        );
        apply_records(&manager, &mut image, records).await;
        let (requests, inbox) = mpsc::channel(64);
        let (outbox, answers) = mpsc::channel(1);
        tokio::spawn(follower_session::serve(
            Arc::clone(&manager),
            OTHER,
            0,
            inbox,
            outbox,
        ));
        let begin = (0..PARTITIONS).map(|index| Begin {
            index,
            number: 1,
            topic: TOPIC,
            partition: id(index),
            leader_epoch: LeaderEpoch::new(0),
            last_fetched_epoch: None,
            offsets: FollowerOffsets {
                log_start: Offset::ZERO,
                log_end: Offset::ZERO,
                durable_end: Some(Offset::ZERO),
                high_watermark: Offset::ZERO,
                cleanup: chronik_replication::CleanupReport::default(),
            },
        });
        let mut link = Self {
            manager,
            image,
            requests,
            answers,
            begin: begin.collect(),
            _dir: dir,
        };
        for index in 0..PARTITIONS {
            for _ in 0..BATCHES {
                link.append(index);
            }
            link.sync(index).await;
        }
        let added = (1..PARTITIONS).map(|index| MetadataRecord::PartitionChanged {
            topic: TOPIC,
            partition: id(index),
            registration: PartitionRegistration {
                replicas: vec![NODE, OTHER],
                adding: vec![OTHER],
                partition_epoch: PartitionEpoch::new(1),
                ..led_here(vec![NODE])
            },
        });
        apply_records(&link.manager, &mut link.image, added.collect()).await;
        link
    }

    fn append(&self, index: u32) {
        let led = self.manager.get(TOPIC, id(index)).unwrap();
        assert!(
            led.append(Acks::Leader, |log, _| log.append(batch()))
                .is_ok()
        );
    }

    async fn sync(&self, index: u32) {
        let led = self.manager.get(TOPIC, id(index)).unwrap();
        let end = led.log.offsets().log_end;
        led.log.durable(end).await;
        led.on_durable(end);
    }

    async fn set(&mut self, resource: ConfigResource, name: &str, value: Option<&str>) {
        let changed = MetadataRecord::ConfigChanged {
            resource,
            name: name.to_owned(),
            value: value.map(str::to_owned),
        };
        apply_records(&self.manager, &mut self.image, vec![changed]).await;
    }

    /// Sends a fetch request. Returns each partition that has records in the response, with its number of batches.
    async fn fetch(&mut self, grant: Option<Grant>) -> Vec<(u32, usize)> {
        self.request(grant, None).await;
        self.response().await
    }

    async fn request(&mut self, grant: Option<Grant>, received: Option<u64>) {
        let request = ReplicaFetchRequest {
            window: received.map(|received| Window {
                received,
                bytes: u32::MAX,
            }),
            begin: std::mem::take(&mut self.begin),
            grant,
            ..ReplicaFetchRequest::new(BrokerEpoch::new(2))
        };
        self.requests.send((1, request.encode())).await.unwrap();
    }

    async fn response(&mut self) -> Vec<(u32, usize)> {
        let response = self.answers.recv().await.unwrap().result.unwrap();
        let parts = decode_parts(&Bytes::from(response.concat())).unwrap();
        let batch_bytes = batch().batch.len();
        let batches = parts
            .iter()
            .map(|part| (part.index, part.records.len() / batch_bytes));
        batches.filter(|(_, batches)| *batches > 0).collect()
    }

    /// Fetches until a response has records.
    async fn next_records(&mut self, grant: Option<Grant>) -> Vec<(u32, usize)> {
        for _ in 0..30 {
            let records = self.fetch(grant).await;
            if !records.is_empty() {
                return records;
            }
        }
        panic!("no records arrive");
    }
}

#[tokio::test]
async fn a_paused_leader_throttle_stops_neither_in_sync_nor_unlisted_partitions() {
    const LIST: &str = "leader.replication.throttled.replicas";
    let mut link = Link::new().await;
    let topic = ConfigResource::Topic(name());
    let rate = "leader.replication.throttled.rate";
    link.set(ConfigResource::ClusterDefault, rate, Some("0"))
        .await;
    // Entries of the leader throttle list are `partition:sending broker`. This node is broker 1, so the entry `3:2`
    // leaves partition 3 unthrottled here.
    link.set(topic.clone(), LIST, Some("0:1,1:1,2:1,3:2")).await;
    assert_eq!(link.fetch(None).await, [(IN_SYNC, BATCHES)]);
    assert_eq!(link.next_records(None).await, [(3, BATCHES)]);
    for index in [IN_SYNC, 1] {
        link.append(index);
    }
    assert_eq!(link.fetch(None).await, [(IN_SYNC, 1)]);
    assert_eq!(
        link.fetch(None).await,
        [],
        "the leader responds even without records"
    );

    link.set(topic, LIST, Some("2:1")).await;
    assert_eq!(link.next_records(None).await, [(1, BATCHES + 1)]);
    link.set(ConfigResource::Broker(NODE), rate, Some("1000000"))
        .await;
    assert_eq!(link.next_records(None).await, [(2, BATCHES)]);
}

#[tokio::test]
async fn partitions_take_turns_at_a_followers_grants_and_a_larger_batch_passes() {
    let grant = |follower_bytes| {
        Some(Grant {
            follower_bytes,
            move_bytes: 0,
        })
    };
    let mut link = Link::new().await;
    let list = "follower.replication.throttled.replicas";
    link.set(ConfigResource::Topic(name()), list, Some("*"))
        .await;
    assert_eq!(link.fetch(grant(0)).await, [(IN_SYNC, BATCHES)]);
    for _ in 0..BATCHES {
        for index in 1..PARTITIONS {
            assert_eq!(link.next_records(grant(1)).await, [(index, 1)]);
        }
    }
}

fn move_grant(move_bytes: u32) -> Option<Grant> {
    Some(Grant {
        follower_bytes: 0,
        move_bytes,
    })
}

async fn link_with_move() -> Link {
    let mut link = Link::new().await;
    // The follower is being added only to the second of these two partitions.
    let planned = [IN_SYNC, 1].map(|index| MetadataRecord::MovePlanned {
        topic: TOPIC,
        partition: id(index),
        planned: Some(PlannedMove {
            target: vec![NODE, OTHER],
            cause: MoveCause::Rebalance,
        }),
    });
    apply_records(&link.manager, &mut link.image, planned.into()).await;
    link
}

#[tokio::test]
async fn the_default_rate_of_a_move_does_not_limit_records_that_are_written_during_it() {
    let mut link = link_with_move().await;
    link.set(
        ConfigResource::ClusterDefault,
        "leader.replication.throttled.rate",
        Some("0"),
    )
    .await;
    assert_eq!(link.fetch(move_grant(0)).await, [(IN_SYNC, BATCHES)]);
    assert_eq!(
        link.next_records(move_grant(0)).await,
        [(2, BATCHES), (3, BATCHES)]
    );
    (0..2).for_each(|_| link.append(1));
    for _ in 0..BATCHES {
        assert_eq!(link.next_records(move_grant(1)).await, [(1, 1)]);
    }
    assert_eq!(link.next_records(move_grant(1)).await, [(1, 2)]);
}

#[tokio::test]
async fn a_planned_move_needs_the_followers_grant_and_the_leaders_rate() {
    let grant = move_grant;
    let mut link = link_with_move().await;
    let rate = "chronik.moves.bytes.per.second";
    link.set(ConfigResource::ClusterDefault, rate, Some("1"))
        .await;
    assert_eq!(link.fetch(grant(0)).await, [(IN_SYNC, BATCHES)]);
    assert_eq!(
        link.next_records(grant(0)).await,
        [(2, BATCHES), (3, BATCHES)]
    );
    assert_eq!(link.fetch(grant(0)).await, []);
    assert_eq!(link.next_records(grant(u32::MAX)).await, [(1, 1)]);
    assert_eq!(link.fetch(grant(u32::MAX)).await, []);
    link.set(ConfigResource::ClusterDefault, rate, Some("0"))
        .await;
    assert_eq!(link.next_records(grant(u32::MAX)).await, [(1, BATCHES - 1)]);
}

#[tokio::test]
async fn with_a_window_new_records_wait_for_neither_a_request_nor_a_backlog() {
    let mut link = Link::new().await;
    // The number of batches that fill the smallest flow control window for a backlog. The follower in this test never
    // confirms the batches, so the window stays full.
    let window_batches = (2 << 20) / batch().batch.len();
    (0..2 * window_batches).for_each(|_| link.append(1));
    // The records are synced, because only committed records count as backlog.
    link.sync(1).await;
    for _ in 0..60 {
        link.request(None, Some(0)).await;
    }
    let mut backlog_batches = 0;
    let mut read = async |link: &mut Link| {
        let response = tokio::time::timeout(std::time::Duration::from_secs(60), link.response())
            .await
            .unwrap();
        backlog_batches += response
            .iter()
            .filter(|(index, _)| *index != IN_SYNC)
            .map(|(_, batches)| batches)
            .sum::<usize>();
        (response, backlog_batches)
    };
    assert_eq!(read(&mut link).await.0, [(IN_SYNC, BATCHES)]);
    while read(&mut link).await.1 <= window_batches {}
    for _ in 0..10 {
        link.append(IN_SYNC);
        while !read(&mut link).await.0.contains(&(IN_SYNC, 1)) {}
    }
    assert!(
        backlog_batches < window_batches * 3 / 2,
        "{backlog_batches}"
    );
}

#[tokio::test]
async fn a_new_connection_that_continues_an_old_session_is_closed() {
    let mut link = Link::new().await;
    link.request(None, Some(1)).await;
    assert!(link.answers.recv().await.is_none());
}
