//! Console sessions that work on every node.
//!
//! A session is held by the node of its login, its home, and by up to two witnesses; its token names
//! them. Any node asks the home, which checks the credential and that a majority of the holders still
//! has the session. A logout removes it from the home, or from so many witnesses that no majority is
//! left. So a home that was cut off during a logout accepts the session neither then nor later.
//! Only nodes that have registered with support for level 6 of `chronik.version` are sent requests.
//! Absent: any cache or stored state.

mod token;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_controller::BrokerRegistration;
use chronik_io::task::BoxFuture;
use chronik_types::{ChronikVersion, LogIndex, NodeId};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

pub(super) use self::token::Token;
use self::wire::{Request, Response};
use crate::broker::Broker;
use crate::broker::node_reports::level_max;
use crate::peer::{Channel, PeerApiKey};
use crate::security::sessions::{Digest, Grant, Origin, Session};

const WITNESSES_MAX: usize = 2;
/// How long a node waits for a holder, and the home for metadata.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(2);
/// The home may have to wait for its metadata and for a witness.
const HOME_TIMEOUT: Duration = Duration::from_secs(5);

/// Begins a session on this node. A node that does not respond does not become a witness.
pub(super) async fn begin(node: &Arc<Broker>, mut session: Session) -> Token {
    let home = node.config.node_id;
    let mut token = Token::generate(home);
    let (key, principal) = (token.key(), session.grant.principal.clone());
    let request = Request::Witness(home, principal.clone());
    let candidates = candidates(node);
    let calls = (candidates.iter()).map(|other| call(node, *other, key, request.clone()));
    let responses = futures_util::future::join_all(calls).await;
    let confirmed = candidates.into_iter().zip(responses);
    let confirmed = confirmed.filter(|(_, response)| *response == Some(Response::Yes));
    session.witnesses = confirmed.map(|(witness, _)| witness).collect();
    token.witnesses.clone_from(&session.witnesses);
    let now = node.env.clock.now();
    (node.security.sessions.own).insert(key, (home, principal), session, now);
    token
}

/// The login of a session. `None` if it has ended, or if its holders cannot confirm it.
pub(super) async fn resume(node: &Arc<Broker>, token: &Token, origin: Origin) -> Option<Grant> {
    let request = Request::Resume(origin, node.image().applied());
    match call(node, token.home, token.key(), request).await? {
        Response::Granted(grant) => Some(grant),
        Response::No | Response::Yes => None,
    }
}

/// Ends a session. Returns false if too few of its holders respond for that to be certain.
pub(super) async fn end(node: &Arc<Broker>, token: &Token) -> bool {
    let needed = witnesses_to_end(token.witnesses.len());
    let witnesses = token.witnesses.iter().map(|witness| (*witness, 1));
    let holders = witnesses.chain([(token.home, needed)]).collect();
    confirm(node, holders, token.key(), &Request::End, needed).await
}

/// Serves the request of another node.
pub(super) async fn respond(node: &Arc<Broker>, body: &[u8]) -> Result<Bytes, String> {
    let (key, request) = Request::decode(body).map_err(|error| error.to_string())?;
    Ok(serve(node, key, request).await.encode())
}

/// With the home, this many witnesses are a majority of the holders.
const fn witnesses_to_resume(witnesses: usize) -> usize {
    witnesses.div_ceil(2)
}

/// Without this many witnesses, the home has no majority.
const fn witnesses_to_end(witnesses: usize) -> usize {
    witnesses - witnesses_to_resume(witnesses) + 1
}

async fn serve(node: &Arc<Broker>, key: Digest, request: Request) -> Response {
    let (sessions, now) = (&node.security.sessions, node.env.clock.now());
    match request {
        Request::Witness(home, principal) => {
            sessions.witnessed.insert(key, (home, principal), (), now);
            Response::Yes
        }
        Request::Confirm => {
            (sessions.witnessed.get(&key, now)).map_or(Response::No, |()| Response::Yes)
        }
        Request::Resume(origin, applied) => {
            let grant = check(node, key, &origin, applied).await;
            grant.map_or(Response::No, Response::Granted)
        }
        Request::End => {
            sessions.own.remove(&key);
            sessions.witnessed.remove(&key);
            Response::Yes
        }
    }
}

/// The home's decision. `applied` is the metadata of the node that the user has reached: a password that
/// was changed through that node must not work a moment later.
async fn check(
    node: &Arc<Broker>,
    key: Digest,
    origin: &Origin,
    applied: Option<LogIndex>,
) -> Option<Grant> {
    let own = &node.security.sessions.own;
    let session = own.get(&key, node.env.clock.now());
    let session = session.filter(|session| session.origin.admits(origin))?;
    let mut images = node.image.clone();
    let is_current = async {
        images
            .wait_for(|image| image.applied() >= applied)
            .await
            .is_ok()
    };
    if timeout(HOLDER_TIMEOUT, is_current).await != Ok(true) {
        return None;
    }
    let wall = node.env.clock.wall();
    if session.expiry.is_some_and(|expiry| expiry <= wall)
        || session.source.is_revoked(node.image().credentials(), wall)
        || !session.grant.is_trusted(&node.security.tls)
    {
        own.remove(&key);
        return None;
    }
    let needed = witnesses_to_resume(session.witnesses.len());
    let witnesses = session.witnesses.iter().map(|id| (*id, 1)).collect();
    let is_confirmed = confirm(node, witnesses, key, &Request::Confirm, needed).await;
    is_confirmed.then_some(session.grant)
}

/// Sends a request to all holders, and returns once the weights of those that agree reach `needed`.
async fn confirm(
    node: &Arc<Broker>,
    holders: Vec<(NodeId, usize)>,
    key: Digest,
    request: &Request,
    needed: usize,
) -> bool {
    let mut responses = FuturesUnordered::new();
    for (holder, weight) in holders {
        let response = call(node, holder, key, request.clone());
        responses.push(async move { (response.await == Some(Response::Yes)).then_some(weight) });
    }
    let mut sum = 0;
    while sum < needed {
        match responses.next().await {
            Some(weight) => sum += weight.unwrap_or(0),
            None => return false,
        }
    }
    true
}

/// `None` if the node does not respond in time. A request to another node is sent before the future is
/// polled, so it also arrives if the caller has enough responses without it.
fn call(
    node: &Arc<Broker>,
    to: NodeId,
    key: Digest,
    request: Request,
) -> BoxFuture<'static, Option<Response>> {
    if to == node.config.node_id {
        let node = Arc::clone(node);
        return Box::pin(async move { Some(serve(&node, key, request).await) });
    }
    let limit = match request {
        Request::Resume(..) => HOME_TIMEOUT,
        Request::Witness(..) | Request::Confirm | Request::End => HOLDER_TIMEOUT,
    };
    let is_supported = node.image().broker(to).is_some_and(has_sessions);
    let address = node.peers.address(to).filter(|_| is_supported);
    let (channel, api, body) = (Channel::Console, PeerApiKey::Session, request.encode(&key));
    let sent = address.map(|address| node.peers.call(to, &address, channel, api, body));
    Box::pin(async move { Response::decode(&timeout(limit, sent?).await.ok()?.ok()?).ok() })
}

/// The active nodes that follow this one by id, so that each node is the witness of few others.
fn candidates(node: &Broker) -> Vec<NodeId> {
    let (image, home) = (node.image(), node.config.node_id);
    let others = image.brokers().filter(|broker| broker.node != home);
    let others = others.filter(|broker| broker.is_active() && has_sessions(broker));
    let mut others: Vec<_> = others.map(|broker| broker.node).collect();
    others.sort_unstable_by_key(|other| (*other < home, *other));
    others.truncate(WITNESSES_MAX);
    others
}

fn has_sessions(broker: &BrokerRegistration) -> bool {
    level_max(broker) >= ChronikVersion::Maintenance as i16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logout_without_the_home_leaves_too_few_witnesses_to_resume() {
        let counts = [0, 1, 2].map(|count| (witnesses_to_resume(count), witnesses_to_end(count)));
        // Without a witness, only the home can end the session.
        assert_eq!(counts, [(0, 1), (1, 1), (1, 2)]);
    }
}
