//! The counters of one connection, or the sum of several.

use std::net::IpAddr;
use std::sync::Arc;

use chronik_findings::Subject;
use chronik_findings::clients::{Amount, Identity};
use chronik_protocol::ApiKey;
use chronik_types::{ErrorCode, Instant, Principal, TopicId};

/// The limit on the topics that are counted for one client. This many entries take 48 KiB.
const TOPICS_MAX: usize = 1024;
const ERRORS_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Direction {
    Write,
    Read,
}

/// Connections for which all of these fields are equal count as one client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Client {
    pub(super) principal: Principal,
    pub(super) client_id: String,
    pub(super) address: IpAddr,
    pub(super) listener: Arc<str>,
    pub(super) software: Option<String>,
}

impl Client {
    pub(super) fn identity(&self) -> Identity {
        Identity {
            principal: self.principal.as_str().to_owned(),
            address: self.address.to_string(),
            client_id: self.client_id.clone(),
            software: self.software.clone(),
        }
    }

    pub(super) fn subject(&self) -> Subject {
        Subject::Client(self.principal.as_str().to_owned())
    }
}

/// Three counts: the total, the count of the current round, and the count of the previous round. A round is one
/// measurement interval. The rate is computed from the counts of the two rounds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Meter([u64; 3]);

impl Meter {
    const fn of(count: usize) -> Self {
        Self([count as u64, count as u64, 0])
    }

    fn add(&mut self, other: Self) {
        self.0 = std::array::from_fn(|index| self.0[index] + other.0[index]);
    }

    const fn end_round(&mut self) {
        self.0 = [self.0[0], 0, self.0[1]];
    }

    pub(super) fn amount(self, seconds: f64) -> Amount {
        Amount {
            total: self.0[0],
            per_second: (self.0[1] + self.0[2]) as f64 / seconds,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    pub(super) connections: u64,
    pub(super) closed_connections: u64,
    pub(super) connected: Instant,
    pub(super) last_request: Instant,
    pub(super) requests: Meter,
    pub(super) apis: Vec<ApiUsage>,
    /// The bytes by topic and direction, sorted by key.
    pub(super) topics: Vec<((TopicId, Direction), Meter)>,
    pub(super) errors: Vec<(ApiKey, ErrorCode, u64)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ApiUsage {
    pub(super) api_key: ApiKey,
    pub(super) version: i16,
    pub(super) requests: u64,
    pub(super) bytes: u64,
}

impl Usage {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            connections: 1,
            connected: now,
            last_request: now,
            ..Self::default()
        }
    }

    /// Counts a request, and returns whether it is the first one of its API.
    pub(super) fn count_request(
        &mut self,
        api_key: ApiKey,
        version: i16,
        bytes: usize,
        at: Instant,
    ) -> bool {
        self.last_request = at;
        self.requests.add(Meter::of(1));
        self.add_api(ApiUsage {
            api_key,
            version,
            requests: 1,
            bytes: bytes as u64,
        })
    }

    pub(super) fn count_bytes(&mut self, topic: TopicId, direction: Direction, bytes: usize) {
        self.add_topic((topic, direction), Meter::of(bytes));
    }

    pub(super) fn count_error(&mut self, api_key: ApiKey, code: ErrorCode, count: u64) {
        if let Some(known) = self
            .errors
            .iter_mut()
            .find(|known| (known.0, known.1) == (api_key, code))
        {
            known.2 += count;
        } else if self.errors.len() < ERRORS_MAX {
            self.errors.push((api_key, code, count));
        }
    }

    pub(super) fn end_round(&mut self) {
        self.requests.end_round();
        self.topics
            .iter_mut()
            .for_each(|(_, meter)| meter.end_round());
    }

    pub(super) fn merge(&mut self, other: &Self) {
        let is_first = self.connections + self.closed_connections == 0;
        self.connected = if is_first {
            other.connected
        } else {
            self.connected.min(other.connected)
        };
        self.connections += other.connections;
        self.closed_connections += other.closed_connections;
        self.last_request = self.last_request.max(other.last_request);
        self.requests.add(other.requests);
        for api in &other.apis {
            self.add_api(*api);
        }
        for (key, meter) in &other.topics {
            self.add_topic(*key, *meter);
        }
        for (api_key, code, count) in &other.errors {
            self.count_error(*api_key, *code, *count);
        }
    }

    fn add_api(&mut self, more: ApiUsage) -> bool {
        let Some(api) = self.apis.iter_mut().find(|api| api.api_key == more.api_key) else {
            self.apis.push(more);
            return true;
        };
        api.version = more.version;
        api.requests += more.requests;
        api.bytes += more.bytes;
        false
    }

    fn add_topic(&mut self, key: (TopicId, Direction), more: Meter) {
        match self.topics.binary_search_by_key(&key, |(known, _)| *known) {
            Ok(index) => self.topics[index].1.add(more),
            Err(index) if self.topics.len() < TOPICS_MAX => self.topics.insert(index, (key, more)),
            Err(_) => {}
        }
    }
}
