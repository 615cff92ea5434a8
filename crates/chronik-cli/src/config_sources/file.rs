//! A node's configuration file: TOML, or a Kafka broker's `server.properties`.

use std::path::Path;

use chronik_io::text::decode_config;
use chronik_settings::Source;

use super::{RawSettings, properties};
use crate::text_file;

/// The settings of a file, under the names that the file uses.
#[derive(Default)]
pub(super) struct ConfigFile {
    pub(super) given: RawSettings,
    pub(super) is_properties: bool,
}

impl ConfigFile {
    /// Reads the file. A known extension decides the format; otherwise the content does. In TOML, dots in names may be
    /// written as dotted keys or as tables.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let shown = path.display();
        let text = text_file::read(path, decode_config)?;
        let has_extension = |name: &str| path.extension().is_some_and(|end| end == name);
        let table = match text.parse::<toml::Table>() {
            _ if has_extension("properties") => return Ok(Self::of_properties(&text)),
            Ok(table) => table,
            Err(_) if !has_extension("toml") && is_properties(&text) => {
                return Ok(Self::of_properties(&text));
            }
            // The message leaves out the line itself, which may hold a secret.
            Err(error) => {
                let before = error.span().and_then(|span| text.get(..span.start));
                let line = before.unwrap_or_default().matches('\n').count() + 1;
                let has_odd_space = text.lines().nth(line - 1).is_some_and(|line| {
                    line.contains(|c: char| c.is_whitespace() && !c.is_ascii())
                });
                let advice = if has_odd_space {
                    "; the line has a no-break space or a similar character, which TOML does not take as a space"
                } else if is_properties(&text) {
                    "; if this is a Kafka properties file, name it *.properties"
                } else {
                    ""
                };
                return Err(format!("{shown}, line {line}: {}{advice}", error.message()));
            }
        };
        let mut given = Vec::new();
        flatten("", &table, &mut given).map_err(|text| format!("{shown}: {text}"))?;
        Ok(Self {
            given,
            is_properties: false,
        })
    }

    fn of_properties(text: &str) -> Self {
        let given = properties::parse(text).into_iter();
        Self {
            given: given
                .map(|(name, value)| (name, value, Source::File))
                .collect(),
            is_properties: true,
        }
    }
}

/// Returns the settings of a TOML text, without expanding their paths.
pub(crate) fn parse_toml(text: &str) -> Result<RawSettings, String> {
    let table = text
        .parse::<toml::Table>()
        .map_err(|error| error.message().to_owned())?;
    let mut given = Vec::new();
    flatten("", &table, &mut given)?;
    Ok(given)
}

/// Whether a text that is not valid TOML is a Java properties file: it has unquoted string values, and no syntax that
/// only TOML has.
fn is_properties(text: &str) -> bool {
    let mut has_bare_text = false;
    let lines = text.lines().map(str::trim);
    for line in lines.filter(|line| !line.starts_with(['#', '!'])) {
        let value = line.split_once('=').map_or("", |(_, value)| value.trim());
        if line.starts_with('[') || value.starts_with(['"', '\'', '[', '{']) {
            return false;
        }
        let is_text = value.starts_with(|c: char| c.is_alphabetic() || c == '/');
        has_bare_text |= is_text && !matches!(value, "true" | "false");
    }
    has_bare_text
}

fn flatten(prefix: &str, table: &toml::Table, given: &mut RawSettings) -> Result<(), String> {
    for (key, value) in table {
        let name = if prefix.is_empty() {
            key.clone()
        } else {
            format!("{prefix}.{key}")
        };
        let text = match value {
            toml::Value::Table(inner) => {
                flatten(&name, inner, given)?;
                continue;
            }
            toml::Value::String(text) => text.clone(),
            toml::Value::Integer(number) => number.to_string(),
            toml::Value::Boolean(flag) => flag.to_string(),
            toml::Value::Array(items) => items
                .iter()
                .map(|item| item.as_str().map(str::to_owned))
                .collect::<Option<Vec<_>>>()
                .ok_or_else(|| format!("{name}: an array must contain only strings"))?
                .join(","),
            toml::Value::Float(number) => number.to_string(),
            toml::Value::Datetime(_) => {
                return Err(format!("{name}: must be a string, a number or a boolean"));
            }
        };
        given.push((name, text, Source::File));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_properties_file_is_distinguished_from_invalid_toml() {
        assert!(is_properties(include_str!("../config/server.properties")));
        assert!(is_properties("# \"a\"\nlog.dirs=/data\nnum.partitions=3\n"));
        assert!(!is_properties("log.dirs = /data\nbroker.rack = \"a\"\n"));
        assert!(!is_properties("[log]\ndirs = /data\n"));
        assert!(!is_properties("num.partitions = 3 4\n"));
    }

    #[test]
    fn dotted_keys_and_tables_name_the_same_setting() {
        let read = |text: &str| {
            let mut given = Vec::new();
            flatten("", &text.parse().unwrap(), &mut given).unwrap();
            given
        };
        let expected = vec![("node.id".to_owned(), "7".to_owned(), Source::File)];
        assert_eq!(read("node.id = 7"), expected);
        assert_eq!(read("[node]\nid = 7"), expected);
        assert_eq!(read("\"node.id\" = \"7\""), expected);
    }
}
