//! Connects to a peer at its last known IP addresses, and looks up the peer's host name again in the background.
//!
//! A slow or failing DNS resolver therefore delays only the first connection to a host name. An outdated address does
//! no harm, because the handshake rejects a wrong node. Out of scope: keeping the addresses across a restart.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use chronik_io::net::{self, TcpStream};
use chronik_io::sync::Mutex;
use chronik_io::{Clock, task};
use chronik_types::{Instant, LinkFailure};
use chronik_variants::BrokenVariant;
use tokio::sync::watch;
use tokio::time::timeout;

const CONNECT_MAX: Duration = Duration::from_secs(2);
/// The minimum interval between two look-ups of a name.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);
/// A host name is removed from the cache after no connection has used it for this long.
const UNUSED_MAX: Duration = Duration::from_secs(24 * 3600);

/// Why there is no connection to a peer.
#[derive(Debug)]
pub(crate) struct ConnectError {
    pub(crate) failure: LinkFailure,
    pub(crate) text: String,
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        let failure = match error.kind() {
            ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::UnexpectedEof => LinkFailure::Refused,
            _ => LinkFailure::Silent,
        };
        Self {
            failure,
            text: error.to_string(),
        }
    }
}

/// Caches the IP addresses of the peers' host names.
pub(crate) struct Resolver {
    clock: Clock,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

#[derive(Default)]
struct Name {
    /// The addresses from the last successful look-up. The address that last accepted a connection comes first.
    addresses: Vec<SocketAddr>,
    looked_up_at: Option<Instant>,
    is_pending: bool,
    /// Set if the last look-up failed or was slow.
    problem: Option<String>,
}

impl Name {
    fn has(&self, addresses: &[SocketAddr]) -> bool {
        self.addresses.len() == addresses.len()
            && addresses
                .iter()
                .all(|address| self.addresses.contains(address))
    }
}

impl Resolver {
    pub(super) fn new(clock: Clock) -> Self {
        Self {
            clock,
            names: Mutex::default(),
        }
    }

    /// What was wrong with the last look-up of `host:port`.
    pub(crate) fn problem(&self, address: &str) -> Option<String> {
        self.names.lock().get(address)?.borrow().problem.clone()
    }

    /// Opens a TCP connection to `host:port`.
    pub(crate) async fn connect(&self, address: &str) -> Result<TcpStream, ConnectError> {
        if let Ok(literal) = address.parse() {
            return Ok(connect_to_any(&[literal]).await?.1);
        }
        if BrokenVariant::AddressesNotRemembered.is_active() {
            self.names.lock().remove(address);
        }
        let name = self.refresh(address);
        let mut changes = name.subscribe();
        let first_lookup = changes.wait_for(|name| !name.addresses.is_empty() || !name.is_pending);
        drop(timeout(CONNECT_MAX, first_lookup).await);
        let known = name.borrow().addresses.clone();
        if known.is_empty() {
            let problem = self.problem(address);
            return Err(ConnectError {
                failure: LinkFailure::Lookup,
                text: format!(
                    "the DNS look-up {}",
                    problem.as_deref().unwrap_or("has no result yet")
                ),
            });
        }
        let moved = async {
            while timeout(
                LOOKUP_INTERVAL * 2,
                changes.wait_for(|name| !name.has(&known)),
            )
            .await
            .is_err()
            {
                self.refresh(address);
            }
            name.borrow().addresses.clone()
        };
        let (connected, socket) = tokio::select! {
            biased;
            connection = connect_to_any(&known) => connection?,
            addresses = moved => connect_to_any(&addresses).await?,
        };
        name.send_modify(|name| name.addresses.sort_by_key(|address| *address != connected));
        Ok(socket)
    }

    /// Starts a look-up, unless one is running or has just run.
    fn refresh(&self, address: &str) -> watch::Sender<Name> {
        let now = self.clock.now();
        let is_within =
            |name: &Name, limit| name.looked_up_at.is_some_and(|at| now.since(at) < limit);
        let mut names = self.names.lock();
        names.retain(|known, name| known == address || is_within(&name.borrow(), UNUSED_MAX));
        let name = names.entry(address.to_owned()).or_default().clone();
        let is_due = name.send_if_modified(|name| {
            let is_due = !name.is_pending && !is_within(name, LOOKUP_INTERVAL);
            if is_due {
                name.is_pending = true;
                name.looked_up_at = Some(now);
            }
            is_due
        });
        if is_due {
            task::spawn(look_up(
                self.clock.clone(),
                address.to_owned(),
                name.clone(),
            ));
        }
        name
    }
}

async fn look_up(clock: Clock, address: String, name: watch::Sender<Name>) {
    let began = clock.now();
    let found = net::resolve(&address).await;
    let took = clock.now().since(began);
    let problem = match &found {
        Ok(_) => (took >= CONNECT_MAX).then(|| format!("took {} s", took.as_secs())),
        Err(error) => Some(format!("failed: {error}")),
    };
    if let Some(problem) = problem.as_ref().filter(|_| name.borrow().problem.is_none()) {
        tracing::warn!(
            event = "peer_lookup_failed",
            address,
            "the DNS look-up of another node {problem}; connections use its last known address, if there is one"
        );
    }
    name.send_modify(|name| {
        name.is_pending = false;
        name.problem = problem;
        if let Ok(addresses) = found
            && !name.has(&addresses)
        {
            name.addresses = addresses;
        }
    });
}

/// Tries the addresses one after another. Each address gets a share of the timeout, so that one unresponsive address
/// cannot use up the whole timeout.
async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<(SocketAddr, TcpStream)> {
    let share = CONNECT_MAX / u32::try_from(addresses.len().clamp(1, 4)).unwrap_or(1);
    let mut first_error = None;
    for address in addresses {
        let timed_out = |_| {
            Err(io::Error::new(
                ErrorKind::TimedOut,
                "the connection attempt timed out",
            ))
        };
        match timeout(share, net::connect_to(*address))
            .await
            .unwrap_or_else(timed_out)
        {
            Ok(socket) => return Ok((*address, socket)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| ErrorKind::AddrNotAvailable.into()))
}
