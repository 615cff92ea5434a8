//! The open client connections of a node, and what each has sent.
//!
//! A request updates only its own connection's entry, under a lock that nothing but a report shares.
//! Keeps I14: an entry has a bounded size and ends with its connection.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use chronik_io::sync::Mutex;
use chronik_protocol::ApiKey;
use chronik_types::{Instant, Principal};
use serde_json::{Value, json};

/// A longer client id or software name is cut.
const TEXT_CHARS_MAX: usize = 128;
/// The most clients in a report; those with the latest requests are kept.
const REPORTED_MAX: usize = 1000;

/// The connections of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clients(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    next_id: u64,
    open: BTreeMap<u64, Arc<Mutex<Entry>>>,
}

/// A connection's entry, which is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct ClientActivity {
    clients: Clients,
    id: u64,
    entry: Arc<Mutex<Entry>>,
}

/// One request of a client.
pub(crate) struct ClientRequest<'a> {
    pub(crate) api_key: ApiKey,
    pub(crate) version: i16,
    pub(crate) bytes: usize,
    pub(crate) at: Instant,
    pub(crate) principal: &'a Principal,
    pub(crate) client_id: &'a str,
    pub(crate) software: Option<&'a (String, String)>,
}

#[derive(Debug)]
struct Entry {
    client: Client,
    usage: Usage,
}

/// Connections that agree in all of this count as one client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Client {
    principal: Principal,
    client_id: String,
    address: IpAddr,
    listener: Arc<str>,
    software: Option<String>,
}

#[derive(Clone, Debug)]
struct Usage {
    connections: usize,
    connected: Instant,
    last_request: Instant,
    apis: Vec<ApiUsage>,
}

#[derive(Clone, Copy, Debug)]
struct ApiUsage {
    api_key: ApiKey,
    version: i16,
    requests: u64,
    bytes: u64,
}

impl Clients {
    /// Lists a new connection.
    pub(crate) fn open(&self, listener: Arc<str>, address: IpAddr, now: Instant) -> ClientActivity {
        let entry = Arc::new(Mutex::new(Entry {
            client: Client {
                principal: Principal::anonymous(),
                client_id: String::new(),
                address,
                listener,
                software: None,
            },
            usage: Usage {
                connections: 1,
                connected: now,
                last_request: now,
                apis: Vec::new(),
            },
        }));
        let mut table = self.0.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.open.insert(id, Arc::clone(&entry));
        let clients = self.clone();
        ClientActivity { clients, id, entry }
    }

    /// The clients, the latest request first.
    pub(crate) fn report(&self, now: Instant) -> Value {
        let entries: Vec<_> = self.0.lock().open.values().cloned().collect();
        let mut clients = BTreeMap::<Client, Usage>::new();
        for entry in entries {
            let entry = entry.lock();
            match clients.get_mut(&entry.client) {
                Some(usage) => usage.merge(&entry.usage),
                None => drop(clients.insert(entry.client.clone(), entry.usage.clone())),
            }
        }
        let mut clients: Vec<_> = clients.into_iter().collect();
        clients.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.last_request));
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
}

impl ClientActivity {
    /// Counts a request. Only the first requests of a connection allocate.
    pub(crate) fn record(&self, request: &ClientRequest<'_>) {
        let Entry { client, usage } = &mut *self.entry.lock();
        let is_new_api = usage.add(ApiUsage {
            api_key: request.api_key,
            version: request.version,
            requests: 1,
            bytes: request.bytes as u64,
        });
        usage.last_request = request.at;
        // The first request after a login is never of an API that was allowed before it.
        if is_new_api {
            client.principal = request.principal.clone();
            client.client_id = cut(request.client_id);
            let software = request.software;
            client.software = software.map(|(name, version)| cut(&format!("{name} {version}")));
        }
    }
}

impl Drop for ClientActivity {
    fn drop(&mut self) {
        self.clients.0.lock().open.remove(&self.id);
    }
}

impl Usage {
    /// Returns whether the API is new.
    fn add(&mut self, more: ApiUsage) -> bool {
        let Some(api) = self.apis.iter_mut().find(|a| a.api_key == more.api_key) else {
            self.apis.push(more);
            return true;
        };
        api.version = more.version;
        api.requests += more.requests;
        api.bytes += more.bytes;
        false
    }

    fn merge(&mut self, other: &Self) {
        self.connections += other.connections;
        self.connected = self.connected.min(other.connected);
        self.last_request = self.last_request.max(other.last_request);
        for api in &other.apis {
            self.add(*api);
        }
    }
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_of_one_client_are_added_up_until_they_close() {
        let (clients, now) = (Clients::default(), Instant::default());
        let open = |client_id: &str| {
            let activity = clients.open("A".into(), IpAddr::from([10, 0, 0, 1]), now);
            activity.record(&ClientRequest {
                api_key: ApiKey::Produce,
                version: 9,
                bytes: 100,
                at: now,
                principal: &Principal::user("alice"),
                client_id,
                software: None,
            });
            activity
        };
        let connections = [open("a"), open("a"), open(&"b".repeat(1000))];
        let report = clients.report(now);
        let (first, second) = (&report["items"][0], &report["items"][1]);
        assert_eq!(first["principal"], "User:alice");
        assert_eq!(first["connections"], 2);
        assert_eq!(first["apis"][0]["bytes"], 200);
        assert_eq!(second["client_id"], "b".repeat(TEXT_CHARS_MAX));
        drop(connections);
        assert_eq!(clients.report(now)["items"], json!([]));
    }
}
