//! One failure of a partition's leader, and what a producer sees of it.

use std::time::{Duration, Instant};

use chronik_verify::Workload;

use super::note;
use crate::cluster::Cluster;
use crate::judge::{Judgement, judge};
use crate::librdkafka::{Librdkafka, Sender};
use crate::parts::millis;
use crate::setup::progress;
use crate::{Failure, Setup};

/// Every node leads some of them.
const PARTITIONS: i32 = 6;

/// Acknowledgements before the failure, at least; those after it are more than were under way.
const BEFORE: usize = 100;
const AFTER: usize = 400;

/// After how long a request to who is silent is given up. By itself librdkafka waits for a minute.
pub(super) const SOCKET_TIMEOUT_MS: &str = "500";

/// Who fails, and how.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    /// `kill -9` of a leader that is not the controller.
    Leader,
    /// `kill -9` of a leader that is the controller too.
    LeaderAndController,
    /// The leader stops responding. In odd runs it is the controller too.
    Silence,
}

/// What one failure came to.
pub(super) struct Failed {
    pub(super) gap: Duration,
    pub(super) judgement: Judgement,
}

impl Fault {
    /// Lets it happen once, on a topic of its own, and makes good for it. Runs are numbered.
    pub(super) async fn once(
        self,
        setup: &Setup,
        client: &Librdkafka,
        cluster: &mut Cluster,
        run: usize,
    ) -> Result<Failed, Failure> {
        let topic = &format!("{self:?}-{run}");
        cluster.create(topic, PARTITIONS).await?;
        let views = cluster.whole().await?;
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
        let further: &[&str] = match self {
            Self::Silence => &["--socket-timeout-ms", SOCKET_TIMEOUT_MS],
            _ => &[],
        };
        let place = (topic.as_str(), partition);
        let mut sender = Sender::start(client, &cluster.bootstrap(), place, 1, further)?;
        // librdkafka looks after its partitions once a second: not always at the same point of that.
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
        cluster.whole().await?;
        let heard = sender.finish().await?;
        if self == Self::Silence {
            // A node that keeps dropping out without a restart steps aside, for longer each time.
            cluster.kill(leader)?;
            cluster.start(leader)?;
            cluster.whole().await?;
        }
        let workload = Workload::new(topic, PARTITIONS);
        note(&workload, 1, partition, &heard);
        let gap = heard.gap(failed, over);
        let name = format!("{}-{topic}", cluster.name());
        progress(format_args!("{name}: {}", millis(gap)));
        let keep = setup.work.join(format!("{name}-history.jsonl"));
        Ok(Failed {
            gap,
            judgement: judge(&cluster.bootstrap(), &workload, &keep).await?,
        })
    }
}
