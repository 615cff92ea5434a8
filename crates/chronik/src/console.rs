//! Connects the web console to the node. Neither crate depends on the other, so that the simulation does not compile
//! the console, and the console cannot bypass the node's admission checks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use chronik_config::name;
use chronik_console::{
    AclOperation, Body, BodyError, CatalogTopic, ChargedBody, Guard, IdentityProvider,
    ListenerSecurity, LoginError, Mode, NodeRequest, Options, Parts, RegistryRequest,
    RegistryResponse, Report, Resource, Transport,
};
use chronik_io::task::BoxFuture;
use chronik_server::{Console, ConsoleRequest, ConsoleUser, Gateway};
use chronik_settings::NodeConfig;
use chronik_types::{AnyError, ErrorCode, NodeId, PartitionId, Principal, TopicId};

/// Creates the console for a node with these settings.
pub(crate) fn of(config: &NodeConfig, is_dev: bool) -> Console {
    let mode = match config.text(name::CONSOLE_MODE) {
        "off" => Mode::Off,
        "read-only" => Mode::ReadOnly,
        "read-write" => Mode::ReadWrite,
        _ => Mode::Auto,
    };
    let mechanisms = |listener: &str| {
        let sasl = config.sasl.listeners.get(listener);
        Vec::from_iter(
            sasl.into_iter()
                .flat_map(|sasl| &sasl.mechanisms)
                .map(|(mechanism, _)| mechanism.name().to_owned()),
        )
    };
    let listener = config.listeners.first().map(|first| ListenerSecurity {
        protocol: config.protocol_of(&first.name).to_string(),
        mechanisms: mechanisms(&first.name),
        registry: config
            .registry
            .as_ref()
            .map(|own| (if config.http_tls { "https" } else { "http" }, own.port)),
    });
    let options = Options {
        accepts_tokens: config
            .listeners
            .iter()
            .flat_map(|own| mechanisms(&own.name))
            .any(|name| name == "OAUTHBEARER"),
        listener: listener.unwrap_or_default(),
        mode,
        guard: Guard::new(config.http_host_names()),
        is_dev,
        manual: crate::manual::MANUAL,
        registry: config.console_registry(),
        provider: config.oidc().map(|oidc| IdentityProvider {
            name: oidc.provider_name,
            console_url: oidc.console_url,
        }),
    };
    Box::new(move |gateway| chronik_console::router(Arc::new(Node(gateway)), options))
}

struct Node(Gateway);

impl chronik_console::Node for Node {
    fn client_address(&self, request: &Parts) -> Option<SocketAddr> {
        Gateway::client_address(request)
    }

    fn accepts_secrets(&self, request: &Parts) -> bool {
        self.0.accepts_secrets(request)
    }

    fn log_in<'a>(
        &'a self,
        request: &'a Parts,
    ) -> BoxFuture<'a, Result<Arc<dyn chronik_console::User>, LoginError>> {
        Box::pin(async move { user(self.0.log_in(request).await) })
    }

    fn resume_session<'a>(
        &'a self,
        request: &'a Parts,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Arc<dyn chronik_console::User>, LoginError>> {
        Box::pin(async move { user(self.0.resume_session(request, token).await) })
    }

    fn begin_sign_on<'a>(
        &'a self,
        request: &'a Parts,
        console_url: &'a str,
        prompts: bool,
    ) -> BoxFuture<'a, Result<(String, String), LoginError>> {
        Box::pin(async move {
            self.0
                .begin_sign_on(request, console_url, prompts)
                .await
                .map_err(login_error)
        })
    }

    fn finish_sign_on<'a>(
        &'a self,
        request: &'a Parts,
        secret: &'a str,
        query: &'a str,
    ) -> BoxFuture<'a, Result<String, LoginError>> {
        Box::pin(async move {
            self.0
                .finish_sign_on(request, secret, query)
                .await
                .map_err(login_error)
        })
    }

    fn end_session<'a>(
        &'a self,
        request: &'a Parts,
        token: &'a str,
    ) -> BoxFuture<'a, Result<(), LoginError>> {
        Box::pin(async move {
            self.0
                .end_session(request, token)
                .await
                .map_err(login_error)
        })
    }
}

fn user(
    login: Result<ConsoleUser, chronik_server::LoginError>,
) -> Result<Arc<dyn chronik_console::User>, LoginError> {
    Ok(Arc::new(User(login.map_err(login_error)?)))
}

fn login_error(error: chronik_server::LoginError) -> LoginError {
    match error {
        chronik_server::LoginError::Required => LoginError::Required,
        chronik_server::LoginError::Rejected => LoginError::Rejected,
        chronik_server::LoginError::Unavailable(why) => LoginError::Unavailable(why),
        chronik_server::LoginError::SignOnRefused(why) => LoginError::SignOnRefused(why),
        chronik_server::LoginError::SignOnUnavailable(why) => LoginError::SignOnUnavailable(why),
    }
}

struct User(ConsoleUser);

impl chronik_console::User for User {
    fn principal(&self) -> &Principal {
        self.0.principal()
    }

    fn is_authenticated(&self) -> bool {
        self.0.is_authenticated()
    }

    fn account(&self) -> Option<(&str, bool)> {
        self.0.account()
    }

    fn begin_session(&self) -> BoxFuture<'_, Option<String>> {
        self.0.begin_session()
    }

    fn may(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        self.0.may(operation, resource)
    }

    fn may_create_some_topic(&self) -> bool {
        self.0.may_create_some_topic()
    }

    fn may_on_all_topics(&self, operation: AclOperation) -> bool {
        self.0.may_on_all_topics(operation)
    }

    fn authorize_write<'a>(
        &'a self,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Option<(TopicId, usize)>, ErrorCode>> {
        self.0.authorize_write(topic)
    }

    fn receive<'a>(&'a self, body: &'a mut Body) -> BoxFuture<'a, Result<ChargedBody, BodyError>> {
        self.0.receive(body)
    }

    fn has_leader(&self, topic: &str, partition: PartitionId) -> bool {
        self.0.has_leader(topic, partition)
    }

    fn topic_reader(&self) -> Arc<dyn Transport> {
        self.0.topic_reader()
    }

    fn node_id(&self) -> NodeId {
        self.0.node_id()
    }

    fn advertised_addresses(&self) -> BTreeMap<NodeId, String> {
        self.0.advertised_addresses()
    }

    fn is_importing(&self, topic: &str) -> bool {
        self.0.is_importing(topic)
    }

    fn is_tiered(&self, topic: &str) -> bool {
        self.0.is_tiered(topic)
    }

    fn restorable_topics(&self) -> BoxFuture<'_, Result<Vec<CatalogTopic>, AnyError>> {
        self.0.restorable_topics()
    }

    fn has_registry(&self) -> bool {
        self.0.has_registry()
    }

    fn call_registry(&self, request: RegistryRequest) -> BoxFuture<'static, RegistryResponse> {
        crate::registry::call(request, |request| self.0.call_registry(request))
    }

    fn send(
        &self,
        to: NodeId,
        request: NodeRequest,
    ) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        let request = match request {
            NodeRequest::Kafka(bytes) => ConsoleRequest::Kafka(bytes),
            NodeRequest::Report(Report::Traffic) => ConsoleRequest::Traffic,
            NodeRequest::Report(Report::Clients) => ConsoleRequest::Clients,
            NodeRequest::Report(Report::Denials) => ConsoleRequest::Denials,
            NodeRequest::Report(Report::Followers) => ConsoleRequest::Followers,
            NodeRequest::Report(Report::TrafficHistory) => ConsoleRequest::TrafficHistory,
            NodeRequest::Report(Report::GroupHistory(group)) => ConsoleRequest::GroupHistory(group),
            NodeRequest::Report(Report::ClientInstances) => ConsoleRequest::ClientInstances,
            NodeRequest::Report(Report::ClientMetrics(id)) => ConsoleRequest::ClientMetrics(id),
            NodeRequest::Report(Report::TopicTraffic(topic)) => ConsoleRequest::TopicTraffic(topic),
        };
        self.0.send(to, request)
    }
}
