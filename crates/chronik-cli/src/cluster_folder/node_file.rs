//! The text of a generated `chronik.toml`. Single settings are changed line by line, so that the comments and an
//! operator's edits stay.

use std::collections::BTreeMap;
use std::path::Path;

use chronik_config::name;
use chronik_config::name::{ADVERTISED_LISTENERS, INTERNAL_ADVERTISED_LISTENER};
use chronik_io::text::decode_config;
use chronik_settings::Endpoint;
use toml::Value;

use super::host::{Host, INTERNAL_PORT};
use crate::{config_sources, text_file};

pub(crate) const NODE_ID: &str = name::NODE_ID;
pub(crate) const DATA_DIR: &str = name::LOG_DIRS;
pub(crate) const RACK: &str = name::BROKER_RACK;
pub(crate) const VOTERS: &str = name::VOTERS;
pub(crate) const JOIN: &str = name::JOIN;
const LISTENERS: [&str; 4] = [
    name::LISTENERS,
    name::INTERNAL_LISTENER,
    name::HTTP_LISTENER,
    name::REGISTRY_LISTENER,
];

const TEMPLATE: &str = include_str!("chronik.toml");

/// A node's configuration file.
#[derive(Clone)]
pub(crate) struct NodeFile {
    text: String,
    settings: BTreeMap<String, String>,
}

impl NodeFile {
    pub(crate) fn template() -> Self {
        Self::parse(TEMPLATE.to_owned()).expect("the template is valid TOML")
    }

    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        Self::parse(text_file::read(path, decode_config)?)
            .map_err(|why| format!("{}: {why}", path.display()))
    }

    fn parse(text: String) -> Result<Self, String> {
        let settings = config_sources::parse_toml(&text)?.into_iter();
        let settings = settings.map(|(name, value, _)| (name, value)).collect();
        Ok(Self { text, settings })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    pub(crate) fn node_id(&self) -> i32 {
        self.get(NODE_ID)
            .and_then(|id| id.parse().ok())
            .unwrap_or(1)
    }

    /// The address that the node advertises on its first client listener.
    pub(crate) fn kafka_endpoint(&self) -> Option<Endpoint> {
        Endpoint::parse(self.get(ADVERTISED_LISTENERS)?.split(',').next()?.trim()).ok()
    }

    pub(crate) fn internal_address(&self) -> Option<&str> {
        self.get(INTERNAL_ADVERTISED_LISTENER)
    }

    /// Whether a setting has a file of this name as its value.
    pub(crate) fn names_file(&self, name: &str) -> bool {
        self.settings.values().any(|value| {
            Path::new(value)
                .file_name()
                .is_some_and(|file| file == name)
        })
    }

    /// Returns the names of the settings whose values differ in `other`.
    pub(crate) fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let mut names: Vec<_> = self
            .settings
            .keys()
            .chain(other.settings.keys())
            .map(String::as_str)
            .collect();
        names.sort_unstable();
        names.dedup();
        names.retain(|name| self.get(name) != other.get(name));
        names
    }

    /// Sets a setting in its own line, or in the line that has it as a commented example, or else below `node.id`.
    pub(crate) fn set(&mut self, name: &str, value: impl Into<Value>) -> Result<(), String> {
        let new = format!("{name} = {}", value.into());
        let mut lines: Vec<_> = self.text.lines().collect();
        let find = |name: &str, prefix: &str| {
            lines.iter().position(|line| {
                line.strip_prefix(prefix)
                    .is_some_and(|line| key_of(line) == Some(name))
            })
        };
        match find(name, "").or_else(|| find(name, "# ")) {
            Some(index) => lines[index] = &new,
            None => lines.insert(find(NODE_ID, "").map_or(0, |index| index + 1), &new),
        }
        let changed = Self::parse(lines.join("\n") + "\n");
        *self = changed.map_err(|why| {
            format!("cannot set {name} ({why}); write it in one line, as `{name} = ...`")
        })?;
        Ok(())
    }

    /// Sets the id, the rack and the addresses of a host. A node that is not a voter joins the nodes at `join`. The
    /// ports stay, and so does a listener that is restricted to another address, such as loopback.
    pub(crate) fn assign(
        &mut self,
        id: i32,
        host: &Host,
        rack: Option<&str>,
        join: &[String],
    ) -> Result<(), String> {
        self.set(NODE_ID, id)?;
        if let Some(rack) = rack {
            self.set(RACK, rack)?;
        }
        if !join.is_empty() {
            self.set(JOIN, join.to_vec())?;
        }
        let old_host = self
            .kafka_endpoint()
            .map(|endpoint| endpoint.host)
            .unwrap_or_default();
        for name in LISTENERS
            .into_iter()
            .chain([ADVERTISED_LISTENERS, INTERNAL_ADVERTISED_LISTENER])
        {
            let Some(listeners) = self.get(name) else {
                continue;
            };
            let readdressed = listeners.split(',').map(|listener| {
                let listener = listener.trim();
                let (protocol, address) =
                    listener.split_at(listener.find("://").map_or(0, |start| start + 3));
                let own = address.rsplit_once(':').and_then(|(name, port)| {
                    port.parse()
                        .ok()
                        .filter(|_| name.is_empty() || name.trim_matches(['[', ']']) == old_host)
                });
                match own {
                    Some(port) if LISTENERS.contains(&name) => {
                        format!("{protocol}{}", host.listen_address(port))
                    }
                    Some(port) => format!("{protocol}{}", host.address(port)),
                    None => listener.to_owned(),
                }
            });
            let readdressed = readdressed.collect::<Vec<_>>().join(",");
            self.set(name, readdressed)?;
        }
        if self
            .internal_address()
            .is_none_or(|address| !address.contains(&host.name))
        {
            self.set(name::INTERNAL_LISTENER, host.listen_address(INTERNAL_PORT))?;
            self.set(INTERNAL_ADVERTISED_LISTENER, host.address(INTERNAL_PORT))?;
        }
        Ok(())
    }

    /// Fails if a node would refuse these settings.
    pub(crate) fn validate(&self) -> Result<(), String> {
        config_sources::resolve(config_sources::parse_toml(&self.text)?).map(drop)
    }
}

fn key_of(line: &str) -> Option<&str> {
    Some(line.split_once('=')?.0.trim().trim_matches(['"', '\'']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_replaces_its_line_or_its_example_and_the_rest_stays() {
        let mut file =
            NodeFile::parse("# Mine.\r\n\"node.id\" = 1\r\n# broker.rack = \"x\"\r\n".to_owned())
                .unwrap();
        file.set(NODE_ID, 4).unwrap();
        file.set(RACK, "a \"b\"").unwrap();
        file.set(JOIN, vec!["h:1"]).unwrap();
        assert_eq!(
            file.text(),
            "# Mine.\nnode.id = 4\nchronik.join = [\"h:1\"]\nbroker.rack = 'a \"b\"'\n"
        );
    }

    #[test]
    fn a_setting_in_a_table_is_refused_instead_of_doubled() {
        let mut file = NodeFile::parse("[log]\ndirs = \"data\"\n".to_owned()).unwrap();
        assert!(
            file.set(DATA_DIR, "/data")
                .unwrap_err()
                .contains("in one line")
        );
    }
}
