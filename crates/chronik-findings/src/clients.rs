//! The clients of a cluster and their traffic, as nodes report them. The fields are keys of JSON output.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::text::plain;

/// If more disconnected clients than this share one [`pattern`], their ids are assumed to be generated and they count
/// as one client.
pub const SIMILAR_MAX: usize = 8;

/// Connections that agree in all of these fields count as one client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Identity {
    /// The client's principal. Before a login, it is the name that the client claims, or empty.
    pub principal: String,
    pub address: String,
    pub client_id: String,
    pub software: Option<String>,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.client_id.as_str() {
            "" => write!(f, "a client at {}", self.address)?,
            id => write!(f, "client {} at {}", plain(id), self.address)?,
        }
        let principal =
            Some(&self.principal).filter(|name| !["", "User:ANONYMOUS"].contains(&name.as_str()));
        let details: Vec<_> = principal
            .into_iter()
            .chain(&self.software)
            .map(|text| plain(text))
            .collect();
        if details.is_empty() {
            Ok(())
        } else {
            write!(f, " ({})", details.join(", "))
        }
    }
}

/// Replaces the generated parts of a client id with `*`: each word that contains a digit or consists of four hex
/// digits.
pub fn pattern(client_id: &str) -> String {
    let is_separator = |character: char| !character.is_alphanumeric();
    let mut pattern = String::new();
    for part in client_id.split_inclusive(is_separator) {
        let word = part.trim_end_matches(is_separator);
        let varies = word.contains(|c: char| c.is_ascii_digit())
            || (word.len() == 4 && word.chars().all(|c| c.is_ascii_hexdigit()));
        pattern += if varies { "*" } else { word };
        pattern += &part[word.len()..];
    }
    pattern
}

/// A count since the node started, and its rate over the last one or two sampling intervals.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Amount {
    pub total: u64,
    pub per_second: f64,
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        self.total = self.total.saturating_add(other.total);
        self.per_second += other.per_second;
    }
}

/// The number of requests of one API that failed with one error.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    pub api: String,
    pub error: String,
    pub count: u64,
}

/// The activity of one client.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClientUse {
    #[serde(flatten)]
    pub identity: Identity,
    /// The number of open connections; 0 if the client has disconnected.
    pub connections: u64,
    pub closed_connections: u64,
    pub last_request_ms_ago: u64,
    pub requests: Amount,
    /// The bytes written, by topic. `reads` has the bytes read.
    pub writes: BTreeMap<String, Amount>,
    pub reads: BTreeMap<String, Amount>,
    pub refused: Vec<Refusal>,
}

impl ClientUse {
    fn add(&mut self, other: Self) {
        self.connections += other.connections;
        self.closed_connections += other.closed_connections;
        self.last_request_ms_ago = self.last_request_ms_ago.min(other.last_request_ms_ago);
        self.requests += other.requests;
        for (own, others) in [
            (&mut self.writes, other.writes),
            (&mut self.reads, other.reads),
        ] {
            for (topic, amount) in others {
                *own.entry(topic).or_default() += amount;
            }
        }
        for refusal in other.refused {
            match self
                .refused
                .iter_mut()
                .find(|own| (&own.api, &own.error) == (&refusal.api, &refusal.error))
            {
                Some(own) => own.count += refusal.count,
                None => self.refused.push(refusal),
            }
        }
    }

    pub fn uses(&self, topic: &str) -> bool {
        self.writes.contains_key(topic) || self.reads.contains_key(topic)
    }
}

/// Adds up the reports of all nodes. Connected clients come first, then disconnected ones, the most recently active
/// first.
pub fn combine(all: impl IntoIterator<Item = ClientUse>) -> Vec<ClientUse> {
    let all = Vec::from_iter(all);
    let generic = |identity: &Identity| Identity {
        client_id: pattern(&identity.client_id),
        ..identity.clone()
    };
    let connected: BTreeSet<_> = all
        .iter()
        .filter(|client| client.connections > 0)
        .map(|client| client.identity.clone())
        .collect();
    let mut disconnected = BTreeMap::<_, BTreeSet<_>>::new();
    for client in all
        .iter()
        .filter(|client| !connected.contains(&client.identity))
    {
        disconnected
            .entry(generic(&client.identity))
            .or_default()
            .insert(client.identity.client_id.clone());
    }
    let mut combined = BTreeMap::new();
    for mut client in all {
        let generic = generic(&client.identity);
        if !connected.contains(&client.identity) && disconnected[&generic].len() > SIMILAR_MAX {
            client.identity = generic;
        }
        if let Some(known) = combined.remove(&client.identity) {
            client.add(known);
        }
        client.refused.sort_by_key(|refusal| Reverse(refusal.count));
        combined.insert(client.identity.clone(), client);
    }
    let mut clients: Vec<_> = combined.into_values().collect();
    clients.sort_by_key(|client| (client.connections == 0).then_some(client.last_request_ms_ago));
    clients
}
