//! What produce requests over HTTP need from the node, besides the requests of a Kafka client.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use chronik_client::{Transport, node_transport};
use chronik_controller::acl::{AclOperation, Resource};
use chronik_http::body::{BodyError, ChargedBody};
use chronik_io::task::BoxFuture;
use chronik_security::audit::Caller;
use chronik_types::{ErrorCode, PartitionId, Principal, TopicId};

use super::super::{body, login};
use super::{ConsoleUser, Gateway};
use crate::listener::internal_client::InternalClient;
use crate::tables::NodeAccess;

impl Gateway {
    /// Whether the node accepts a password or a token on the connection of this request.
    #[must_use]
    pub fn accepts_secrets(&self, request: &Parts) -> bool {
        self.started(request)
            .is_ok_and(|(node, client)| client.may_send_secret(node))
    }
}

impl ConsoleUser {
    /// Receives a request body within the memory budget.
    #[must_use]
    pub fn receive<'a>(
        &'a self,
        body: &'a mut Body,
    ) -> BoxFuture<'a, Result<ChargedBody, BodyError>> {
        let node = &self.node;
        Box::pin(body::receive(
            body,
            &node.budgets.http_bodies,
            &node.env.clock,
        ))
    }

    /// Checks that the user may write to a topic; a denial goes to the audit log. Returns the topic's id and partition
    /// count, or `None` if it does not exist.
    #[must_use]
    pub fn authorize_write<'a>(
        &'a self,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Option<(TopicId, usize)>, ErrorCode>> {
        Box::pin(async move {
            if !self.node.wait_for_acls(self.principal()).await {
                return Err(ErrorCode::BrokerNotAvailable);
            }
            let caller = Caller {
                listener: login::LISTENER,
                ..self.caller()
            };
            let resource = Resource::topic(topic);
            self.node
                .authorize(caller, "Produce", AclOperation::Write, resource)?;
            let image = self.node.image();
            let topic = image.live_topic(topic);
            Ok(topic.map(|topic| (topic.id, topic.partition_count())))
        })
    }

    /// Whether a partition has a leader.
    #[must_use]
    pub fn has_leader(&self, topic: &str, partition: PartitionId) -> bool {
        let image = self.node.image();
        let state = image
            .topic(topic)
            .and_then(|topic| topic.partition(partition));
        state.is_some_and(|state| state.leader.is_some())
    }

    /// A transport that may read every topic. It serves to find out how a topic's keys are placed, which a user who may
    /// only write cannot see. It uses the table writer's principal, which nodes of every release know.
    #[must_use]
    pub fn topic_reader(&self) -> Arc<dyn Transport> {
        let reader = InternalClient::new(&self.node, Principal::table_writer());
        node_transport(move |to, request| reader.send(to, request))
    }
}
