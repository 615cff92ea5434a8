//! Emulates how Kafka's container image prepares its variables before Kafka reads them: the image passes their values
//! through a properties file, and finds stores and their passwords in a secrets directory.

use std::ffi::OsString;
use std::path::Path;

use chronik_config::name;
use chronik_io::text::decode_secret;
use chronik_settings::Source;

use super::kafka_name;
use crate::config_sources::{RawSettings, kafka, properties};
use crate::text_file;

const SECRETS: &str = "/etc/kafka/secrets";
/// The settings that can supply the key store, and those that can supply the trust store.
const KEY_STORE: [&str; 2] = [
    name::SSL_KEYSTORE_LOCATION,
    name::SSL_KEYSTORE_CERTIFICATE_CHAIN,
];
const TRUST_STORE: [&str; 2] = [
    name::SSL_TRUSTSTORE_LOCATION,
    name::SSL_TRUSTSTORE_CERTIFICATES,
];

/// The image's variables that name a file in the secrets directory. Each row holds the variable, the setting that
/// receives the file's path or content, and the settings that can supply the same store.
#[rustfmt::skip]
const SECRET_FILES: [(&str, &str, [&str; 2]); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", name::SSL_KEYSTORE_LOCATION, KEY_STORE),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", name::SSL_KEYSTORE_PASSWORD, KEY_STORE),
    ("KAFKA_SSL_KEY_CREDENTIALS", name::SSL_KEY_PASSWORD, KEY_STORE),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", name::SSL_TRUSTSTORE_LOCATION, TRUST_STORE),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", name::SSL_TRUSTSTORE_PASSWORD, TRUST_STORE),
];

type Variables = Vec<(OsString, OsString)>;

/// Rewrites the variables' values to those that Kafka would see in its image. Also removes the variables that
/// [`add_image_stores`] handles.
pub(super) fn rewrite(mut variables: Variables) -> Variables {
    variables.retain(|(variable, _)| SECRET_FILES.iter().all(|(name, ..)| variable != *name));
    for (variable, value) in &mut variables {
        let (Some(variable), Some(text)) = (variable.to_str(), value.to_str()) else {
            continue;
        };
        let name = variable.strip_prefix("KAFKA_").map(kafka_name);
        if name.is_some_and(|name| kafka::is_known(&name)) {
            *value = properties::parse_value(text).into();
        }
    }
    variables
}

/// Adds the stores and passwords that the image's variables name, unless another source already sets them.
pub(in crate::config_sources) fn add_image_stores(
    given: &mut RawSettings,
    warnings: &mut Vec<String>,
) {
    let variable = |name: &str| std::env::var_os(name);
    add_stores(given, &variable, Path::new(SECRETS), warnings);
}

fn add_stores(
    given: &mut RawSettings,
    variable: &dyn Fn(&str) -> Option<OsString>,
    directory: &Path,
    warnings: &mut Vec<String>,
) {
    for (source, setting, store) in SECRET_FILES {
        let Some(file) = variable(source).filter(|file| !file.is_empty()) else {
            continue;
        };
        let is_location = setting == store[0];
        let other = given.iter().find(|(name, _, origin)| {
            // Ignore the variable if this setting or its store is already configured. One exception: a password is
            // still used if the store's location comes from another `KAFKA_*` variable, because it may belong to that
            // store.
            let is_of_image = *origin == Source::KafkaEnvironment && !is_location;
            name == setting || (!is_of_image && store.iter().any(|end| name.ends_with(end)))
        });
        if let Some((name, ..)) = other {
            warnings.push(format!("{source} is ignored: {name} takes precedence"));
            continue;
        }
        let path = directory.join(file);
        let value = if is_location {
            path.metadata()
                .map(|_| path.display().to_string())
                .map_err(|error| error.to_string())
        } else {
            text_file::read_unnamed(&path, decode_secret).map(|text| properties::parse_value(&text))
        };
        match value {
            Ok(value) => given.push((setting.to_owned(), value, Source::KafkaEnvironment)),
            Err(error) => warnings.push(format!(
                "{source} is ignored: cannot read that file in {}: {error}",
                directory.display()
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kafka_variables_have_escapes() {
        for (name, value, meant) in [
            (
                "KAFKA_LISTENERS",
                "A\\://\\:1,\\\r\n  B://:2\n",
                "A://:1,B://:2",
            ),
            ("CHRONIK_LISTENERS", r"A\://\:1", r"A\://\:1"),
            ("KAFKA_SSL_KEY_PASSWORD", r"a\\b\=\u00f6", r"a\b=ö"),
            (
                "KAFKA_SSL_KEYSTORE_KEY",
                "-----BEGIN\nMII\n",
                "-----BEGIN\nMII",
            ),
        ] {
            let rewritten = rewrite(vec![(name.into(), value.into())]);
            assert_eq!(rewritten, [(name.into(), meant.into())]);
        }
    }

    #[test]
    fn a_store_in_the_secrets_directory_is_used_unless_another_store_is_set() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("store"), "").unwrap();
        std::fs::write(dir.path().join("password"), "secret\n").unwrap();
        let variable = |name: &str| {
            Some(OsString::from(match name {
                "KAFKA_SSL_KEY_CREDENTIALS" => "missing",
                _ if name.ends_with("_FILENAME") => "store",
                _ => "password",
            }))
        };
        let own = (TRUST_STORE[0].to_owned(), "ca".to_owned(), Source::File);
        let mut given = vec![own];
        let mut warnings = Vec::new();
        add_stores(&mut given, &variable, dir.path(), &mut warnings);
        let given = given
            .iter()
            .map(|(name, value, _)| format!("{name}={value}"));
        let expected = [
            "ssl.truststore.location=ca",
            &format!("ssl.keystore.location={}/store", dir.path().display()),
            "ssl.keystore.password=secret",
        ];
        assert_eq!(given.collect::<Vec<_>>(), expected);
        assert_eq!(warnings.len(), 3, "{warnings:?}");
    }
}
