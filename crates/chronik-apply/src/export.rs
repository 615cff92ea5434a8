//! Exports a cluster's state in the format of the files. An export contains no secrets.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{QuotaEntity, QuotaLimits};
use chronik_controller::acl::{PatternType, ResourceType, WILDCARD};
use chronik_registry_client::qualify;
use chronik_types::words::some_of;
use serde_json::{Map, Value, json};

use crate::read::{ENTITIES, RESOURCES};
use crate::spec::{LATEST, REGISTRY};
use crate::state::{Overrides, State, is_operational, with_unit};
use crate::yaml;

/// A part of the cluster's state that can be selected for an export.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Topics,
    Users,
    Quotas,
    Schemas,
    Groups,
    Cluster,
}

impl Part {
    pub const NAMED: [(&str, Self); 6] = [
        ("topics", Self::Topics),
        ("users", Self::Users),
        ("quotas", Self::Quotas),
        ("schemas", Self::Schemas),
        ("groups", Self::Groups),
        ("cluster", Self::Cluster),
    ];
}

/// A file that describes a cluster.
pub struct Export {
    pub document: Map<String, Value>,
    /// Notes on what the export leaves out.
    pub notes: Vec<String>,
}

impl Export {
    pub(crate) fn new(state: &State) -> Self {
        let mut export = Self {
            document: Map::new(),
            notes: state.notes.clone(),
        };
        for (name, topic) in &state.topics {
            let mut fields = export.settings(&topic.settings).unwrap_or_default();
            if let Some(mut inherited) = export.settings(&topic.inherited) {
                fields["inherited"] = inherited["config"].take();
            }
            fields["partitions"] = topic.replicas.len().into();
            match topic.replicas.iter().min() {
                Some(count) if topic.replicas.iter().all(|other| other == count) => {
                    fields["replicas"] = json!(count)
                }
                _ => export.notes.push(format!(
                    "left out: the replication factor of {name}, which differs between \
                    its partitions"
                )),
            }
            export.section("topics")[name] = fields;
        }
        let inherited = BTreeSet::from_iter(
            state
                .topics
                .values()
                .flat_map(|topic| topic.inherited.keys()),
        );
        if !inherited.is_empty() {
            export.notes.push(format!(
                "the topics list these defaults of the brokers as `inherited`; for further topics, set them on the \
                 other cluster too: {}",
                some_of(inherited)
            ));
        }
        for (name, settings) in &state.groups {
            if let Some(fields) = export.settings(settings) {
                export.section("groups")[name] = fields;
            }
        }
        if let Some(fields) = export.settings(&state.cluster) {
            *export.section("cluster") = fields;
        }
        for (entity, limits) in &state.quotas {
            push(export.section("quotas"), quota(entity, limits));
        }
        export.accounts(state);
        export.schemas(state);
        // An empty export gets an empty section, because the reader refuses a file without sections.
        if export.document.is_empty() {
            *export.section("topics") = json!({});
        }
        export
    }

    pub fn to_yaml(&self) -> String {
        yaml::to_text(&self.document)
    }

    fn section(&mut self, name: &str) -> &mut Value {
        self.document.entry(name).or_insert(Value::Null)
    }

    fn settings(&mut self, settings: &Overrides) -> Option<Value> {
        let mut config = Map::new();
        for (name, value) in settings.iter().filter(|(name, _)| !is_operational(name)) {
            match value {
                Some(value) => drop(config.insert(name.clone(), typed(with_unit(name, value)))),
                None => self
                    .notes
                    .push(format!("left out: {name}, whose value the cluster hides")),
            }
        }
        (!config.is_empty()).then(|| json!({ "config": config }))
    }

    fn accounts(&mut self, state: &State) {
        for (user, credentials) in &state.users {
            self.section("users")[user_key(user)]["mechanisms"] = credentials
                .keys()
                .map(|mechanism| mechanism.name())
                .collect();
        }
        if !state.users.is_empty() {
            self.notes.push("left out: passwords; to create the users elsewhere, add `password` to each, or pass \
                             --password-dir".to_owned());
        }
        let mut rules = BTreeMap::<_, Value>::new();
        for acl in &state.acls {
            let rule = rules
                .entry((
                    &acl.principal,
                    acl.resource_type,
                    &acl.name,
                    acl.pattern_type,
                    &acl.host,
                ))
                .or_default();
            push(
                &mut rule[acl.permission.name().to_lowercase()],
                acl.operation.name().to_lowercase().into(),
            );
        }
        for ((principal, resource_type, name, pattern_type, host), mut rule) in rules {
            let (key, _) = RESOURCES
                .iter()
                .find(|(_, known)| *known == resource_type)
                .expect("the table has every type");
            rule[key] = if resource_type == ResourceType::Cluster {
                json!(true)
            } else {
                json!(name)
            };
            if pattern_type == PatternType::Prefixed {
                rule["prefixed"] = json!(true);
            }
            if host != WILDCARD {
                rule["host"] = json!(host);
            }
            let account = match principal
                .strip_prefix("User:")
                .filter(|user| !user.is_empty())
            {
                Some(user) => &mut self.section("users")[user_key(user)],
                None => &mut self.section("principals")[principal],
            };
            push(&mut account["acls"], rule);
        }
    }

    fn schemas(&mut self, state: &State) {
        let left_out = unexportable(state);
        for (name, subject) in &state.subjects {
            let mut fields = subject
                .compatibility
                .as_ref()
                .map_or(Value::Null, |level| json!({ "compatibility": level }));
            if let Some(latest) = &subject.latest {
                if left_out.contains(name) {
                    self.notes.push(format!(
                        "left out: the subject {name}, which refers to a version that is not in \
                        the export"
                    ));
                    continue;
                }
                fields["type"] = latest.definition.type_name().to_lowercase().into();
                fields["schema"] = json!(latest.definition.schema);
                for reference in &latest.definition.references {
                    push(
                        &mut fields["references"],
                        json!({ "name": reference.name, "subject": reference.subject }),
                    );
                }
            }
            match name.as_str() {
                _ if fields.is_null() => {}
                REGISTRY => *self.section("registry") = fields,
                _ => self.section("schemas")[name] = fields,
            }
        }
        if self.document.contains_key("schemas") {
            self.notes.push("left out: the ids, earlier versions, metadata and rules of schemas; `chronik schema \
                             import` copies those".to_owned());
        }
    }
}

/// Returns the subjects that cannot be exported, because they directly or indirectly reference a version other than the
/// latest. An export has only the latest versions, so in another registry that version number would denote a different
/// schema.
fn unexportable(state: &State) -> BTreeSet<&String> {
    let mut found = Vec::new();
    let mut referrers = BTreeMap::<_, Vec<_>>::new();
    for (name, subject) in &state.subjects {
        for reference in subject
            .latest
            .iter()
            .flat_map(|latest| &latest.definition.references)
        {
            let target = qualify(&reference.subject, name);
            let latest = state
                .subjects
                .get(&target)
                .and_then(|target| target.latest.as_ref());
            if latest.is_none_or(|latest| ![LATEST, latest.version].contains(&reference.version)) {
                found.push(name);
            }
            referrers.entry(target).or_default().push(name);
        }
    }
    let mut all = BTreeSet::new();
    while let Some(name) = found.pop() {
        all.insert(name);
        found.extend(referrers.remove(name).into_iter().flatten());
    }
    all
}

fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = Value::Array(vec![item]),
    }
}

/// Converts text to a JSON number or boolean if that is lossless, and otherwise to a string. A number must print back
/// unchanged even in tools that parse it as floating point.
fn typed(text: String) -> Value {
    let is_plain = |value: &Value| value.is_boolean() || (value.is_number() && text.len() < 16);
    let value = serde_json::from_str(&text).ok().filter(is_plain);
    value
        .filter(|value| serde_json::to_string(value).is_ok_and(|written| written == text))
        .unwrap_or(Value::String(text))
}

/// A user name with a colon gets the prefix `User:`, because it could otherwise be mistaken for a principal.
fn user_key(name: &str) -> String {
    if name.contains(':') {
        format!("User:{name}")
    } else {
        name.to_owned()
    }
}

fn quota(entity: &QuotaEntity, limits: &QuotaLimits) -> Value {
    let mut fields = Value::Null;
    for [kind, named, default] in ENTITIES {
        match entity.get(kind) {
            Some(Some(name)) if kind == "user" => fields[named] = user_key(name).into(),
            Some(Some(name)) => fields[named] = json!(name),
            Some(None) => fields[default] = json!(true),
            None => {}
        }
    }
    for (name, limit) in limits {
        fields[name] = typed(limit.to_string());
    }
    fields
}
