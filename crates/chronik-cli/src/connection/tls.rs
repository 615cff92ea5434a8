//! Turns the connection settings into a TLS configuration.

use std::sync::Arc;

use chronik_tls::rustls::ClientConfig;
use chronik_tls::{Store, TlsSettings};

use super::super::Failure;
use super::secret;
use super::settings::{self as s, Settings};
use crate::usage;

pub(super) fn config(settings: &Settings) -> Result<Arc<ClientConfig>, Failure> {
    let text = |name| settings.get(name).map(str::to_owned);
    let store = |file, pem| match settings.get(file) {
        Some(path) => Some(Store::File(path.into())),
        None => text(pem).map(Store::Pem),
    };
    let list = |name| {
        let items = settings
            .get(name)
            .into_iter()
            .flat_map(|list| list.split(','));
        items.map(|item| item.trim().to_owned()).collect()
    };
    let password = secret::from_settings(settings, s::KEY_PASSWORD, s::KEY_PASSWORD_FILE)?;
    let key_password = password.map(|password| password.expose().to_owned());
    let tls = TlsSettings {
        keystore: store(s::CERT, s::CERT_PEM),
        key: store(s::KEY, s::KEY_PEM),
        keystore_password: text(s::STORE_PASSWORD).or_else(|| key_password.clone()),
        key_password,
        truststore: store(s::CA, s::CA_PEM),
        truststore_password: text(s::CA_PASSWORD),
        skip_host_name_check: settings.is_on(s::ANY_HOST),
        protocols: list(s::TLS_VERSIONS),
        cipher_suites: list(s::CIPHER_SUITES),
    };
    let config = tls.client_config();
    if let Some(Store::File(path)) = tls.key.as_ref().or(tls.keystore.as_ref())
        && config.is_ok()
    {
        secret::warn_if_world_readable(&path.to_string_lossy());
    }
    config.map_err(|error| usage(with_flag_names(error.to_string(), settings)))
}

/// Replaces Kafka's property names in an error with flag names, unless the settings come from a client.properties.
fn with_flag_names(message: String, settings: &Settings) -> String {
    if settings.get(s::COMMAND_CONFIG).is_some() {
        return message;
    }
    let names = [
        (
            "ssl.keystore.location or ssl.keystore.certificate.chain",
            "--tls-cert",
        ),
        (
            "ssl.key.location (on a node chronik.ssl.key.location)",
            "--tls-key",
        ),
        ("ssl.keystore.password", "--tls-key-password-file"),
        ("ssl.key.password", "--tls-key-password-file"),
        ("ssl.truststore.location", "--tls-ca"),
        ("ssl.truststore.password", "CHRONIK_TLS_CA_PASSWORD"),
    ];
    let replace = |message: String, (property, flag): (&str, &str)| message.replace(property, flag);
    names.into_iter().fold(message, replace)
}
