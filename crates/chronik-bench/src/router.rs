//! One client's connections to the leaders of the topic, and its requests in flight.
//!
//! Invariants: the responses of a connection are returned in the order of its requests. A partition moves to another
//! connection only after the caller has invalidated the partition's leader. Leaders are looked up in the background, so
//! a broker that is down does not delay the partitions of other brokers.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use chronik_client::{Client, ClientError, Connection, ConnectionOptions, IfMissing};
use chronik_io::task::BoxFuture;
use chronik_types::{NodeId, PartitionId};

/// The time between two leader look-ups. It limits how precisely a failover is measured.
const LOOKUP_BACKOFF: Duration = Duration::from_millis(20);

/// Identifies a connection of one router.
pub(crate) type LinkId = u64;

/// The topic of a run, and how to reach it.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) client: Client,
    pub(crate) topic: String,
    pub(crate) partitions: usize,
    pub(crate) connection: ConnectionOptions,
}

/// For each partition, a connection to its leader, or `None` if no leader is reachable.
type Located = Vec<Option<Connection>>;

/// Routes one client's requests to the partition leaders. `T` is the output of a request's future.
pub(crate) struct Router<T> {
    target: Target,
    links: BTreeMap<LinkId, Link<T>>,
    next_link: LinkId,
    turn: usize,
    leaders: Vec<Option<LinkId>>,
    lookup: Option<BoxFuture<'static, Result<Located, ClientError>>>,
}

struct Link<T> {
    connection: Connection,
    pending: VecDeque<BoxFuture<'static, T>>,
}

impl<T> Router<T> {
    /// Connects to the leaders of all partitions. If the topic is new, waits until it has leaders.
    pub(crate) async fn connect(target: Target, timeout: Duration) -> Result<Self, String> {
        let mut router = Self {
            leaders: vec![None; target.partitions],
            lookup: Some(Box::pin(locate(target.clone(), Vec::new()))),
            target,
            links: BTreeMap::new(),
            next_link: 0,
            turn: 0,
        };
        let all = async {
            while router.lookup.is_some() {
                router.next().await.map_err(|error| error.to_string())?;
            }
            Ok::<_, String>(())
        };
        match tokio::time::timeout(timeout, all).await {
            Ok(connected) => connected.map(|()| router),
            Err(_) => Err(format!(
                "cannot connect to the leader of every partition within {timeout:?}: check the brokers' advertised \
                 listeners"
            )),
        }
    }

    /// The connection to a partition's leader.
    pub(crate) fn leader(&self, partition: usize) -> Option<LinkId> {
        self.leaders[partition]
    }

    /// The connections that have fewer than `limit` requests in flight.
    pub(crate) fn links_below(&self, limit: usize) -> Vec<LinkId> {
        let links = self
            .links
            .iter()
            .filter(|(_, link)| link.pending.len() < limit);
        links.map(|(id, _)| *id).collect()
    }

    /// Sends a request on a connection that [`Self::links_below`] has just returned.
    pub(crate) fn send(
        &mut self,
        id: LinkId,
        send: impl FnOnce(&Connection) -> BoxFuture<'static, T>,
    ) {
        let link = self.links.get_mut(&id).expect("only `next` removes links");
        link.pending.push_back(send(&link.connection));
    }

    /// Forgets a partition's leader and looks it up again.
    pub(crate) fn invalidate(&mut self, partition: usize) {
        self.leaders[partition] = None;
        self.look_up_later();
    }

    /// Returns the next response, or `None` when a leader look-up has ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<T>, ClientError> {
        let event = poll_fn(|cx| {
            if let Some(Poll::Ready(located)) = self.lookup.as_mut().map(|l| l.as_mut().poll(cx)) {
                return Poll::Ready(Event::Located(located));
            }
            // Polling starts at a different connection each time, so that a busy connection cannot starve the others.
            let first = self.turn % self.links.len().max(1);
            for skipped in [first, 0] {
                for link in self.links.values_mut().skip(skipped) {
                    let front = link.pending.front_mut();
                    if let Some(Poll::Ready(response)) = front.map(|f| f.as_mut().poll(cx)) {
                        link.pending.pop_front();
                        self.turn += 1;
                        return Poll::Ready(Event::Response(response));
                    }
                }
            }
            Poll::Pending
        });
        let located = match event.await {
            Event::Response(response) => return Ok(Some(response)),
            Event::Located(located) => located,
        };
        self.lookup = None;
        match located {
            Ok(located) => self.adopt(located),
            Err(error) if error.root().is_retriable() => {}
            Err(error) => return Err(error),
        }
        if self.leaders.contains(&None) {
            self.look_up_later();
        }
        Ok(None)
    }

    fn look_up_later(&mut self) {
        if self.lookup.is_some() {
            return;
        }
        let target = self.target.clone();
        let open = self
            .links
            .values()
            .map(|link| link.connection.clone())
            .collect();
        self.lookup = Some(Box::pin(async move {
            tokio::time::sleep(LOOKUP_BACKOFF).await;
            target.client.mark_metadata_stale(&target.topic);
            locate(target, open).await
        }));
    }

    fn adopt(&mut self, located: Located) {
        for (partition, connection) in located.into_iter().enumerate() {
            if let (None, Some(connection)) = (self.leaders[partition], connection) {
                self.leaders[partition] = Some(self.link_of(connection));
            }
        }
        let leaders = &self.leaders;
        let is_used = |id: &LinkId, link: &mut Link<T>| {
            !link.pending.is_empty() || leaders.contains(&Some(*id))
        };
        self.links.retain(is_used);
    }

    fn link_of(&mut self, connection: Connection) -> LinkId {
        let mut links = self.links.iter();
        if let Some((id, _)) = links.find(|(_, link)| link.connection.is_same(&connection)) {
            return *id;
        }
        self.next_link += 1;
        let pending = VecDeque::new();
        self.links.insert(
            self.next_link,
            Link {
                connection,
                pending,
            },
        );
        self.next_link
    }
}

enum Event<T> {
    Response(T),
    Located(Result<Located, ClientError>),
}

/// Finds the leaders, and connects to each leader that has no open connection in `known`.
async fn locate(target: Target, known: Vec<Connection>) -> Result<Located, ClientError> {
    let topic = target.client.topic(&target.topic, IfMissing::Fail).await?;
    let cluster = target.client.cluster();
    let mut connections: BTreeMap<NodeId, Option<Connection>> = BTreeMap::new();
    for leader in topic
        .partitions
        .values()
        .filter_map(|partition| partition.leader)
    {
        let Some(broker) = cluster.brokers.get(&leader) else {
            continue;
        };
        if connections.contains_key(&leader) {
            continue;
        }
        let open = known
            .iter()
            .find(|c| c.addr() == broker.addr && !c.is_closed());
        let connection =
            match open {
                Some(connection) => Some(connection.clone()),
                None => match open_connection(&broker.addr, &target.connection).await {
                    Err(
                        error @ (ClientError::Security { .. } | ClientError::WrongBroker { .. }),
                    ) if !error.is_retriable() => return Err(error),
                    opened => opened.ok(),
                },
            };
        connections.insert(leader, connection);
    }
    let of_partition = |index| {
        let leader = topic
            .partitions
            .get(&PartitionId::new(index as i32))?
            .leader?;
        connections.get(&leader)?.clone()
    };
    Ok((0..target.partitions).map(of_partition).collect())
}

/// Opens a connection and negotiates its API versions.
pub(crate) async fn open_connection(
    address: &str,
    options: &ConnectionOptions,
) -> Result<Connection, ClientError> {
    let connection = Connection::connect_with(address, options.clone()).await?;
    connection.negotiate().await?;
    Ok(connection)
}
