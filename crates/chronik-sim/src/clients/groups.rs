//! The clients of a consumer group, a Streams group and a share group on one topic, and their final checks.
//!
//! The members of classic groups, which other scenarios use too, are in `classic`.
//! Members misbehave until the scenario stops the clients. After that they follow the protocol, until each
//! group has been checked. Out of scope: static members, regular expressions, standby tasks and dead letters.

mod classic;
mod deliveries;
mod failed_jobs;
mod member;
mod owners;
mod protocol;
mod share_session;
mod wire;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_io::Rng;
use chronik_protocol::generated as m;
use chronik_protocol::generated::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use chronik_types::{CONSUMER_OFFSETS, Uuid};
use tokio::task::JoinSet;
use tokio::time::sleep;

pub(crate) use self::classic::Groups;
use self::deliveries::Deliveries;
use self::member::{Member, Role};
use self::owners::Owners;
use self::protocol::{Protocol, describe_topic, start_offsets};
use self::wire::{Failed, GroupWire, refused};
use super::{Clients, PARTITIONS, TOPIC};

/// These values must match [`GroupClients::NODE_SETTINGS`].
const SESSION: Duration = Duration::from_millis(800);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
const DELIVERY_COUNT_LIMIT: i16 = 4;
/// How long a group may take to pass its final check.
const SETTLING_MAX: Duration = Duration::from_secs(10);
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;

/// The clients' observations, and the flags that the scenario sets for the clients.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    /// While set, members of the share group acquire nothing, so that a backlog builds up.
    pub(crate) is_paused: bool,
    /// Set during a network fault, when a coordinator may have been replaced without knowing it.
    pub(crate) may_be_partitioned: bool,
    /// The machine that last responded to a heartbeat of the share group.
    pub(crate) share_coordinator: Option<usize>,
    pub(crate) deliveries: Deliveries,
    owners: Owners,
    topic: Uuid,
    is_checked: bool,
}

/// A handle to the group clients' shared state. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct GroupClients {
    clients: Clients,
    observed: Arc<Mutex<Observed>>,
}

impl GroupClients {
    pub(crate) const NODE_SETTINGS: &[(&str, &str)] = &[
        ("group.consumer.min.session.timeout.ms", "800"),
        ("group.consumer.session.timeout.ms", "800"),
        ("group.consumer.min.heartbeat.interval.ms", "150"),
        ("group.consumer.heartbeat.interval.ms", "150"),
        ("group.consumer.assignment.interval.ms", "100"),
        ("group.streams.min.session.timeout.ms", "800"),
        ("group.streams.session.timeout.ms", "800"),
        ("group.streams.min.heartbeat.interval.ms", "150"),
        ("group.streams.heartbeat.interval.ms", "150"),
        ("group.streams.assignment.interval.ms", "100"),
        ("group.streams.initial.rebalance.delay.ms", "100"),
        ("group.share.min.session.timeout.ms", "800"),
        ("group.share.session.timeout.ms", "800"),
        ("group.share.min.heartbeat.interval.ms", "150"),
        ("group.share.heartbeat.interval.ms", "150"),
        ("group.share.assignment.interval.ms", "100"),
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("group.share.record.lock.duration.ms", "1000"),
        ("group.share.delivery.count.limit", "4"),
    ];

    pub(crate) fn new(clients: &Clients) -> Self {
        Self {
            clients: Clients {
                has_keys: true,
                ..clients.clone()
            },
            observed: Arc::default(),
        }
    }

    /// The share group has key order in every second seed.
    const fn has_key_order(&self) -> bool {
        self.clients.seed.is_multiple_of(2)
    }

    pub(crate) fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the topic, and configures the share group and `__consumer_offsets`.
    pub(crate) async fn prepare(self) -> turmoil::Result {
        self.clients.make_topic(TOPIC, PARTITIONS, &[]).await;
        let rng = self.clients.rng(40);
        while let Err(failed) = self.configure(&rng).await {
            let recorder = &self.clients.recorder;
            recorder.note(format_args!("the groups are not configured yet: {failed}"));
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn configure(&self, rng: &Rng) -> Result<(), Failed> {
        let wire = self.find_coordinator(Protocol::Share, rng).await?;
        let (topic, _) = describe_topic(wire.connection()).await?;
        self.observed().topic = topic;
        let resource = |resource_type, name: &str, configs: &[(&str, &str)]| {
            let configs = configs.iter().map(|(name, value)| AlterableConfig {
                name: (*name).into(),
                config_operation: 0,
                value: Some((*value).into()),
            });
            AlterConfigsResource {
                resource_type,
                resource_name: name.into(),
                configs: configs.collect(),
            }
        };
        let backoff = ["off", "fixed", "exponential_after_first"][rng.below(3) as usize];
        let share = [
            ("share.auto.offset.reset", "earliest"),
            ("share.release.backoff.mode", backoff),
            ("share.release.backoff.ms", "100"),
            (
                "chronik.share.order",
                if self.has_key_order() { "key" } else { "off" },
            ),
        ];
        let compaction = [("segment.ms", "700"), ("min.cleanable.dirty.ratio", "0.01")];
        let request = m::IncrementalAlterConfigsRequest {
            resources: vec![
                resource(GROUP_RESOURCE, Protocol::Share.group(), &share),
                resource(TOPIC_RESOURCE, CONSUMER_OFFSETS, &compaction),
            ],
            validate_only: false,
        };
        let responses = wire.call(&request, 1).await?.responses;
        responses
            .iter()
            .try_for_each(|response| refused(response.error_code))
    }

    /// Runs all clients, and checks the groups once the scenario stops the clients.
    pub(crate) async fn run(self) -> turmoil::Result {
        let mut members = JoinSet::new();
        let mut checks = JoinSet::new();
        for (protocol, first) in [(Protocol::Consumer, 50), (Protocol::Streams, 60)] {
            let roles = [Role::Lasting, Role::Lasting, Role::Temporary];
            for (process, role) in (first..).zip(roles) {
                members.spawn(Member::run(self.clone(), protocol, process, role));
            }
            checks.spawn(self.clone().check_stability(protocol, first + 3));
        }
        for process in [70, 71] {
            let member = Member::run(self.clone(), Protocol::Share, process, Role::Lasting);
            members.spawn(member);
        }
        members.spawn(self.clone().poll_start_offsets());
        let operator = tokio::spawn(self.clone().change_failed_jobs());
        self.clients.clone().writer(1, true).await;
        operator.await?;
        self.check_completion().await;
        self.check_failed_jobs().await;
        let late_members = checks.join_all().await;
        self.observed().is_checked = true;
        members.join_all().await;
        for late in late_members {
            late.join_all().await;
        }
        let deliveries = &self.observed().deliveries;
        self.clients.recorder.note(deliveries);
        if let Err(violation) = deliveries.check_finished() {
            self.clients.recorder.violation(violation);
        }
        if self.has_key_order()
            && let Err(violation) = deliveries.check_key_order()
        {
            self.clients.recorder.violation(violation);
        }
        Ok(())
    }

    /// Connects to the group's coordinator. The lookup starts at a random node, so that a node with outdated metadata
    /// misleads only some attempts.
    async fn find_coordinator(&self, protocol: Protocol, rng: &Rng) -> Result<GroupWire, Failed> {
        let mut addresses = self.clients.addresses.clone();
        addresses.sort_by_cached_key(|_| rng.next_u64());
        GroupWire::connect(&addresses[..1], protocol.group()).await
    }

    /// Checks that the group becomes stable, and becomes stable again after one more member has joined. Returns the
    /// task that runs the added member.
    async fn check_stability(self, protocol: Protocol, process: u32) -> JoinSet<()> {
        while !self.clients.is_stopping() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
        let rng = self.clients.rng(process + 1);
        let mut late = JoinSet::new();
        let mut result = self.until_stable(protocol, 2, &rng).await;
        if result.is_ok() {
            late.spawn(Member::run(self.clone(), protocol, process, Role::Lasting));
            result = self.until_stable(protocol, 3, &rng).await;
        }
        if let Err(found) = result {
            let group = protocol.group();
            self.clients.recorder.violation(format_args!(
                "I10: {group} does not become stable with all partitions owned: {found}"
            ));
        }
        late
    }

    async fn until_stable(&self, protocol: Protocol, size: usize, rng: &Rng) -> Result<(), String> {
        let deadline = now() + SETTLING_MAX;
        loop {
            let described = match self.find_coordinator(protocol, rng).await {
                Ok(wire) => protocol.describe(&wire).await,
                Err(failed) => Err(failed),
            };
            let owned = self.observed().owners.owned(protocol, now());
            let is_stable = |(state, members): &(_, _)| state == "Stable" && *members == size;
            if described.as_ref().is_ok_and(is_stable) && owned.iter().copied().eq(0..PARTITIONS) {
                return Ok(());
            }
            if now() > deadline {
                return Err(format!("{described:?}, the members own {owned:?}"));
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Records when the share group's start offsets advance.
    async fn poll_start_offsets(self) {
        let rng = self.clients.rng(72);
        while !self.observed().is_checked {
            if let Ok(wire) = self.find_coordinator(Protocol::Share, &rng).await {
                while let Ok(offsets) = start_offsets(&wire).await
                    && !self.observed().is_checked
                {
                    self.observed().deliveries.advance(&offsets, now());
                    sleep(HEARTBEAT_INTERVAL).await;
                }
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// After the producer has ended, the share group's start offsets must reach the log end offsets.
    async fn check_completion(&self) {
        let client = self.clients.connect().await;
        let recorder = &self.clients.recorder;
        let Some(ends) = self.clients.log_ends(&client, 73).await else {
            return recorder.violation("the log ends cannot be found");
        };
        let deadline = now() + SETTLING_MAX;
        for (partition, end) in ends {
            let start = || self.observed().deliveries.start(partition.get());
            while start() < end.offset.get() && now() < deadline {
                sleep(Duration::from_millis(50)).await;
            }
            let start = start();
            let end = end.offset.get();
            if start < end {
                recorder.violation(format_args!(
                    "I12: the share group's start offset of {TOPIC}-{partition} stays at {start}, and the log ends \
                     at {end}"
                ));
            }
        }
    }
}

/// The virtual time, which is the same on all hosts.
fn now() -> Duration {
    turmoil::sim_elapsed().expect("clients run on a simulated host")
}
