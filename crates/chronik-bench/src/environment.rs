//! Describes the broker, the topic and the client's machine for a result.
//!
//! The Kafka protocol does not carry a broker's release, so the release is derived from the features that the broker
//! supports: `metadata.version` for Kafka, `chronik.version` for Chronik.

use std::collections::BTreeMap;

use chronik_client::{Acks, ClientError};
use chronik_config::name;
use chronik_protocol::generated::{ApiVersionsRequest, ApiVersionsResponse};
use chronik_types::{ChronikVersion, CollectBTree};
use chronik_verify::TemporaryTopic;

use crate::report::{Broker, Machine, Settings};
use crate::router::{Target, open_connection};
use crate::{Limit, Options};

/// The first `metadata.version` of each Kafka release, newest first.
const KAFKA_RELEASES: [(i16, &str); 13] = [
    (34, "newer than 4.4"),
    (31, "4.4"),
    (30, "4.3"),
    (28, "4.2"),
    (26, "4.1"),
    (22, "4.0"),
    (21, "3.9"),
    (20, "3.8"),
    (15, "3.7"),
    (12, "3.6"),
    (9, "3.5"),
    (8, "3.4"),
    (0, "3.3 or older"),
];

pub(crate) async fn broker(target: &Target, topic: &TemporaryTopic) -> Result<Broker, ClientError> {
    let cluster = target.client.cluster();
    let mut versions: Vec<String> = Vec::new();
    for broker in cluster.brokers.values() {
        // An unreachable broker is skipped, because the run does not need a broker that leads no partition of the
        // topic.
        let Ok(connection) = open_connection(&broker.addr, &target.connection).await else {
            continue;
        };
        let request = ApiVersionsRequest {
            client_software_name: "chronik-bench".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        let version = version(&connection.ask(&request).await?);
        if !versions.contains(&version) {
            versions.push(version);
        }
    }
    let configs = target.client.describe_topic_configs(&topic.name).await?;
    let configs = configs
        .into_iter()
        .filter_map(|entry| Some((entry.name, entry.value?)));
    let configs: BTreeMap<String, String> = configs.collect_btree();
    Ok(Broker {
        version: versions.join(" and "),
        brokers: cluster.brokers.len(),
        durability: durability(&configs),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        min_insync_replicas: configs
            .get(name::MIN_INSYNC_REPLICAS)
            .and_then(|text| text.parse().ok()),
        topic_configs: topic.configs.iter().cloned().collect_btree(),
    })
}

fn version(response: &ApiVersionsResponse) -> String {
    let level = |name: &str| {
        let mut features = response.supported_features.iter();
        Some(features.find(|feature| &*feature.name == name)?.max_version)
    };
    let Some(metadata) = level("metadata.version") else {
        return "unknown (no metadata.version)".to_owned();
    };
    let release = KAFKA_RELEASES.iter().find(|(first, _)| metadata >= *first);
    let release = release.map_or("unknown", |(_, release)| *release);
    match level(ChronikVersion::NAME) {
        Some(level) => format!("Chronik (feature level {level}, Kafka protocol {release})"),
        None => format!("Kafka {release} (metadata.version {metadata})"),
    }
}

fn durability(configs: &BTreeMap<String, String>) -> String {
    if let Some(durability) = configs.get(name::DURABILITY) {
        return durability.clone();
    }
    let never = i64::MAX.to_string();
    let limit = |name| configs.get(name).filter(|value| **value != never);
    match (limit(name::FLUSH_MESSAGES), limit(name::FLUSH_MS)) {
        (Some(messages), _) => format!("fsync (flush.messages={messages})"),
        (None, Some(millis)) => format!("periodic fsync (flush.ms={millis})"),
        (None, None) if configs.contains_key(name::FLUSH_MESSAGES) => "no fsync".to_owned(),
        (None, None) => "unknown".to_owned(),
    }
}

pub(crate) fn settings(options: &Options) -> Settings {
    let (duration_seconds, records) = match options.limit {
        Limit::Duration(duration) => (Some(duration.as_secs_f64()), None),
        Limit::Records(records) => (None, Some(records)),
    };
    let acks = match options.acks {
        Acks::None => "0",
        Acks::Leader => "1",
        Acks::All => "all",
    };
    Settings {
        acks: acks.to_owned(),
        idempotence: options.idempotent,
        record_size: options.record_size,
        keys: options.keys,
        compressibility: options.compressibility,
        compression: options.codec.name().to_owned(),
        batch_size: options.batch_size,
        linger_ms: options.linger.as_secs_f64() * 1e3,
        max_in_flight: options.max_in_flight,
        producers: options.producers,
        consumers: options.consumers,
        rate: options.rate,
        warmup_seconds: options.warmup.as_secs_f64(),
        duration_seconds,
        records,
        request_timeout_seconds: options.request_timeout.as_secs_f64(),
    }
}

pub(crate) fn machine() -> Machine {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let cpuinfo = read("/proc/cpuinfo");
    let model = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    let os = format!(
        "{} {}",
        std::env::consts::OS,
        read("/proc/sys/kernel/osrelease")
    );
    Machine {
        host: chronik_io::host_name(),
        os: os.trim().to_owned(),
        cpu: model
            .map_or(std::env::consts::ARCH, |(_, model)| model.trim())
            .to_owned(),
        cores: chronik_io::processors(),
        memory_bytes: chronik_io::memory_bytes(),
    }
}
