//! Throughput of a producer that first connected to a node that does not lead its partition.
//!
//! Each round has two runs that begin at the leader, and one that does not, in between: how much the
//! two differ is what the machine does by itself.

use chronik_testkit::stats::median;
use serde::Deserialize;

use super::another_than;
use super::beside::Beside;
use crate::cluster::Cluster;
use crate::librdkafka::Librdkafka;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, SLACK, Setup, Size};

const TOPIC: &str = "anywhere";

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(anywhere(setup, size))
}

async fn anywhere(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::default();
    let Some(client) = Librdkafka::of(setup) else {
        outcome.skip(setup, "anywhere", "librdkafka is not built")?;
        return Ok(outcome);
    };
    let beside = Beside::new(setup, size);
    let make = |system| Cluster::of(setup, system, TOPIC);
    let clusters = beside.clusters(make).await?;
    let mut nodes = Vec::new();
    for cluster in &clusters {
        nodes.push(leader_and_other(cluster).await?);
    }
    let (records, rounds) = size.pick((200_000_u32, 20), (20_000, 1));
    let mut rates = [Vec::new(), Vec::new()];
    for (system, round) in beside.turns([1 + rounds, 1 + 5]) {
        let at = system as usize;
        let [leader, other] = nodes[at].map(|id| clusters[at].address(id));
        let produce = |node| produce(&client, node, &records.to_string());
        let rate = Rates::of(round, [produce(leader)?, produce(other)?, produce(leader)?]);
        progress(format_args!("anywhere: {system:?}: {rate:?}"));
        // The first round warms up.
        if round > 1 {
            rates[at].push(rate);
        }
    }
    let [ours, kafka] = rates;
    let ours = Ratios::of(&ours);
    outcome.judge(
        format!(
            "throughput after connecting to another node than the leader, median of {rounds} pairs"
        ),
        "as after connecting to the leader, within the spread of such pairs",
        ours.told(),
        // One pair in the short form has no spread.
        ours.middle >= size.pick(ours.lowest, ours.lowest.min(1.0) / f64::from(SLACK)),
    );
    beside.figure(&mut outcome, kafka.len(), || Ratios::of(&kafka).told())?;
    Ok(outcome)
}

/// Makes the topic, and says who leads its only partition, and who does not.
async fn leader_and_other(cluster: &Cluster) -> Result<[i32; 2], Failure> {
    cluster.create(TOPIC, 1).await?;
    let views = cluster.whole().await?;
    let leader = views[0].leader(TOPIC, 0);
    let leader = leader.ok_or_else(|| Failure::new("nobody leads"))?;
    Ok([leader, another_than(leader)])
}

/// MB/s of the runs of one round.
#[derive(Clone, Copy, Debug)]
struct Rates {
    /// Of a client that connected to the leader, and of another one that did.
    leader: [f64; 2],
    /// Of one that connected to another node, in between.
    other: f64,
}

impl Rates {
    fn of(round: usize, [first, other, last]: [f64; 3]) -> Self {
        // What drifts within a round hits both alike.
        let leader = match round % 2 {
            0 => [first, last],
            _ => [last, first],
        };
        Self { leader, other }
    }
}

/// How rates compare with the first one at the leader.
#[derive(Clone, Copy, Debug)]
struct Ratios {
    /// The median of those through another node.
    middle: f64,
    /// The spread of those at the leader.
    lowest: f64,
    highest: f64,
}

impl Ratios {
    /// Of one round at least.
    fn of(rounds: &[Rates]) -> Self {
        let ratios = |of: fn(&Rates) -> f64| {
            let mut ratios: Vec<f64> = rounds.iter().map(|r| of(r) / r.leader[0]).collect();
            ratios.sort_by(f64::total_cmp);
            ratios
        };
        let (same, mut other) = (ratios(|r| r.leader[1]), ratios(|r| r.other));
        Self {
            middle: median(&mut other),
            lowest: same[0],
            highest: same[same.len() - 1],
        }
    }

    fn told(&self) -> String {
        let Self {
            middle,
            lowest,
            highest,
        } = self;
        format!("{middle:.2} times; between two at the leader {lowest:.2} to {highest:.2}")
    }
}

#[derive(Deserialize)]
struct Produced {
    mb_per_s: f64,
}

fn produce(client: &Librdkafka, at: &str, records: &str) -> Result<f64, Failure> {
    let words = [
        "produce",
        "--bootstrap",
        at,
        "--topic",
        TOPIC,
        "--records",
        records,
    ];
    let produced: Produced = client.run(&words)?;
    Ok(produced.mb_per_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_compared_with_one_at_the_leader_and_drift_hits_both_alike() {
        let rounds = [1, 2].map(|round| Rates::of(round, [100.0, 90.0, 50.0]));
        let ratios = Ratios::of(&rounds);
        assert_eq!((ratios.lowest, ratios.highest), (0.5, 2.0));
        assert_eq!(ratios.middle, 1.8);
    }
}
