//! Reports on the clients, for the console and for DescribeDiagnostics.

use std::collections::{BTreeMap, BTreeSet};

use chronik_findings::clients::{ClientUse, Refusal};
use chronik_findings::report;
use chronik_types::{Principal, TopicId};
use serde_json::{Value, json};

use super::Clients;
use super::usage::{Client, Direction, Usage};

/// The maximum number of clients in a report. The most recently active clients are kept.
const REPORTED_MAX: usize = 1000;
/// The maximum number of topic entries in a report, over all clients.
const TOPICS_MAX: usize = 20_000;

impl Clients {
    /// Returns the total usage of each client, the most recently active first.
    fn sums(&self, is_wanted: impl Fn(&Client, &Usage) -> bool) -> Vec<(Client, Usage)> {
        let mut clients = BTreeMap::<Client, Usage>::new();
        let mut add = |client: &Client, usage: &Usage| {
            if is_wanted(client, usage) {
                clients.entry(client.clone()).or_default().merge(usage);
            }
        };
        self.0
            .table
            .lock()
            .departed
            .iter()
            .for_each(|(client, usage)| add(client, usage));
        for entry in self.entries() {
            let entry = entry.lock();
            add(&entry.client, &entry.usage);
        }
        let mut clients = Vec::from_iter(clients);
        clients.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.last_request));
        clients
    }

    /// Formats the clients with the highest current read and write rates as a bracketed list for a finding. Returns an
    /// empty string if there are none.
    pub(crate) fn busiest(&self) -> String {
        const NAMED_MAX: usize = 3;
        let measured = self.0.clock.now().since(self.0.table.lock().rounds[1]);
        let seconds = measured.as_secs_f64().max(0.1);
        let mut flows = Vec::new();
        for (client, usage) in self.sums(|_, usage| !usage.topics.is_empty()) {
            for (wanted, verb) in [(Direction::Read, "reads"), (Direction::Write, "writes")] {
                let meters = usage
                    .topics
                    .iter()
                    .filter(|((_, direction), _)| *direction == wanted);
                let rate: f64 = meters
                    .map(|(_, meter)| meter.amount(seconds).per_second)
                    .sum();
                flows.extend((rate > 0.0).then(|| (rate, verb, client.identity())));
            }
        }
        flows.sort_by(|flow, other| other.0.total_cmp(&flow.0));
        let named = flows
            .iter()
            .take(NAMED_MAX)
            .map(|(rate, verb, client)| format!("{client} {verb} {:.1} MB/s", rate / 1e6));
        let others = (flows.len() > NAMED_MAX).then(|| format!("{} more", flows.len() - NAMED_MAX));
        let parts: Vec<_> = named.chain(others).collect();
        if parts.is_empty() {
            String::new()
        } else {
            format!(" [{}]", parts.join("; "))
        }
    }

    /// The open connections, with their requests by API.
    pub(crate) fn connected(&self) -> Value {
        let now = self.0.clock.now();
        let clients = self.sums(|_, usage| usage.connections > 0);
        let listed = clients.iter().take(REPORTED_MAX).map(|(client, usage)| {
            let apis = usage.apis.iter().map(|api| {
                json!({
                    "api": api.api_key.name(),
                    "version": api.version,
                    "requests": api.requests,
                    "bytes": api.bytes,
                })
            });
            json!({
                "principal": client.principal.as_str(),
                "client_id": client.client_id,
                "address": client.address.to_string(),
                "listener": &*client.listener,
                "software": client.software,
                "connections": usage.connections,
                "connected_ms_ago": now.since(usage.connected).as_millis() as u64,
                "last_request_ms_ago": now.since(usage.last_request).as_millis() as u64,
                "apis": apis.collect::<Vec<_>>(),
            })
        });
        json!({
            "items": listed.collect::<Vec<_>>(),
            "left_out": clients.len().saturating_sub(REPORTED_MAX),
        })
    }

    /// Reports the usage of the clients, optionally only for one principal or for some topics. To hide a topic that the
    /// user may not describe, `name_of` returns `None` for it.
    pub(crate) fn usage(
        &self,
        principal: Option<&Principal>,
        topics: Option<&BTreeSet<TopicId>>,
        name_of: impl Fn(TopicId) -> Option<String>,
    ) -> report::Clients {
        let now = self.0.clock.now();
        let table = self.0.table.lock();
        let measured = now.since(table.rounds[1]);
        let watched = now.since(table.departed.complete_since);
        drop(table);
        let seconds = measured.as_secs_f64().max(0.1);
        let is_wanted = |id: &TopicId| topics.is_none_or(|topics| topics.contains(id));
        let sums = self.sums(|client, usage| {
            !usage.apis.is_empty()
                && principal.is_none_or(|own| own.as_str() == client.principal.as_str())
                && (topics.is_none() || usage.topics.iter().any(|((id, _), _)| is_wanted(id)))
        });
        let mut topics_left = TOPICS_MAX;
        let clients = sums.iter().take(REPORTED_MAX).map_while(|(client, usage)| {
            let [writes, reads] =
                [Direction::Write, Direction::Read].map(|wanted| {
                    let used = usage
                        .topics
                        .iter()
                        .filter(|((id, direction), _)| *direction == wanted && is_wanted(id));
                    BTreeMap::from_iter(used.filter_map(|((id, _), meter)| {
                        Some((name_of(*id)?, meter.amount(seconds)))
                    }))
                });
            topics_left = topics_left.checked_sub(writes.len() + reads.len())?;
            Some(ClientUse {
                identity: client.identity(),
                connections: usage.connections,
                closed_connections: usage.closed_connections,
                last_request_ms_ago: now.since(usage.last_request).as_millis() as u64,
                requests: usage.requests.amount(seconds),
                writes,
                reads,
                refused: usage
                    .errors
                    .iter()
                    .map(|(api, error, count)| Refusal {
                        api: api.name().to_owned(),
                        error: error.name().to_owned(),
                        count: *count,
                    })
                    .collect(),
            })
        });
        let clients: Vec<_> = clients.collect();
        report::Clients {
            left_out: sums.len() - clients.len(),
            clients,
            watched_ms: watched.as_millis() as u64,
            only_own: principal.is_some(),
        }
    }
}
