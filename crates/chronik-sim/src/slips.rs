//! One slip or fault under default settings, beside a producer with `acks=1`. Every acknowledged record must stay at
//! its offset (I1, I25). The seed selects the slip, and draws the nodes, the times and the restarts around it.

mod authorizer;
mod overtaking;
mod restore;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Acks, Client, ClientError, Fetcher, FetcherOptions, NewTopic, PartitionRange, Producer,
    ProducerOptions, ProducerRecord, Start, Stop,
};
use chronik_types::{NodeId, Offset, PartitionId, Timestamp};
use tokio::time::sleep;
use tracing::Level;

use crate::machine::{machine_index, node_at};
use crate::run::Report;
use crate::steered::{self, Nodes};
use crate::world::Stuck;

const TOPIC: &str = "kept";
const PARTITION: PartitionId = PartitionId::new(0);
const YEAR_MS: i64 = 365 * 86_400_000;
/// The time at which simulations begin.
const NOW_MS: i64 = 1_700_000_000_000;
/// Long enough for a check of the clocks, and for retention to roll, checkpoint and delete a segment.
const RETENTION_TIME: Duration = Duration::from_secs(9);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Slip {
    /// The leader loses its links to the other nodes, while the producer still reaches it.
    LeaderCutOff,
    /// The clocks of all nodes jump a year ahead.
    ClocksJump,
    /// The leader restarts with a retention of a second.
    ShortRetention,
    /// The producer's timestamps are in seconds.
    Backfill,
    /// The node with the only replica starts once without its volume.
    VolumeMissing,
}

const SLIPS: [Slip; 5] = [
    Slip::LeaderCutOff,
    Slip::ClocksJump,
    Slip::ShortRetention,
    Slip::Backfill,
    Slip::VolumeMissing,
];

/// What the producer has got acknowledged, and whether it should stop.
#[derive(Default)]
struct Writes {
    acknowledged: RefCell<Vec<(Offset, Bytes)>>,
    is_stopping: Cell<bool>,
}

/// Runs one seed.
#[must_use]
pub fn run(seed: u64, level: Level) -> Report {
    if seed % 10 == 9 {
        return steered::run(steered::with_defaults(seed), 3, level, |nodes| {
            restore::run_steps(nodes, seed)
        });
    }
    if seed % 20 == 18 {
        return steered::run(
            steered::with_defaults(seed),
            3,
            level,
            overtaking::run_steps,
        );
    }
    if seed % 20 == 13 {
        return steered::run(
            steered::with_defaults(seed),
            3,
            level,
            authorizer::run_steps,
        );
    }
    let slip = SLIPS[usize::try_from(seed % 5).unwrap_or(0)];
    let may_be_alone = matches!(slip, Slip::ClocksJump | Slip::Backfill);
    let machines = if may_be_alone && seed.is_multiple_of(2) {
        1
    } else {
        3
    };
    steered::run(steered::with_defaults(seed), machines, level, |nodes| {
        run_steps(nodes, slip)
    })
}

fn run_steps(nodes: &mut Nodes<'_, '_>, slip: Slip) -> Result<(), Stuck> {
    nodes.note(&format!("the slip: {slip:?}"));
    nodes.start_all()?;
    let writes = Rc::new(Writes::default());
    nodes.begin(produce(nodes.addresses(), slip, Rc::clone(&writes)));
    until_more_writes(nodes, &writes)?;
    let image = nodes.until_healthy()?;
    let state = image
        .topic(TOPIC)
        .and_then(|topic| topic.partition(PARTITION));
    let leader = state
        .and_then(|state| state.leader)
        .expect("the cluster is healthy");
    nodes.run_for(Duration::from_millis(nodes.draw(2_000)))?;
    make_slip(nodes, slip, leader)?;
    nodes.run_for(RETENTION_TIME)?;
    if nodes.draw(2) == 0 {
        let any = node_at(usize::try_from(nodes.draw(nodes.addresses().len() as u64)).unwrap_or(0));
        restart(nodes, any)?;
        nodes.run_for(RETENTION_TIME)?;
    }
    until_more_writes(nodes, &writes)?;
    writes.is_stopping.set(true);
    nodes.until_healthy()?;
    let addresses = nodes.addresses();
    let stored = nodes.run_client("I12: the records cannot be read", async move {
        loop {
            match consume(&addresses).await {
                Ok(stored) => return stored,
                Err(_) => sleep(Duration::from_millis(200)).await,
            }
        }
    })?;
    let acknowledged = writes.acknowledged.borrow();
    // The producer's last record may have been acknowledged after the read.
    let acknowledged = &acknowledged[..acknowledged.len() - 1];
    if let Some((offset, _)) = acknowledged
        .iter()
        .find(|(offset, value)| stored.get(offset) != Some(value))
    {
        let invariant = if slip == Slip::LeaderCutOff {
            "I1"
        } else {
            "I25"
        };
        let text = format!(
            "{invariant}: the acknowledged record at offset {offset} is gone after {slip:?}"
        );
        nodes.world.recorder.violation(text);
    }
    Ok(())
}

fn make_slip(nodes: &mut Nodes<'_, '_>, slip: Slip, leader: NodeId) -> Result<(), Stuck> {
    let at = machine_index(leader);
    let all = || (0..nodes.addresses().len()).map(node_at);
    let others: Vec<_> = all().filter(|node| *node != leader).collect();
    let all: Vec<_> = all().collect();
    match slip {
        Slip::LeaderCutOff => {
            let name = nodes.world.machines[at].name;
            let peers = others
                .iter()
                .map(|other| nodes.world.machines[machine_index(*other)].name);
            let links: Vec<_> = peers
                .flat_map(|other| [(name, other), (other, name)])
                .collect();
            nodes
                .world
                .cut_for(&links, Duration::from_millis(12_000 + nodes.draw(6_000)))
        }
        Slip::ClocksJump => {
            let is_stopped = nodes.draw(2) == 0;
            for node in all.iter().filter(|_| is_stopped) {
                nodes.stop(*node)?;
            }
            for machine in nodes.world.nodes() {
                machine.host.set_skew(YEAR_MS);
            }
            all.iter()
                .filter(|_| is_stopped)
                .for_each(|node| nodes.start(*node));
            nodes.until_ready()
        }
        Slip::ShortRetention => {
            nodes.world.machines[at]
                .host
                .set("log.retention.ms", "1000");
            // The node takes the leadership back when the others restart.
            [leader]
                .iter()
                .chain(&others)
                .try_for_each(|node| restart(nodes, *node))
        }
        Slip::Backfill => Ok(()),
        Slip::VolumeMissing => {
            nodes.stop(leader)?;
            let volume = nodes.world.machines[at].copy_disk();
            nodes.world.machines[at].replace_disk();
            nodes.start(leader);
            nodes.until_serves(leader)?;
            nodes.run_for(Duration::from_secs(6))?;
            nodes.stop(leader)?;
            nodes.world.machines[at].put_disk(volume);
            nodes.start(leader);
            nodes.until_ready()
        }
    }
}

fn restart(nodes: &mut Nodes<'_, '_>, node: NodeId) -> Result<(), Stuck> {
    nodes.until_healthy()?;
    nodes.stop(node)?;
    nodes.start(node);
    nodes.until_ready()
}

fn until_more_writes(nodes: &mut Nodes<'_, '_>, writes: &Writes) -> Result<(), Stuck> {
    let count = || writes.acknowledged.borrow().len();
    let wanted = count() + 10;
    nodes
        .world
        .until("I12: nothing is written", |_| count() >= wanted)
}

async fn produce(addresses: Vec<String>, slip: Slip, writes: Rc<Writes>) {
    let topic = NewTopic {
        name: TOPIC.to_owned(),
        partitions: Some(1),
        replication_factor: (slip == Slip::VolumeMissing).then_some(1),
        configs: Vec::new(),
    };
    let options = ProducerOptions {
        acks: Acks::Leader,
        idempotent: false,
        delivery_timeout: Duration::from_secs(5),
        ..ProducerOptions::default()
    };
    let timestamp = Timestamp::from_millis(if slip == Slip::Backfill {
        NOW_MS / 1000
    } else {
        NOW_MS
    });
    let mut number = 0_u64;
    while !writes.is_stopping.get() {
        let session = async {
            let client = Client::connect(&addresses).await?;
            // The topic exists after the first session.
            let _ = client.create_topic(&topic).await;
            let producer = Producer::new(client, options.clone()).await?;
            while !writes.is_stopping.get() {
                number += 1;
                let value = Bytes::from(number.to_string());
                let record = ProducerRecord {
                    timestamp,
                    value: Some(value.clone()),
                    ..ProducerRecord::default()
                };
                let delivery = producer.send(TOPIC, Some(PARTITION), record).await?;
                let offset = delivery.await.map_err(|error| error.cause)?.offset;
                writes
                    .acknowledged
                    .borrow_mut()
                    .extend(offset.map(|offset| (offset, value)));
                sleep(Duration::from_millis(100)).await;
            }
            Ok::<_, ClientError>(())
        };
        if Box::pin(session).await.is_err() {
            sleep(Duration::from_millis(200)).await;
        }
    }
}

async fn consume(addresses: &[String]) -> Result<BTreeMap<Offset, Bytes>, ClientError> {
    let range = PartitionRange {
        topic: TOPIC.to_owned(),
        partition: PARTITION,
        start: Start::Earliest,
        stop: Stop::HighWatermark,
    };
    let client = Client::connect(addresses).await?;
    let mut fetcher = Fetcher::open(client, &[range], FetcherOptions::default()).await?;
    let mut stored = BTreeMap::new();
    while let Some(record) = fetcher.next().await? {
        stored.extend(record.value.map(|value| (record.offset, value)));
    }
    Ok(stored)
}
