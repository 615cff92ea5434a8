//! The settings of the external schema registry that the console uses.
//!
//! Out of scope: reading the password file and the trust store. The console reads them each time it uses the registry.

use std::path::{Path, PathBuf};

use chronik_config::name::{
    CONSOLE_REGISTRY_PASSWORD, CONSOLE_REGISTRY_PASSWORD_FILE,
    CONSOLE_REGISTRY_TRUSTSTORE_LOCATION, CONSOLE_REGISTRY_URL, CONSOLE_REGISTRY_USER,
};
use chronik_tls::{Store, TlsSettings};

use crate::node_config::NodeConfig;
use crate::setting::InvalidSetting;

/// An external schema registry. It has no `Debug`, because it holds a password.
#[derive(Clone)]
pub struct ExternalRegistry {
    /// The registry's URL, which has neither credentials nor a query.
    pub url: String,
    /// The user name. If it is set, exactly one of `password` and `password_file` is set too.
    pub user: Option<String>,
    /// `chronik.console.registry.password`
    pub password: Option<String>,
    /// `chronik.console.registry.password.file`
    pub password_file: Option<PathBuf>,
    /// The TLS settings with which an `https` server is verified.
    pub tls: TlsSettings,
}

impl NodeConfig {
    /// The external schema registry of the console, if one is set.
    pub fn console_registry(&self) -> Option<ExternalRegistry> {
        let get = |name| self.unmasked(name).filter(|text| !text.is_empty());
        Some(ExternalRegistry {
            url: get(CONSOLE_REGISTRY_URL)?.to_owned(),
            user: get(CONSOLE_REGISTRY_USER).map(str::to_owned),
            password: get(CONSOLE_REGISTRY_PASSWORD).map(str::to_owned),
            password_file: get(CONSOLE_REGISTRY_PASSWORD_FILE).map(PathBuf::from),
            tls: TlsSettings {
                truststore: get(CONSOLE_REGISTRY_TRUSTSTORE_LOCATION)
                    .map(|path| Store::File(path.into())),
                ..TlsSettings::default()
            },
        })
    }

    pub(crate) fn console_registry_password_file(&self) -> Option<&Path> {
        let path = self.text(CONSOLE_REGISTRY_PASSWORD_FILE);
        (!path.is_empty()).then(|| Path::new(path))
    }

    /// Validates the settings of the external registry. No error quotes the URL, because it may contain a password.
    pub(crate) fn check_console_registry(&self) -> Result<(), InvalidSetting> {
        let refuse = |name, problem: &str| Err(self.invalid(name, problem));
        let url = self.text(CONSOLE_REGISTRY_URL);
        if url.is_empty() {
            return match [
                CONSOLE_REGISTRY_USER,
                CONSOLE_REGISTRY_PASSWORD,
                CONSOLE_REGISTRY_PASSWORD_FILE,
                CONSOLE_REGISTRY_TRUSTSTORE_LOCATION,
            ]
            .into_iter()
            .find(|name| self.is_set(name))
            {
                Some(name) => refuse(
                    name,
                    &format!("has no effect without {CONSOLE_REGISTRY_URL}"),
                ),
                None => Ok(()),
            };
        }
        if url.contains('@') {
            let problem = format!(
                "must not contain a login; set {CONSOLE_REGISTRY_USER} and {CONSOLE_REGISTRY_PASSWORD_FILE}"
            );
            return refuse(CONSOLE_REGISTRY_URL, &problem);
        }
        let rest = url
            .strip_prefix("https://")
            .or_else(|| url.strip_prefix("http://"));
        if rest.is_none_or(|rest| rest.is_empty() || rest.contains([',', ' ', '?', '#'])) {
            return refuse(
                CONSOLE_REGISTRY_URL,
                "must be one URL, such as https://registry:8081",
            );
        }
        if self.is_set(CONSOLE_REGISTRY_TRUSTSTORE_LOCATION) && !url.starts_with("https://") {
            return refuse(
                CONSOLE_REGISTRY_TRUSTSTORE_LOCATION,
                &format!("needs an https URL in {CONSOLE_REGISTRY_URL}"),
            );
        }
        match [
            CONSOLE_REGISTRY_USER,
            CONSOLE_REGISTRY_PASSWORD,
            CONSOLE_REGISTRY_PASSWORD_FILE,
        ]
        .map(|name| self.is_set(name))
        {
            [_, true, true] => refuse(
                CONSOLE_REGISTRY_PASSWORD_FILE,
                &format!("{CONSOLE_REGISTRY_PASSWORD} is set too; set only one of them"),
            ),
            [true, false, false] => refuse(
                CONSOLE_REGISTRY_USER,
                &format!("needs {CONSOLE_REGISTRY_PASSWORD} or its file"),
            ),
            [false, true, _] | [false, _, true] => {
                refuse(CONSOLE_REGISTRY_USER, "must be set with the password")
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;

    fn resolve(given: &[(&str, &str)]) -> Result<NodeConfig, String> {
        let given = given.iter();
        let given = given.map(|(name, value)| (name.to_string(), value.to_string(), Source::Flag));
        NodeConfig::resolve(given).map_err(|problems| problems[0].to_string())
    }

    #[test]
    fn an_incomplete_external_registry_is_refused_without_showing_its_password() {
        let url = (CONSOLE_REGISTRY_URL, "http://registry:8081/api");
        for (given, cause) in [
            (
                &[(CONSOLE_REGISTRY_URL, "https://a:hidden@registry")][..],
                "contain a login",
            ),
            (
                &[(CONSOLE_REGISTRY_URL, "registry:8081")],
                "must be one URL",
            ),
            (
                &[(CONSOLE_REGISTRY_URL, "http://a,http://b")],
                "must be one URL",
            ),
            (
                &[(CONSOLE_REGISTRY_PASSWORD, "hidden")],
                "has no effect without",
            ),
            (&[url, (CONSOLE_REGISTRY_USER, "a")], "or its file"),
            (
                &[url, (CONSOLE_REGISTRY_PASSWORD, "hidden")],
                "must be set with",
            ),
            (
                &[
                    url,
                    (CONSOLE_REGISTRY_PASSWORD, "hidden"),
                    (CONSOLE_REGISTRY_PASSWORD_FILE, "f"),
                ],
                "only one",
            ),
            (
                &[url, (CONSOLE_REGISTRY_TRUSTSTORE_LOCATION, "ca.pem")],
                "needs an https URL",
            ),
        ] {
            let error = resolve(given).unwrap_err();
            assert!(
                error.contains(cause) && !error.contains("hidden"),
                "{error}"
            );
        }
        let config = resolve(&[
            url,
            (CONSOLE_REGISTRY_USER, "a"),
            (CONSOLE_REGISTRY_PASSWORD, "hidden"),
        ])
        .unwrap();
        assert_eq!(
            config.console_registry().unwrap().password.unwrap(),
            "hidden"
        );
        assert_eq!(config.text(CONSOLE_REGISTRY_PASSWORD), "");
    }
}
