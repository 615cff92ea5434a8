//! Requests that the console makes on behalf of its user, and requests that the table writer makes under its own
//! principal. The requests are served on this node or forwarded through the internal listener.
//!
//! ```text
//! request:  version u8, principal with groups, address string, kind u8, then for kind 0 a Kafka request,
//!           for kind 6 a group id as a string, for kind 8 a client instance id of 16 bytes, and for
//!           kind 9 an optional topic name
//! response: a Kafka response, or the JSON of a report
//! ```
//! Kafka messages have no size prefix. The serving node admits each Kafka request as it would on a client listener,
//! with the user's principal and address. The ACLs, quotas and audit log of the serving node therefore apply.

mod reports;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::Mutex;
use chronik_io::task;
use chronik_protocol::ApiKey;
use chronik_security::audit::Caller;
use chronik_security::quota::Mute;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{AnyError, NodeId, Principal, SecurityProtocol, Uuid};
use tokio::sync::oneshot;

use crate::api::{self, Answer, ConnectionInfo};
use crate::broker::CONSOLE_LISTENER;
use crate::net::Frame;
use crate::peer::{Channel, PeerApiKey};
use crate::services::Services;

const VERSION: u8 = 0;
/// The size prefix of a Kafka frame.
const SIZE_BYTES: usize = 4;
/// The longest that a quota delays the response to a Produce request. A caller that timed out would report stored
/// records as failed. The response has the whole throttle time, for the caller to apply to its next request.
const PRODUCE_DELAY_MAX: Duration = Duration::from_secs(5);

/// A request from the console to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConsoleRequest {
    /// A Kafka request.
    Kafka(Bytes),
    /// Counters of bytes, records and produce latency.
    Traffic,
    /// The connected clients.
    Clients,
    /// The latest denials.
    Denials,
    /// The out-of-sync followers of the partitions that the node leads.
    Followers,
    /// The traffic in each interval of the last hour.
    TrafficHistory,
    /// A group's lag and offsets in the last hour.
    GroupHistory(String),
    /// The client instances that have a metrics subscription.
    ClientInstances,
    /// The latest metrics of one client instance.
    ClientMetrics(Uuid),
    /// The traffic counters of one topic, or of every topic.
    TopicTraffic(Option<String>),
}

/// A request, and the user on whose behalf it is made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Forwarded {
    pub(super) principal: Principal,
    pub(super) peer: SocketAddr,
    pub(super) request: ConsoleRequest,
}

impl Forwarded {
    /// Sends the request to node `to`, which may be this node. The error explains why there is no response.
    pub(super) async fn send(self, node: &Arc<Services>, to: NodeId) -> Result<Bytes, AnyError> {
        if to == node.config.node_id {
            return self.serve(node).await;
        }
        let image = node.image();
        let broker = image.broker(to).ok_or("the node is not registered")?;
        if broker.fenced {
            return Err("the node is fenced".into());
        }
        let address = node.peers.address(to);
        let address = address.ok_or("the node has no internal listener")?;
        let channel = Channel::Console;
        let key = PeerApiKey::Console;
        let response = node.peers.call(to, &address, channel, key, self.encode());
        tokio::select! {
            biased;
            response = response => Ok(response?),
            () = node.hang_up_once_fenced(to, channel) => Err("the node is fenced".into()),
        }
    }

    async fn serve(self, node: &Arc<Services>) -> Result<Bytes, AnyError> {
        let caller = self.caller();
        let report = match &self.request {
            ConsoleRequest::Kafka(bytes) => {
                return self
                    .clone()
                    .serve_kafka(Arc::clone(node), bytes.clone())
                    .await;
            }
            _ if !node.wait_for_acls(&self.principal).await => {
                return Err("the node has not loaded the ACLs yet".into());
            }
            ConsoleRequest::Traffic => {
                reports::with_cluster_describe(node, caller, reports::traffic)
            }
            ConsoleRequest::Clients => {
                reports::with_cluster_describe(node, caller, reports::clients)
            }
            ConsoleRequest::Denials => reports::denials(node, caller),
            ConsoleRequest::Followers => reports::followers(node, caller),
            ConsoleRequest::TrafficHistory => {
                reports::with_cluster_describe(node, caller, reports::traffic_history)
            }
            ConsoleRequest::GroupHistory(group) => reports::group_history(node, caller, group),
            ConsoleRequest::ClientInstances => {
                reports::with_cluster_describe(node, caller, reports::client_instances)
            }
            ConsoleRequest::ClientMetrics(id) => {
                reports::with_cluster_describe(node, caller, |node| {
                    reports::client_metrics(node, *id)
                })
            }
            ConsoleRequest::TopicTraffic(topic) => {
                reports::topic_traffic(node, caller, topic.as_deref())
            }
        };
        Ok(report.to_string().into())
    }

    const fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.principal,
            peer: self.peer,
            listener: CONSOLE_LISTENER,
        }
    }

    /// Serves a Kafka request in its own task, which ends when this future is dropped. The separate task keeps the
    /// request running even if the caller stops polling. A suspended request could otherwise hold a permit that other
    /// clients are waiting for.
    async fn serve_kafka(self, node: Arc<Services>, request: Bytes) -> Result<Bytes, AnyError> {
        let (_waiting, given_up) = oneshot::channel::<()>();
        task::detached(async move {
            let admitted = Box::pin(admit(&node, self.caller(), request));
            tokio::select! {
                biased;
                response = node.budgets.threads.run(admitted) => response,
                _ = given_up => Err("the caller has given up".into()),
            }
        })
        .await
    }

    fn encode(&self) -> Bytes {
        let mut w = Writer::default();
        w.u8(VERSION);
        self.principal.write_with_groups(&mut w);
        w.str(&self.peer.to_string());
        match &self.request {
            ConsoleRequest::Kafka(bytes) => {
                w.u8(0);
                w.bytes.extend_from_slice(bytes);
            }
            ConsoleRequest::Traffic => w.u8(1),
            ConsoleRequest::Clients => w.u8(2),
            ConsoleRequest::Denials => w.u8(3),
            ConsoleRequest::Followers => w.u8(4),
            ConsoleRequest::TrafficHistory => w.u8(5),
            ConsoleRequest::GroupHistory(group) => {
                w.u8(6);
                w.str(group);
            }
            ConsoleRequest::ClientInstances => w.u8(7),
            ConsoleRequest::ClientMetrics(id) => {
                w.u8(8);
                w.uuid(*id);
            }
            ConsoleRequest::TopicTraffic(topic) => {
                w.u8(9);
                w.option(topic.as_deref(), Writer::str);
            }
        }
        w.bytes.into()
    }

    fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let what = "a console request";
        let mut r = Reader::new(bytes);
        let version = r.u8()?;
        if version != VERSION {
            return Err(DecodeError::UnsupportedVersion {
                what,
                version,
                newest: VERSION,
            });
        }
        let principal = Principal::read_with_groups(&mut r)?;
        let peer = r.str()?.parse().ok().ok_or(DecodeError::Invalid { what })?;
        let request = match r.u8()? {
            0 => ConsoleRequest::Kafka(bytes.slice_ref(r.rest())),
            1 => ConsoleRequest::Traffic,
            2 => ConsoleRequest::Clients,
            3 => ConsoleRequest::Denials,
            4 => ConsoleRequest::Followers,
            5 => ConsoleRequest::TrafficHistory,
            6 => ConsoleRequest::GroupHistory(r.str()?),
            7 => ConsoleRequest::ClientInstances,
            8 => ConsoleRequest::ClientMetrics(r.uuid()?),
            9 => ConsoleRequest::TopicTraffic(r.option(Reader::str)?),
            _ => return Err(DecodeError::Invalid { what }),
        };
        Ok(Self {
            principal,
            peer,
            request,
        })
    }
}

/// Serves the request of another node's console.
pub(super) async fn respond(node: &Arc<Services>, body: &Bytes) -> Result<Bytes, AnyError> {
    let forwarded = Forwarded::decode(body)?;
    // Enforce this node's login requirement, because the forwarding node may be configured not to require a login.
    if node.config.sasl.is_http_login_required && forwarded.principal == Principal::anonymous() {
        return Err("the node requires a login".into());
    }
    if forwarded.principal.is_oidc() && node.config.authorizer.is_none() {
        return Err("the node has no authorizer, which single sign-on requires".into());
    }
    forwarded.serve(node).await
}

/// Runs a Kafka request as if it were the only request of a new connection.
async fn admit(node: &Arc<Services>, caller: Caller<'_>, bytes: Bytes) -> Result<Bytes, AnyError> {
    let frame = Frame::charged(bytes, &node.budgets.requests, node.config.request_bytes_max);
    let frame = frame.await.map_err(|end| end.to_string())?;
    let is_produce = frame.api_key == ApiKey::Produce as i16;
    let connection = Arc::new(ConnectionInfo {
        allowed_topics: Mutex::default(),
        steering: Default::default(),
        last_fetch: Default::default(),
        listener: caller.listener.into(),
        protocol: SecurityProtocol::Plaintext,
        peer: caller.peer,
        connected_after: node.image().applied(),
        mute: Mute::default(),
        software: OnceLock::new(),
        principal: Mutex::new(caller.principal.clone()),
        has_token_login: Mutex::new(false),
        activity: None,
        share: OnceLock::new(),
    });
    let admitted = api::admit(Arc::clone(node), Arc::clone(&connection), frame).await;
    let answer = admitted.map_err(|refused| refused.to_string())?.await;
    let Answer::Reply { reply, held } = answer.map_err(|refused| refused.to_string())? else {
        return Err("the request has no response".into());
    };
    let response = reply.into_bytes().await?;
    drop(held);
    // Apply a quota by delaying this response. On a real connection, the node would mute the connection instead, to
    // delay the next request. Here there is no next request.
    if let Some(until) = connection.mute.until() {
        let latest = is_produce.then(|| node.env.clock.now() + PRODUCE_DELAY_MAX);
        let until = latest.map_or(until, |latest| latest.min(until));
        node.env.clock.sleep_until(until).await;
    }
    Ok(response.slice(SIZE_BYTES..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_request_of_version_0_is_read() {
        let stored = Bytes::from_static(b"\0\0\0\0\x06User:a\0\0\0\x0910.0.0.1:7\0rest");
        assert!(
            Forwarded::decode(&stored).is_err(),
            "the address is truncated"
        );
        let stored = Bytes::from_static(b"\0\0\0\0\x06User:a\0\0\0\x0a10.0.0.1:7\0rest");
        let mut request = Forwarded {
            principal: Principal::user("a"),
            peer: SocketAddr::from(([10, 0, 0, 1], 7)),
            request: ConsoleRequest::Kafka(Bytes::from_static(b"rest")),
        };
        assert_eq!(Forwarded::decode(&stored).unwrap(), request);
        assert_eq!(request.encode(), stored);
        let stored = Bytes::from_static(b"\0\0\0\0\x06User:a\0\0\0\x0a10.0.0.1:7\x06\0\0\0\x01g");
        request.request = ConsoleRequest::GroupHistory("g".to_owned());
        assert_eq!(Forwarded::decode(&stored).unwrap(), request);
        assert_eq!(request.encode(), stored);
        use ConsoleRequest::{Clients, Denials, Followers, Traffic, TrafficHistory};
        for (kind, report) in (1..).zip([Traffic, Clients, Denials, Followers, TrafficHistory]) {
            request.request = report;
            assert_eq!(request.encode().last(), Some(&kind));
            assert_eq!(Forwarded::decode(&request.encode()).unwrap(), request);
        }
    }

    #[test]
    fn stored_requests_for_client_metrics_and_topic_traffic_are_read() {
        let head = b"\0\0\0\0\x06User:a\0\0\0\x0a10.0.0.1:7";
        let id = Uuid::from_bytes(*b"0123456789abcdef");
        for (tail, request) in [
            (&b"\x07"[..], ConsoleRequest::ClientInstances),
            (b"\x080123456789abcdef", ConsoleRequest::ClientMetrics(id)),
            (b"\x09\0", ConsoleRequest::TopicTraffic(None)),
            (
                b"\x09\x01\0\0\0\x01t",
                ConsoleRequest::TopicTraffic(Some("t".to_owned())),
            ),
        ] {
            let stored = Bytes::from([head, tail].concat());
            let decoded = Forwarded::decode(&stored).unwrap();
            assert_eq!(decoded.request, request);
            assert_eq!(decoded.encode(), stored);
        }
    }
}
