//! Describes and changes the settings of topics, nodes and groups.

use std::fmt;

use chronik_config::name;
use chronik_io::task::BoxFuture;
use chronik_protocol::generated::describe_configs_request::DescribeConfigsResource;
use chronik_protocol::generated::describe_configs_response::DescribeConfigsResult;
use chronik_protocol::generated::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use chronik_protocol::generated::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use chronik_protocol::{ApiKey, Request};
use chronik_types::{ErrorCode, NodeId};

use super::Client;
use super::admin::first;
use crate::ClientError;

const SET: i8 = 0;
const DELETE: i8 = 1;

/// A resource that has settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigTarget {
    /// A topic.
    Topic(String),
    /// One node.
    Broker(NodeId),
    /// The cluster-wide defaults, which apply to every node that does not override them.
    Cluster,
    /// A group, which need not exist.
    Group(String),
    /// A subscription to client metrics.
    ClientMetrics(String),
}

impl ConfigTarget {
    /// Kafka's code for the resource type.
    pub(super) const fn kind(&self) -> i8 {
        match self {
            Self::Topic(_) => 2,
            Self::Broker(_) | Self::Cluster => 4,
            Self::ClientMetrics(_) => 16,
            Self::Group(_) => 32,
        }
    }

    /// The resource's name on the wire.
    fn name(&self) -> String {
        match self {
            Self::Topic(name) | Self::ClientMetrics(name) | Self::Group(name) => name.clone(),
            Self::Broker(node) => node.to_string(),
            Self::Cluster => String::new(),
        }
    }
}

impl fmt::Display for ConfigTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Broker(node) => write!(f, "broker {node}"),
            Self::Cluster => f.write_str("the cluster"),
            Self::Group(name) => write!(f, "group {name}"),
            Self::ClientMetrics(name) => write!(f, "client metrics subscription {name}"),
        }
    }
}

/// A change of one setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ConfigChange {
    /// Sets the named setting to a value.
    Set(String, String),
    /// Removes the named setting's override, so that the default applies.
    Delete(String),
}

impl ConfigChange {
    /// The name of the setting.
    pub fn name(&self) -> &str {
        let (Self::Set(name, _) | Self::Delete(name)) = self;
        name
    }
}

/// A setting with its current value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigEntry {
    /// The setting's name.
    pub name: String,
    /// The value, or `None` if there is none or it may not be shown.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Whether the setting is read-only.
    pub read_only: bool,
    /// Whether the value is kept secret.
    pub sensitive: bool,
}

/// A setting with its documentation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DocumentedConfig {
    /// The setting.
    pub entry: ConfigEntry,
    /// The setting's description.
    pub documentation: Option<String>,
    /// The setting's value at each source, in order of precedence.
    pub synonyms: Vec<ConfigEntry>,
}

/// Where a value comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigSource {
    /// Set on the topic.
    Topic,
    /// Set dynamically for one broker.
    Broker,
    /// Set dynamically for all brokers.
    Cluster,
    /// Set on the group.
    Group,
    /// Set in a broker's configuration file, environment or flags.
    Static,
    /// The built-in default.
    Default,
    /// Any other source, with Kafka's code for it.
    Other(i8),
}

impl ConfigSource {
    fn new(source: i8) -> Self {
        match source {
            1 => Self::Topic,
            2 => Self::Broker,
            3 => Self::Cluster,
            4 => Self::Static,
            5 => Self::Default,
            8 => Self::Group,
            other => Self::Other(other),
        }
    }

    /// The source's name in human-readable and machine-readable output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::Cluster => "cluster",
            Self::Group => "group",
            Self::Static => "static",
            Self::Default => "default",
            Self::Other(_) => "other",
        }
    }
}

impl Client {
    /// All settings of a topic, in the server's order.
    pub fn describe_topic_configs<'a>(
        &'a self,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Vec<ConfigEntry>, ClientError>> {
        Box::pin(async move {
            self.describe_configs(&ConfigTarget::Topic(topic.to_owned()))
                .await
        })
    }

    /// Changes settings of a topic atomically.
    pub fn alter_topic_configs<'a>(
        &'a self,
        topic: &'a str,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            self.alter_configs(&ConfigTarget::Topic(topic.to_owned()), changes)
                .await
        })
    }

    /// All settings of a target, in the server's order.
    pub fn describe_configs<'a>(
        &'a self,
        target: &'a ConfigTarget,
    ) -> BoxFuture<'a, Result<Vec<ConfigEntry>, ClientError>> {
        Box::pin(async move {
            let configs = self.described(target, false).await?.into_iter();
            Ok(configs.map(|config| config.entry).collect())
        })
    }

    /// Like [`Self::describe_configs`], but with documentation and synonyms.
    pub fn document_configs<'a>(
        &'a self,
        target: &'a ConfigTarget,
    ) -> BoxFuture<'a, Result<Vec<DocumentedConfig>, ClientError>> {
        Box::pin(self.described(target, true))
    }

    async fn described(
        &self,
        target: &ConfigTarget,
        with_details: bool,
    ) -> Result<Vec<DocumentedConfig>, ClientError> {
        let name = target.name();
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: target.kind(),
                resource_name: name.as_str().into(),
                configuration_keys: None,
            }],
            include_synonyms: with_details,
            include_documentation: with_details,
        };
        self.send_for_target(target, &request, |response| {
            documented(first(ApiKey::DescribeConfigs, &name, response.results)?)
        })
        .await
    }

    /// Returns the error that [`Self::alter_configs`] would return, without changing anything.
    pub fn validate_configs<'a>(
        &'a self,
        target: &'a ConfigTarget,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        self.submit_configs(target, changes, true)
    }

    /// Changes settings of a target atomically.
    pub fn alter_configs<'a>(
        &'a self,
        target: &'a ConfigTarget,
        changes: &'a [ConfigChange],
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        self.submit_configs(target, changes, false)
    }

    fn submit_configs<'a>(
        &'a self,
        target: &'a ConfigTarget,
        changes: &'a [ConfigChange],
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let name = target.name();
            let request = IncrementalAlterConfigsRequest {
                resources: vec![alterations(target, changes)],
                validate_only,
            };
            let check = |response: IncrementalAlterConfigsResponse| {
                let api = ApiKey::IncrementalAlterConfigs;
                let result = first(api, &name, response.responses)?;
                let message = result.error_message.as_deref();
                ClientError::check(api, &name, result.error_code, message)
            };
            let is_address = |change: &ConfigChange| change.name() == name::ADVERTISED_LISTENERS;
            // Send a change of `advertised.listeners` through the bootstrap servers first, because the broker's current
            // advertised address may be wrong and unreachable.
            if matches!(target, ConfigTarget::Broker(_)) && changes.iter().any(is_address) {
                for addr in &self.0.bootstrap {
                    let sent = async { self.connection_to_any(addr).await?.ask(&request).await };
                    match sent.await.and_then(check) {
                        // `InvalidRequest` means that this address belongs to another broker. Try the next address.
                        Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => {}
                        Err(error) if error.is_retriable() => {}
                        done => return done,
                    }
                }
            }
            self.send_for_target(target, &request, check).await
        })
    }

    /// Sends a request about `target`. If the target is a node, the request goes to that node. For other targets, any
    /// node can serve the request.
    async fn send_for_target<R: Request + 'static, T>(
        &self,
        target: &ConfigTarget,
        request: &R,
        check: impl Fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let ConfigTarget::Broker(node) = target else {
            return self.try_any(request, check).await;
        };
        let addr = self.addr_of(*node).ok_or_else(|| ClientError::Refused {
            api: R::KEY,
            subject: node.to_string(),
            code: ErrorCode::BrokerIdNotRegistered,
            message: Some(format!("broker {node} does not exist")),
        })?;
        let mut retry = self.retry();
        loop {
            let requested = async { self.connection(&addr).await?.ask(request).await };
            match requested.await.and_then(&check) {
                Err(error) => retry.again(error).await?,
                done => return done,
            }
        }
    }
}

pub(super) fn entries(result: DescribeConfigsResult) -> Result<Vec<ConfigEntry>, ClientError> {
    let configs = documented(result)?.into_iter();
    Ok(configs.map(|config| config.entry).collect())
}

fn documented(result: DescribeConfigsResult) -> Result<Vec<DocumentedConfig>, ClientError> {
    let name = &result.resource_name;
    let message = result.error_message.as_deref();
    ClientError::check(ApiKey::DescribeConfigs, name, result.error_code, message)?;
    let configs = result.configs.into_iter().map(|config| {
        let entry = |name: &str, value: Option<&str>, source| ConfigEntry {
            name: name.to_owned(),
            value: value.map(str::to_owned),
            source: ConfigSource::new(source),
            read_only: config.read_only,
            sensitive: config.is_sensitive,
        };
        let synonyms = config
            .synonyms
            .iter()
            .map(|synonym| entry(&synonym.name, synonym.value.as_deref(), synonym.source));
        DocumentedConfig {
            entry: entry(&config.name, config.value.as_deref(), config.config_source),
            documentation: config.documentation.as_deref().map(str::to_owned),
            synonyms: synonyms.collect(),
        }
    });
    Ok(configs.collect())
}

pub(super) fn alterations(target: &ConfigTarget, changes: &[ConfigChange]) -> AlterConfigsResource {
    let change = |change: &ConfigChange| match change {
        ConfigChange::Set(name, value) => AlterableConfig {
            name: name.into(),
            config_operation: SET,
            value: Some(value.into()),
        },
        ConfigChange::Delete(name) => AlterableConfig {
            name: name.into(),
            config_operation: DELETE,
            value: None,
        },
    };
    AlterConfigsResource {
        resource_type: target.kind(),
        resource_name: target.name().into(),
        configs: changes.iter().map(change).collect(),
    }
}
