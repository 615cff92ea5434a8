//! Reads files into one [`Spec`]. `docs/apply.md` has the format.

mod acls;
mod schemas;
mod strimzi;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use chronik_client::{QuotaEntity, QuotaLimits, ScramMechanism};
use chronik_controller::{QuotaKey, registry_topic};
use chronik_settings::{quota_value, without_unit};
use chronik_types::TopicName;

pub(crate) use self::acls::RESOURCES;
use crate::spec::{Account, Listed, PasswordSource, REGISTRY, Settings, Spec, Subject, Topic};
use crate::yaml::{self, Fields, Node};

const TEXT_MIB_MAX: usize = 32;
const SECTIONS: [&str; 8] = [
    "topics",
    "users",
    "principals",
    "quotas",
    "schemas",
    "registry",
    "groups",
    "cluster",
];
/// For each quota entity type: Kafka's name, the key that names an entity in a file, and the key that selects the
/// default entity.
pub(crate) const ENTITIES: [[&str; 3]; 3] = [
    ["user", "user", "default_user"],
    ["client-id", "client_id", "default_client_id"],
    ["ip", "ip", "default_ip"],
];

/// Collects the files of one run. An error names its file and line.
pub struct Reader {
    spec: Spec,
    read_schema: fn(&Path) -> Result<String, String>,
    /// The Strimzi users that have no `quotas` field. Their existing quotas are removed, unless another entry in the
    /// files lists a quota for them.
    unlimited: Vec<Listed<QuotaEntity>>,
    has_content: bool,
    text_bytes: usize,
    tree_bytes: usize,
    acl_bytes: usize,
}

impl Reader {
    /// `read_schema` returns the text of a file that a subject names.
    pub fn new(read_schema: fn(&Path) -> Result<String, String>) -> Self {
        Self {
            spec: Spec::default(),
            read_schema,
            unlimited: Vec::new(),
            has_content: false,
            text_bytes: 0,
            tree_bytes: 0,
            acl_bytes: 0,
        }
    }

    /// Adds one file. Paths in `text` are relative to the directory of `file`.
    pub fn add(&mut self, file: &Path, text: &str) -> Result<(), String> {
        let name = file.display().to_string();
        self.count_text(text)
            .map_err(|cause| format!("{name}: {cause}"))?;
        // Concatenated files can have byte order marks in the middle of the text.
        let text = text.replace("\n\u{feff}", "\n");
        for document in yaml::documents(&name, &text, &mut self.tree_bytes)? {
            if strimzi::is_kubernetes_resource(&document)? {
                self.kubernetes_resource(&document)?;
            } else {
                self.document(&document, file.parent().unwrap_or(file))?;
            }
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<Spec, String> {
        if !self.has_content {
            let text = format!(
                "the files declare nothing: they have no KafkaTopic, no KafkaUser, and none of {}",
                SECTIONS.join(", ")
            );
            return Err([vec![text], self.spec.notes].concat().join("\n"));
        }
        for Listed {
            origin,
            value: entity,
        } in self.unlimited
        {
            self.spec
                .quotas
                .entry(entity)
                .or_insert_with(|| origin.with(QuotaLimits::new()));
        }
        self.spec.order_subjects()?;
        Ok(self.spec)
    }

    fn count_text(&mut self, text: &str) -> Result<(), String> {
        self.text_bytes += text.len();
        if self.text_bytes > TEXT_MIB_MAX << 20 {
            return Err(format!(
                "the files are larger than {TEXT_MIB_MAX} MiB together"
            ));
        }
        Ok(())
    }

    fn document(&mut self, document: &Node, directory: &Path) -> Result<(), String> {
        let sections = document.some_fields(&SECTIONS)?;
        // Keys that begin with `x-` are allowed, because they hold YAML anchors, as in a Docker Compose file.
        if let Some(entry) = sections
            .unknown
            .iter()
            .find(|(key, _)| !key.starts_with("x-"))
        {
            return Err(yaml::unknown_key(entry, &SECTIONS));
        }
        self.has_content |= SECTIONS.iter().any(|key| sections.get(key).is_some());
        for (name, node) in sections.entries("topics")? {
            self.topic(
                name,
                node,
                &node.fields(&["partitions", "replicas", "config", "inherited"])?,
            )?;
        }
        for (name, node) in sections.entries("users")? {
            self.user(name, node, directory)?;
        }
        for (name, node) in sections.entries("principals")? {
            self.principal(name, node)?;
        }
        for node in sections.items("quotas") {
            self.quota(node)?;
        }
        for (name, node) in sections.entries("schemas")? {
            self.subject(name, node, directory)?;
        }
        if let Some(node) = sections.get("registry") {
            let compatibility = node
                .fields(&["compatibility"])?
                .read("compatibility", schemas::level)?;
            let registry = node.origin.with(Subject {
                definition: None,
                compatibility,
            });
            insert(
                &mut self.spec.subjects,
                REGISTRY.to_owned(),
                registry,
                "the registry",
            )?;
        }
        for (name, node) in sections.entries("groups")? {
            let group = node.origin.with(settings(&node.fields(&["config"])?)?);
            insert(
                &mut self.spec.groups,
                name.to_string(),
                group,
                &format!("group {name}"),
            )?;
        }
        if let Some(node) = sections.get("cluster") {
            let cluster = node.origin.with(settings(&node.fields(&["config"])?)?);
            if let Some(first) = self.spec.cluster.replace(cluster) {
                return node.error(format!("the cluster is already listed at {}", first.origin));
            }
        }
        Ok(())
    }

    fn topic(&mut self, name: &str, node: &Node, fields: &Fields<'_>) -> Result<(), String> {
        if TopicName::new(name)
            .map_err(|error| node.origin.message(error))?
            .is_internal()
            || name == registry_topic::TOPIC
        {
            self.spec.notes.push(
                node.origin
                    .message(format!("left out: the internal topic {name}")),
            );
            return Ok(());
        }
        let mut all = settings_at(fields, "inherited")?;
        let own = settings(fields)?;
        let inherited = all
            .keys()
            .filter(|name| !own.contains_key(*name))
            .cloned()
            .collect();
        all.extend(own);
        let topic = Topic {
            partitions: fields.read("partitions", Node::count)?,
            replicas: fields.read("replicas", Node::count)?,
            settings: all,
            inherited,
        };
        insert(
            &mut self.spec.topics,
            name.to_owned(),
            node.origin.with(topic),
            &format!("topic {name}"),
        )
    }

    fn user(&mut self, name: &str, node: &Node, directory: &Path) -> Result<(), String> {
        if name.starts_with("Group:") || name.starts_with("Oidc:") {
            return node.error(format!("list {name} under `principals`"));
        }
        let principal = format!("User:{}", user_name(name, node)?);
        let fields = node.fields(&["password", "mechanisms", "acls", "grants"])?;
        let mut account = Account {
            source: fields.read("password", |node| password_source(node, directory))?,
            ..Account::default()
        };
        for mechanism in fields.items("mechanisms") {
            account
                .mechanisms
                .insert(mechanism.choice(&ScramMechanism::ALL.map(|known| (known.name(), known)))?);
        }
        self.rules(&principal, &fields, &mut account)?;
        self.account(&principal, node, account)
    }

    fn principal(&mut self, principal: &str, node: &Node) -> Result<(), String> {
        if !principal.contains(':') {
            return node.error("expected a principal as TYPE:NAME");
        }
        let mut account = Account::default();
        self.rules(principal, &node.fields(&["acls", "grants"])?, &mut account)?;
        self.account(principal, node, account)
    }

    /// Adds an account, merging it with earlier entries for the same principal.
    fn account(&mut self, principal: &str, node: &Node, account: Account) -> Result<(), String> {
        let Some(Listed {
            origin,
            value: first,
        }) = self.spec.accounts.get_mut(principal)
        else {
            self.spec
                .accounts
                .insert(principal.to_owned(), node.origin.with(account));
            return Ok(());
        };
        if let Some(source) = account.source
            && *first.source.get_or_insert_with(|| source.clone()) != source
        {
            return node.error(format!(
                "{principal} already has another password; it is first listed at {origin}"
            ));
        }
        first.is_shared &= account.is_shared;
        first.acls.extend(account.acls);
        first.granted.extend(account.granted);
        first.mechanisms.extend(account.mechanisms);
        Ok(())
    }

    fn quota(&mut self, node: &Node) -> Result<(), String> {
        let keys = ENTITIES
            .into_iter()
            .flat_map(|[_, named, default]| [named, default]);
        let fields = node.fields(&Vec::from_iter(
            keys.chain(QuotaKey::ALL.map(QuotaKey::name)),
        ))?;
        let mut entity = QuotaEntity::new();
        for [kind, named, default] in ENTITIES {
            let name = match (fields.read(named, Node::name)?, fields.is_true(default)?) {
                (None, false) => continue,
                (None, true) => None,
                (Some(_), true) => {
                    return node.error(format!("a quota has either {named} or {default}"));
                }
                (Some(name), false) if kind == "user" => Some(user_name(name, node)?),
                (Some(name), false) if kind == "ip" && name.parse::<IpAddr>().is_err() => {
                    return node.error(format!("{name:?} is not an IP address"));
                }
                (Some(name), false) => Some(name),
            };
            entity.insert(kind.to_owned(), name.map(str::to_owned));
        }
        if entity.is_empty() {
            return node.error(
                "a quota needs user, client_id or ip, or a default such as `default_user: true`",
            );
        }
        self.limits(entity, node, &fields)
    }

    fn limits(
        &mut self,
        entity: QuotaEntity,
        node: &Node,
        fields: &Fields<'_>,
    ) -> Result<(), String> {
        let mut limits = QuotaLimits::new();
        for name in QuotaKey::ALL.map(QuotaKey::name) {
            if let Some(node) = fields.get(name) {
                let limit = quota_value(name, node.text()?)
                    .or_else(|cause| node.error(format!("{name}: {cause}")))?;
                limits.insert(name.to_owned(), limit);
            }
        }
        insert(
            &mut self.spec.quotas,
            entity,
            node.origin.with(limits),
            "this quota",
        )
    }
}

fn insert<K: Ord, T>(
    all: &mut BTreeMap<K, Listed<T>>,
    key: K,
    listed: Listed<T>,
    what: &str,
) -> Result<(), String> {
    let origin = listed.origin.clone();
    match all.insert(key, listed) {
        Some(first) => Err(origin.message(format!("{what} is already listed at {}", first.origin))),
        None => Ok(()),
    }
}

/// Accepts a plain user name or a `User:` principal, as the commands do.
fn user_name<'a>(text: &'a str, node: &Node) -> Result<&'a str, String> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => node.error("the user's name is empty"),
        name => Ok(name),
    }
}

fn settings(fields: &Fields<'_>) -> Result<Settings, String> {
    settings_at(fields, "config")
}

fn settings_at(fields: &Fields<'_>, key: &str) -> Result<Settings, String> {
    let mut settings = Settings::new();
    for (name, node) in fields.entries(key)? {
        if node.is_null() {
            // Hint at a likely mistake: in a YAML flow mapping (`{...}`), `compact,delete` ends the value at the comma,
            // which makes `delete` a key without a value.
            let hint = if name.contains('.') {
                ""
            } else {
                "; between braces, write a list as [compact, delete]"
            };
            return node.error(format!("{name} has no value{hint}"));
        }
        let items = node
            .items()
            .iter()
            .map(Node::text)
            .collect::<Result<Vec<_>, _>>()?;
        let value = without_unit(name, &items.join(","))
            .or_else(|cause| node.error(format!("{name}: {cause}")))?;
        settings.insert(name.to_string(), node.origin.with(value));
    }
    Ok(settings)
}

/// Parses a `password` entry. The error quotes nothing, because the YAML node may contain the password itself.
fn password_source(node: &Node, directory: &Path) -> Result<PasswordSource, String> {
    match node
        .fields(&["file", "env"])
        .map(|fields| (fields.get("file"), fields.get("env")))
    {
        Ok((Some(file), None)) => Ok(PasswordSource::File(directory.join(file.name()?))),
        Ok((None, Some(variable))) => Ok(PasswordSource::Variable(variable.name()?.to_owned())),
        _ => node.error(
            "write `password: {file: PATH}` or `password: {env: VARIABLE}`; the file never has the \
                         password itself",
        ),
    }
}
