//! A node's settings, merged from flags, environment variables, the configuration file and the defaults.

pub(crate) mod cluster;
pub(crate) mod listeners;
pub mod sasl;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use chronik_config::{Endpoint, Kind, SETTINGS, Setting, Voter, check_secret, key, name, prefixed};
use chronik_controller::CreatableTopic;
use chronik_controller::acl::AuthorizerConfig;
use chronik_controller::protections::Protections;
use chronik_io::store::StoreUrl;
use chronik_raft::SnapshotLimits;
use chronik_types::{ChronikVersion, CollectBTree, Durability, NodeId, SecurityProtocol};

use super::startup_topics;
use crate::session_timing::SessionTiming;
use crate::setting::{InvalidSetting, Source};
use crate::tls::InternalTls;
use crate::transactions::TransactionConfig;

use self::sasl::SaslConfig;
use super::groups::GroupProtocolConfig;
use super::names::unknown_to_nodes;
use super::quotas::QuotaWindows;
use crate::reader::Reader;

/// A node's typed and validated settings.
#[derive(Clone)]
pub struct NodeConfig {
    /// `log.dirs`
    pub data_dir: PathBuf,
    /// `listeners`, at least one.
    pub listeners: Vec<Endpoint>,
    /// `advertised.listeners`, by name; may be empty.
    pub advertised: Vec<Endpoint>,
    /// `chronik.http.listener`; `None` if the setting is empty.
    pub http: Option<Endpoint>,
    /// `chronik.registry.listener`; `None` if the setting is empty.
    pub registry: Option<Endpoint>,
    /// `chronik.internal.listener`, which is opened only if there are other nodes.
    pub internal: Option<Endpoint>,
    /// The address at which other nodes reach this node. With `None`, the node advertises the machine's name.
    pub internal_advertised: Option<Endpoint>,
    /// `chronik.internal.tls`
    pub internal_tls: InternalTls,
    /// `chronik.http.tls`
    pub http_tls: bool,
    /// `chronik.voters`: the nodes that form a new cluster; empty for a standalone node. The list may omit this node if
    /// it is already in a cluster, or joins one.
    pub voters: Vec<Voter>,
    /// `chronik.form.with.majority`
    pub form_with_majority: bool,
    /// `chronik.join`: addresses of nodes of an existing cluster, which this node joins instead of forming a new one.
    pub join: Vec<String>,
    /// `chronik.cluster.secret`, or the secret passed to [`Self::take_secret`]. It may be empty only if the nodes
    /// communicate over loopback.
    pub cluster_secret: Vec<u8>,
    /// `chronik.cluster.secret.file`. The caller reads the file and passes its content to [`Self::take_secret`].
    pub cluster_secret_file: Option<PathBuf>,
    /// `chronik.cluster.previous.secret`, or the secret passed to [`Self::take_previous_secret`]. It is empty for the
    /// value `none`.
    pub previous_cluster_secret: Option<Vec<u8>>,
    /// The configuration file, if it contains a password, a key or the cluster secret. The caller sets this field.
    pub file_with_secrets: Option<PathBuf>,
    /// `sasl.*`, `delegation.token.*` and `chronik.admin.*`
    pub sasl: SaslConfig,
    /// `node.id`
    pub node_id: NodeId,
    /// `broker.rack`
    pub rack: Option<String>,
    /// `replica.selector.class`: whether consumers are sent to a replica of their own rack.
    pub read_by_rack: bool,
    /// `chronik.durability`: the default durability of a cluster that this node forms.
    pub durability: Durability,
    /// `num.partitions`
    pub num_partitions: i32,
    /// `default.replication.factor`; `None` means the number of brokers, up to three.
    pub default_replication_factor: Option<i16>,
    /// `broker.heartbeat.interval.ms` and `broker.session.timeout.ms`
    pub broker_sessions: SessionTiming,
    /// `chronik.quorum.round.trip.max.ms`
    pub quorum_round_trip_max: Duration,
    /// `initial.broker.registration.timeout.ms`. It applies only while another process is running with this node's id.
    pub registration_timeout: Duration,
    /// `replica.lag.time.max.ms`
    pub replica_lag_max: Duration,
    /// `replica.high.watermark.checkpoint.interval.ms`
    pub high_watermark_interval: Duration,
    /// `auto.leader.rebalance.enable`
    pub leader_balance: bool,
    /// `leader.imbalance.check.interval.seconds`
    pub leader_balance_interval: Duration,
    /// `authorizer.class.name` and the authorizer's own settings; `None` allows every request.
    pub authorizer: Option<AuthorizerConfig>,
    /// The cluster's protections as they were known at the start; see [`Self::protect`].
    pub protections: Protections,
    /// `auto.create.topics.enable`
    pub auto_create_topics: bool,
    /// `chronik.create.topics`
    pub startup_topics: Vec<CreatableTopic>,
    /// `delete.topic.enable`
    pub delete_topic: bool,
    /// `log.retention.check.interval.ms`
    pub retention_check_interval: Duration,
    /// `producer.id.expiration.check.interval.ms`
    pub producer_check_interval: Duration,
    /// `socket.request.max.bytes`
    pub request_bytes_max: usize,
    /// `socket.receive.buffer.bytes`; `None` lets the kernel choose the size.
    pub socket_receive_bytes: Option<usize>,
    /// `chronik.partitions.per.node.max`.
    pub partitions_per_node_max: usize,
    /// `connections.max.idle.ms`; `None` never closes an idle connection.
    pub connection_idle_max: Option<Duration>,
    /// `fetch.max.bytes`
    pub fetch_bytes_max: usize,
    /// `max.incremental.fetch.session.cache.slots`
    pub fetch_sessions_max: usize,
    /// `offsets.*`, `offset.*` and `group.*`
    pub groups: GroupConfig,
    /// Consumer, share and Streams groups.
    pub group_protocols: GroupProtocolConfig,
    /// `telemetry.max.bytes`
    pub telemetry_bytes_max: usize,
    /// `transaction.*` and `transactional.*`
    pub transactions: TransactionConfig,
    /// `chronik.memory.budget.bytes`; with `None`, the budget is chosen at startup.
    pub memory_budget_bytes: Option<usize>,
    /// `chronik.produce.pipeline.max`
    pub produce_pipeline_max: usize,
    /// `chronik.table.wait.max.ms`
    pub table_wait_max: Duration,
    /// `chronik.old.reads.bytes.per.second`, the throttle of cold reads; `None` and 0 mean no limit.
    pub old_reads_bytes_per_second: Option<u64>,
    /// `chronik.remote.url`
    pub remote_url: Option<StoreUrl>,
    /// `chronik.table.url`
    pub table_url: Option<StoreUrl>,
    /// `chronik.table.writers`
    pub table_writers: usize,
    /// `chronik.remote.instance.credentials`
    pub remote_instance_credentials: bool,
    /// `chronik.remote.upload.interval.ms`
    pub upload_interval: Duration,
    /// Overrides the size in bytes of a full backup chunk, and the number of chunks per page. Only the simulation sets
    /// this field.
    pub backup_sizes: Option<(u64, usize)>,
    /// `chronik.scrub.bytes.per.second`; 0 turns the scrub off.
    pub scrub_bytes_per_second: u64,
    /// `chronik.scrub.interval.ms`
    pub scrub_interval: Duration,
    /// `chronik.journal.file.bytes`
    pub journal_file_bytes: u64,
    /// `chronik.journal.files.max`
    pub journal_files_max: usize,
    /// `quota.window.*` and `controller.quota.window.*`
    pub quota_windows: QuotaWindows,
    /// `chronik.journal.bypass.bytes`; `None` journals everything.
    pub journal_bypass_bytes: Option<u64>,
    /// `chronik.checkpoint.max.bytes`
    pub checkpoint_bytes_max: u64,
    /// `chronik.disk.reserve.bytes`; with `None`, the reserve is chosen at startup.
    pub disk_reserve_bytes: Option<u64>,
    /// The limits at which the metadata log takes a snapshot. There is no setting for them, because the same limits
    /// suit every node. The simulation changes them to get more snapshots.
    pub metadata_snapshots: SnapshotLimits,
    /// The limit of file descriptors; `None` uses the operating system's limit. Only the simulation sets it.
    pub open_files_max: Option<usize>,
    /// The level of `chronik.version` of a cluster that this node forms. Only the simulation lowers it.
    pub initial_level: ChronikVersion,
    /// Every setting's text and where it came from, by name: for DescribeConfigs, and for the
    /// broker-wide defaults of topic settings. The text of a password is empty.
    pub values: BTreeMap<String, (String, Source)>,
    /// The values of [`Kind::Password`] that were given, by name.
    passwords: BTreeMap<String, String>,
    /// The security protocol of each client listener, by name.
    pub(crate) protocols: BTreeMap<String, SecurityProtocol>,
}

/// The settings of the group coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupConfig {
    /// `offsets.topic.num.partitions`
    pub offsets_partitions: i32,
    /// `offsets.topic.replication.factor`, which applies if the cluster has that many nodes.
    pub offsets_replication_factor: i16,
    /// `offsets.topic.segment.bytes`
    pub offsets_segment_bytes: i64,
    /// `offsets.retention.minutes`
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check: Duration,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_bytes_max: usize,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay: Duration,
    /// `group.min.session.timeout.ms`
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`
    pub session_timeout_max: Duration,
    /// `group.max.size`
    pub size_max: usize,
}

impl NodeConfig {
    /// Applies the given values on top of the defaults. The source with the higher precedence wins. All problems are
    /// reported at once.
    pub fn resolve(
        given: impl IntoIterator<Item = (String, String, Source)>,
    ) -> Result<Self, Vec<InvalidSetting>> {
        let mut values: BTreeMap<String, (String, Source)> = SETTINGS
            .iter()
            .map(|s| (s.name.to_owned(), (s.default.to_owned(), Source::Default)))
            .collect_btree();
        let mut problems = Vec::new();
        let mut secret = String::new();
        let mut passwords = BTreeMap::new();
        let mut given: Vec<_> = given.into_iter().collect();
        given.sort_by_key(|(_, _, source)| *source);
        problems.extend(super::authorization::erased_authorizer(&given));
        for (name, value, source) in given {
            let problem = |problem: String| InvalidSetting {
                name: name.clone(),
                source,
                problem,
            };
            let key = match Setting::split_prefixed(&name) {
                Some((scope, setting)) => prefixed(scope, setting.name),
                None => name.clone(),
            };
            match Setting::find(&name) {
                None => problems.push(problem(unknown_to_nodes(&name))),
                Some(setting) => match setting.normalize(&value) {
                    Err(text) if setting.kind.is_sensitive() => problems.push(problem(text)),
                    Err(text) => problems.push(problem(format!("{value:?}: {text}"))),
                    Ok(value) => {
                        let shown = match setting.kind {
                            Kind::Secret => {
                                secret = value;
                                String::new()
                            }
                            Kind::Password => {
                                passwords.insert(key.clone(), value);
                                String::new()
                            }
                            _ => value,
                        };
                        values.insert(key, (shown, source));
                    }
                },
            }
        }
        if problems.is_empty() {
            Self::from_values(values, passwords, secret.trim())
                .and_then(Self::with_sasl)
                .and_then(Self::with_previous_secret)
                .and_then(|config| config.check_console_registry().map(|()| config))
                .and_then(|config| config.check_oidc().map(|()| config))
                .and_then(|config| config.check_enforced().map(|()| config))
                .map_err(|problem| vec![problem])
        } else {
            Err(problems)
        }
    }

    fn from_values(
        values: BTreeMap<String, (String, Source)>,
        passwords: BTreeMap<String, String>,
        secret: &str,
    ) -> Result<Self, InvalidSetting> {
        let read = Reader(&values);
        let listeners = read.endpoints(name::LISTENERS)?;
        if listeners.is_empty() {
            return Err(read.invalid(name::LISTENERS, "must contain at least one address"));
        }
        let mut names: Vec<_> = listeners.iter().map(|l| Setting::scope(&l.name)).collect();
        names.sort();
        if names.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(read.invalid(name::LISTENERS, "listener names must be unique"));
        }
        let mut advertised = read.endpoints(name::ADVERTISED_LISTENERS)?;
        if let Some(stray) = advertised
            .iter()
            .find(|a| listeners.iter().all(|l| l.name != a.name))
        {
            let text = format!("{} does not match a name in listeners", stray.name);
            return Err(read.invalid(name::ADVERTISED_LISTENERS, &text));
        }
        if let Some(wild) = advertised.iter().find(|a| a.is_wildcard()) {
            let text = format!("{wild} is a wildcard address, which clients cannot connect to");
            return Err(read.invalid(name::ADVERTISED_LISTENERS, &text));
        }
        let http = read.endpoints(name::HTTP_LISTENER)?.pop();
        let idle: i64 = read.get(&key::CONNECTIONS_MAX_IDLE_MS);
        let node_id = NodeId::new(read.parsed(name::NODE_ID)?);
        let cluster = read.cluster(node_id, !secret.is_empty(), &listeners, &mut advertised)?;
        let broker_sessions = SessionTiming::read(&read)?;
        Ok(Self {
            data_dir: PathBuf::from(read.text(name::LOG_DIRS)),
            advertised,
            http,
            registry: read.endpoints(name::REGISTRY_LISTENER)?.pop(),
            internal: Some(cluster.internal),
            internal_advertised: cluster.internal_advertised,
            internal_tls: read.parsed(name::INTERNAL_TLS)?,
            http_tls: read.get(&key::HTTP_TLS),
            voters: cluster.voters,
            form_with_majority: read.get(&key::FORM_WITH_MAJORITY),
            join: cluster.join,
            cluster_secret: secret.into(),
            cluster_secret_file: cluster.secret_file,
            previous_cluster_secret: None,
            file_with_secrets: None,
            sasl: SaslConfig::default(),
            node_id,
            rack: Some(read.text(name::BROKER_RACK).to_owned()).filter(|rack| !rack.is_empty()),
            read_by_rack: !read.text(name::REPLICA_SELECTOR_CLASS).is_empty(),
            durability: read.parsed(name::DURABILITY)?,
            num_partitions: read.get(&key::NUM_PARTITIONS),
            default_replication_factor: read.get(&key::DEFAULT_REPLICATION_FACTOR),
            broker_sessions,
            quorum_round_trip_max: read.get(&key::QUORUM_ROUND_TRIP_MAX_MS),
            // At least two session timeouts, so that the session of a previous process with this node's id can expire
            // first.
            registration_timeout: read
                .get(&key::INITIAL_BROKER_REGISTRATION_TIMEOUT_MS)
                .max(broker_sessions.timeout * 2),
            replica_lag_max: read.get(&key::REPLICA_LAG_TIME_MAX_MS),
            high_watermark_interval: read.get(&key::REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS),
            leader_balance: read.get(&key::AUTO_LEADER_REBALANCE_ENABLE),
            leader_balance_interval: Duration::from_secs(
                read.parsed(name::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS)?,
            ),
            authorizer: super::authorization::read(&read)?,
            protections: Protections::default(),
            auto_create_topics: read.get(&key::AUTO_CREATE_TOPICS_ENABLE),
            startup_topics: startup_topics::parse(read.text(name::CREATE_TOPICS))
                .map_err(|why| read.invalid(name::CREATE_TOPICS, &why))?,
            delete_topic: read.get(&key::DELETE_TOPIC_ENABLE),
            retention_check_interval: read.get(&key::LOG_RETENTION_CHECK_INTERVAL_MS),
            producer_check_interval: read.get(&key::PRODUCER_ID_EXPIRATION_CHECK_INTERVAL_MS),
            partitions_per_node_max: read.get(&key::PARTITIONS_PER_NODE_MAX),
            socket_receive_bytes: usize::try_from(read.get(&key::SOCKET_RECEIVE_BUFFER_BYTES))
                .ok()
                .filter(|bytes| *bytes > 0),
            request_bytes_max: read.get(&key::SOCKET_REQUEST_MAX_BYTES),
            connection_idle_max: u64::try_from(idle).ok().map(Duration::from_millis),
            fetch_bytes_max: read.get(&key::FETCH_MAX_BYTES),
            fetch_sessions_max: read.get(&key::MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS),
            groups: read.groups()?,
            group_protocols: GroupProtocolConfig::read(&read)?,
            telemetry_bytes_max: read.get(&key::TELEMETRY_MAX_BYTES),
            transactions: TransactionConfig::read(&read)?,
            memory_budget_bytes: Some(read.get(&key::MEMORY_BUDGET_BYTES))
                .filter(|bytes| *bytes > 0),
            produce_pipeline_max: read.get(&key::PRODUCE_PIPELINE_MAX),
            table_wait_max: read.get(&key::TABLE_WAIT_MAX_MS),
            old_reads_bytes_per_second: read.get(&key::OLD_READS_BYTES_PER_SECOND),
            remote_url: read.store_url(name::REMOTE_URL)?,
            table_url: read.table_url()?,
            table_writers: read.get(&key::TABLE_WRITERS),
            remote_instance_credentials: read.get(&key::REMOTE_INSTANCE_CREDENTIALS),
            upload_interval: read.get(&key::REMOTE_UPLOAD_INTERVAL_MS),
            backup_sizes: None,
            scrub_bytes_per_second: read.get(&key::SCRUB_BYTES_PER_SECOND),
            scrub_interval: read.get(&key::SCRUB_INTERVAL_MS),
            journal_file_bytes: read.get(&key::JOURNAL_FILE_BYTES),
            journal_files_max: read.get(&key::JOURNAL_FILES_MAX),
            quota_windows: read.quota_windows()?,
            journal_bypass_bytes: Some(read.get(&key::JOURNAL_BYPASS_BYTES))
                .filter(|bytes| *bytes > 0),
            checkpoint_bytes_max: read.get(&key::CHECKPOINT_MAX_BYTES),
            disk_reserve_bytes: Some(read.get(&key::DISK_RESERVE_BYTES)).filter(|bytes| *bytes > 0),
            metadata_snapshots: SnapshotLimits::default(),
            open_files_max: None,
            initial_level: ChronikVersion::NEWEST,
            protocols: read.protocols(&listeners)?,
            listeners,
            values,
            passwords,
        })
    }

    /// Sets the cluster secret from the content of its file, without surrounding white space.
    pub fn take_secret(&mut self, bytes: &[u8]) -> Result<(), String> {
        let secret = bytes.trim_ascii();
        if secret.is_empty() {
            return Err(
                "is empty; generate one with `head -c 32 /dev/urandom | base64`".to_owned(),
            );
        }
        check_secret(secret)?;
        self.cluster_secret = secret.to_vec();
        Ok(())
    }

    /// Returns the endpoint that is advertised to clients for a listener, as far as the settings define it. The result
    /// may have port 0 or a wildcard host, which the running node replaces with the actual port and a host name.
    pub fn advertised_endpoint<'a>(&'a self, listener: &'a Endpoint) -> &'a Endpoint {
        let mut advertised = self.advertised.iter();
        let entry = advertised.find(|entry| entry.name == listener.name);
        entry.unwrap_or(listener)
    }

    /// `chronik.memory.budget.bytes`, by default a quarter of the memory, but at most 256 MiB.
    pub fn memory_budget(&self) -> usize {
        const DEFAULT_MAX: u64 = 256 << 20;
        self.memory_budget_bytes.unwrap_or_else(|| {
            let quarter = chronik_io::memory_bytes().map_or(DEFAULT_MAX, |bytes| bytes / 4);
            usize::try_from(quarter.min(DEFAULT_MAX)).unwrap_or(usize::MAX)
        })
    }

    /// Returns the machine's memory above 1 GiB, because the default memory budget is sized for the first GiB only.
    /// Returns 0 if the budget is set explicitly.
    pub fn spare_memory(&self) -> usize {
        let memory = chronik_io::memory_bytes().filter(|_| self.memory_budget_bytes.is_none());
        usize::try_from(memory.unwrap_or(0).saturating_sub(1 << 30)).unwrap_or(usize::MAX)
    }

    /// The text of a setting, if it was set explicitly.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.values
            .get(name)
            .filter(|(_, source)| *source != Source::Default)
            .map(|(text, _)| text.as_str())
    }

    /// The value of a setting, even if it is a password, which the caller must never show.
    pub fn unmasked(&self, name: &str) -> Option<&str> {
        let shown = self.values.get(name).map(|(text, _)| text);
        self.passwords.get(name).or(shown).map(String::as_str)
    }

    /// The text of a setting; empty for a password. Panics if the table has no such name.
    pub fn text(&self, name: &str) -> &str {
        let Some((text, _)) = self.values.get(name) else {
            panic!("{name} is not in the table of settings")
        };
        text
    }

    /// Builds the error for a problem with a setting, including the source of its value.
    pub(crate) fn invalid(&self, name: &str, problem: impl AsRef<str>) -> InvalidSetting {
        Reader(&self.values).invalid(name, problem.as_ref())
    }

    /// Whether a source gives the setting a value that is not empty.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.given(name).is_some() && self.unmasked(name).is_some_and(|text| !text.is_empty())
    }
}

/// Prints only the node id and no values, because the values include secrets.
impl fmt::Debug for NodeConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeConfig of node {}", self.node_id)
    }
}

impl Reader<'_> {
    fn store_url(&self, name: &'static str) -> Result<Option<StoreUrl>, InvalidSetting> {
        if self.text(name).trim().is_empty() {
            return Ok(None);
        }
        let url = self.text(name).parse::<StoreUrl>();
        let url = url.map_err(|problem| self.invalid(name, &problem))?;
        if url.is_within(self.text(name::LOG_DIRS).as_ref()) {
            Err(self.invalid(name, "must be outside the data directory"))
        } else {
            Ok(Some(url))
        }
    }

    fn table_url(&self) -> Result<Option<StoreUrl>, InvalidSetting> {
        const NAME: &str = name::TABLE_URL;
        let Some(url) = self.store_url(NAME)? else {
            return Ok(None);
        };
        let data = std::path::absolute(self.text(name::LOG_DIRS)).map(StoreUrl::Directory);
        let problem = match self.store_url(name::REMOTE_URL)? {
            Some(backup) if backup.overlaps(&url) => {
                "must not overlap chronik.remote.url: any reader of the tables could read the backup, with all \
                 topics and credentials"
            }
            _ if url.to_string().contains(['#', '?']) => {
                "must not contain # or ?, at which Iceberg's readers cut a path"
            }
            _ if data.is_ok_and(|data| data.overlaps(&url)) => {
                "must not contain the data directory"
            }
            _ => return Ok(Some(url)),
        };
        Err(self.invalid(NAME, problem))
    }

    fn groups(&self) -> Result<GroupConfig, InvalidSetting> {
        let minutes: u64 = self.parsed(name::OFFSETS_RETENTION_MINUTES)?;
        Ok(GroupConfig {
            offsets_partitions: self.get(&key::OFFSETS_TOPIC_NUM_PARTITIONS),
            offsets_replication_factor: self.get(&key::OFFSETS_TOPIC_REPLICATION_FACTOR),
            offsets_segment_bytes: self.get(&key::OFFSETS_TOPIC_SEGMENT_BYTES),
            offsets_retention: Duration::from_secs(minutes * 60),
            offsets_retention_check: self.get(&key::OFFSETS_RETENTION_CHECK_INTERVAL_MS),
            offset_metadata_bytes_max: self.get(&key::OFFSET_METADATA_MAX_BYTES),
            initial_rebalance_delay: self.get(&key::GROUP_INITIAL_REBALANCE_DELAY_MS),
            session_timeout_min: self.get(&key::GROUP_MIN_SESSION_TIMEOUT_MS),
            session_timeout_max: self.get(&key::GROUP_MAX_SESSION_TIMEOUT_MS),
            size_max: self.get(&key::GROUP_MAX_SIZE),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(given: &[(&str, &str, Source)]) -> Result<NodeConfig, Vec<InvalidSetting>> {
        NodeConfig::resolve(
            given
                .iter()
                .map(|(n, v, s)| ((*n).to_owned(), (*v).to_owned(), *s)),
        )
    }

    #[test]
    fn the_command_line_wins_over_environment_over_file_over_default() {
        let config = resolve(&[
            ("node.id", "4", Source::Flag),
            ("node.id", "3", Source::Environment),
            ("num.partitions", "2", Source::File),
            ("num.partitions", "6", Source::Environment),
        ])
        .unwrap();
        assert_eq!(config.node_id, NodeId::new(4));
        assert_eq!(config.num_partitions, 6);
        assert_eq!(config.leader_balance_interval, Duration::from_secs(300));
        assert_eq!(config.listeners[0].address(), "127.0.0.1:9092");
    }

    #[test]
    fn every_problem_is_named_with_its_source() {
        let problems = resolve(&[
            ("node.idd", "4", Source::File),
            ("num.partitions", "many", Source::Environment),
        ])
        .unwrap_err();
        let text: Vec<String> = problems.iter().map(ToString::to_string).collect();
        assert_eq!(
            text,
            [
                "node.idd (file): unknown setting; did you mean node.id?",
                "num.partitions (environment): \"many\": must be an integer from 1 to 10000"
            ]
        );
    }

    #[test]
    fn an_advertised_address_must_belong_to_a_listener_and_be_reachable() {
        assert!(resolve(&[("advertised.listeners", "X=h:1", Source::Flag)]).is_err());
        assert!(resolve(&[("advertised.listeners", "0.0.0.0:1", Source::Flag)]).is_err());
        assert!(resolve(&[("listeners", "h:1,h:2", Source::Flag)]).is_err());
        assert!(resolve(&[("advertised.listeners", "h:1", Source::Flag)]).is_ok());
    }
}
