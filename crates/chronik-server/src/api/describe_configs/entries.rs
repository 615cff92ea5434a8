//! The configurations of each kind of resource as DescribeConfigs shows them.

use std::collections::BTreeSet;

use chronik_config::{
    BROKER_CONFIGS, CLIENT_METRICS_CONFIGS, ConfigType, GROUP_CONFIGS, Listing, TOPIC_CONFIGS,
    UpdateMode, broker_config, is_listed_only_when_set, name,
};
use chronik_controller::{ConfigResource, topic_import};
use chronik_protocol::Str;
use chronik_protocol::generated::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsSynonym,
};
use chronik_settings::broker::{BrokerSettings, Effective, MIN_ISR, Origin};
use chronik_settings::in_force::{InForce, Value, default_min_isr};
use chronik_settings::{Endpoint, SETTINGS, Setting, parse_endpoints};
use chronik_types::{CollectBTree, TopicName};

use crate::telemetry::log_levels::LogLevels;

/// The sources of the configuration values, and the options that the request has set.
pub(super) struct Entries<'a> {
    pub(super) in_force: InForce<'a>,
    pub(super) log_levels: &'a dyn LogLevels,
    /// Whether to list every source that a value could come from.
    pub(super) synonyms: bool,
    /// Whether to include each configuration's documentation.
    pub(super) documentation: bool,
}

/// The requested configurations of a resource.
pub(super) struct Wanted<'a>(Option<BTreeSet<&'a str>>);

impl<'a> Wanted<'a> {
    /// An empty list of keys selects all configurations, just as a null list does.
    pub(super) fn new(keys: Option<&'a [Str]>) -> Self {
        let keys = keys.filter(|keys| !keys.is_empty());
        Self(keys.map(|keys| keys.iter().map(|key| &**key).collect_btree()))
    }

    fn has(&self, name: &str) -> bool {
        // These configurations are returned only if requested by name. Clients may not set them, so listing them
        // would break tools that copy all configurations of a topic.
        let is_listed = ![
            topic_import::PROMOTED,
            topic_import::RECOVERED,
            chronik_controller::tiering::STORE,
        ]
        .contains(&name);
        self.0
            .as_ref()
            .map_or(is_listed, |names| names.contains(name))
    }
}

/// One configuration before it is converted to the response type.
struct Entry<'a> {
    name: &'a str,
    /// `None` for an unknown configuration.
    kind: Option<ConfigType>,
    sensitive: bool,
    read_only: bool,
    doc: &'a str,
    value: Option<Effective<'a>>,
    synonyms: Vec<(&'a str, Effective<'a>)>,
}

impl Entries<'_> {
    fn write(&self, entry: Entry<'_>) -> DescribeConfigsResourceResult {
        let shown = |value: &str| (!entry.sensitive).then(|| as_kafka_writes(entry.name, value));
        let synonym = |(name, found): &(&str, Effective<'_>)| DescribeConfigsSynonym {
            name: (*name).into(),
            value: shown(found.value),
            source: found.origin as i8,
        };
        let origin = entry.value.map_or(Origin::Default, |found| found.origin);
        DescribeConfigsResourceResult {
            name: entry.name.into(),
            value: entry.value.and_then(|found| shown(found.value)),
            read_only: entry.read_only,
            config_source: origin as i8,
            is_sensitive: entry.sensitive,
            synonyms: if self.synonyms {
                entry.synonyms.iter().map(synonym).collect()
            } else {
                Vec::new()
            },
            config_type: entry.kind.map_or(0, ConfigType::code),
            documentation: (self.documentation && !entry.doc.is_empty()).then(|| entry.doc.into()),
        }
    }

    /// Lists every candidate value of a broker configuration in order of precedence. This includes the values of its
    /// fallback names, such as `log.retention.hours` for `log.retention.ms`. The default of `min.insync.replicas`
    /// depends on `replicas`.
    fn chain<'n>(&self, name: &'n str, replicas: usize) -> Vec<(&'n str, Effective<'_>)> {
        let names = std::iter::once(name).chain(fallbacks(name).iter().copied());
        let settings = self.in_force.settings;
        let found = |name: &'n str| {
            let default = match name {
                MIN_ISR => Some(by_default(MIN_ISR, default_min_isr(replicas)).1),
                _ => settings.default(name),
            };
            let all = settings.given(name).chain(default);
            all.map(move |found| (name, found))
        };
        names.flat_map(found).collect()
    }

    /// Lists the values of the broker configuration `name`, which provides the default of a topic configuration. As in
    /// Kafka, the list is empty if `name` itself has no value, even if a fallback name has a value.
    fn chain_of_topic<'n>(&self, name: &'n str, replicas: usize) -> Vec<(&'n str, Effective<'_>)> {
        match self.in_force.settings.value(name) {
            Some(_) => self.chain(name, replicas),
            None => Vec::new(),
        }
    }

    pub(super) fn topic(
        &self,
        topic: &TopicName,
        wanted: &Wanted<'_>,
    ) -> Vec<DescribeConfigsResourceResult> {
        let image = self.in_force.settings.image;
        let replicas = self.in_force.replicas_of(topic.as_str()).unwrap_or(1);
        let own = ConfigResource::Topic(topic.clone());
        let rows = TOPIC_CONFIGS.iter().filter(|row| wanted.has(row.name));
        let rows = rows
            .filter(|row| row.listing == Listing::Always || image.config(&own, row.name).is_some());
        let rows = rows.map(|row| {
            let set = image.config(&own, row.name).map(|value| Effective {
                value,
                origin: Origin::Topic,
            });
            let mut synonyms: Vec<_> = set.map(|found| (row.name, found)).into_iter().collect();
            if let Some(name) = row.broker_synonym {
                synonyms.extend(self.chain_of_topic(name, replicas));
            }
            let value = self.in_force.topic_setting(topic, replicas, row.name);
            self.write(Entry {
                name: row.name,
                kind: Some(row.config_type),
                sensitive: false,
                read_only: false,
                doc: row.doc,
                value: value.as_ref().map(Value::as_effective),
                synonyms,
            })
        });
        rows.collect()
    }

    /// Lists Kafka's broker configurations, Chronik's own settings, and any other names that are set, such as those
    /// meant for plug-ins.
    pub(super) fn broker(&self, wanted: &Wanted<'_>) -> Vec<DescribeConfigsResourceResult> {
        let known = BROKER_CONFIGS.iter().map(|row| row.name);
        let known = known.filter(|name| !is_listed_only_when_set(name));
        let ours = SETTINGS.iter().map(|setting| setting.name);
        let BrokerSettings { image, config } = self.in_force.settings;
        let dynamic = [
            ConfigResource::Broker(config.node_id),
            ConfigResource::ClusterDefault,
        ];
        let set = dynamic
            .iter()
            .filter_map(|resource| image.configs(resource));
        let set = set.flatten().map(|(name, _)| name.as_str());
        let all = known.chain(ours).chain(config.prefixed_names()).chain(set);
        let names: BTreeSet<&str> = all.filter(|name| wanted.has(name)).collect_btree();
        let replicas = self.in_force.default_replicas();
        let rows = names
            .into_iter()
            .map(|name| self.broker_entry(name, replicas));
        rows.collect()
    }

    fn broker_entry(&self, name: &str, replicas: usize) -> DescribeConfigsResourceResult {
        let synonyms = self.chain(name, replicas);
        let value = self.in_force.broker(name);
        let value = value.as_ref().map(Value::as_effective);
        let setting = Setting::find(name);
        let entry = match (broker_config(name), setting) {
            (Some(row), _) => Entry {
                name,
                kind: Some(row.config_type),
                sensitive: row.is_sensitive(),
                read_only: row.mode == UpdateMode::ReadOnly,
                doc: row.doc,
                value,
                synonyms,
            },
            (None, Some(setting)) => Entry {
                name,
                kind: Some(setting.config_type),
                sensitive: setting.kind.is_sensitive(),
                read_only: true,
                doc: setting.doc,
                value,
                synonyms,
            },
            (None, None) => Entry {
                name,
                kind: None,
                sensitive: true,
                read_only: true,
                doc: "",
                value,
                synonyms,
            },
        };
        self.write(entry)
    }

    /// Lists the dynamic configurations that are set for all brokers.
    pub(super) fn cluster_default(
        &self,
        wanted: &Wanted<'_>,
    ) -> Vec<DescribeConfigsResourceResult> {
        let image = self.in_force.settings.image;
        let set = image.configs(&ConfigResource::ClusterDefault);
        let set = set.into_iter().flatten();
        let rows = set
            .filter(|(name, _)| wanted.has(name))
            .map(|(name, value)| {
                let found = Effective {
                    value,
                    origin: Origin::Cluster,
                };
                let row = broker_config(name);
                self.write(Entry {
                    name,
                    kind: row.map(|row| row.config_type),
                    sensitive: row.is_none_or(|row| row.is_sensitive()),
                    read_only: row.is_none(),
                    doc: row.map_or("", |row| row.doc),
                    value: Some(found),
                    synonyms: vec![(name, found)],
                })
            });
        rows.collect()
    }

    pub(super) fn group(
        &self,
        group: &ConfigResource,
        wanted: &Wanted<'_>,
    ) -> Vec<DescribeConfigsResourceResult> {
        let rows = GROUP_CONFIGS.iter();
        rows.filter(|row| wanted.has(row.name))
            .map(|row| self.named(group, row, Origin::Group))
            .collect()
    }

    pub(super) fn client_metrics(
        &self,
        subscription: &ConfigResource,
        wanted: &Wanted<'_>,
    ) -> Vec<DescribeConfigsResourceResult> {
        CLIENT_METRICS_CONFIGS
            .iter()
            .filter(|row| wanted.has(row.name))
            .map(|row| self.named(subscription, row, Origin::ClientMetrics))
            .collect()
    }

    fn named(
        &self,
        resource: &ConfigResource,
        row: &'static Setting,
        origin: Origin,
    ) -> DescribeConfigsResourceResult {
        let set = self.in_force.settings.image.config(resource, row.name);
        let set = set.map(|value| Effective { value, origin });
        let mut synonyms: Vec<_> = set.map(|found| (row.name, found)).into_iter().collect();
        let default = by_default(row.name, row.default);
        let mut value = set.unwrap_or(default.1);
        match row.broker_synonym {
            Some(name) if origin == Origin::Group => {
                synonyms.extend(self.chain(name, 1));
                value = synonyms.first().map_or(value, |(_, found)| *found);
            }
            None if origin == Origin::Group && set.is_none() => synonyms.push(default),
            _ => {}
        }
        self.write(Entry {
            name: row.name,
            kind: Some(row.config_type),
            sensitive: false,
            read_only: false,
            doc: row.doc,
            value: Some(value),
            synonyms,
        })
    }

    /// Lists the log levels of this process.
    pub(super) fn loggers(&self, wanted: &Wanted<'_>) -> Vec<DescribeConfigsResourceResult> {
        let levels = self.log_levels.levels().into_iter();
        let levels = levels.filter(|(name, _)| wanted.has(name));
        let rows = levels.map(|(name, level)| DescribeConfigsResourceResult {
            name: name.into(),
            value: Some(level.name().into()),
            config_source: Origin::BrokerLogger as i8,
            ..DescribeConfigsResourceResult::default()
        });
        rows.collect()
    }
}

/// Formats a value as Kafka would. Only listener lists are changed: every listener gets a name. Kafka requires these
/// names, but Chronik's settings may omit them.
fn as_kafka_writes(name: &str, value: &str) -> Str {
    let endpoints = match name {
        name::LISTENERS | name::ADVERTISED_LISTENERS => parse_endpoints(value).ok(),
        _ => None,
    };
    match endpoints {
        Some(endpoints) => {
            let named: Vec<_> = endpoints.iter().map(Endpoint::named_address).collect();
            named.join(",").into()
        }
        None => value.into(),
    }
}

fn by_default<'a>(name: &'a str, value: &'a str) -> (&'a str, Effective<'a>) {
    let origin = Origin::Default;
    (name, Effective { value, origin })
}

/// The names that Kafka falls back to if `name` is not set.
fn fallbacks(name: &str) -> &'static [&'static str] {
    match name {
        name::LOG_RETENTION_MS => &["log.retention.minutes", "log.retention.hours"],
        name::LOG_ROLL_MS => &["log.roll.hours"],
        name::LOG_ROLL_JITTER_MS => &["log.roll.jitter.hours"],
        "log.flush.interval.ms" => &["log.flush.scheduler.interval.ms"],
        _ => &[],
    }
}
