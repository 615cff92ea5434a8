//! Settings as DescribeConfigs returns them, with their documentation and synonyms.

use chronik_client::{ConfigSource, ConfigTarget, DocumentedConfig};
use chronik_config::{Listing, TOPIC_CONFIGS, name, topic_config};

use crate::api::Call;
use crate::error::ApiError;

/// One setting of a topic, a node or the cluster.
pub(super) struct Described {
    pub(super) name: String,
    pub(super) value: Option<String>,
    pub(super) source: ConfigSource,
    pub(super) is_read_only: bool,
    pub(super) is_sensitive: bool,
    pub(super) description: Option<String>,
    /// The value that applies if the setting is not set at any level.
    pub(super) default: Option<String>,
    /// The value that applies if the target itself does not set it. `None` if there is no such value, or if it is
    /// unknown.
    pub(super) inherited: Option<String>,
}

/// Describes the settings of `target`. DescribeConfigs lists only explicitly set values for the cluster. So for the
/// cluster, this describes the console's own node instead and removes that node's per-broker dynamic values.
pub(super) async fn describe(
    call: &Call,
    target: &ConfigTarget,
) -> Result<Vec<Described>, ApiError> {
    let queried = match target {
        ConfigTarget::Cluster => &ConfigTarget::Broker(call.user.node_id()),
        other => other,
    };
    let configs = call.cluster.client.document_configs(queried).await?;
    let mut settings: Vec<_> = configs
        .into_iter()
        .map(|config| read(config, target))
        .collect();
    for row in TOPIC_CONFIGS
        .iter()
        .filter(|row| row.listing == Listing::Feature && matches!(target, ConfigTarget::Topic(_)))
    {
        let description = Some(
            row.doc
                .trim_end_matches(" Listed only where it is set.")
                .to_owned(),
        );
        let default = Some(row.default.to_owned());
        match settings.iter_mut().find(|setting| setting.name == row.name) {
            Some(setting) => setting.description = description,
            None => settings.push(Described {
                name: row.name.to_owned(),
                value: default.clone(),
                source: ConfigSource::Default,
                is_read_only: false,
                is_sensitive: false,
                description,
                inherited: default.clone(),
                default,
            }),
        }
    }
    Ok(settings)
}

fn read(config: DocumentedConfig, target: &ConfigTarget) -> Described {
    let entry = config.entry;
    let mut setting = Described {
        name: entry.name,
        value: entry.value,
        source: entry.source,
        is_read_only: entry.read_only,
        is_sensitive: entry.sensitive,
        description: config.documentation,
        default: None,
        inherited: None,
    };
    let name = setting.name.clone();
    let (own, broker_name, built_in) = match target {
        ConfigTarget::Topic(_) | ConfigTarget::Group(_) | ConfigTarget::ClientMetrics(_) => {
            let row = topic_config(&name);
            let synonym = row.and_then(|row| row.broker_synonym);
            (ConfigSource::Topic, synonym, row.map(|row| row.default))
        }
        ConfigTarget::Broker(_) => (ConfigSource::Broker, Some(&*name), topic_default(&name)),
        ConfigTarget::Cluster => (ConfigSource::Cluster, Some(&*name), topic_default(&name)),
    };
    // Synonyms with other names, such as `log.retention.hours`, are dropped because they use other units.
    let mut chain = config.synonyms;
    chain.retain(|synonym| Some(synonym.name.as_str()) == broker_name);
    if *target == ConfigTarget::Cluster && setting.source == ConfigSource::Broker {
        chain.retain(|synonym| synonym.source != ConfigSource::Broker);
        setting.value = chain.first().and_then(|synonym| synonym.value.clone());
        setting.source = chain
            .first()
            .map_or(ConfigSource::Default, |synonym| synonym.source);
    }
    let first = |is_wanted: &dyn Fn(ConfigSource) -> bool| match chain
        .iter()
        .find(|synonym| is_wanted(synonym.source))
    {
        Some(synonym) => synonym.value.clone(),
        None => built_in.map(str::to_owned),
    };
    setting.default = first(&|source| source == ConfigSource::Default);
    if setting.source == ConfigSource::Default && setting.value.is_none() {
        setting.value.clone_from(&setting.default);
    }
    setting.inherited = if setting.source != own {
        setting.value.clone()
    } else if name == name::DURABILITY {
        // The inherited value is unknown, because the topic's own value hides the cluster's and no broker setting
        // exposes it.
        None
    } else {
        first(&|source| source != own)
    };
    setting
}

/// Returns the default of the topic setting whose broker synonym is `name`. It is used for broker settings such as
/// `log.retention.ms`, which have no default of their own in Kafka.
fn topic_default(name: &str) -> Option<&'static str> {
    let mut rows = TOPIC_CONFIGS.iter();
    Some(rows.find(|row| row.broker_synonym == Some(name))?.default)
}
