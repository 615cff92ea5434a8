//! A broker's effective configuration on this node. Dynamic settings from the metadata log override the node's own
//! settings, which override the defaults of the settings table.
//!
//! Values are read from the metadata image on every use, so that a change takes effect as soon as it is published.

use std::time::Duration;

use chronik_config::{Key, Setting, Value, broker_config, key, name};
use chronik_controller::{ConfigResource, MetadataImage};
use chronik_log::MaintenanceOptions;
use chronik_types::NodeId;

use crate::node_config::NodeConfig;
use crate::node_config::sasl::ADMIN_USER;

/// The name of the setting, which is the same for topics and brokers.
pub const MIN_ISR: &str = name::MIN_INSYNC_REPLICAS;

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
        let is_cluster_wide = matches!(name, MIN_ISR | name::UNCLEAN_LEADER_ELECTION_ENABLE);
        let safest = self.overruling(name).map(|(_, safest)| safest);
        let given = safest.into_iter().chain(self.given(name));
        given.filter(move |found| !is_cluster_wide || found.origin == Origin::Cluster)
    }

    /// Returns the value that applies if `name` is not set.
    pub fn default(self, name: &str) -> Option<Effective<'a>> {
        let derived = match name {
            name::DEFAULT_REPLICATION_FACTOR => Some(self.automatic_replication_factor()),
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
        let value = broker_config(name)
            .or_else(|| Setting::by_name(name))
            .and_then(Setting::broker_default);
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

    /// Reads the effective value of a setting. An invalid value is skipped: a release that does not know a setting
    /// stores it without validation.
    pub fn get<T: Value>(self, key: &Key<T>) -> T {
        let safest = self.overruling(key.name).map(|(_, safest)| safest);
        let texts = safest
            .into_iter()
            .chain(self.given(key.name))
            .map(|found| found.value);
        key.read(texts.filter(|text| key.is_valid(text)))
    }

    /// Like [`Self::get`], but returns `None` if the setting is not set.
    fn get_given<T: Value>(self, key: &Key<T>) -> Option<T> {
        self.given(key.name).next().map(|_| self.get(key))
    }

    /// Returns the rates of this node's replication throttles.
    pub fn replication_rates(self) -> ReplicationRates {
        ReplicationRates {
            is_default_for_moves: self.get_given(&key::MOVES_BYTES_PER_SECOND).is_none(),
            leader: self.get(&key::LEADER_REPLICATION_THROTTLED_RATE),
            follower: self.get(&key::FOLLOWER_REPLICATION_THROTTLED_RATE),
            moves: Some(self.get(&key::MOVES_BYTES_PER_SECOND)).filter(|rate| *rate > 0),
        }
    }

    /// The limits for uploads of tiered topics and for reads of evicted records, in bytes per second.
    pub fn tiering_rates(self) -> [Option<u64>; 2] {
        [
            self.get_given(&key::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND),
            self.get_given(&key::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND),
        ]
    }

    /// Returns the settings for moving replicas and for automatic rebalancing.
    pub fn moves(self) -> MoveSettings {
        /// The cap on `chronik.auto.rebalance.dead.ms`, about ten years. A much longer duration could overflow when it
        /// is added to an instant.
        const DEAD_MS_MAX: u64 = 10 * 365 * 86_400_000;
        MoveSettings {
            concurrent_max: self.get(&key::MOVES_CONCURRENT_MAX),
            auto_rebalance: self.get(&key::AUTO_REBALANCE),
            dead_after: Duration::from_millis(
                self.get(&key::AUTO_REBALANCE_DEAD_MS).min(DEAD_MS_MAX),
            ),
        }
    }

    /// Returns `chronik.remote.restore.window.ms`, or `None` if nothing may be deleted from the backup.
    pub fn restore_window(self) -> Option<Duration> {
        let millis = self.get(&key::REMOTE_RESTORE_WINDOW_MS).try_into().ok()?;
        Some(Duration::from_millis(millis).max(2 * self.config.upload_interval))
    }

    /// `chronik.replica.absence.max.ms`
    pub fn replica_absence_max(self) -> Duration {
        self.get(&key::REPLICA_ABSENCE_MAX_MS)
    }

    /// `chronik.step.aside.enable`
    pub fn may_step_aside(self) -> bool {
        self.get(&key::STEP_ASIDE_ENABLE)
    }

    /// Returns the options for the maintenance of this node's logs. Kafka's validation accepts some unusable values,
    /// such as a backoff of 0. Each such value is replaced by a usable one.
    pub fn log_maintenance(self) -> MaintenanceOptions {
        let dedupe_bytes = match self.get_given(&key::LOG_CLEANER_DEDUPE_BUFFER_SIZE) {
            Some(bytes) => usize::try_from(bytes)
                .unwrap_or_else(|_| MaintenanceOptions::default().cleaner_dedupe_bytes),
            None => self.config.memory_budget() / 2 + self.config.spare_memory() / 16,
        };
        MaintenanceOptions {
            producer_expiration_ms: self.get(&key::PRODUCER_ID_EXPIRATION_MS),
            cleaner_dedupe_bytes: dedupe_bytes.max(1024),
            // At least 1 ms, because without a backoff the cleaner would poll for work in a busy loop.
            cleaner_backoff: self
                .get(&key::LOG_CLEANER_BACKOFF_MS)
                .max(Duration::from_millis(1)),
            cleaner_bytes_per_second: bytes_per_second(
                self.get(&key::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
            ),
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
