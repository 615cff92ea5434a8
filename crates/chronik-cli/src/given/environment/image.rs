//! What Kafka's container image does to its variables before Kafka reads them: it passes their values
//! through a properties file, and finds stores and their passwords in a directory of secrets.

use std::ffi::OsString;
use std::path::Path;

use super::{escapes, kafka_name};
use crate::given::{kafka, properties};

const SECRETS: &str = "/etc/kafka/secrets";

/// The variables that name a file among the secrets, and those that get its path or its content.
const SECRET_FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "KAFKA_SSL_KEYSTORE_LOCATION"),
    (
        "KAFKA_SSL_KEYSTORE_CREDENTIALS",
        "KAFKA_SSL_KEYSTORE_PASSWORD",
    ),
    ("KAFKA_SSL_KEY_CREDENTIALS", "KAFKA_SSL_KEY_PASSWORD"),
    (
        "KAFKA_SSL_TRUSTSTORE_FILENAME",
        "KAFKA_SSL_TRUSTSTORE_LOCATION",
    ),
    (
        "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
        "KAFKA_SSL_TRUSTSTORE_PASSWORD",
    ),
];

type Variables = Vec<(OsString, OsString)>;

/// The variables with the values that Kafka would see. Warnings repeat no value.
pub(super) fn rewrite(mut variables: Variables, warnings: &mut Vec<String>) -> Variables {
    for (variable, value) in &mut variables {
        let (Some(variable), Some(text)) = (variable.to_str(), value.to_str()) else {
            continue;
        };
        let name = variable.strip_prefix("KAFKA_").map(kafka_name);
        let Some(name) = name.filter(|name| kafka::is_known(name)) else {
            continue;
        };
        if !text.contains('\\') {
            // A block of YAML ends with a line break, which Kafka trims.
            if name.ends_with(".location") {
                *value = text.trim().into();
            }
        } else if escapes::is_escaped(&name, text) {
            *value = properties::parse_value(text).into();
        } else if !text.contains("-----BEGIN") {
            warnings.push(format!("{variable}: a backslash is taken literally, and not as an escape of a properties file as in Kafka's image; a CHRONIK_* variable has no such ambiguity"));
        }
    }
    resolve_secrets(&mut variables, Path::new(SECRETS), warnings);
    variables
}

/// A variable that is set directly takes precedence.
fn resolve_secrets(variables: &mut Variables, directory: &Path, warnings: &mut Vec<String>) {
    for (source, target) in SECRET_FILES {
        let find = |name: &str| {
            let mut variables = variables.iter();
            variables.position(|(variable, value)| variable == name && !value.is_empty())
        };
        let (Some(index), None) = (find(source), find(target)) else {
            continue;
        };
        let path = directory.join(&variables[index].1);
        let value = match target.ends_with("_LOCATION") {
            true => path.metadata().map(|_| path.clone().into_os_string()),
            false => std::fs::read_to_string(&path).map(|text| text.trim().into()),
        };
        match value {
            Ok(value) => variables[index] = (target.into(), value),
            Err(error) => {
                let directory = directory.display();
                warnings.push(format!(
                    "{source}: cannot read that file in {directory}: {error}"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> Variables {
        let pairs = pairs.iter();
        pairs
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn only_kafka_variables_have_escapes_and_a_literal_backslash_gets_a_warning() {
        let given = [
            ("KAFKA_LISTENERS", r"A\://\:1"),
            ("CHRONIK_LISTENERS", r"A\://\:1"),
            ("KAFKA_SSL_KEY_PASSWORD", r"hunter\2"),
        ];
        let mut warnings = Vec::new();
        let rewritten = rewrite(variables(&given), &mut warnings);
        let expected = [("KAFKA_LISTENERS", "A://:1"), given[1], given[2]];
        assert_eq!(rewritten, variables(&expected));
        assert!(warnings.len() == 1 && !warnings[0].contains("hunter"));
    }

    #[test]
    fn stores_and_their_passwords_are_found_among_the_secrets() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("node.jks"), "").unwrap();
        std::fs::write(dir.path().join("password"), "secret\n").unwrap();
        let unchanged = [
            ("KAFKA_SSL_KEY_CREDENTIALS", "missing"),
            ("KAFKA_SSL_TRUSTSTORE_FILENAME", "node.jks"),
            ("KAFKA_SSL_TRUSTSTORE_LOCATION", "/ca.pem"),
        ];
        let mut all = variables(&[
            ("KAFKA_SSL_KEYSTORE_FILENAME", "node.jks"),
            ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "password"),
        ]);
        all.extend(variables(&unchanged));
        let mut warnings = Vec::new();
        resolve_secrets(&mut all, dir.path(), &mut warnings);
        let store = dir.path().join("node.jks");
        let resolved = [
            ("KAFKA_SSL_KEYSTORE_LOCATION", store.to_str().unwrap()),
            ("KAFKA_SSL_KEYSTORE_PASSWORD", "secret"),
        ];
        assert_eq!(all, variables(&[&resolved[..], &unchanged].concat()));
        assert!(warnings.len() == 1 && warnings[0].starts_with("KAFKA_SSL_KEY_CREDENTIALS"));
    }
}
