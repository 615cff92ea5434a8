//! Console sessions that work on every node.
//!
//! Up to three nodes keep a session in memory. These nodes are called the session's holders, and the session token
//! lists their ids. A request is accepted if a majority of the holders still has the session and finds the session's
//! credential valid. A logout removes the session from so many holders that the remaining holders are not a majority. A
//! holder that missed the logout therefore cannot revive the session.
//!
//! Out of scope: any cache or stored state.

pub(crate) mod refresh;
mod token;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::BrokerRegistration;
use chronik_io::task::BoxFuture;
use chronik_security::sessions::{Digest, Grant, Origin, Session, Standing};
use chronik_types::{AnyError, LogIndex, NodeId};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

pub(super) use self::token::Token;
use self::wire::{Request, Response};
use crate::broker::Broker;
use crate::peer::{Channel, PeerApiKey};

const HOLDERS_MAX: usize = 3;
/// How long a login or a logout waits for a holder's response.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request that resumes a session waits for a holder's response. This timeout is longer than
/// [`CHANGE_TIMEOUT`] because the holder may have to wait for metadata.
const RESUME_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for the refresh of a single sign-on session. The time allows for two refresh attempts.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(13);
const REFRESH_POLL: Duration = Duration::from_millis(100);
/// Once this node has had no contact with a controller for this long, it assumes that an unresponsive holder is down.
/// The assumption is needed because, without a controller, the metadata would never show that holder as fenced.
const CONTROLLER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// Why the holders of a session do not accept a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    /// Too many holders have refused or are down.
    Final,
    /// The outcome depends on holders that did not respond and may still be running.
    Unconfirmed,
    /// The outcome depends on holders that are waiting for the identity provider.
    Overdue,
}

/// Begins a session and returns its token. The holders are this node and up to two nodes that come next in the order of
/// node ids. A node that does not confirm the session is not made a holder.
pub(super) async fn begin(node: &Arc<Broker>, mut session: Session) -> Token {
    let own = node.config.node_id;
    let mut others = candidates(node);
    loop {
        let token = Token::generate([own].into_iter().chain(others.iter().copied()).collect());
        if let Some(renewal) = &mut session.renewal {
            renewal.holders = token.holders().to_vec();
        }
        let key = token.key();
        let hold = Request::Hold(Box::new(session.clone()));
        let responses = join_all(others.iter().map(|id| call(node, *id, key, hold.clone()))).await;
        let is_confirmed = |response: &Option<Response>| *response == Some(Response::Yes);
        if responses.iter().all(is_confirmed) {
            node.security
                .sessions
                .insert(key, session, node.env.clock.now());
            return token;
        }
        // Retry with a new token that omits the nodes that did not confirm. Such a node might still store the session
        // late, after the user has logged out.
        let mut responses = responses.iter();
        others.retain(|_| responses.next().is_some_and(is_confirmed));
        join_all(others.iter().map(|id| call(node, *id, key, Request::End))).await;
    }
}

/// Validates a session with its holders, and returns the login that it grants.
pub(super) async fn resume(
    node: &Arc<Broker>,
    token: &Token,
    origin: Origin,
) -> Result<Grant, Refusal> {
    let request = Request::Resume(origin, node.image().applied());
    let deadline = node.env.clock.now() + REFRESH_WAIT_MAX;
    loop {
        match gather(
            node,
            token.key(),
            token.holders(),
            &request,
            majority(token.holders().len()),
        )
        .await
        {
            Ok(Response::Granted(grant)) => return Ok(grant),
            Ok(Response::No | Response::Yes | Response::Overdue) => return Err(Refusal::Final),
            Err(Refusal::Overdue) if node.env.clock.now() < deadline => {
                tokio::time::sleep(REFRESH_POLL).await
            }
            Err(refusal) => return Err(refusal),
        }
    }
}

/// Ends a session. Returns false if so few holders respond that the session may still be valid.
pub(super) async fn end(node: &Arc<Broker>, token: &Token) -> bool {
    let needed = enough_to_end(token.holders().len());
    gather(node, token.key(), token.holders(), &Request::End, needed)
        .await
        .is_ok()
}

/// Serves the request of another node.
pub(super) async fn respond(node: &Arc<Broker>, body: &[u8]) -> Result<Bytes, AnyError> {
    let (key, request) = Request::decode(body)?;
    Ok(serve(node, key, request).await.encode())
}

const fn majority(holders: usize) -> usize {
    holders / 2 + 1
}

/// The number of holders that must remove a session so that the rest are not a majority.
const fn enough_to_end(holders: usize) -> usize {
    holders + 1 - majority(holders)
}

async fn serve(node: &Arc<Broker>, key: Digest, request: Request) -> Response {
    let sessions = &node.security.sessions;
    match request {
        Request::Hold(session) if session.grant.is_trusted(&node.security.tls) => {
            sessions.insert(key, *session, node.env.clock.now());
            Response::Yes
        }
        Request::Hold(_) => Response::No,
        Request::Resume(origin, applied) => match check(node, key, &origin, applied).await {
            Some((grant, Standing::Valid)) => Response::Granted(grant),
            Some((_, Standing::Overdue)) if node.security.oidc.is_some() => Response::Overdue,
            Some((_, Standing::Overdue | Standing::Ended)) | None => Response::No,
        },
        Request::Claim(claim) => {
            if sessions.on_claim(&key, claim, node.env.clock.now()) {
                Response::Yes
            } else {
                Response::No
            }
        }
        Request::Refreshed(result) => {
            sessions.on_refreshed(&key, *result, node.env.clock.now());
            Response::Yes
        }
        Request::End => {
            sessions.remove(&key);
            Response::Yes
        }
    }
}

/// Validates a session on one holder. `applied` is the metadata index of the node that received the user's request. The
/// holder waits until it has applied that index too. If the user has changed the password through that node, a session
/// that began with the old password therefore ends at once.
async fn check(
    node: &Arc<Broker>,
    key: Digest,
    origin: &Origin,
    applied: Option<LogIndex>,
) -> Option<(Grant, Standing)> {
    let sessions = &node.security.sessions;
    let session = sessions.get(&key, node.env.clock.now());
    let session = session.filter(|session| session.origin.admits(origin))?;
    // Also wait for the metadata that was current at the login, because the user may not exist in older metadata.
    let mut images = node.image.clone();
    let needed = applied.max(session.applied);
    let is_current = async {
        images
            .wait_for(|image| image.applied() >= needed)
            .await
            .is_ok()
    };
    // Wait longer than the caller does. When this wait times out, the response is a refusal. The caller must time out
    // first, so that it treats this holder as unresponsive rather than as refusing.
    if timeout(2 * RESUME_TIMEOUT, is_current).await != Ok(true) {
        return None;
    }
    let wall = node.env.clock.wall();
    if session.expiry.is_some_and(|expiry| expiry <= wall)
        || session.source.is_revoked(node.image().credentials(), wall)
        || !session.grant.is_trusted(&node.security.tls)
    {
        sessions.remove(&key);
        return None;
    }
    sessions.on_request(&key, node.config.node_id, node.env.clock.now())
}

/// Sends a request to all holders, and returns one of their responses as soon as `needed` of them agree.
async fn gather(
    node: &Arc<Broker>,
    key: Digest,
    holders: &[NodeId],
    request: &Request,
    mut needed: usize,
) -> Result<Response, Refusal> {
    let mut pending = FuturesUnordered::new();
    for &holder in holders {
        let response = call(node, holder, key, request.clone());
        pending.push(async move { (holder, response.await) });
    }
    let mut silent = 0;
    let mut overdue = 0;
    while pending.len() + silent + overdue >= needed {
        if overdue >= majority(holders.len()) || (overdue >= needed && pending.is_empty()) {
            return Err(Refusal::Overdue);
        }
        match pending.next().await.ok_or(Refusal::Unconfirmed)? {
            (holder, None) => silent += usize::from(may_be_running(node, holder)),
            (_, Some(Response::No)) => {}
            (_, Some(Response::Overdue)) => overdue += 1,
            (_, Some(response)) if needed == 1 => return Ok(response),
            (_, Some(_)) => needed -= 1,
        }
    }
    Err(Refusal::Final)
}

/// Whether a holder that did not respond may still be running. Returns false once the Raft quorum is lost, so that the
/// session counts as ended and the user can log in again on the remaining nodes.
fn may_be_running(node: &Broker, holder: NodeId) -> bool {
    let contact_ago = node.image_age().contact_ago;
    contact_ago.is_some_and(|ago| ago < CONTROLLER_SILENCE_MAX)
        && node
            .image()
            .broker(holder)
            .is_some_and(BrokerRegistration::is_active)
}

/// Sends a request to a holder, and returns `None` if the holder does not respond in time. A request to another node is
/// sent before the future is polled, so the request arrives even if the caller drops the future.
fn call(
    node: &Arc<Broker>,
    to: NodeId,
    key: Digest,
    request: Request,
) -> BoxFuture<'static, Option<Response>> {
    let limit = match request {
        Request::Resume(..) => RESUME_TIMEOUT,
        Request::Hold(_) | Request::End | Request::Claim(_) | Request::Refreshed(_) => {
            CHANGE_TIMEOUT
        }
    };
    if to == node.config.node_id {
        let node = Arc::clone(node);
        return Box::pin(async move { timeout(limit, serve(&node, key, request)).await.ok() });
    }
    let address = node.peers.address(to);
    let channel = Channel::Console;
    let api = PeerApiKey::Session;
    let body = request.encode(&key);
    let sent = address.map(|address| node.peers.call(to, &address, channel, api, body));
    Box::pin(async move { Response::decode(&timeout(limit, sent?).await.ok()?.ok()?).ok() })
}

/// The candidates for the other holders of a new session. They are the active nodes that come after this node in the
/// order of node ids. With this choice, each node holds the sessions of only a few other nodes.
fn candidates(node: &Broker) -> Vec<NodeId> {
    let image = node.image();
    let own = node.config.node_id;
    let others = image.brokers().filter(|broker| broker.node != own);
    let others = others.filter(|broker| broker.is_active());
    let mut others: Vec<_> = others.map(|broker| broker.node).collect();
    others.sort_unstable_by_key(|other| (*other < own, *other));
    others.truncate(HOLDERS_MAX - 1);
    others
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holders_that_miss_a_logout_are_no_majority() {
        let counts = [1, 2, 3].map(|holders| (majority(holders), enough_to_end(holders)));
        assert_eq!(counts, [(1, 1), (2, 1), (2, 2)]);
    }
}
