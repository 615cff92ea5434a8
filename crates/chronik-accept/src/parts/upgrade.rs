//! A rolling upgrade: three nodes of an older binary are replaced one at a time, under load.
//!
//! Each node is stopped with SIGTERM and started again with the new binary on the same directory. After every step the
//! cluster must acknowledge writes to all partitions, accept commits and create a topic. The preferred leaders are
//! elected before these checks, so that old nodes replicate from new nodes and new nodes from old nodes. In each step
//! that mixes the two versions, the controller is also killed. After the last step the feature level is finalised. At
//! the end all records are read back and the history is checked. [`secured`] has the features that are in use.

mod secured;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{
    Client, ConfigChange, ConfigSource, ConnectionOptions, GroupOffsets, IfMissing, NewTopic,
};
use chronik_types::{Offset, PartitionId};
use chronik_verify::Workload;
use chronik_verify::group::{Consumer, Group, Member};

use super::Part;
use crate::cluster::{Cluster, NODES, View, index};
use crate::final_check::check_history;
use crate::load::{Load, connect, in_time};
use crate::setup::{NODE_TIMEOUT, block_on, progress};
use crate::{Failure, Outcome, Setup};

pub(super) const PARTS: &[Part] = &[Part {
    name: "secured",
    about: "a rolling upgrade from a release, with TLS, users, ACLs, quotas and open transactions",
    run: |setup, _| block_on(secured::upgrade(setup, old_binary(setup)?)),
}];

const TOPIC: &str = "upgrade";
const PARTITIONS: u8 = 6;

/// The pause of each producer after a record.
const WRITE_INTERVAL: Duration = Duration::from_millis(1);

/// The number of acknowledged records that each phase requires.
const RECORDS_PER_PHASE: usize = 1000;

/// The process ids of the group members in the recorded history.
const MEMBERS: [u32; 2] = [21, 22];

/// A group without members, so its offsets must stay exactly as the old binary stored them.
const IDLE_GROUP: &str = "idle";

fn old_binary(setup: &Setup) -> Result<&Path, Failure> {
    let old = setup.old_chronik.as_deref();
    old.ok_or_else(|| Failure::new("the upgrade needs --old-binary"))
}

/// Starts all nodes with the old binary, and then starts the load.
async fn start_old(cluster: &mut Cluster, old: &Path) -> Result<(Clients, Topics), Failure> {
    for id in NODES {
        cluster.nodes.launcher_mut(index(id)).binary(old);
    }
    cluster.nodes.start_all()?;
    cluster.nodes.wait_healthy(old, NODE_TIMEOUT)?;
    cluster.create(TOPIC, PARTITIONS.into()).await?;
    let client = connect(&cluster.bootstrap()).await?;
    let idle = idle_offsets();
    client.set_group_offsets(IDLE_GROUP, &idle).await?;
    let topics = Topics::from([(TOPIC.to_owned(), describe(&client, TOPIC).await?)]);
    Ok((Clients::start(&cluster.bootstrap()).await?, topics))
}

fn idle_offsets() -> GroupOffsets {
    GroupOffsets::from([((TOPIC.to_owned(), PartitionId::new(1)), Offset::new(7))])
}

/// Adds the first violation and the location of the logs to a failure.
fn explain(failure: &Failure, cluster: &Cluster, clients: &Clients) -> Failure {
    // Only the recorder's violations are used, because the checker cannot evaluate a history whose sends are still in
    // flight.
    let violation = clients.workload.recorder.take().1.into_iter().next();
    let violation = violation.map(|first| format!("; first violation: {first}"));
    let violation = violation.unwrap_or_default();
    let hint = cluster.log_hint();
    Failure::new(format!("{failure}{violation}; {hint}"))
}

/// Stops the load, and checks its records and offsets.
async fn read_back(
    setup: &Setup,
    cluster: &Cluster,
    clients: Clients,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let (workload, group) = clients.stop().await?;
    let keep = setup.work.join(format!("{}-history.jsonl", cluster.name()));
    let history_check = check_history(&cluster.bootstrap(), &workload, &keep).await?;
    outcome.check_target(
        "records read back after the upgrade",
        "all acknowledged; none lost, reordered or duplicated",
        history_check.summary(),
        history_check.violations.is_empty() && history_check.unacknowledged == 0,
    );
    let client = connect(&cluster.bootstrap()).await?;
    let mut lost = Vec::from_iter(group.check_offsets(&client).await.err());
    let found = client.group_offsets(IDLE_GROUP).await?;
    let idle = idle_offsets();
    lost.extend((found != idle).then(|| format!("{IDLE_GROUP} has {found:?}, not {idle:?}")));
    check_unchanged(outcome, "committed offsets of 2 groups", &lost);
    Ok(())
}

/// Replaces one more node, so that `upgraded` nodes run the new binary, and checks that phase.
async fn roll(
    setup: &Setup,
    cluster: &mut Cluster,
    clients: &Clients,
    upgraded: usize,
    topics: &mut Topics,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let client = connect(&cluster.bootstrap()).await?;
    if let Some(&id) = NODES[..upgraded].last() {
        cluster.terminate(id)?;
        let phase = format!("node {id} stopped");
        clients.check_progress(&phase, outcome).await?;
        let new = setup.chronik();
        cluster.nodes.launcher_mut(index(id)).binary(new);
        cluster.nodes.start(index(id))?;
        cluster.nodes.wait_healthy(new, NODE_TIMEOUT)?;
    }
    restore_leaders(cluster, &client).await?;
    let name = format!("created-with-{upgraded}-upgraded");
    create_configured(cluster, &client, &name).await?;
    topics.insert(name.clone(), describe(&client, &name).await?);
    let phase = format!("{upgraded} of 3 nodes upgraded");
    clients.check_progress(&phase, outcome).await?;
    if (1..NODES.len()).contains(&upgraded) {
        // The controller is killed twice, so that at least one election needs the votes of both an old node and a new
        // node, regardless of which node was the controller at first.
        for _ in 0..2 {
            kill_controller(setup, cluster, clients, &phase, outcome).await?;
        }
        restore_leaders(cluster, &client).await?;
    }
    Ok(())
}

/// Kills the controller, checks the cluster without it, and starts it again with the same binary.
async fn kill_controller(
    setup: &Setup,
    cluster: &mut Cluster,
    clients: &Clients,
    phase: &str,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let controller = cluster.controller().await?;
    cluster.kill(controller)?;
    clients
        .check_progress(
            &format!("{phase}, and controller {controller} killed"),
            outcome,
        )
        .await?;
    cluster.nodes.start(index(controller))?;
    cluster.nodes.wait_healthy(setup.chronik(), NODE_TIMEOUT)?;
    Ok(())
}

/// Elects preferred leaders, and waits until every node leads a partition of the topic.
async fn restore_leaders(cluster: &Cluster, client: &Client) -> Result<(), Failure> {
    cluster.wait_until_in_sync().await?;
    client.elect_leaders(false, None).await?;
    let leads = |view: &View, id| (0..PARTITIONS).any(|p| view.leader(TOPIC, p.into()) == Some(id));
    let all_lead = |view: &View| NODES.iter().all(|id| leads(view, *id));
    let what = "every node leads a partition";
    cluster
        .until(what, |views| views.iter().all(all_lead))
        .await?;
    Ok(())
}

/// The producers, a reader and a consumer group.
struct Clients {
    load: Load,
    workload: Workload,
    group: Arc<Group>,
    members: Vec<Member>,
}

impl Clients {
    async fn start(bootstrap: &str) -> Result<Self, Failure> {
        let workload = Workload::new(TOPIC, PARTITIONS.into());
        let load = Load::start_on(bootstrap, workload.clone(), WRITE_INTERVAL).await?;
        let group = Group::new("consumers", TOPIC, PARTITIONS);
        let mut members = Vec::new();
        for process in MEMBERS {
            let consumer = Consumer {
                client: connect(bootstrap).await?,
                workload: workload.clone(),
                process,
            };
            let addresses = bootstrap.split(',').map(str::to_owned).collect();
            let options = ConnectionOptions::default();
            members.push(Member::start_consuming(
                &group, addresses, options, consumer,
            ));
        }
        Ok(Self {
            load,
            workload,
            group,
            members,
        })
    }

    /// Fails unless every partition acknowledges new records and gets a higher committed offset.
    async fn check_progress(&self, phase: &str, outcome: &mut Outcome) -> Result<(), Failure> {
        let recorder = &self.workload.recorder;
        let before = recorder.acknowledged();
        let written = async {
            self.workload.wait_for_every_partition().await;
            recorder.wait_for_acknowledgements(RECORDS_PER_PHASE).await;
        };
        in_time(&format!("acknowledged writes with {phase}"), written).await?;
        let committed = self.group.wait_for_commits();
        in_time(&format!("offset commits with {phase}"), committed).await?;
        progress(format_args!("upgrade: {phase}"));
        let acknowledged = recorder.acknowledged() - before;
        outcome.check_target(
            phase,
            "writes and commits succeed on every partition",
            format!("{acknowledged} records acknowledged"),
            acknowledged >= RECORDS_PER_PHASE,
        );
        Ok(())
    }

    async fn stop(self) -> Result<(Workload, Arc<Group>), Failure> {
        for member in self.members {
            let left = in_time("a member to leave its group", member.leave()).await?;
            left.map_err(Failure::new)?;
        }
        Ok((self.load.finish().await?, self.group))
    }
}

/// The properties that an upgrade must not change, by topic name: see [`describe`].
type Topics = BTreeMap<String, String>;

/// Creates a topic with one config, and sets a second config afterwards. Both ways of setting a config are used,
/// because they write different records to the metadata log.
async fn create_configured(cluster: &Cluster, client: &Client, name: &str) -> Result<(), Failure> {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(2),
        replication_factor: Some(3),
        configs: vec![("cleanup.policy".to_owned(), "compact".to_owned())],
    };
    client.create_topic(&topic).await?;
    cluster.wait_for_topic(name, 2).await?;
    let retention = ConfigChange::Set("retention.ms".to_owned(), "86400001".to_owned());
    client.alter_topic_configs(name, &[retention]).await?;
    // Waits until the new config is visible, because the node that serves DescribeConfigs may apply the change with a
    // short delay.
    let visible = async {
        while !describe(client, name).await?.contains("86400001") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };
    in_time("a changed topic config", visible).await?
}

/// Returns a topic's id, its replicas and the configs that are set on it. Defaults are left out, because a release may
/// change them.
async fn describe(client: &Client, name: &str) -> Result<String, Failure> {
    let topic = client.topic(name, IfMissing::Fail).await?;
    let replicas: Vec<_> = topic.partitions.values().map(|p| &p.replicas).collect();
    let configs = client.describe_topic_configs(name).await?.into_iter();
    let own = configs.filter(|config| config.source == ConfigSource::Topic);
    let own: BTreeMap<_, _> = own.map(|config| (config.name, config.value)).collect();
    Ok(format!("id {:?}, replicas {replicas:?}, {own:?}", topic.id))
}

/// Checks that every topic still exists and matches its earlier description.
async fn check_all_topics(
    cluster: &Cluster,
    topics: &Topics,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let client = connect(&cluster.bootstrap()).await?;
    let mut changed = Vec::new();
    for (name, before) in topics {
        match describe(&client, name).await {
            Ok(after) if after == *before => {}
            Ok(after) => changed.push(format!("{name} had {before}, now {after}")),
            Err(failure) => changed.push(format!("{name}: {failure}")),
        }
    }
    let what = format!("ids, replicas and configs of {} topics", topics.len());
    check_unchanged(outcome, &what, &changed);
    Ok(())
}

fn check_unchanged(outcome: &mut Outcome, what: &str, differences: &[String]) {
    let measured = match differences {
        [] => "preserved".to_owned(),
        _ => differences.join("; "),
    };
    outcome.check_target(what, "preserved", measured, differences.is_empty());
}
