//! The JSON in DescribeDiagnostics and AlterAlerts, and in a node's diagnostics file. Later releases may only add keys
//! that have a default.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Finding;
use crate::clients::ClientUse;
use crate::events::{Event, Events};
use crate::faults::Suspicion;
use crate::groups::{LogInfo, Loss, Position, Profiles};
use crate::ledger::{AlertStatus, Ledger, Mute, Rank};
use crate::security::NodeSecurity;

/// A DescribeDiagnostics query to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// Returns the [`Findings`] of one group, or all findings.
    Findings { group: Option<String> },
    /// Returns the [`Clients`] of the given topics, or of all topics.
    Clients { topics: Option<Vec<String>> },
    /// Returns a [`History`].
    Events { since_ms: i64 },
    /// Returns the node's [`RegistryListener`], or `null`. Any client may ask.
    Registry,
    /// Sent between nodes. Returns a [`Watch`].
    Watch,
    /// Sent between nodes. Returns the [`Logs`] of the listed partitions. The query holds the positions to check,
    /// grouped by topic.
    Logs(Vec<(String, Vec<Position>)>),
}

/// The results in the order of the query; `None` for a partition that the node does not lead.
pub type Logs = Vec<Option<LogInfo>>;

/// An AlterAlerts request to a node. The response to a test is a list of [`Delivery`], and the other responses are
/// empty.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Test,
    /// Mutes the alerts of a code, for one subject or for all. A duration of 0 ends the mute.
    Mute {
        code: String,
        subject: Option<String>,
        duration_ms: i64,
    },
}

/// Where a node serves the schema registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RegistryListener {
    /// The `HOST:PORT` that the registry listens on.
    pub address: String,
    /// Whether the registry is reachable under the host that the node advertises to Kafka clients.
    pub is_beside_kafka: bool,
    pub is_https: bool,
}

/// The outcome of a test of one URL.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub setting: String,
    pub error: Option<String>,
}

/// The findings of a node that the user is authorized to see.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    pub findings: Vec<Finding>,
    /// The records that the queried group has lost.
    pub losses: Vec<Loss>,
    /// The alerts, including those for the findings of other nodes.
    pub alerts: Vec<AlertStatus>,
    /// The ledger round that `alerts` comes from, which shows how current the list is.
    pub ledger_round: u64,
    pub mutes: Vec<Mute>,
    pub has_url: bool,
    /// Whether the node has run long enough to detect again the findings that it had before its restart.
    pub is_warm: bool,
    /// The node's security settings, if the user may describe the cluster's configuration.
    #[serde(default)]
    pub security: Option<NodeSecurity>,
    #[serde(default)]
    pub suspicions: Vec<Suspicion>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Clients {
    pub clients: Vec<ClientUse>,
    /// The number of clients that were omitted because of the report's limit.
    pub left_out: usize,
    /// How far back the node's record of clients is complete, in milliseconds.
    pub watched_ms: u64,
    /// Whether the user may see only its own clients.
    pub only_own: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    pub events: Vec<Event>,
    /// The event kinds for which older events of the queried period were dropped.
    pub incomplete: Vec<String>,
    /// The number of events that the user is not authorized to see.
    pub hidden: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Watch {
    pub rank: Rank,
    pub ledger: Ledger,
    #[serde(default)]
    pub profiles: Profiles,
}

/// The contents of the diagnostics file in the data directory.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stored {
    pub version: u32,
    pub events: Events,
    pub ledger: Ledger,
    #[serde(default)]
    pub profiles: Profiles,
}

impl Stored {
    pub const VERSION: u32 = 1;
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("every map has strings as keys")
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}
