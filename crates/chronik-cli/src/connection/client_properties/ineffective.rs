//! Detects settings in a `--command-config` file that have no effect: names with Spring's or Connect's prefixes, names
//! spelled as environment variables or as YAML, typos, and files in another format.
//!
//! Messages quote a name from the file only if it resembles a known property, because any other text may be a secret.

use std::collections::BTreeMap;

use super::{OTHER_PROPERTIES, SETTINGS, UNSUPPORTED};

const BOOTSTRAP: &str = "bootstrap.servers";
const ADDRESSES: [&str; 2] = [BOOTSTRAP, "metadata.broker.list"];
/// The property prefixes of other clients, such as the schema registry's. Their settings often share a file with
/// Kafka's, so they are not reported as mistakes.
const OTHER_CLIENTS: [&str; 2] = ["schema.registry.", "confluent."];
const TYPO_EDITS_MAX: usize = 2;

/// Returns the warnings about a file, or an error if the command must not run with it. `has_address` is true if the
/// command gets its bootstrap servers from another source.
pub(super) fn check(
    given: &BTreeMap<String, String>,
    has_address: bool,
) -> Result<Vec<String>, String> {
    let is_set = |name: &str| given.get(name).is_some_and(|value| !value.is_empty());
    let has_effect = properties().any(is_set);
    let lacks_address = !has_address && !ADDRESSES.into_iter().any(is_set);
    if lacks_address && given.contains_key(BOOTSTRAP) {
        return Err(format!("{BOOTSTRAP} is empty; set it, or pass --bootstrap"));
    }
    let mut warnings = Vec::new();
    for name in given.keys() {
        let Some(meant) = meant(name).filter(|meant| !is_set(meant)) else {
            continue;
        };
        let text = if name.starts_with("spring.") {
            format!(
                "{name} is a Spring setting and has no effect; write Kafka's names without the `spring.` prefix, \
                 such as {meant}"
            )
        } else {
            format!("{name} has no effect; write it as {meant}")
        };
        if !has_effect || (lacks_address && ADDRESSES.contains(&meant)) {
            return Err(text);
        }
        warnings.push(text);
    }
    if has_effect || is_set("schema.registry.url") {
        return Ok(warnings);
    }
    if given.keys().any(|name| name.ends_with("LoginModule")) {
        return Err(
            "this is a JAAS file; put its entry into sasl.jaas.config of a properties file"
                .to_owned(),
        );
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if given.keys().all(|name| name.chars().all(is_name)) {
        Ok(vec![format!(
            "it has no connection setting, such as {BOOTSTRAP} or security.protocol"
        )])
    } else {
        Err(format!(
            "this is not a Kafka client configuration; write lines such as {BOOTSTRAP}=HOST:PORT"
        ))
    }
}

fn properties<'a>() -> impl Iterator<Item = &'a str> {
    let settings = SETTINGS.iter().map(|(property, _)| *property);
    settings.chain(OTHER_PROPERTIES)
}

/// The property that an unknown name resembles.
fn meant(name: &str) -> Option<&'static str> {
    let mut known = properties().chain(UNSUPPORTED);
    if known.any(|known| known == name) || OTHER_CLIENTS.iter().any(|p| name.starts_with(p)) {
        return None;
    }
    let name = letters(name);
    let is_typo = |property: &str| {
        name.len().abs_diff(property.len()) <= TYPO_EDITS_MAX
            && strsim::levenshtein(&name, property) <= TYPO_EDITS_MAX
    };
    let prefixed = properties().find(|property| name.ends_with(&letters(property)));
    prefixed
        .or_else(|| properties().find(|property| is_typo(&letters(property))))
        .or_else(|| (name.contains("bootstrap") || name == "brokers").then_some(BOOTSTRAP))
}

/// Reduces a name to its lowercase letters and digits.
fn letters(name: &str) -> String {
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|c| c.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use crate::config_sources::properties;

    fn check(text: &str, has_address: bool) -> Result<Vec<String>, String> {
        super::check(&properties::parse(text), has_address)
    }

    #[test]
    fn a_file_in_another_spelling_or_format_is_refused() {
        for (text, cause) in [
            ("spring.kafka.bootstrap-servers=a:1", "`spring.` prefix"),
            (
                "spring.kafka.ssl.trust-store-location=ca",
                "such as ssl.truststore.location",
            ),
            ("consumer.security.protocol=SSL", "as security.protocol"),
            ("KAFKA_BOOTSTRAP_SERVERS=a:1", "as bootstrap.servers"),
            ("kafka:\n  bootstrap-servers: a:1", "as bootstrap.servers"),
            (
                "{\n\"bootstrap.servers\": \"a:1\"\n}",
                "as bootstrap.servers",
            ),
            ("security.protocoll=SSL", "as security.protocol"),
            (
                "KafkaClient {\n a.ScramLoginModule required\n password=\"hunter2\";\n};",
                "JAAS file",
            ),
            ("<a b=\"hunter2\"/>", "not a Kafka client configuration"),
        ] {
            for has_address in [false, true] {
                let error = check(text, has_address).unwrap_err();
                assert!(error.contains(cause), "{text}: {error}");
                assert!(!error.contains("hunter2"), "{error}");
            }
        }
    }

    #[test]
    fn a_misspelled_or_empty_address_never_falls_back_to_the_default_address() {
        for address in ["bootstrap.server=a:1", "bootstrap.servers="] {
            let text = format!("security.protocol=SSL\n{address}");
            assert!(check(&text, false).is_err(), "{text}");
            assert!(check(&text, true).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_usable_file_gets_warnings_only_for_ineffective_settings() {
        let usual = "bootstrap.servers=a:1\nacks=all\nssl.keystore.type=PEM\nssl.protocol=TLSv1.3\n\
            ssl.crl.location=c\nclient.id=app\nconsumer.bootstrap.servers=a:1\nssl.key.location=k\n\
            schema.registry.ssl.truststore.location=ca\nssl.truststore.type=JKS";
        assert_eq!(check(usual, false), Ok(Vec::new()));
        for text in ["", "acks=all", "bootstrap.servers=a:1\nSASL_USERNAME=u"] {
            assert_eq!(check(text, false).unwrap().len(), 1, "{text}");
        }
    }
}
