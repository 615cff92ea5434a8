//! Replaces `${provider:path:key}` in a `client.properties`, as Kafka's three built-in config providers do (KIP-421).
//!
//! As in the Java client, a placeholder is replaced only if its provider is listed in `config.providers`. Any other
//! `${...}` stays in the value unchanged.

use std::collections::BTreeMap;

use chronik_io::text::decode_config;

use crate::config_sources::properties;
use crate::connection::secret;
use crate::text_file;

type Properties = BTreeMap<String, String>;

/// The prefixes of the connection properties. Placeholders in other properties are not resolved, because they may not
/// be resolvable on this machine.
const CONNECTION_PREFIXES: [&str; 9] = [
    "bootstrap.",
    "metadata.broker.",
    "security.",
    "sasl.",
    "ssl.",
    "https.",
    "schema.registry.",
    "basic.auth.",
    "bearer.auth.",
];

pub(super) fn resolve(given: &Properties) -> Result<Properties, String> {
    let mut resolved = given.clone();
    for (name, value) in resolved.iter_mut().filter(|(name, _)| {
        CONNECTION_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
    }) {
        *value = replace(given, value).map_err(|reason| format!("{name}: {reason}"))?;
    }
    Ok(resolved)
}

fn replace(given: &Properties, mut rest: &str) -> Result<String, String> {
    let providers = given.get("config.providers").map_or("", String::as_str);
    let mut replaced = String::new();
    while let Some((before, placeholder)) = rest.split_once("${")
        && let Some((placeholder, after)) = placeholder.split_once('}')
    {
        replaced += before;
        replaced += &match placeholder.split_once(':') {
            Some((name, reference))
                if providers.split(',').any(|provider| provider.trim() == name) =>
            {
                look_up(given, name, reference)?
            }
            _ => format!("${{{placeholder}}}"),
        };
        rest = after;
    }
    Ok(replaced + rest)
}

fn look_up(given: &Properties, provider: &str, reference: &str) -> Result<String, String> {
    let setting = format!("config.providers.{provider}.class");
    let class = given
        .get(&setting)
        .ok_or_else(|| format!("{setting} is not set"))?;
    let (path, key) = reference.split_once(':').unwrap_or(("", reference));
    match class
        .trim()
        .strip_prefix("org.apache.kafka.common.config.provider.")
    {
        Some("FileConfigProvider") => {
            let found = properties::parse(&text_file::read(path, decode_config)?).remove(key);
            found.ok_or_else(|| format!("{path} has no {key}"))
        }
        Some("DirectoryConfigProvider") => text_file::read(format!("{path}/{key}"), decode_config),
        Some("EnvVarConfigProvider") => {
            let found = secret::from_variable(key).map_err(|failure| failure.message)?;
            found.ok_or_else(|| format!("the variable {key} is not set"))
        }
        _ => Err(format!(
            "{setting} must be Kafka's FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_declared_provider_is_replaced_and_a_missing_key_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display();
        std::fs::write(dir.path().join("secrets"), "\u{feff}password = p}w\r\n").unwrap();
        std::fs::write(dir.path().join("user"), "alice").unwrap();
        let class = "class=org.apache.kafka.common.config.provider";
        let declared = format!(
            "config.providers=file, dir\nconfig.providers.file.{class}.FileConfigProvider\n\
             config.providers.dir.{class}.DirectoryConfigProvider\ngroup.id=${{file:/none:a}}\n"
        );
        let resolved = |value: &str| {
            let given = properties::parse(&format!("{declared}sasl.jaas.config={value}"));
            resolve(&given).map(|mut properties| properties.remove("sasl.jaas.config").unwrap())
        };
        let value =
            format!("${{dir:{path}:user}} ${{file:{path}/secrets:password}} ${{env:A}} ${{");
        assert_eq!(resolved(&value).unwrap(), "alice p}w ${env:A} ${");
        let error = resolved(&format!("${{file:{path}/secrets:other}}")).unwrap_err();
        assert!(
            error.starts_with("sasl.jaas.config: ") && error.ends_with("has no other"),
            "{error}"
        );
    }
}
