//! Splits the files into items: key-value pairs, each with a digest or marker for one declared fact, such as a setting
//! or an ACL. The cluster stores the items, so that a node that applies the files at startup applies only what has
//! changed.
//!
//! The keys and values are persisted, so changing how they are derived changes a stored format. Invariant: guessing a
//! password from its digest costs at least as much as guessing it from its SCRAM credential.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use chronik_client::{ConfigTarget, QuotaEntity, ScramMechanism};
use chronik_controller::acl::{Acl, Permission};
use chronik_controller::applied_files::{COMPLETE, Items, ONCE};
use chronik_controller::{MetadataImage, registry_topic};
use chronik_io::task::blocking;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::spec::{GrantScope, Listed, Settings, Spec, scope_of};

/// The iteration count for password digests. It is the highest count that a SCRAM credential can have.
///
/// Guessing a password from its digest therefore costs at least as much as guessing it from its credential.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(16_384).expect("it is not zero");
const DIGEST_DIGITS: usize = 12;
const PRESENT: &str = "1";

fn digest(value: &Value) -> String {
    format!("{:x}", Sha256::digest(value.to_string()))[..DIGEST_DIGITS].to_owned()
}

/// The key of an item. It concatenates one digest per nesting level, such as a topic and then its setting, so that the
/// items of one resource share a prefix.
pub(crate) struct Key(String);

impl Key {
    fn of(kind: &str, name: &str) -> Self {
        Self(digest(&json!([kind, name])))
    }

    fn below(&self, part: &Value) -> Self {
        Self(self.0.clone() + &digest(part))
    }

    pub(crate) fn named(&self, name: &str) -> Self {
        self.below(&json!(name))
    }

    /// The key that marks a topic as created. It stays recorded after the topic is deleted, so that applying the files
    /// at startup never recreates a deleted topic.
    pub(crate) fn topic(name: &str) -> Self {
        Self::of("exists", name)
    }

    pub(crate) fn settings(target: &ConfigTarget) -> Self {
        match target {
            ConfigTarget::Topic(name) => Self::of("topic", name),
            ConfigTarget::Group(name) => Self::of("group", name),
            _ => Self::of("cluster", ""),
        }
    }

    pub(crate) fn quota(entity: &QuotaEntity) -> Self {
        Self::of("quota", &json!(Vec::from_iter(entity)).to_string())
    }

    fn grant(principal: &str, (kind, pattern, name, permission): &GrantScope) -> Self {
        Self::of("acls", principal).below(&json!([
            kind.code(),
            pattern.code(),
            name,
            permission.code()
        ]))
    }

    fn acl(acl: &Acl) -> Self {
        Self::grant(&acl.principal, &scope_of(acl)).below(&json!([acl.operation.code(), acl.host]))
    }
}

impl Spec {
    /// Whether this run may create or remove an item.
    pub(crate) fn may_change(&self, key: &Key) -> bool {
        self.changed
            .as_ref()
            .is_none_or(|changed| changed.contains(&key.0))
    }

    /// Whether this run may remove an ACL. A run at node startup never removes a DENY. It cannot determine whether the
    /// DENY was deliberately removed from the files, or whether the files predate it.
    pub(crate) fn may_remove(&self, acl: &Acl) -> bool {
        self.changed.is_none()
            || (acl.permission == Permission::Allow && self.may_change(&Key::acl(acl)))
    }

    pub async fn items(&self, salt: &str) -> Items {
        let mut items = self.items_without_passwords();

        for (user, account) in self.logins() {
            let Some(password) = account.value.password.clone() else {
                items.insert(Key::of("credentials", user).0, PRESENT.to_owned());
                continue;
            };
            let salt = format!("{salt} {user}");
            let derived = blocking(move || {
                ScramMechanism::Sha512.salt(&password, salt.as_bytes(), ITERATIONS)
            })
            .await;
            items.insert(
                Key::of("password", user).0,
                format!("{ONCE}{}", digest(&json!(derived))),
            );
        }
        items
    }

    fn items_without_passwords(&self) -> Items {
        let mut items = Items::new();
        let mut add = |key: Key, value: &str| drop(items.insert(key.0, value.to_owned()));
        let of_topics = self
            .topics
            .iter()
            .map(|(name, topic)| (ConfigTarget::Topic(name.clone()), &topic.value.settings));
        let of_groups = self
            .groups
            .iter()
            .map(|(name, group)| (ConfigTarget::Group(name.clone()), &group.value));
        let of_cluster = self
            .cluster
            .iter()
            .map(|cluster| (ConfigTarget::Cluster, &cluster.value));
        for (target, settings) in of_topics.chain(of_groups).chain(of_cluster) {
            let key = Key::settings(&target);
            for (name, setting) in settings {
                add(key.named(name), &digest(&json!(setting.value)));
            }
            add(key, COMPLETE);
        }
        for (name, Listed { value: topic, .. }) in &self.topics {
            add(Key::topic(name), PRESENT);
            for (kind, count) in [
                ("partitions", topic.partitions),
                ("replicas", topic.replicas.map(i32::from)),
            ] {
                if let Some(count) = count {
                    add(Key::of(kind, name), &count.to_string());
                }
            }
        }
        for (entity, limits) in &self.quotas {
            for (name, limit) in &limits.value {
                add(
                    Key::quota(entity).named(name),
                    &digest(&json!(limit.to_bits())),
                );
            }
            add(Key::quota(entity), COMPLETE);
        }
        for (principal, Listed { value: account, .. }) in &self.accounts {
            for acl in account.acls.keys() {
                add(
                    Key::acl(acl),
                    if acl.permission == Permission::Allow {
                        ONCE
                    } else {
                        PRESENT
                    },
                );
            }
            for scope in &account.granted {
                add(Key::grant(principal, scope), COMPLETE);
            }
            if !account.is_shared {
                add(Key::of("acls", principal), COMPLETE);
            }
        }
        for (name, Listed { value: subject, .. }) in &self.subjects {
            if let Some(level) = subject.compatibility {
                add(Key::of("compatibility", name), level);
            }
            if let Some(definition) = &subject.definition {
                let references = definition
                    .references
                    .iter()
                    .map(|to| json!([to.name, to.subject, to.version]));
                // Whitespace is ignored, so that different indentation or line endings do not count as a change.
                let text = String::from_iter(definition.schema.split_whitespace());
                add(
                    Key::of("schema", name),
                    &digest(&json!([
                        definition.type_name(),
                        text,
                        Vec::from_iter(references)
                    ])),
                );
            }
        }
        items
    }

    /// Returns the spec reduced to the items with these keys. A newly listed topic keeps all of its items.
    #[must_use]
    pub fn limited_to(&self, changed: &BTreeSet<String>) -> Self {
        let has = |key: Key| changed.contains(&key.0);
        let limit = |target: ConfigTarget, settings: &mut Settings| {
            settings.retain(|name, _| has(Key::settings(&target).named(name)))
        };
        let mut spec = Self {
            changed: Some(changed.clone()),
            ..self.clone()
        };
        for (name, Listed { value: topic, .. }) in &mut spec.topics {
            if !has(Key::topic(name)) {
                limit(ConfigTarget::Topic(name.clone()), &mut topic.settings);
                topic
                    .partitions
                    .take_if(|_| !has(Key::of("partitions", name)));
                topic.replicas.take_if(|_| !has(Key::of("replicas", name)));
            }
        }
        for (name, group) in &mut spec.groups {
            limit(ConfigTarget::Group(name.clone()), &mut group.value);
        }
        if let Some(cluster) = &mut spec.cluster {
            limit(ConfigTarget::Cluster, &mut cluster.value);
        }
        for (entity, limits) in &mut spec.quotas {
            limits
                .value
                .retain(|name, _| has(Key::quota(entity).named(name)));
        }
        for (principal, Listed { value: account, .. }) in &mut spec.accounts {
            account.acls.retain(|acl, _| has(Key::acl(acl)));
            let user = principal.strip_prefix("User:").unwrap_or_default();
            if !has(Key::of("password", user)) && !has(Key::of("credentials", user)) {
                account.source = None;
                account.password = None;
                account.mechanisms.clear();
            }
        }
        // A schema also counts as changed if it references a changed schema.
        let mut renewed = BTreeSet::new();
        for name in self.subject_rounds.iter().flatten() {
            let subject = &mut spec
                .subjects
                .get_mut(name)
                .expect("the rounds have the subjects' names")
                .value;
            subject
                .compatibility
                .take_if(|_| !has(Key::of("compatibility", name)));
            if has(Key::of("schema", name))
                || subject
                    .references(name)
                    .any(|(target, _)| renewed.contains(&target))
            {
                renewed.insert(name.clone());
            } else {
                subject.definition = None;
            }
        }
        spec
    }

    /// Whether the files name any topic, user or other resource that exists in `image`. If so, the files probably
    /// belong to this cluster.
    pub fn overlaps(&self, image: &MetadataImage) -> bool {
        let has_user = |user| {
            chronik_controller::ScramMechanism::ALL
                .into_iter()
                .any(|of| image.credentials().scram(user, of).is_some())
        };
        self.topics.keys().any(|name| image.topic(name).is_some())
            || (self.has_schemas() && image.topic(registry_topic::TOPIC).is_some())
            || self.logins().any(|(user, _)| has_user(user))
            || image
                .acls()
                .iter()
                .any(|acl| self.accounts.contains_key(&acl.principal))
    }
}
