//! Tracks the clients of a node: their open connections, the usage of their closed connections, and their faults.
//!
//! A request updates only the entry of its own connection, so only reports compete with the request for the entry's
//! lock. Upholds invariant I14: the size of an entry is bounded, and so is the size of the table of disconnected
//! clients.

mod departed;
mod report;
mod usage;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{ConfigResource, MetadataDelta, MetadataImage};
use chronik_findings::blocking_keys::{BlockedPartition, BlockingKeys};
use chronik_findings::clients::Identity;
use chronik_findings::deleted_topics::{DeletedTopic, DeletedTopics};
use chronik_findings::faults::{Fault, Faults, Suspicion};
use chronik_findings::text::cut;
use chronik_findings::{Finding, Now, Subject};
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_protocol::ApiKey;
use chronik_types::{ErrorCode, Instant, Principal, TopicId};

use self::departed::Departed;
pub(crate) use self::usage::Direction;
use self::usage::{Client, Usage};

/// A client id or software name is truncated to this many characters.
const TEXT_CHARS_MAX: usize = 128;
/// A group id or transactional id longer than this is not recorded.
const NAME_BYTES_MAX: usize = 512;
const STORM_COMMITS_PER_SECOND: u64 = 20;
/// A connection that closes within this time after only one or two Produce requests counts as a short-lived producer.
const SHORT_LIVED_MAX: Duration = Duration::from_secs(30);

/// The table of a node's clients. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Clients(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    clock: Clock,
    interval_ms: i64,
    table: Mutex<Table>,
    faults: Mutex<Faults>,
    blocking_keys: Mutex<BlockingKeys>,
    deleted_topics: Mutex<DeletedTopics>,
}

#[derive(Debug)]
struct Table {
    next_id: u64,
    open: BTreeMap<u64, Arc<Mutex<Entry>>>,
    departed: Departed,
    /// The start times of the current and the previous round. A round is the interval over which rates are measured.
    rounds: [Instant; 2],
}

/// The handle to a connection's entry. Dropping the handle moves the entry to the table of disconnected clients.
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
    /// The last group id in the connection's requests. Likewise, `transactional_id` is the last transactional id.
    group: String,
    transactional_id: String,
    was_fenced: bool,
    /// The number of OffsetCommit requests in the current measurement interval.
    commits: u64,
}

/// A function that calls the given callback with each error code of a response.
type Errors<'a> = &'a dyn Fn(&mut dyn FnMut(i16));

impl Clients {
    pub(crate) fn new(clock: Clock, interval_ms: i64) -> Self {
        let now = clock.now();
        let table = Table {
            next_id: 0,
            open: BTreeMap::new(),
            departed: Departed::new(now),
            rounds: [now; 2],
        };
        Self(Arc::new(Shared {
            clock,
            interval_ms,
            table: Mutex::new(table),
            faults: Mutex::default(),
            blocking_keys: Mutex::default(),
            deleted_topics: Mutex::default(),
        }))
    }

    /// Remembers the topics that `delta` deletes, and notes the clients that were using them.
    pub(crate) fn note_deleted_topics(
        &self,
        [before, after]: [&MetadataImage; 2],
        delta: &MetadataDelta,
    ) {
        let deleted = delta.topics.iter().filter(|(id, change)| {
            (change.deleted || change.former_name.is_some()) && !before.is_trashed(**id)
        });
        for topic in deleted.filter_map(|(id, _)| before.topic_by_id(*id)) {
            let deleted = DeletedTopic {
                name: topic.name.to_string(),
                partitions: topic.partition_count(),
                had_settings: before
                    .configs(&ConfigResource::Topic(topic.name.clone()))
                    .is_some_and(|own| !own.is_empty()),
            };
            self.0.deleted_topics.lock().insert(self.now(), deleted);
        }
        let is_trashed = |id: &TopicId| {
            after.is_trashed(*id) && after.merge_of(*id).is_none() && !before.is_trashed(*id)
        };
        if !delta.topics.keys().any(is_trashed) {
            return;
        }
        for entry in self.entries() {
            let Entry { client, usage, .. } = &*entry.lock();
            // A reader that waits for records moves no bytes.
            let in_use = usage.topics.iter().filter(|((id, direction), meter)| {
                is_trashed(id)
                    && (*direction == Direction::Read || meter.amount(1.0).per_second > 0.0)
            });
            for ((id, _), _) in in_use.filter(|_| !client.principal.is_table_writer()) {
                if let Some((name, entry)) = after
                    .name_before_deletion(*id)
                    .zip(after.trash_entry(id.get()))
                {
                    let subject = Subject::Topic(name.to_string());
                    self.note_fault(
                        Fault::DeletedInUse,
                        subject,
                        client.identity(),
                        &entry.author.user,
                    );
                }
            }
        }
    }

    /// Returns the recently deleted topic of this name, and forgets it.
    pub(crate) fn take_deleted_topic(&self, name: &str) -> Option<DeletedTopic> {
        self.0.deleted_topics.lock().take(self.now(), name)
    }

    /// Whether a missing topic has been deleted. The deletion is remembered for as long as clients keep asking.
    pub(crate) fn was_deleted(&self, name: &str) -> bool {
        let mut deleted_topics = self.0.deleted_topics.lock();
        let deleted = deleted_topics.take(self.now(), name);
        deleted
            .map(|deleted| deleted_topics.insert(self.now(), deleted))
            .is_some()
    }

    /// Adds a new connection to the table.
    pub(crate) fn open(&self, listener: Arc<str>, address: IpAddr) -> ClientActivity {
        let client = Client {
            principal: Principal::anonymous(),
            client_id: String::new(),
            address,
            listener,
            software: None,
        };
        let entry = Arc::new(Mutex::new(Entry {
            client,
            usage: Usage::new(self.0.clock.now()),
            group: String::new(),
            transactional_id: String::new(),
            was_fenced: false,
            commits: 0,
        }));
        let mut table = self.0.table.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.open.insert(id, Arc::clone(&entry));
        ClientActivity {
            clients: self.clone(),
            id,
            entry,
        }
    }

    /// Ends the current round of rate measurements, and begins the next.
    pub(crate) fn end_round(&self) {
        let now = self.0.clock.now();
        let mut table = self.0.table.lock();
        let elapsed_ms = now.since(table.rounds[0]).as_millis() as u64;
        table.rounds = [now, table.rounds[0]];
        table.departed.end_round();
        drop(table);
        for entry in self.entries() {
            let mut entry = entry.lock();
            entry.usage.end_round();
            let rate = std::mem::take(&mut entry.commits) * 1000 / elapsed_ms.max(1);
            if rate > STORM_COMMITS_PER_SECOND {
                self.note_fault(
                    Fault::CommitStorm,
                    Subject::Group(entry.group.clone()),
                    entry.client.identity(),
                    &rate.to_string(),
                );
            }
        }
    }

    /// Records a failed login. `user` is the name that the client has claimed.
    pub(crate) fn note_failed_login(
        &self,
        listener: &str,
        address: IpAddr,
        user: Option<&str>,
        reason: &str,
    ) {
        let user = user.map(|name| format!("User:{}", cut(name, TEXT_CHARS_MAX)));
        let subject = user
            .clone()
            .map_or_else(|| Subject::Listener(listener.to_owned()), Subject::Client);
        let client = Identity {
            principal: user.unwrap_or_default(),
            address: address.to_string(),
            ..Identity::default()
        };
        self.note_fault(
            Fault::LoginFailed,
            subject,
            client,
            &format!("{reason} (listener {listener})"),
        );
    }

    /// Records that one key stops a partition of a share group.
    pub(crate) fn note_blocking_key(&self, group: &str, blocked: BlockedPartition) {
        self.0
            .blocking_keys
            .lock()
            .record(self.now(), group, blocked);
    }

    pub(crate) fn findings(&self) -> (Vec<Finding>, Vec<Suspicion>) {
        let (mut findings, suspicions) = self.0.faults.lock().evaluate(self.now());
        findings.extend(self.0.blocking_keys.lock().findings(self.now()));
        (findings, suspicions)
    }

    /// Returns the wall-clock time together with the length of a measurement interval.
    pub(crate) fn now(&self) -> Now {
        Now {
            ms: self.0.clock.wall().as_millis(),
            interval_ms: self.0.interval_ms,
        }
    }

    fn note_fault(&self, fault: Fault, subject: Subject, client: Identity, detail: &str) -> bool {
        self.0
            .faults
            .lock()
            .record(self.now(), fault, subject, client, detail)
    }

    fn entries(&self) -> Vec<Arc<Mutex<Entry>>> {
        self.0.table.lock().open.values().cloned().collect()
    }
}

impl ClientActivity {
    pub(crate) fn connected_at(&self) -> Instant {
        self.entry.lock().usage.connected
    }

    /// Counts a request. Only the first requests of a connection allocate memory.
    pub(crate) fn record(&self, request: &ClientRequest<'_>) {
        let Entry {
            client,
            usage,
            commits,
            ..
        } = &mut *self.entry.lock();
        *commits += u64::from(request.api_key == ApiKey::OffsetCommit);
        // Update the client's identity only on the connection's first request of each API. This also picks up the new
        // principal after a login, because the first request after a login always uses an API that was not allowed
        // before.
        if usage.count_request(request.api_key, request.version, request.bytes, request.at) {
            client.principal = request.principal.clone();
            client.client_id = cut(request.client_id, TEXT_CHARS_MAX);
            client.software = request
                .software
                .map(|(name, version)| cut(&format!("{name} {version}"), TEXT_CHARS_MAX));
        }
    }

    pub(crate) fn count_bytes(&self, topic: TopicId, direction: Direction, bytes: usize) {
        self.entry.lock().usage.count_bytes(topic, direction, bytes);
    }

    /// Counts each distinct error code of a response once, except for codes that are normal steps of the protocol.
    pub(crate) fn count_errors(&self, api_key: ApiKey, errors: Errors<'_>) {
        use ErrorCode::{ConcurrentTransactions, MemberIdRequired, RebalanceInProgress};
        let mut seen = vec![
            ErrorCode::None,
            MemberIdRequired,
            RebalanceInProgress,
            ConcurrentTransactions,
        ];
        let mut entry = self.entry.lock();
        errors(&mut |code| {
            if let Some(code) = ErrorCode::from_code(code).filter(|code| !seen.contains(code)) {
                seen.push(code);
                entry.usage.count_error(api_key, code, 1);
                if let Some((fault, subject, detail)) = entry.fault_of(code) {
                    self.clients
                        .note_fault(fault, subject, entry.client.identity(), &detail);
                }
            }
        });
    }

    pub(crate) fn set_group(&self, name: &str) {
        remember(&mut self.entry.lock().group, name);
    }

    pub(crate) fn has_group(&self) -> bool {
        !self.entry.lock().group.is_empty()
    }

    pub(crate) fn set_transactional_id(&self, name: &str) {
        remember(&mut self.entry.lock().transactional_id, name);
    }

    pub(crate) fn identity(&self) -> Identity {
        self.entry.lock().client.identity()
    }

    /// Records a fault of this client, and returns whether it should be logged.
    pub(crate) fn note_fault(&self, fault: Fault, subject: Subject, detail: &str) -> bool {
        self.clients
            .note_fault(fault, subject, self.identity(), detail)
    }
}

fn remember(known: &mut String, name: &str) {
    if name.len() <= NAME_BYTES_MAX && known != name {
        name.clone_into(known);
    }
}

impl Entry {
    fn fault_of(&mut self, code: ErrorCode) -> Option<(Fault, Subject, String)> {
        let listener = || Subject::Listener(self.client.listener.to_string());
        match code {
            ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch
                if !self.was_fenced && !self.transactional_id.is_empty() =>
            {
                self.was_fenced = true;
                Some((
                    Fault::Fenced,
                    Subject::TransactionalId(self.transactional_id.clone()),
                    String::new(),
                ))
            }
            ErrorCode::IllegalSaslState => Some((
                Fault::SaslMismatch, listener(),
                "the client uses SASL, and the listener does not, so it needs security.protocol=PLAINTEXT \
                 or SSL".to_owned(),
            )),
            _ => None,
        }
    }
}

impl Drop for ClientActivity {
    fn drop(&mut self) {
        let mut entry = self.entry.lock();
        let client = entry.client.clone();
        let mut usage = std::mem::take(&mut entry.usage);
        drop(entry);
        let wrote_little = usage
            .apis
            .iter()
            .any(|api| api.api_key == ApiKey::Produce && api.requests <= 2);
        if wrote_little && self.clients.0.clock.now().since(usage.connected) < SHORT_LIVED_MAX {
            self.clients.note_fault(
                Fault::ShortLivedProducer,
                client.subject(),
                client.identity(),
                "",
            );
        }
        usage.connections = 0;
        usage.closed_connections = 1;
        let mut table = self.clients.0.table.lock();
        table.open.remove(&self.id);
        // A connection that sent no request other than ApiVersions is not recorded, because it is a port probe or a
        // client that never logged in.
        if usage
            .apis
            .iter()
            .any(|api| api.api_key != ApiKey::ApiVersions)
        {
            table.departed.add(client, &usage);
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::Uuid;

    use super::*;

    const TOPIC: TopicId = TopicId::new(Uuid::ZERO);

    fn producer(clients: &Clients, client_id: &str) -> ClientActivity {
        let activity = clients.open("A".into(), IpAddr::from([10, 0, 0, 1]));
        for _ in 0..3 {
            activity.record(&ClientRequest {
                api_key: ApiKey::Produce,
                version: 9,
                bytes: 100,
                at: clients.0.clock.now(),
                principal: &Principal::user("alice"),
                client_id,
                software: None,
            });
        }
        activity.count_bytes(TOPIC, Direction::Write, 70);
        activity
    }

    fn all(clients: &Clients) -> Vec<chronik_findings::clients::ClientUse> {
        clients
            .usage(None, None, |_| Some("orders".to_owned()))
            .clients
    }

    #[test]
    fn connections_of_one_client_are_added_up_and_remembered() {
        let clients = Clients::new(Clock::real(), 30_000);
        let long = "x".repeat(1000);
        let open = [producer(&clients, &long), producer(&clients, &long)];
        let item = &clients.connected()["items"][0];
        assert_eq!(
            (&item["connections"], &item["apis"][0]["bytes"]),
            (&2.into(), &600.into())
        );
        assert_eq!(item["client_id"], long[..TEXT_CHARS_MAX]);
        drop(open);
        assert_eq!(clients.connected()["items"], serde_json::json!([]));
        let [client] = &all(&clients)[..] else {
            panic!("one client")
        };
        assert_eq!(
            (
                client.connections,
                client.closed_connections,
                client.writes["orders"].total
            ),
            (0, 2, 140)
        );
    }

    #[test]
    fn a_flood_of_client_ids_is_bounded_and_generated_ones_push_out_no_other() {
        let clients = Clients::new(Clock::real(), 30_000);
        drop(producer(&clients, "nightly"));
        (0..20_000).for_each(|n| drop(producer(&clients, &format!("producer-{n}"))));
        let found: Vec<_> = all(&clients)
            .into_iter()
            .map(|client| (client.identity.client_id, client.closed_connections))
            .collect();
        assert_eq!(
            found,
            [("producer-*".to_owned(), 20_000), ("nightly".to_owned(), 1)]
        );
        for n in 0..20_000 {
            drop(producer(
                &clients,
                &String::from_iter(n.to_string().bytes().map(|digit| char::from(digit + 56))),
            ));
        }
        assert!(clients.0.table.lock().departed.iter().count() <= 2000);
    }
}
