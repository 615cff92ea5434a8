//! Reports which features the source uses besides topics, and whether a migration moves them.

use std::collections::BTreeSet;

use chronik_client::{ClientError, ConfigSource, ConfigTarget, ListedGroup, TransactionFilter};
use chronik_config::name;
use chronik_controller::registry_topic;
use chronik_types::words::counted;
use chronik_types::{CollectBTree, ErrorCode};

use super::Planner;

/// Settings that name a class for the brokers to load.
const PLUGINS: [&str; 7] = [
    name::AUTHORIZER_CLASS_NAME,
    "alter.config.policy.class.name",
    "client.quota.callback.class",
    "create.topic.policy.class.name",
    "metric.reporters",
    name::PRINCIPAL_BUILDER_CLASS,
    name::SASL_SERVER_CALLBACK_HANDLER_CLASS,
];
/// Settings that grant access without ACLs. Only their presence can be checked: Kafka lists them only if they are set,
/// and hides their values.
const ACCESS: [&str; 2] = [name::ALLOW_EVERYONE_IF_NO_ACL_FOUND, name::SUPER_USERS];
/// The packages of Kafka's own classes, for which Chronik has built-in equivalents.
const STANDARD_PACKAGES: [&str; 2] = ["org.apache.kafka.", "kafka."];

impl Planner {
    /// Unwraps the result of a request to the source. Returns `None` if the source lacks the feature, or if the request
    /// failed, in which case a finding is added.
    fn readable<T>(&mut self, what: &str, result: Result<T, ClientError>) -> Option<T> {
        let error = match result {
            Ok(found) => return Some(found),
            Err(ClientError::Version { .. }) => return None,
            Err(error) => error,
        };
        if error.code() != Some(ErrorCode::SecurityDisabled) {
            let text = format!("the source's {what} were not checked ({error})");
            self.add("rights", false, text, Vec::new());
        }
        None
    }

    pub(super) async fn check_features(&mut self, topics: &[String]) {
        let client = self.source.client.clone();
        self.check_users().await;
        if let Some(quotas) = self
            .readable("quotas", client.quotas().await)
            .filter(|quotas| !quotas.is_empty())
        {
            let count = quotas.values().map(|limits| limits.len()).sum();
            let text = format!(
                "the source has {}: pass --quotas to `migrate copy`",
                counted(count, "quota")
            );
            self.add("features", false, text, Vec::new());
        }
        let groups = self
            .readable("groups", client.list_groups().await)
            .unwrap_or_default();
        let named = |applies: fn(&ListedGroup) -> bool| {
            groups
                .iter()
                .filter(|group| applies(group))
                .map(|group| group.group.clone())
                .collect()
        };
        let text = "only the start offsets of share groups move, without their settings and delivery counts, so a \
                    group with a lag gets some records again, and one with chronik.share.order needs it set again";
        self.note("features", text, named(ListedGroup::is_share_group));
        let text = "Kafka Connect keeps its state in its configuration, offset and status topics; move them together \
                    with its data";
        self.note(
            "features",
            text,
            named(|group| group.protocol_type == "connect"),
        );
        let ids = client
            .list_transactions(&TransactionFilter::default())
            .await;
        let ids = self.readable("transactional ids", ids).unwrap_or_default();
        let text = "transactional ids move with their last outcome, so their producers must end their transactions \
                    before the promotion";
        self.note(
            "features",
            text,
            ids.into_iter()
                .map(|listed| listed.transactional_id)
                .collect(),
        );
        // Errors are ignored, because Kafka rejects the request if tokens are disabled or the connection is
        // unauthenticated.
        let tokens = client.tokens().await.unwrap_or_default();
        if !tokens.is_empty() {
            let text = format!(
                "{} must be created again",
                counted(tokens.len(), "delegation token")
            );
            self.add("features", false, text, Vec::new());
        }
        let schemas = topics.iter().filter(|name| *name == registry_topic::TOPIC);
        let text = "schemas keep their ids; after the promotion, `chronik config set --topic _schemas \
                    chronik.registry.owned=true` gives the built-in registry the topic";
        self.note("features", text, schemas.cloned().collect());
        self.check_broker().await;
    }

    async fn check_users(&mut self) {
        let source = self.source.client.clone();
        let target = self.target.clone();
        let users = self
            .readable("SCRAM users", source.users().await)
            .unwrap_or_default();
        let existing = match &target {
            Some(target) => target.client.users().await.unwrap_or_default(),
            None => Default::default(),
        };
        let missing = users.keys().filter(|user| !existing.contains_key(*user));
        let text =
            "Kafka does not give out passwords, so set them again with `chronik user create`";
        self.note("users", text, missing.cloned().collect());
        let Some(acls) = self.readable("ACLs", source.acls().await) else {
            return;
        };
        let is_open = match &target {
            Some(target) => target
                .client
                .acls()
                .await
                .is_err_and(|error| error.code() == Some(ErrorCode::SecurityDisabled)),
            None => false,
        };
        if is_open {
            let text = "the source has an authorizer and the target has none, so every client could read the copies; \
                        secure it, or pass --allow-open-target to `migrate copy`";
            self.add("features", false, text, Vec::new());
        } else if !acls.is_empty() {
            let text = format!(
                "the source has {}: pass --acls to `migrate copy`",
                counted(acls.len(), "ACL")
            );
            self.add("features", false, text, Vec::new());
        }
        let others = acls
            .into_iter()
            .map(|acl| acl.principal)
            .filter(|principal| {
                let name = principal.strip_prefix("User:").unwrap_or(principal);
                name != "*" && !users.contains_key(name) && !existing.contains_key(name)
            });
        let text = "these principals have ACLs and no SCRAM password; the target must give their logins the same names";
        self.note(
            "users",
            text,
            Vec::from_iter(others.collect_btree::<BTreeSet<_>>()),
        );
    }

    /// Checks the settings of one broker, and assumes that the other brokers have the same.
    async fn check_broker(&mut self) {
        let client = self.source.client.clone();
        let Some(node) = client.cluster().brokers.keys().next().copied() else {
            return;
        };
        let entries = client.describe_configs(&ConfigTarget::Broker(node)).await;
        let entries = self
            .readable("broker settings", entries)
            .unwrap_or_default();
        let mut plugins = Vec::new();
        let mut kerberos = Vec::new();
        let mut access = Vec::new();
        for entry in entries
            .iter()
            .filter(|entry| entry.source != ConfigSource::Default)
        {
            access.extend(
                ACCESS
                    .contains(&entry.name.as_str())
                    .then(|| entry.name.clone()),
            );
            let name = &entry.name;
            let values = entry.value.as_deref().unwrap_or_default().split(',');
            for value in values.map(str::trim).filter(|value| !value.is_empty()) {
                let is_standard = STANDARD_PACKAGES
                    .iter()
                    .any(|package| value.starts_with(package));
                if PLUGINS.iter().any(|suffix| name.ends_with(suffix)) && !is_standard {
                    plugins.push(format!("{name}={value}"));
                } else if name.ends_with(name::SASL_ENABLED_MECHANISMS) && value == "GSSAPI" {
                    kerberos.push(name.clone());
                }
            }
        }
        let text = "these settings of the source grant access beside its ACLs, so the target's nodes need them too";
        self.note("features", text, access);
        self.note("features", "Chronik loads no plugins", plugins);
        let text = "Chronik has no Kerberos, so its clients need SCRAM, OAuth or certificates; GSSAPI is in";
        self.note("features", text, kerberos);
    }
}
