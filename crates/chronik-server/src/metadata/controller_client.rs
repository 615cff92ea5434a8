//! The only way to change metadata: `submit(request).await`, on any node.
//!
//! The response arrives once the controller has applied the change's log entry. It includes the entry's index, so that
//! the caller can wait until this node's metadata image has the change. A node that is not the controller forwards the
//! request. A request is retried only if it was certainly not applied.
//!
//! ```text
//! response of another node: 0, index u64, response | 1, leader (option i32) | 2 too large | 3 stopping
//! ```

use std::sync::Arc;

use bytes::Bytes;
use chronik_controller::{ControllerRequest, ControllerResponse, Requester, TypedRequest};
use chronik_raft::RaftNode;
use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{LogIndex, NodeId};

use crate::metadata::controller_error::ControllerError;
use crate::metadata::controller_runtime::{ControllerQueue, submit};
use crate::peer::{Channel, PeerApiKey, Peers};

/// The most times that a request is redirected to a new controller.
const HOPS_MAX: usize = 3;

/// The response that tells a broker that a newer process has registered with its node id. It answers a heartbeat or a
/// request to rejoin. Other heartbeats get an empty response.
pub(crate) const REPLACED: Bytes = Bytes::from_static(&[1]);

type Answer = Result<(LogIndex, ControllerResponse), ControllerError>;

/// Submits requests to the active controller. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ControllerClient {
    here: ControllerQueue,
    raft: RaftNode,
    peers: Arc<Peers>,
}

impl ControllerClient {
    pub(crate) const fn new(here: ControllerQueue, raft: RaftNode, peers: Arc<Peers>) -> Self {
        Self { here, raft, peers }
    }

    /// Submits a change, and returns the controller's response with the index of the change's log entry. The call waits
    /// for as long as there is no controller, so callers need a timeout.
    pub(crate) async fn submit<R: TypedRequest>(
        &self,
        request: R,
    ) -> Result<(LogIndex, R::Response), ControllerError> {
        let (index, response) = self.submit_for(None, request.into_request()).await?;
        Ok((index, R::response(response)))
    }

    /// Like [`Self::submit`], but fails unless this node is the controller.
    pub(crate) async fn submit_here<R: TypedRequest>(
        &self,
        request: R,
    ) -> Result<(LogIndex, R::Response), ControllerError> {
        let (index, response) = submit(&self.here, request.into_request(), None).await?;
        Ok((index, R::response(response)))
    }

    /// Like [`Self::submit`], on a client's behalf.
    pub(crate) async fn submit_for(
        &self,
        requester: Option<Requester>,
        request: ControllerRequest,
    ) -> Answer {
        let mut response = submit(&self.here, request.clone(), requester.clone()).await;
        for _ in 0..HOPS_MAX {
            let Err(ControllerError::NotController {
                leader: Some(leader),
            }) = response
            else {
                break;
            };
            response = match self.address_of(leader) {
                Some(address) => {
                    let body = request.encode_for(requester.as_ref());
                    self.forward(leader, &address, body.into()).await
                }
                None => submit(&self.here, request.clone(), requester.clone()).await,
            };
        }
        response
    }

    /// The last known leader of the metadata log.
    pub(crate) fn current_leader(&self) -> Option<NodeId> {
        let leader = self.raft.leadership().borrow().leader;
        leader.map(|member| member.node_id)
    }

    /// Waits until the metadata log has a leader, and returns it.
    pub(crate) async fn leader(&self) -> NodeId {
        let mut leadership = self.raft.leadership();
        let led = leadership.wait_for(|now| now.leader.is_some()).await;
        match led.ok().and_then(|now| now.leader) {
            Some(leader) => leader.node_id,
            // Raft has stopped, so the node is shutting down.
            None => std::future::pending().await,
        }
    }

    /// The address of another member's internal listener.
    fn address_of(&self, node: NodeId) -> Option<String> {
        if node == self.raft.member().node_id {
            return None;
        }
        if let Some(registered) = self.peers.address(node) {
            return Some(registered);
        }
        let members = self.raft.metrics().members;
        let member = members.into_iter().find(|m| m.member.node_id == node)?;
        Some(member.address.0)
    }

    async fn forward(&self, leader: NodeId, address: &str, body: Bytes) -> Answer {
        let unknown = ControllerError::NotController { leader: None };
        let call = self
            .peers
            .call(leader, address, Channel::Control, PeerApiKey::Submit, body);
        let mut leadership = self.raft.leadership();
        let replaced = leadership.wait_for(|now| now.leader.is_some_and(|m| m.node_id != leader));
        let responded = tokio::select! {
            responded = call => responded,
            // Stop waiting once another controller is elected, because the old one never responds if its machine is
            // down. The outcome of the request is then unknown.
            _ = replaced => return Err(unknown),
        };
        match responded {
            Ok(answer) => decode(&answer).unwrap_or_else(|error| {
                tracing::error!(
                    event = "controller_answer_unreadable",
                    node = %leader,
                    %error,
                    "cannot decode the controller's response"
                );
                Err(unknown)
            }),
            Err(error) => {
                tracing::debug!(
                    event = "controller_unreachable",
                    node = %leader,
                    %error,
                    "the controller is unreachable"
                );
                Err(unknown)
            }
        }
    }
}

/// Handles a request that another node forwarded. It is not forwarded again.
pub(crate) async fn answer(queue: &ControllerQueue, body: &[u8]) -> Result<Bytes, DecodeError> {
    let (request, requester) = ControllerRequest::decode_with_requester(body)?;
    Ok(encode(&submit(queue, request, requester).await))
}

fn encode(answer: &Answer) -> Bytes {
    let mut w = Writer::default();
    match answer {
        Ok((index, response)) => {
            w.u8(0);
            w.u64(index.get());
            w.bytes.extend(response.encode());
        }
        Err(ControllerError::NotController { leader }) => {
            w.u8(1);
            w.option(*leader, Writer::node);
        }
        Err(ControllerError::TooLarge) => w.u8(2),
        Err(ControllerError::Stopping) => w.u8(3),
    }
    w.bytes.into()
}

fn decode(body: &[u8]) -> Result<Answer, DecodeError> {
    let mut r = Reader::new(body);
    Ok(match r.u8()? {
        0 => {
            let index = LogIndex::new(r.u64()?);
            Ok((index, ControllerResponse::decode(r.rest())?))
        }
        1 => Err(ControllerError::NotController {
            leader: r.option(Reader::node)?,
        }),
        2 => Err(ControllerError::TooLarge),
        3 => Err(ControllerError::Stopping),
        _ => {
            return Err(DecodeError::Invalid {
                what: "controller response",
            });
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_round_trip() {
        let responses: [Answer; 5] = [
            Ok((LogIndex::new(7), ControllerResponse::CreateCluster(Ok(())))),
            Err(ControllerError::NotController { leader: None }),
            Err(ControllerError::NotController {
                leader: Some(NodeId::new(3)),
            }),
            Err(ControllerError::TooLarge),
            Err(ControllerError::Stopping),
        ];
        for answer in responses {
            assert_eq!(decode(&encode(&answer)).unwrap(), answer);
        }
        assert!(decode(&[9]).is_err());
    }
}
