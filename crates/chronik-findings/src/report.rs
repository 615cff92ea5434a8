//! The JSON in DescribeDiagnostics and AlterAlerts, and in a node's file. Later releases only add keys that have a default.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Finding;
use crate::clients::ClientUse;
use crate::events::{Event, Events};
use crate::groups::{LogFacts, Loss, Position};
use crate::ledger::{AlertStatus, Ledger, Mute, Rank};

/// What a node is asked for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// [`Findings`], of one group or of everything.
    Findings { group: Option<String> },
    /// [`Clients`] of some topics, or all.
    Clients { topics: Option<Vec<String>> },
    /// [`History`].
    Events { since_ms: i64 },
    /// Between nodes: [`Watch`].
    Watch,
    /// Between nodes: [`Logs`] for positions by topic.
    Logs(Vec<(String, Vec<Position>)>),
}

/// In the order of the query; `None` where the node does not lead.
pub type Logs = Vec<Option<LogFacts>>;

/// What a node is asked to do. The response is a list of [`Delivery`] after a test, and otherwise empty.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Test,
    /// A duration of 0 ends a mute.
    Mute {
        code: String,
        subject: Option<String>,
        duration_ms: i64,
    },
}

/// The outcome of a test of one URL.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub setting: String,
    pub error: Option<String>,
}

/// What a node has found, as far as the user may know it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    pub findings: Vec<Finding>,
    /// Of the group that was asked for.
    pub losses: Vec<Loss>,
    /// Also of the findings of other nodes.
    pub alerts: Vec<AlertStatus>,
    /// How current `alerts` is.
    pub ledger_round: u64,
    pub mutes: Vec<Mute>,
    pub has_url: bool,
    /// Whether the node has run for long enough to find again what it had found before its start.
    pub is_warm: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Clients {
    pub clients: Vec<ClientUse>,
    /// Clients beyond the limit of a report.
    pub left_out: usize,
    /// Since when the node remembers every client.
    pub watched_ms: u64,
    /// Whether the user may see only its own clients.
    pub only_own: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    pub events: Vec<Event>,
    /// The kinds of which older events in that time were dropped.
    pub incomplete: Vec<String>,
    /// The events that the user may not see.
    pub hidden: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Watch {
    pub rank: Rank,
    pub ledger: Ledger,
}

/// The file in the data directory.
#[derive(Debug, Serialize, Deserialize)]
pub struct Stored {
    pub version: u32,
    pub events: Events,
    pub ledger: Ledger,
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
