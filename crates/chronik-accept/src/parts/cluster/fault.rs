//! Injects one failure of a partition's leader, and measures its effect on a producer.

use std::time::{Duration, Instant};

use chronik_verify::Workload;

use super::record_sends;
use crate::cluster::Cluster;
use crate::final_check::{HistoryCheck, check_history};
use crate::librdkafka::{Librdkafka, Sender};
use crate::parts::millis;
use crate::setup::progress;
use crate::{Failure, Setup};

/// Enough partitions for every node to lead some.
const PARTITIONS: i32 = 6;

/// The minimum number of acknowledgements to wait for before and after the failure. `AFTER` exceeds the number of
/// records that can be in flight.
const BEFORE: usize = 100;
const AFTER: usize = 400;

/// The timeout for a request to an unresponsive node. librdkafka's default is a minute.
pub(super) const SOCKET_TIMEOUT_MS: &str = "500";

/// Which node fails, and how.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    /// `kill -9` of a leader that is not the controller.
    Leader,
    /// `kill -9` of a leader that is the controller too.
    LeaderAndController,
    /// The leader stops responding. In odd-numbered runs, the leader is also the controller.
    Silence,
}

/// The measurements of one failure.
pub(super) struct FaultResult {
    pub(super) gap: Duration,
    pub(super) history_check: HistoryCheck,
}

impl Fault {
    /// Injects the fault once, on a new topic, and then restores the cluster. `run` is the number of this run.
    pub(super) async fn once(
        self,
        setup: &Setup,
        client: &Librdkafka,
        cluster: &mut Cluster,
        run: usize,
    ) -> Result<FaultResult, Failure> {
        let topic = &format!("{self:?}-{run}");
        cluster.create(topic, PARTITIONS).await?;
        let views = cluster.wait_until_in_sync().await?;
        let controller = Some(cluster.controller().await?);
        let fits = |leader: Option<i32>| match self {
            Self::Leader => leader != controller,
            Self::LeaderAndController => leader == controller,
            Self::Silence => (leader == controller) == (run % 2 == 1),
        };
        let led = (0..PARTITIONS).map(|at| (at, views[0].leader(topic, at)));
        let found = led
            .filter(|(_, leader)| fits(*leader))
            .find_map(|(at, leader)| Some((at, leader?)));
        let (partition, leader) = found.ok_or_else(|| {
            Failure::new(format!(
                "no partition fits {self:?}, controller {controller:?}: {views:?}"
            ))
        })?;
        let extra_args: &[&str] = match self {
            Self::Silence => &["--socket-timeout-ms", SOCKET_TIMEOUT_MS],
            _ => &[],
        };
        let place = (topic.as_str(), partition);
        let mut sender = Sender::start(client, &cluster.bootstrap(), place, 1, extra_args)?;
        // The wait varies between runs, so that the fault hits different points of librdkafka's once-a-second check of
        // its partitions.
        sender.progress(BEFORE + run * 77 % 200).await?;
        let failed = Instant::now();
        match self {
            Self::Silence => cluster.silence(leader)?,
            _ => cluster.kill(leader)?,
        }
        sender.progress(AFTER).await?;
        let over = Instant::now();
        match self {
            Self::Silence => cluster.unsilence(leader)?,
            _ => cluster.start(leader)?,
        }
        cluster.wait_until_in_sync().await?;
        let deliveries = sender.finish().await?;
        if self == Self::Silence {
            // The node is restarted to reset its backoff. A node that repeatedly becomes unreachable without a restart
            // gives up its leaderships for longer each time.
            cluster.kill(leader)?;
            cluster.start(leader)?;
            cluster.wait_until_in_sync().await?;
        }
        let workload = Workload::new(topic, PARTITIONS);
        record_sends(&workload, 1, partition, &deliveries);
        let gap = deliveries.gap(failed, over);
        let name = format!("{}-{topic}", cluster.name());
        progress(format_args!("{name}: {}", millis(gap)));
        let keep = setup.work.join(format!("{name}-history.jsonl"));
        Ok(FaultResult {
            gap,
            history_check: check_history(&cluster.bootstrap(), &workload, &keep).await?,
        })
    }
}
