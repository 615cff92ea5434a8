//! The total usage of closed connections, by client.
//!
//! When the table is full, clients with generated ids are merged into one entry for each pattern, such as `producer-*`.
//! If that is not enough, the clients that used no topic are removed first, and then the least recently active ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use chronik_findings::clients::{SIMILAR_MAX, pattern};
use chronik_types::Instant;

use super::usage::{Client, Usage};

/// The table's size is measured as a weight. Each client adds this weight, plus 1 for each topic that it has used.
const CLIENT_WEIGHT: usize = 16;
/// The limit on the table's weight, which corresponds to about 2 MiB.
const WEIGHT_MAX: usize = 2000 * CLIENT_WEIGHT;

#[derive(Debug)]
pub(super) struct Departed {
    clients: BTreeMap<Client, Usage>,
    weight: usize,
    /// The time since which the table is complete. Every disconnected client that has used a topic after this time is
    /// still in the table.
    pub(super) complete_since: Instant,
}

fn generic(client: &Client) -> Client {
    Client {
        client_id: pattern(&client.client_id),
        ..client.clone()
    }
}

impl Departed {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            clients: BTreeMap::new(),
            weight: 0,
            complete_since: now,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Client, &Usage)> {
        self.clients.iter()
    }

    pub(super) fn end_round(&mut self) {
        self.clients.values_mut().for_each(Usage::end_round);
    }

    pub(super) fn add(&mut self, client: Client, usage: &Usage) {
        self.merge(
            Some(generic(&client))
                .filter(|generic| self.clients.contains_key(generic))
                .unwrap_or(client),
            usage,
        );
        if self.weight > WEIGHT_MAX {
            self.shrink();
        }
    }

    fn merge(&mut self, client: Client, usage: &Usage) {
        let known = self.clients.entry(client).or_insert_with(|| {
            self.weight += CLIENT_WEIGHT;
            Usage::default()
        });
        self.weight -= known.topics.len();
        known.merge(usage);
        self.weight += known.topics.len();
    }

    fn shrink(&mut self) {
        let mut similar = BTreeMap::<Client, usize>::new();
        for client in self.clients.keys() {
            *similar.entry(generic(client)).or_default() += 1;
        }
        let mut all = Vec::from_iter(std::mem::take(&mut self.clients));
        all.sort_by_key(|(_, usage)| (usage.topics.is_empty(), Reverse(usage.last_request)));
        self.weight = 0;
        for (client, usage) in all {
            if self.weight < WEIGHT_MAX / 4 * 3 {
                self.merge(
                    Some(generic(&client))
                        .filter(|generic| similar[generic] > SIMILAR_MAX)
                        .unwrap_or(client),
                    &usage,
                );
            } else if !usage.topics.is_empty() {
                self.complete_since = self.complete_since.max(usage.last_request);
            }
        }
    }
}
