//! What a console may use of its node: the HTTP login, and requests to any node as the logged-in user.
//!
//! A [`ConsoleUser`] comes only from a login, and every request carries its principal and address.
//! Absent: the console itself, which the binary supplies; the simulation runs without it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use bytes::Bytes;
use chronik_io::task::BoxFuture;
use chronik_settings::HTTP_LISTENER;
use chronik_tls::Credentials;
use chronik_types::{CollectBTree, NodeId, Principal};

use super::Pages;
use super::login::{Client, log_in};
use crate::broker::Broker;
use crate::listener::forwarded::{ConsoleRequest, Forwarded};
use crate::security::sasl::failure::Failure;
use crate::security::sasl::{CredentialSource, Identity};

/// Builds the routes that serve every path that the node has no route for.
pub type Console = Box<dyn FnOnce(Gateway) -> Router + Send>;

/// A console's way into its node.
#[derive(Clone)]
pub struct Gateway(pub(super) Pages);

/// Why a request has no user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoginError {
    /// The request has no credentials.
    Required,
    /// The credentials are wrong.
    Rejected,
    /// The node cannot check them now, for this reason.
    Unavailable(String),
}

/// The user behind an HTTP request.
#[derive(Clone)]
pub struct ConsoleUser {
    node: Arc<Broker>,
    identity: Identity,
    peer: SocketAddr,
    is_authenticated: bool,
    /// The stores of the HTTP listener at the login, if the client presented a certificate.
    stores: Option<Arc<Credentials>>,
}

impl Gateway {
    /// The address of a request's client.
    #[must_use]
    pub fn client_address(request: &Parts) -> Option<SocketAddr> {
        request.extensions.get::<Client>().map(|client| client.peer)
    }

    /// Identifies a client as the node's own routes do: by its `Authorization` header, by its
    /// certificate, or as anonymous if no listener authenticates.
    #[must_use]
    pub fn log_in<'a>(
        &'a self,
        request: &'a Parts,
    ) -> BoxFuture<'a, Result<ConsoleUser, LoginError>> {
        Box::pin(self.identify(request))
    }

    async fn identify(&self, request: &Parts) -> Result<ConsoleUser, LoginError> {
        let client = request.extensions.get::<Client>();
        let Some((node, client)) = self.0.node.get().zip(client) else {
            let stage = self.0.health.stage();
            return Err(LoginError::Unavailable(format!("it is starting ({stage})")));
        };
        let is_required = node.config.sasl.is_http_login_required;
        let external = |principal| Identity {
            principal,
            source: CredentialSource::External,
            expiry: None,
        };
        let header = request.headers.get(AUTHORIZATION).filter(|_| is_required);
        let identity = match (header, client.certificate_login(node)) {
            (Some(header), _) => match Box::pin(log_in(node, client, header)).await {
                Ok(identity) => identity,
                Err(failure @ Failure::Unavailable(_)) => {
                    return Err(LoginError::Unavailable(failure.to_string()));
                }
                Err(_) => return Err(LoginError::Rejected),
            },
            (None, Some(principal)) => external(principal),
            (None, None) if is_required => return Err(LoginError::Required),
            (None, None) => external(Principal::anonymous()),
        };
        Ok(ConsoleUser {
            node: Arc::clone(node),
            identity,
            peer: client.peer,
            is_authenticated: is_required || client.certified.is_some(),
            stores: client.certified.as_ref().and_then(|_| http_stores(node)),
        })
    }
}

impl ConsoleUser {
    /// The principal that ACLs apply to.
    #[must_use]
    pub const fn principal(&self) -> &Principal {
        &self.identity.principal
    }

    /// Whether the user has proved its identity.
    #[must_use]
    pub const fn is_authenticated(&self) -> bool {
        self.is_authenticated
    }

    /// Whether the login's credential is unchanged and has not expired.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let (image, now) = (self.node.image(), self.node.env.clock.wall());
        self.identity.expiry.is_none_or(|expiry| now < expiry)
            && !self.identity.source.is_revoked(image.credentials(), now)
            && !self.has_lost_trust()
    }

    /// Whether the trust store has lost an entry since a login with a certificate. The entry may be the
    /// one that verified the certificate.
    fn has_lost_trust(&self) -> bool {
        let Some((then, now)) = self.stores.as_ref().zip(http_stores(&self.node)) else {
            return false;
        };
        (then.trusted().iter()).any(|entry| !now.trusted().contains(entry))
    }

    /// The node that serves the console.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.node.config.node_id
    }

    /// The registered nodes, each with the first address that it advertises to clients.
    #[must_use]
    pub fn advertised_addresses(&self) -> BTreeMap<NodeId, String> {
        let image = self.node.image();
        let addresses = image.brokers().filter_map(|broker| {
            let mut listeners = broker.listeners.iter();
            let first = listeners.find(|listener| listener.name != crate::peer::LISTENER)?;
            let address = match first.host.contains(':') {
                true => format!("[{}]:{}", first.host, first.port),
                false => format!("{}:{}", first.host, first.port),
            };
            Some((broker.node, address))
        });
        addresses.collect_btree()
    }

    /// Has a node serve a request of this user. The error is the reason why there is no response.
    /// Boxed, or the caller's crate would compile every request handler again.
    #[must_use]
    pub fn send(
        &self,
        to: NodeId,
        request: ConsoleRequest,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let node = Arc::clone(&self.node);
        let forwarded = Forwarded {
            principal: self.identity.principal.clone(),
            peer: self.peer,
            request,
        };
        Box::pin(async move { forwarded.send(&node, to).await })
    }
}

fn http_stores(node: &Broker) -> Option<Arc<Credentials>> {
    Some(node.security.tls.context(HTTP_LISTENER)?.credentials())
}
