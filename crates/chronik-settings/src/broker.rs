//! A broker's effective configuration on this node. Dynamic settings from the metadata log override the node's own
//! settings, which override the defaults of the settings table.
//!
//! Values are read from the metadata image on every use, so that a change takes effect as soon as it is published.

use std::time::Duration;

use chronik_controller::broker_config::broker_config;
use chronik_controller::topic_config::Effect;
use chronik_controller::{ConfigResource, MetadataImage};
use chronik_log::MaintenanceOptions;
use chronik_types::NodeId;

use crate::node_config::NodeConfig;
use crate::node_config::sasl::ADMIN_USER;
use crate::setting::Setting;

/// The name of the setting, which is the same for topics and brokers.
pub const MIN_ISR: &str = "min.insync.replicas";

/// A value's text, and where it came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Effective<'a> {
    pub value: &'a str,
    pub origin: Origin,
}

/// Kafka's sources of a configuration, with their numbers in DescribeConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    Topic = 1,
    Broker = 2,
    Cluster = 3,
    StaticBroker = 4,
    Default = 5,
    BrokerLogger = 6,
    ClientMetrics = 7,
    Group = 8,
}

/// The rates of a node's replication throttles, in bytes per second; `None` is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicationRates {
    /// `leader.replication.throttled.rate`
    pub leader: Option<u64>,
    /// `follower.replication.throttled.rate`
    pub follower: Option<u64>,
    /// `chronik.moves.bytes.per.second`; never 0.
    pub moves: Option<u64>,
    /// Whether `moves` is the default rate, rather than one that an operator set.
    pub is_default_for_moves: bool,
}

/// The settings of the controller's cluster operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MoveSettings {
    /// `chronik.moves.concurrent.max`
    pub concurrent_max: u32,
    /// `chronik.auto.rebalance`
    pub auto_rebalance: bool,
    /// `chronik.auto.rebalance.dead.ms`
    pub dead_after: Duration,
}

/// A node's own settings together with the dynamic settings of a metadata image.
#[derive(Clone, Copy)]
pub struct BrokerSettings<'a> {
    pub image: &'a MetadataImage,
    pub config: &'a NodeConfig,
}

impl<'a> BrokerSettings<'a> {
    /// Returns every value that is explicitly set for `name`, highest precedence first.
    pub fn given(self, name: &str) -> impl Iterator<Item = Effective<'a>> + use<'a> {
        let own = ConfigResource::Broker(self.config.node_id);
        let dynamic = |resource| self.image.config(resource, name);
        let found = [
            (dynamic(&own), Origin::Broker),
            (dynamic(&ConfigResource::ClusterDefault), Origin::Cluster),
            (self.config.given(name), Origin::StaticBroker),
        ];
        found.into_iter().filter_map(|(value, origin)| {
            Some(Effective {
                value: value?,
                origin,
            })
        })
    }

    /// Returns the values of [`Self::given`] that have an effect. The controller and all leaders must agree on the
    /// settings that govern elections, so for these settings only the cluster-wide value applies. For a setting that
    /// deletes data, a safer value of another node comes first.
    pub fn used(self, name: &str) -> impl Iterator<Item = Effective<'a>> + use<'a> {
        let is_cluster_wide = matches!(name, MIN_ISR | "unclean.leader.election.enable");
        let safest = self.overruling(name).map(|(_, safest)| safest);
        let given = safest.into_iter().chain(self.given(name));
        given.filter(move |found| !is_cluster_wide || found.origin == Origin::Cluster)
    }

    /// Returns the value that applies if `name` is not set. For a setting that the node reads at startup, it is the
    /// default in Chronik's settings table. For other settings, it is Kafka's default.
    pub fn default(self, name: &str) -> Option<Effective<'a>> {
        let derived = match name {
            "default.replication.factor" => Some(self.automatic_replication_factor()),
            "remote.log.storage.system.enable" if self.config.remote_url.is_some() => Some("true"),
            ADMIN_USER if self.config.given(name).is_none() => {
                self.config.sasl.admin_user.as_deref()
            }
            _ => None,
        };
        if let Some(value) = derived {
            let origin = Origin::Default;
            return Some(Effective { value, origin });
        }
        let row = broker_config(name);
        let ours =
            Setting::by_name(name).filter(|_| row.is_none_or(|row| row.effect == Effect::AtStart));
        let value = match ours {
            Some(setting) if !setting.default.is_empty() => Some(setting.default),
            // An empty default in Chronik's table means "unset", unless Kafka's default is an empty list too.
            Some(_) => row
                .and_then(|row| row.default)
                .filter(|text| text.is_empty()),
            None => row.and_then(|row| row.default),
        };
        value.map(|value| Effective {
            value,
            origin: Origin::Default,
        })
    }

    /// The replication factor that the controller would choose now: the number of brokers and listed voters that are
    /// not draining, up to 3.
    fn automatic_replication_factor(self) -> &'static str {
        let voters = self.config.voters.iter().map(|voter| voter.node_id);
        let unregistered = voters.filter(|node| self.image.broker(*node).is_none());
        let brokers = self.image.brokers().map(|broker| broker.node);
        let takes_replicas = |node: &NodeId| self.image.node_intent(*node).takes_replicas();
        match brokers.chain(unregistered).filter(takes_replicas).count() {
            0 | 1 => "1",
            2 => "2",
            _ => "3",
        }
    }

    /// Returns the effective value: the explicit value with the highest precedence, or else the default.
    pub fn value(self, name: &str) -> Option<Effective<'a>> {
        let safest = self.overruling(name).map(|(_, safest)| safest);
        safest
            .or_else(|| self.given(name).next())
            .or_else(|| self.default(name))
    }

    /// Returns the rates of this node's replication throttles. Invalid values are skipped, because older releases
    /// stored them without validation.
    pub fn replication_rates(self) -> ReplicationRates {
        let rate = |name: &str| {
            let mut values = self.given(name).chain(self.default(name));
            values.find_map(|found| found.value.trim().parse::<u64>().ok())
        };
        ReplicationRates {
            is_default_for_moves: self
                .given("chronik.moves.bytes.per.second")
                .next()
                .is_none(),
            leader: rate("leader.replication.throttled.rate"),
            follower: rate("follower.replication.throttled.rate"),
            moves: rate("chronik.moves.bytes.per.second").filter(|rate| *rate > 0),
        }
    }

    /// The limits for uploads of tiered topics and for reads of evicted records, in bytes per second.
    pub fn tiering_rates(self) -> [Option<u64>; 2] {
        ["copy", "fetch"].map(|direction| {
            let name = format!("remote.log.manager.{direction}.max.bytes.per.second");
            let rate = self.given(&name).next()?.value.trim().parse().ok();
            rate.filter(|rate| *rate > 0)
        })
    }

    /// Returns the settings for moving replicas and for automatic rebalancing. Invalid values are skipped, because
    /// older releases stored them without validation.
    pub fn moves(self) -> MoveSettings {
        /// The cap on `chronik.auto.rebalance.dead.ms`, about ten years. A much longer duration could overflow when it
        /// is added to an instant.
        const DEAD_MS_MAX: u64 = 10 * 365 * 86_400_000;
        let values = |name| self.given(name).chain(self.default(name));
        let positive = |name| {
            let mut numbers = values(name).filter_map(|found| found.value.trim().parse().ok());
            numbers.find(|number: &u64| *number > 0).unwrap_or(1)
        };
        let auto = values("chronik.auto.rebalance").next();
        MoveSettings {
            concurrent_max: u32::try_from(positive("chronik.moves.concurrent.max"))
                .unwrap_or(u32::MAX),
            auto_rebalance: auto
                .is_some_and(|found| found.value.trim().eq_ignore_ascii_case("true")),
            dead_after: Duration::from_millis(
                positive("chronik.auto.rebalance.dead.ms").min(DEAD_MS_MAX),
            ),
        }
    }

    /// Returns `chronik.remote.restore.window.ms`, or `None` if nothing may be deleted from the backup.
    pub fn restore_window(self) -> Option<Duration> {
        let found = self.value("chronik.remote.restore.window.ms")?;
        let window = Duration::from_millis(found.value.trim().parse().ok()?);
        Some(window.max(2 * self.config.upload_interval))
    }

    /// Returns `chronik.replica.absence.max.ms`. Invalid values are skipped, because older releases stored them without
    /// validation.
    pub fn replica_absence_max(self) -> Duration {
        let name = "chronik.replica.absence.max.ms";
        let mut values = self.given(name).chain(self.default(name));
        let millis = values.find_map(|found| found.value.trim().parse().ok());
        Duration::from_millis(millis.unwrap_or(u64::MAX))
    }

    /// `chronik.step.aside.enable`
    pub fn may_step_aside(self) -> bool {
        let found = self.value("chronik.step.aside.enable");
        found.is_none_or(|found| !found.value.trim().eq_ignore_ascii_case("false"))
    }

    /// Returns the options for the maintenance of this node's logs. Kafka's validation accepts some unusable values,
    /// such as a backoff of 0. Each such value is replaced by the nearest usable one.
    pub fn log_maintenance(self) -> MaintenanceOptions {
        let default = MaintenanceOptions::default();
        let text = |name: &str| self.value(name).map_or("", |found| found.value.trim());
        let number = |name: &str| text(name).parse::<u64>().ok();
        let dedupe_bytes = number("log.cleaner.dedupe.buffer.size");
        let mut dedupe_bytes = dedupe_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        if self
            .given("log.cleaner.dedupe.buffer.size")
            .next()
            .is_none()
        {
            dedupe_bytes = Some(self.config.memory_budget() / 2 + self.config.spare_memory() / 16);
        }
        let rate = text("log.cleaner.io.max.bytes.per.second").parse::<f64>();
        MaintenanceOptions {
            producer_expiration_ms: number("producer.id.expiration.ms")
                .unwrap_or(default.producer_expiration_ms),
            cleaner_dedupe_bytes: dedupe_bytes
                .map_or(default.cleaner_dedupe_bytes, |bytes| bytes.max(1024)),
            // At least 1 ms, because without a backoff the cleaner would poll for work in a busy loop.
            cleaner_backoff: number("log.cleaner.backoff.ms")
                .map_or(default.cleaner_backoff, |ms| {
                    Duration::from_millis(ms.max(1))
                }),
            cleaner_bytes_per_second: rate
                .map_or(default.cleaner_bytes_per_second, bytes_per_second),
        }
    }
}

/// Converts a rate from Kafka's floating-point form. 0 means no limit.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the sign is checked, and a value that is too large saturates"
)]
fn bytes_per_second(rate: f64) -> Option<u64> {
    (rate > 0.0).then_some(rate as u64)
}

#[cfg(test)]
mod tests {
    use chronik_controller::MetadataRecord;

    use super::*;
    use crate::Source;
    use crate::testing::apply;

    const NAMES: [&str; 4] = [
        "producer.id.expiration.ms",
        "log.cleaner.dedupe.buffer.size",
        "log.cleaner.backoff.ms",
        "log.cleaner.io.max.bytes.per.second",
    ];

    /// An image in which these values are set for all brokers.
    fn image_with(values: [&str; 4]) -> MetadataImage {
        let set = |(name, value): (&str, &str)| MetadataRecord::ConfigChanged {
            resource: ConfigResource::ClusterDefault,
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        let records = NAMES.into_iter().zip(values).map(set).collect();
        let mut image = MetadataImage::default();
        apply(&mut image, records);
        image
    }

    #[test]
    fn log_maintenance_follows_the_settings_and_dynamic_values_win() {
        let given = [("log.cleaner.backoff.ms", "300"), (NAMES[3], "7")];
        let given = given.map(|(name, value)| (name.to_owned(), value.to_owned(), Source::File));
        let default = NodeConfig::resolve([]);
        let own = NodeConfig::resolve(given);
        let default = default.expect("is legal");
        let own = own.expect("is legal");
        let maintenance =
            |image: &MetadataImage, config| BrokerSettings { image, config }.log_maintenance();
        let nothing = MetadataImage::default();
        let derived = MaintenanceOptions {
            cleaner_dedupe_bytes: default.memory_budget() / 2 + default.spare_memory() / 16,
            ..MaintenanceOptions::default()
        };
        assert_eq!(maintenance(&nothing, &default), derived);
        let of_the_node = MaintenanceOptions {
            cleaner_backoff: Duration::from_millis(300),
            cleaner_bytes_per_second: Some(7),
            ..derived
        };
        assert_eq!(maintenance(&nothing, &own), of_the_node);
        let set_later = MaintenanceOptions {
            producer_expiration_ms: 7000,
            cleaner_dedupe_bytes: 4096,
            cleaner_backoff: Duration::from_millis(50),
            cleaner_bytes_per_second: Some(1500),
        };
        let image = image_with(["7000", "4096", "50", "1.5E3"]);
        assert_eq!(maintenance(&image, &own), set_later);
        let reported = BrokerSettings {
            image: &image,
            config: &own,
        };
        let reported = reported
            .value("log.cleaner.backoff.ms")
            .expect("has a value");
        assert_eq!((reported.value, reported.origin), ("50", Origin::Cluster));
    }

    #[test]
    fn the_move_rate_has_a_default_takes_units_and_is_unlimited_at_zero() {
        let rate = |value: Option<&str>| {
            let name = "chronik.moves.bytes.per.second";
            let given = value.map(|value| (name.to_owned(), value.to_owned(), Source::File));
            let image = &MetadataImage::default();
            let config = &NodeConfig::resolve(given).ok()?;
            Some(BrokerSettings { image, config }.replication_rates().moves)
        };
        assert_eq!(rate(None), Some(Some(50 << 20)));
        assert_eq!(rate(Some("10MB/s")), Some(Some(10_000_000)));
        assert_eq!(rate(Some("0")), Some(None));
        assert_eq!(rate(Some("-1")), None);
    }

    #[test]
    fn an_unset_replication_factor_is_described_as_the_one_that_topics_get() {
        let voters = [1, 2, 3, 4, 5].map(|id| format!("{id}@127.0.0.1:{id}"));
        let voters = [("chronik.voters".to_owned(), voters.join(","), Source::File)];
        let image = MetadataImage::default();
        let described = [NodeConfig::resolve([]), NodeConfig::resolve(voters)].map(|config| {
            let settings = BrokerSettings {
                image: &image,
                config: &config.expect("is legal"),
            };
            let found = settings.value("default.replication.factor");
            found.expect("has a value").value.to_owned()
        });
        assert_eq!(described, ["1", "3"]);
    }

    #[test]
    fn extreme_values_that_kafka_accepts_do_no_harm() {
        let config = NodeConfig::resolve([]).expect("has defaults");
        let image = image_with(["1", "-1", "0", "1.7976931348623157E308"]);
        let maintenance = BrokerSettings {
            image: &image,
            config: &config,
        };
        let expected = MaintenanceOptions {
            producer_expiration_ms: 1,
            cleaner_backoff: Duration::from_millis(1),
            cleaner_bytes_per_second: Some(u64::MAX),
            ..MaintenanceOptions::default()
        };
        assert_eq!(maintenance.log_maintenance(), expected);
    }
}
