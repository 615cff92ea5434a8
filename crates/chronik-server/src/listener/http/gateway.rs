//! The node's interface for a console: the HTTP login, and requests to any node as the logged-in user.
//!
//! A [`ConsoleUser`] can be obtained only by logging in or by resuming a session. Every request that it sends carries
//! the user's principal and address. Out of scope: the console itself, which the binary supplies; the simulation runs
//! without it.

mod produce;
mod single_sign_on;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use bytes::Bytes;
use chronik_controller::acl::{AclOperation, Resource};
use chronik_io::task::BoxFuture;
use chronik_remote::CatalogTopic;
use chronik_security::audit::Caller;
use chronik_security::sasl::failure::Failure;
use chronik_security::sasl::{CredentialSource, Identity};
use chronik_security::sessions::{Account, Grant, Origin, Session, digest, trusted_for_http};
use chronik_types::{AnyError, CollectBTree, NodeId, Principal};

use super::super::sessions::{self, Refusal, Token};
use super::Pages;
use super::login::{Client, NEEDS_HTTPS};
use crate::broker::CONSOLE_LISTENER;
use crate::coordinator::registry::interface::{RegistryRequest, RegistryResponse};
use crate::listener::forwarded::{ConsoleRequest, Forwarded};
use crate::registry::RegistryCall;
use crate::services::Services;

/// Builds the console's routes. The console serves every path that the node's own routes do not match.
pub type Console = Box<dyn FnOnce(Gateway) -> Router + Send>;

/// A console's handle to its node.
#[derive(Clone)]
pub struct Gateway(pub(super) Pages);

/// Why a request has no user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoginError {
    /// The request has no credentials.
    Required,
    /// The credentials are wrong.
    Rejected,
    /// The node cannot check the credentials now, for this reason.
    Unavailable(String),
    /// A single sign-on or a password is refused, for this reason.
    SignOnRefused(String),
    /// A single sign-on cannot be checked now, for this reason.
    SignOnUnavailable(String),
}

/// The user behind an HTTP request.
#[derive(Clone)]
pub struct ConsoleUser {
    node: Arc<Services>,
    identity: Identity,
    peer: SocketAddr,
    is_authenticated: bool,
    account: Option<Account>,
    /// The session that `begin_session` would start for this login. It is `None` for a user who resumed a session.
    /// Otherwise that user could start a new session from the old one, and so stay logged in past the old session's
    /// expiry.
    session: Option<Session>,
}

impl Gateway {
    /// The address of a request's client.
    #[must_use]
    pub fn client_address(request: &Parts) -> Option<SocketAddr> {
        request.extensions.get::<Client>().map(|client| client.peer)
    }

    /// Identifies a client in the same way as the node's own routes do: by the `Authorization` header or by the client
    /// certificate. If no listener authenticates, the client is anonymous.
    #[must_use]
    pub fn log_in<'a>(
        &'a self,
        request: &'a Parts,
    ) -> BoxFuture<'a, Result<ConsoleUser, LoginError>> {
        Box::pin(self.identify(request))
    }

    /// Returns the user of an existing session, which may have begun on any node.
    #[must_use]
    pub fn resume_session<'a>(
        &'a self,
        request: &'a Parts,
        token: &'a str,
    ) -> BoxFuture<'a, Result<ConsoleUser, LoginError>> {
        Box::pin(async move {
            let (node, client) = self.started(request)?;
            let token = Token::parse(token).ok_or(LoginError::Required)?;
            let grant = match sessions::resume(node, &token, origin(client, request)).await {
                Ok(grant) if client.may_resume(node, &grant) => grant,
                Ok(_) | Err(Refusal::Final) => return Err(LoginError::Required),
                Err(Refusal::Overdue) => {
                    let why = "the provider has not confirmed the session yet";
                    return Err(LoginError::SignOnUnavailable(why.to_owned()));
                }
                Err(Refusal::Unconfirmed) => {
                    let why = "the nodes that hold the session do not respond";
                    return Err(LoginError::Unavailable(why.to_owned()));
                }
            };
            Ok(ConsoleUser {
                node: Arc::clone(node),
                peer: client.peer,
                is_authenticated: grant.has_secret || grant.trusted.is_some(),
                identity: external(grant.principal),
                account: grant.account,
                session: None,
            })
        })
    }

    /// Ends a session on every node. The token alone is enough, without a login, so that a user can log out even when
    /// the nodes that hold the session cannot confirm it.
    #[must_use]
    pub fn end_session<'a>(
        &'a self,
        request: &'a Parts,
        token: &'a str,
    ) -> BoxFuture<'a, Result<(), LoginError>> {
        Box::pin(async move {
            let (node, _) = self.started(request)?;
            let token = Token::parse(token).ok_or(LoginError::Required)?;
            let why = "it cannot reach the nodes that hold the session, which may not have ended";
            if sessions::end(node, &token).await {
                Ok(())
            } else {
                Err(LoginError::Unavailable(why.to_owned()))
            }
        })
    }

    fn started<'a>(
        &'a self,
        request: &'a Parts,
    ) -> Result<(&'a Arc<Services>, &'a Client), LoginError> {
        let started = self.0.node.get().zip(request.extensions.get::<Client>());
        started.ok_or_else(|| {
            LoginError::Unavailable(format!("it is starting ({})", self.0.health.stage()))
        })
    }

    async fn identify(&self, request: &Parts) -> Result<ConsoleUser, LoginError> {
        let (node, client) = self.started(request)?;
        let is_required = node.config.sasl.is_http_login_required;
        let header = request.headers.get(AUTHORIZATION).filter(|_| is_required);
        let identity = match (header, client.certificate_login(node)) {
            (Some(_), _) if !client.may_send_secret(node) => {
                return Err(LoginError::SignOnRefused(NEEDS_HTTPS.to_owned()));
            }
            (Some(header), _) => match client.log_in_once(node, header).await {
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
        let expiries = [identity.expiry, client.certificate_expiry];
        let session = Session {
            node: node.config.node_id,
            grant: Grant {
                principal: identity.principal.clone(),
                has_secret: header.is_some(),
                trusted: client
                    .certified
                    .as_ref()
                    .and_then(|_| trusted_for_http(&node.security.tls)),
                account: None,
            },
            source: identity.source.clone(),
            expiry: expiries.into_iter().flatten().min(),
            origin: origin(client, request),
            applied: node.image().applied(),
            renewal: None,
        };
        Ok(ConsoleUser {
            node: Arc::clone(node),
            identity,
            peer: client.peer,
            is_authenticated: is_required || client.certified.is_some(),
            account: None,
            session: Some(session),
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

    /// Returns the person's display name, and whether the session can be refreshed. Returns `None` unless the user
    /// logged in through single sign-on.
    #[must_use]
    pub fn account(&self) -> Option<(&str, bool)> {
        self.account
            .as_ref()
            .map(|account| (account.display_name.as_str(), account.is_renewable))
    }

    /// Begins a session and returns its token. Returns `None` if the user was identified by an existing session.
    #[must_use]
    pub fn begin_session(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            let token = sessions::begin(&self.node, self.session.clone()?).await;
            Some(token.to_string())
        })
    }

    /// Whether this node's ACLs allow an operation. A denial is not logged.
    #[must_use]
    pub fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        self.node.may(self.caller(), operation, resource)
    }

    /// Whether this node's ACLs allow the user to create a topic under at least one name.
    #[must_use]
    pub fn may_create_some_topic(&self) -> bool {
        self.node.may_create_some_topic(self.caller())
    }

    /// Whether this node's ACLs allow an operation on every existing topic.
    #[must_use]
    pub fn may_on_all_topics(&self, operation: AclOperation) -> bool {
        let image = self.node.image();
        let mut topics = image.live_topics();
        topics.all(|topic| self.may(operation, Resource::topic(topic.name.as_str())))
    }

    const fn caller(&self) -> Caller<'_> {
        Caller {
            principal: &self.identity.principal,
            peer: self.peer,
            listener: CONSOLE_LISTENER,
        }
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
            let address = if first.host.contains(':') {
                format!("[{}]:{}", first.host, first.port)
            } else {
                format!("{}:{}", first.host, first.port)
            };
            Some((broker.node, address))
        });
        addresses.collect_btree()
    }

    /// Whether a topic accepts only imported batches.
    #[must_use]
    pub fn is_importing(&self, topic: &str) -> bool {
        let image = self.node.image();
        image
            .topic(topic)
            .is_some_and(|topic| image.is_importing(&topic.name))
    }

    /// Whether a topic has `remote.storage.enable=true`.
    #[must_use]
    pub fn is_tiered(&self, topic: &str) -> bool {
        let image = self.node.image();
        image
            .topic(topic)
            .is_some_and(|topic| image.has_tiering(&topic.name))
    }

    /// Lists the topics in this node's store that the user may describe, including deleted topics. The store is read
    /// with the node's credentials, so the user needs Describe on the cluster. The error explains why there is no list.
    #[must_use]
    pub fn restorable_topics(&self) -> BoxFuture<'_, Result<Vec<CatalogTopic>, AnyError>> {
        Box::pin(async move {
            if !self.may(AclOperation::Describe, Resource::CLUSTER) {
                return Err("this needs the Describe permission on the cluster".into());
            }
            let mut topics = self.node.remote.restorable_topics().await?;
            topics.retain(|topic| self.may(AclOperation::Describe, Resource::topic(&topic.name)));
            Ok(topics)
        })
    }

    /// Whether the built-in schema registry is in use. It is in use if it owns `_schemas`. It is also in use if that
    /// topic does not exist yet and this node has a registry listener.
    #[must_use]
    pub fn has_registry(&self) -> bool {
        self.node.registry.is_in_use()
    }

    /// Sends a request to the built-in schema registry as this user, subject to ACLs and the audit log. Only a write
    /// request creates `_schemas`. If [`Self::has_registry`] is false, the response is a 503.
    #[must_use]
    pub fn call_registry(&self, request: RegistryRequest) -> BoxFuture<'static, RegistryResponse> {
        let node = Arc::clone(&self.node);
        let call = RegistryCall {
            principal: self.identity.principal.clone(),
            peer: self.peer,
            listener: CONSOLE_LISTENER,
            request,
        };
        Box::pin(async move { node.registry.call_for_console(call).await })
    }

    /// Sends a request to a node as this user. The error explains why there is no response. The future is boxed so that
    /// the caller's crate does not compile every request handler again.
    #[must_use]
    pub fn send(
        &self,
        to: NodeId,
        request: ConsoleRequest,
    ) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        let node = Arc::clone(&self.node);
        let forwarded = Forwarded {
            principal: self.identity.principal.clone(),
            peer: self.peer,
            request,
        };
        Box::pin(async move { forwarded.send(&node, to).await })
    }
}

/// An identity whose credential this node does not check.
const fn external(principal: Principal) -> Identity {
    Identity {
        principal,
        source: CredentialSource::External,
        expiry: None,
    }
}

fn origin(client: &Client, request: &Parts) -> Origin {
    let mut headers = ["x-forwarded-for", "x-real-ip", "forwarded"].into_iter();
    let header = headers.find_map(|name| request.headers.get(name));
    let list = header.and_then(|list| list.to_str().ok());
    Origin {
        address: client.peer.ip(),
        forwarded_for: list.map(|list| digest(forwarded_client(list).as_bytes())),
    }
}

/// Returns the client's address from a proxy's header. The port is removed, because it differs for each connection.
fn forwarded_client(list: &str) -> String {
    // The first entry is the client; the others are proxies.
    let entry = list.split(',').next().unwrap_or_default();
    let mut parameters = entry.split(';').filter_map(|pair| pair.split_once('='));
    let named = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("for"));
    let client = named
        .map_or(entry, |(_, value)| value)
        .trim_matches([' ', '"']);
    let address = client.parse::<SocketAddr>().map(|socket| socket.ip());
    let address = address.or_else(|_| client.trim_matches(['[', ']']).parse::<IpAddr>());
    address.map_or_else(|_| client.to_owned(), |address| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forwarded_client_is_the_same_on_every_connection_and_through_every_proxy() {
        for (list, client) in [
            ("1.2.3.4, 10.0.0.7", "1.2.3.4"),
            ("1.2.3.4:51234", "1.2.3.4"),
            ("by=10.0.0.7;For=\"1.2.3.4:51234\", for=10.0.0.8", "1.2.3.4"),
            ("for=\"[2001:db8::1]\"", "2001:db8::1"),
            ("for=_hidden", "_hidden"),
        ] {
            assert_eq!(forwarded_client(list), client);
        }
    }
}
