//! Translates the settings that Kafka names or models differently: aliases, listeners and the quorum.
//!
//! `start`, `config check` and `config import` share this translation. A listener that Kafka reserves for controllers
//! never serves clients, and a member of a cluster never becomes a single-node cluster.

use chronik_config::name;
use chronik_config::name::ADVERTISED_LISTENERS;
use chronik_settings::{
    Endpoint, RENAMED, SETTINGS, Setting, Source, broker_setting_effect, is_kept_by_cluster,
    nearest, without_unit,
};

mod internal_security;

use super::RawSettings;

const LISTENERS: &str = name::LISTENERS;
const CONTROLLER_NAMES: &str = "controller.listener.names";
const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const ZOOKEEPER: &str = "zookeeper.connect";
/// The names that the translation removes, in addition to the names in [`RENAMED`].
const TRANSLATED: [&str; 8] = [
    "log.dir",
    internal_security::INTER_BROKER_LISTENER,
    internal_security::INTER_BROKER_PROTOCOL,
    CONTROLLER_NAMES,
    ROLES,
    VOTERS,
    BOOTSTRAP,
    ZOOKEEPER,
];
const NAME_THE_CLUSTER: &str = "pass --voters ID@HOST:PORT,... with the nodes that form the cluster, or --join and \
                                --internal-listen to add this node to a running one";

/// The purpose of a translation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The settings start a node.
    Start,
    /// The settings are written to a new file, and every conversion gets a remark.
    Import,
}

/// The state of a translation in progress.
pub(crate) struct Translation<'a> {
    pub(crate) given: RawSettings,
    pub(crate) purpose: Purpose,
    /// Whether the settings of [`Source::File`] were written for Kafka.
    pub(crate) is_properties: bool,
    pub(crate) remarks: &'a mut Vec<String>,
}

impl Translation<'_> {
    /// Returns the equivalent configuration in Chronik's settings, or the reason why there is no equivalent.
    pub(crate) fn run(mut self) -> Result<RawSettings, String> {
        self.aliases()?;
        let lacks_role = |role: &str| {
            let roles = self.text(ROLES).to_ascii_lowercase();
            !roles.is_empty() && !items(&roles).any(|other| other == role)
        };
        let is_broker_only = lacks_role("controller");
        if lacks_role("broker") {
            return Err(format!(
                "{ROLES}: a node cannot be only a controller; every voter is also a broker, so name the brokers with \
                 --voters"
            ));
        }
        self.default_listeners();
        let own = self.own_endpoints();
        let controller = self.client_listeners()?;
        if self.text(name::VOTERS).is_empty() && self.text(name::JOIN).is_empty() {
            if is_broker_only {
                return Err(format!(
                    "{ROLES}: this broker belongs to a cluster with separate controllers, which Chronik does not \
                     have; {NAME_THE_CLUSTER}"
                ));
            }
            self.quorum(controller, &own)?;
        } else {
            for name in [VOTERS, BOOTSTRAP, ZOOKEEPER] {
                if self.get(name).is_some() {
                    self.note(format!(
                        "{name}: skipped, --voters or --join takes precedence"
                    ));
                }
            }
        }
        self.internal_security()?;
        self.given
            .retain(|(name, ..)| !TRANSLATED.contains(&name.as_str()));
        Ok(self.given)
    }

    /// The value of the source with the highest precedence.
    fn get(&self, name: &str) -> Option<(&str, Source)> {
        let found = self.given.iter().filter(|(other, ..)| other == name);
        let found = found.max_by_key(|(.., source)| *source);
        found.map(|(_, value, source)| (value.trim(), *source))
    }

    fn text(&self, name: &str) -> &str {
        self.get(name).map_or("", |(value, _)| value)
    }

    /// Adds a setting unless a source already sets it.
    fn set_default(&mut self, name: &str, value: String, source: Source) {
        if self.text(name).is_empty() {
            self.given.push((name.to_owned(), value, source));
        }
    }

    /// Records a remark about a lossless conversion, which only an import reports.
    fn note(&mut self, remark: String) {
        if self.purpose == Purpose::Import {
            self.remarks.push(remark);
        }
    }

    fn aliases(&mut self) -> Result<(), String> {
        let numbers = RENAMED.map(|(alias, name, factor)| (alias, name, Some(factor)));
        for (alias, name, factor) in numbers
            .into_iter()
            .chain([("log.dir", name::LOG_DIRS, None)])
        {
            while let Some(index) = self.given.iter().position(|(other, ..)| other == alias) {
                let (_, value, source) = self.given.remove(index);
                if self.given.iter().any(|(n, _, s)| n == name && *s == source) {
                    self.remarks
                        .push(format!("{alias}: skipped, {name} takes precedence"));
                    continue;
                }
                let converted = match factor {
                    Some(factor) => multiply(alias, &value, factor)
                        .map_err(|why| format!("{alias} ({source}): {value:?}: {why}"))?,
                    None => value,
                };
                self.note(format!("{alias}: converted to {name}"));
                self.given.push((name.to_owned(), converted, source));
            }
        }
        Ok(())
    }

    /// Sets `listeners` to Kafka's default if a Kafka configuration has advertised listeners or voters but no
    /// `listeners`. Such a configuration relies on Kafka's default, which differs from Chronik's.
    fn default_listeners(&mut self) {
        let (listeners, source) = match self.get(ADVERTISED_LISTENERS).or_else(|| self.get(VOTERS))
        {
            // Kafka's image listens on every interface at the advertised ports.
            Some((advertised, source @ Source::KafkaEnvironment)) if advertised.contains("://") => {
                let listeners = items(advertised).filter_map(|item| {
                    let (name, address) = item.split_once("://")?;
                    Some(format!("{name}://:{}", address.rsplit_once(':')?.1))
                });
                (listeners.collect::<Vec<_>>().join(","), source)
            }
            Some((_, Source::File)) if self.is_properties => {
                ("PLAINTEXT://:9092".to_owned(), Source::File)
            }
            _ => return,
        };
        self.set_default(LISTENERS, listeners, source);
    }

    /// Every address that the node listens on or advertises.
    fn own_endpoints(&self) -> Vec<Endpoint> {
        let all = items(self.text(LISTENERS)).chain(items(self.text(ADVERTISED_LISTENERS)));
        all.filter_map(|item| Endpoint::parse(item).ok()).collect()
    }

    /// Keeps only the listeners that may serve clients, and returns the first controller listener.
    fn client_listeners(&mut self) -> Result<Option<Endpoint>, String> {
        let named_controllers = self.text(CONTROLLER_NAMES).to_ascii_uppercase();
        let is_controller = |name: &str| match named_controllers.as_str() {
            "" => name == "CONTROLLER",
            names => items(names).any(|other| other == name),
        };
        let listeners = self.text(LISTENERS).to_owned();
        let mut controller = None;
        for setting in [LISTENERS, ADVERTISED_LISTENERS] {
            let Some((list, source)) = self.get(setting) else {
                continue;
            };
            let list = list.to_owned();
            let mut kept = Vec::new();
            for item in items(&list) {
                let name = listener_name(item);
                let skipped = |why: &str| format!("{setting}: {item} skipped, {why}");
                if is_controller(&name) {
                    let remark = skipped("it is a controller listener");
                    if named_controllers.is_empty() {
                        self.remarks.push(remark)
                    } else {
                        self.note(remark)
                    }
                    if setting == LISTENERS && controller.is_none() {
                        controller = Endpoint::parse(item).ok();
                    }
                } else if setting == ADVERTISED_LISTENERS
                    && item.contains("://:")
                    && items(&listeners).any(|listener| listener == item)
                {
                    self.note(skipped("the host name is advertised by default"));
                } else {
                    kept.push(item);
                }
            }
            if kept.is_empty() && setting == LISTENERS && !list.is_empty() {
                return Err(format!(
                    "{setting} ({source}): {list}: no listener remains for clients; controller listeners do not \
                     serve them"
                ));
            }
            if kept.len() < items(&list).count() {
                self.given.retain(|(name, ..)| name != setting);
                if !kept.is_empty() {
                    self.given
                        .push((setting.to_owned(), kept.join(","), source));
                }
            }
        }
        Ok(controller)
    }

    fn quorum(&mut self, controller: Option<Endpoint>, own: &[Endpoint]) -> Result<(), String> {
        if let Some((voters, source)) = self.get(VOTERS).filter(|(list, _)| !list.is_empty()) {
            let voters = voters.to_owned();
            return self.static_quorum(&voters, source, controller);
        }
        let is_own = |server: &str| {
            let both = Endpoint::parse(server).ok().zip(controller.as_ref());
            both.is_some_and(|(server, controller)| {
                let has_host = |own: &Endpoint| own.host.eq_ignore_ascii_case(&server.host);
                server.port == controller.port && (server.is_loopback() || own.iter().any(has_host))
            })
        };
        if !items(self.text(BOOTSTRAP)).all(is_own) {
            return Err(format!(
                "{BOOTSTRAP}: {} names other controllers, but not their node IDs; {NAME_THE_CLUSTER}",
                self.text(BOOTSTRAP)
            ));
        }
        if self.get(BOOTSTRAP).is_some() {
            self.note(format!(
                "{BOOTSTRAP}: skipped, this node is the only controller"
            ));
        }
        if self.get(ZOOKEEPER).is_some() {
            let why = "the other brokers are known only to ZooKeeper";
            let is_above_one = |name: &str| self.text(name).parse::<i32>().is_ok_and(|n| n > 1);
            if is_above_one(name::DEFAULT_REPLICATION_FACTOR)
                || is_above_one(name::MIN_INSYNC_REPLICAS)
            {
                return Err(format!("{ZOOKEEPER}: {why}; {NAME_THE_CLUSTER}"));
            }
            self.remarks.push(format!(
                "{ZOOKEEPER}: skipped, {why}; without --voters or --join this node is a single-node cluster"
            ));
        }
        Ok(())
    }

    fn static_quorum(
        &mut self,
        voters: &str,
        source: Source,
        controller: Option<Endpoint>,
    ) -> Result<(), String> {
        let node = self.get(name::NODE_ID).map_or("1", |(id, _)| id);
        let own = items(voters).find_map(|voter| voter.strip_prefix(node)?.strip_prefix('@'));
        let Some(own) = own else {
            return Err(format!(
                "{VOTERS}: node {node} is not among {voters}; {NAME_THE_CLUSTER}"
            ));
        };
        if items(voters).count() == 1 {
            self.note(format!("{VOTERS}: skipped, this node is the only voter"));
            return Ok(());
        }
        self.note(format!("{VOTERS}: converted to chronik.voters"));
        self.set_default(name::VOTERS, voters.to_owned(), source);
        let Some((listener, own)) = controller.zip(Endpoint::parse(own).ok()) else {
            return Ok(());
        };
        // By default, a voter listens on the address of its own entry in the voter list. So the internal listener needs
        // explicit settings only if Kafka's controller listener has a different address.
        if listener.port != own.port || !(listener.is_wildcard() || listener.host == own.host) {
            let advertised = own.address().to_ascii_lowercase();
            self.set_default(name::INTERNAL_LISTENER, listener.address(), source);
            self.set_default(name::INTERNAL_ADVERTISED_LISTENER, advertised, source);
        }
        Ok(())
    }
}

/// Every setting name that a node reads, either directly or through a translation.
pub(super) fn known_names() -> impl Iterator<Item = &'static str> {
    let settings = SETTINGS.iter().map(|setting| setting.name);
    settings
        .chain(RENAMED.map(|(alias, ..)| alias))
        .chain(TRANSLATED)
}

/// Whether a node reads this name.
pub(crate) fn is_known(name: &str) -> bool {
    known_names().any(|known| known == name) || Setting::find(name).is_some()
}

/// Returns a warning for a name that a node does not read, or `None` if ignoring the name needs no specific warning.
pub(crate) fn warning(name: &str) -> Option<String> {
    if is_kept_by_cluster(name) {
        return Some(format!(
            "this is a dynamic cluster-wide setting: use `chronik config set --cluster {name}=VALUE`"
        ));
    }
    match broker_setting_effect(name) {
        Some(_) => None,
        None => nearest(name, known_names())
            .filter(|near| *near != name)
            .map(|near| format!("unknown setting; did you mean {near}?")),
    }
}

/// The entries of a comma-separated list.
pub(crate) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// Converts a value to a smaller unit. A negative value becomes -1, because any negative time means "unlimited" in
/// Kafka.
fn multiply(name: &str, value: &str, factor: i64) -> Result<String, String> {
    let number = without_unit(name, value)?.parse::<i64>();
    let product = match number.map_err(|_| "must be an integer")? {
        ..0 => -1,
        number => number.checked_mul(factor).ok_or("is too large")?,
    };
    Ok(product.to_string())
}

fn listener_name(listener: &str) -> String {
    let named = listener
        .split_once("://")
        .or_else(|| listener.split_once('='));
    let name = named.map_or(Endpoint::DEFAULT_NAME, |(name, _)| name);
    name.to_ascii_uppercase()
}
