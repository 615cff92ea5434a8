//! Reads Strimzi's `KafkaTopic` and `KafkaUser` resources. Every field that is ignored is reported in a note.
//!
//! An unknown key in an ACL is an error, because ignoring the key could make the rule allow more than intended.

use chronik_client::ScramMechanism;
use chronik_controller::QuotaKey;
use chronik_controller::acl::{Acl, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD};
use chronik_settings::nearest;

use super::Reader;
use super::acls::{PERMISSIONS, RESOURCES, operations};
use crate::spec::Account;
use crate::yaml::{self, Fields, Node};

const VERSIONS: [&str; 4] = ["v1", "v1beta2", "v1beta1", "v1alpha1"];
/// A resource with one of these annotations is skipped, because Strimzi does not apply it either.
const SUSPENSIONS: [(&str, &str); 2] = [
    ("strimzi.io/managed", "false"),
    ("strimzi.io/pause-reconciliation", "true"),
];

/// The paths of a resource's fields that have no effect.
#[derive(Default)]
struct LeftOut(Vec<String>);

impl LeftOut {
    /// Reads the known keys and records the others as ignored. A key that resembles a known key is an error, because
    /// ignoring a misspelt key would remove the settings or ACLs listed under it from the cluster.
    fn fields<'a>(
        &mut self,
        node: &'a Node,
        path: &str,
        keys: &[&'static str],
    ) -> Result<Fields<'a>, String> {
        let fields = node.some_fields(keys)?;
        for entry @ (key, _) in &fields.unknown {
            if nearest(key, keys.iter().copied()).is_some() {
                return Err(yaml::unknown_key(entry, keys));
            }
            self.0.push(format!("{path}{key}"));
        }
        Ok(fields)
    }
}

pub(super) fn is_kubernetes_resource(document: &Node) -> Result<bool, String> {
    Ok(document
        .entries()?
        .iter()
        .any(|(key, _)| matches!(&**key, "apiVersion" | "kind")))
}

impl Reader {
    pub(super) fn kubernetes_resource(&mut self, resource: &Node) -> Result<(), String> {
        let head = resource.some_fields(&["apiVersion", "kind", "items"])?;
        let version = head.required("apiVersion")?.name()?;
        let kind = head.required("kind")?.name()?;
        if kind.ends_with("List") {
            return head
                .items("items")
                .iter()
                .try_for_each(|item| self.kubernetes_resource(item));
        }
        if !matches!(kind, "KafkaTopic" | "KafkaUser") {
            self.spec.notes.push(
                resource
                    .origin
                    .message(format!("left out: a resource of the kind {kind}")),
            );
            return Ok(());
        }
        if !version
            .strip_prefix("kafka.strimzi.io/")
            .is_some_and(|version| VERSIONS.contains(&version))
        {
            return resource.error(format!(
                "a {kind} of {version} is not supported; expected kafka.strimzi.io/v1 or v1beta2"
            ));
        }
        let mut left_out = LeftOut::default();
        let fields = left_out.fields(resource, "", &["apiVersion", "kind", "metadata", "spec"])?;
        let metadata = fields.required("metadata")?;
        let name = left_out
            .fields(metadata, "metadata.", &["name"])?
            .required("name")?
            .name()?;
        for (key, value) in metadata
            .some_fields(&["annotations"])?
            .entries("annotations")?
        {
            if SUSPENSIONS.contains(&(key, &value.text()?.to_lowercase())) {
                self.spec.notes.push(resource.origin.message(format!(
                    "left out: {kind} {name}, because of its annotation {key}"
                )));
                return Ok(());
            }
        }
        self.has_content = true;
        let spec = fields.required("spec")?;
        if kind == "KafkaTopic" {
            let fields = left_out.fields(
                spec,
                "spec.",
                &["topicName", "partitions", "replicas", "config"],
            )?;
            self.topic(
                fields.read("topicName", Node::name)?.unwrap_or(name),
                spec,
                &fields,
            )?;
        } else {
            self.kafka_user(name, spec, &mut left_out)?;
        }
        if !left_out.0.is_empty() {
            self.spec.notes.push(resource.origin.message(format!(
                "left out of {kind} {name}: {}",
                left_out.0.join(", ")
            )));
        }
        Ok(())
    }

    fn kafka_user(
        &mut self,
        name: &str,
        spec: &Node,
        left_out: &mut LeftOut,
    ) -> Result<(), String> {
        let fields = left_out.fields(
            spec,
            "spec.",
            &["authentication", "authorization", "quotas"],
        )?;
        let mut user = name.to_owned();
        let mut account = Account::default();
        if let Some(node) = fields.get("authentication") {
            let kinds = ["scram-sha-512", "tls", "tls-external"].map(|kind| (kind, kind));
            let kind = left_out
                .fields(node, "spec.authentication.", &["type"])?
                .required("type")?
                .choice(&kinds)?;
            if kind == "scram-sha-512" {
                account.mechanisms.insert(ScramMechanism::Sha512);
            } else {
                user = format!("CN={name}");
                left_out
                    .0
                    .extend((kind == "tls").then(|| format!("issuing the certificate of {user}")));
            }
        }
        let principal = format!("User:{user}");
        if let Some(node) = fields.get("authorization") {
            let fields = node.fields(&["type", "acls"])?;
            fields.read("type", |kind| kind.choice(&[("simple", ())]))?;
            for rule in fields.items("acls") {
                self.strimzi_rule(&principal, rule, &mut account)?;
            }
        }
        let entity = [("user".to_owned(), Some(user))].into();
        if let Some(node) = fields.get("quotas") {
            let limits =
                left_out.fields(node, "spec.quotas.", &QuotaKey::ALL.map(QuotaKey::name))?;
            self.limits(entity, node, &limits)?;
        } else {
            self.unlimited.push(spec.origin.with(entity));
        }
        self.account(&principal, spec, account)
    }

    fn strimzi_rule(
        &mut self,
        principal: &str,
        rule: &Node,
        account: &mut Account,
    ) -> Result<(), String> {
        let fields = rule.fields(&["resource", "operations", "operation", "host", "type"])?;
        let resource = fields
            .required("resource")?
            .fields(&["type", "name", "patternType"])?;
        let resource_type = resource.required("type")?.choice(&RESOURCES)?;
        let (name, pattern_type) = if resource_type == ResourceType::Cluster {
            (CLUSTER_NAME, None)
        } else {
            let patterns = [
                ("literal", PatternType::Literal),
                ("prefix", PatternType::Prefixed),
            ];
            (
                resource.required("name")?.name()?,
                resource.read("patternType", |node| node.choice(&patterns))?,
            )
        };
        let words = [fields.items("operations"), fields.items("operation")].concat();
        if words.is_empty() {
            return rule.error("`operations` is missing");
        }
        for operation in operations(&words, resource_type)? {
            let acl = Acl {
                resource_type,
                pattern_type: pattern_type.unwrap_or(PatternType::Literal),
                name: name.to_owned(),
                principal: principal.to_owned(),
                host: fields
                    .read("host", Node::name)?
                    .unwrap_or(WILDCARD)
                    .to_owned(),
                operation,
                permission: fields
                    .read("type", |node| node.choice(&PERMISSIONS))?
                    .unwrap_or(Permission::Allow),
            };
            self.acl(acl, rule, account)?;
        }
        Ok(())
    }
}
