//! Which schema registry a command uses, and how it logs in there.
//!
//! Invariant: the Kafka login and client certificate are sent to a registry in only two cases. Either the user passes
//! `--registry-kafka-login`, or the registry was discovered from the brokers' settings and the connection to it is
//! secure.

mod discovery;

use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Sasl, Secret, Security, TokenSource};
use chronik_io::task::BoxFuture;
use chronik_registry_client::{HttpTransport, Login, Registry, RegistryError};
use chronik_tls::rustls::ClientConfig;
use chronik_tls::{Store, TlsSettings};
use clap::{ArgMatches, ValueHint};
use tokio::time::timeout;

use super::super::output::{note, printable};
use super::super::{Failure, cluster};
use super::settings::{self as s, Settings};
use super::{Target, layered, oauth, secret};
use crate::{failure, usage};

/// The timeout of a registry request. It exceeds the time for which a registry may hold a request while it waits for a
/// new leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the URLs of the cluster's own registry, if a client can safely log in there as it does at the brokers.
/// Prints a note if the cluster may have a registry that is left out.
pub(crate) async fn urls_for_kafka_login(target: &Target) -> Vec<String> {
    let reason = match Box::pin(discovery::find(target)).await {
        Ok((_, found)) if found.iter().all(|registry| registry.may_receive_login) => {
            return found.into_iter().map(|registry| registry.url).collect();
        }
        Ok(_) => "the password would reach it without encryption",
        Err(_) => "its address cannot be determined from here",
    };
    note(&format!(
        "note: the settings lack the schema registry, because {reason}"
    ));
    Vec::new()
}

/// The settings that describe a registry. `prefix` is the prefix of their flag names.
#[derive(Clone)]
pub(crate) struct RegistrySettings {
    settings: Settings,
    prefix: &'static str,
}

/// The options for the registry from which `schema import` copies.
#[derive(clap::Args)]
pub(crate) struct SourceOptions {
    /// User at the source; the password comes from --source-password-file, CHRONIK_SOURCE_PASSWORD or a prompt
    #[arg(long, value_name = "NAME")]
    source_username: Option<String>,
    /// File with the password of --source-username
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    source_password_file: Option<String>,
    /// File with a Bearer token for the source; CHRONIK_SOURCE_TOKEN is the token itself
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    source_token_file: Option<String>,
    /// Trust these certificate authorities for the source [default: the system's]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    source_ca: Option<String>,
    /// Client certificate for the source
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    source_cert: Option<String>,
    /// Private key of --source-cert, if that file does not contain it
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    source_key: Option<String>,
}

impl RegistrySettings {
    /// Reads the registry settings from the connection options.
    pub(crate) fn read(args: &ArgMatches) -> Result<Self, Failure> {
        layered(args).map(Self::new)
    }

    pub(super) fn new(settings: Settings) -> Self {
        let prefix = "registry";
        Self { settings, prefix }
    }

    /// Reads the registry settings from the `--source-` options, which inherit nothing from the connection options.
    pub(crate) fn of_source(options: SourceOptions, url: &str) -> Result<Self, Failure> {
        let mut settings = Settings::default();
        settings.set(s::REGISTRY_URL, url);
        for (name, variable) in [
            (s::REGISTRY_PASSWORD, "CHRONIK_SOURCE_PASSWORD"),
            (s::REGISTRY_TOKEN, "CHRONIK_SOURCE_TOKEN"),
        ] {
            if let Some(value) = secret::from_variable(variable)? {
                settings.set(name, &value);
            }
        }
        for (name, value) in [
            (s::REGISTRY_USERNAME, options.source_username),
            (s::REGISTRY_PASSWORD_FILE, options.source_password_file),
            (s::REGISTRY_TOKEN_FILE, options.source_token_file),
            (s::REGISTRY_CA, options.source_ca),
            (s::REGISTRY_CERT, options.source_cert),
            (s::REGISTRY_KEY, options.source_key),
        ] {
            if let Some(value) = value {
                settings.set(name, &value);
            }
        }
        let prefix = "source";
        Ok(Self { settings, prefix })
    }

    /// Whether a flag, a variable, a profile or a file names the registry.
    fn is_named(&self) -> bool {
        self.settings.get(s::REGISTRY_URL).is_some()
    }

    /// Whether a registry URL was configured specifically for `chronik` commands. A URL from a client.properties does
    /// not count, because that file may be meant for an application.
    pub(crate) fn is_named_for_commands(&self) -> bool {
        let url = self.settings.get(s::REGISTRY_URL);
        url.is_some() && url != self.settings.get(s::REGISTRY_URL_IN_FILE)
    }

    /// Connects to the registry, for a command that otherwise does not use the Kafka cluster. The cluster's settings
    /// are used only to discover the registry or to reuse the Kafka login.
    pub(crate) async fn connect(&self, args: &ArgMatches) -> Result<Registry, Failure> {
        if self.is_named() && !self.settings.is_on(s::REGISTRY_KAFKA_LOGIN) {
            return self.open_named(None);
        }
        let target = Target::with_settings(self.settings.clone(), || Ok(cluster::named(args)))?;
        self.connect_beside(&target).await
    }

    /// Connects to the named registry, or else to the registry of the `target` cluster.
    pub(crate) async fn connect_beside(&self, target: &Target) -> Result<Registry, Failure> {
        let registry = self.connect_if_present(target).await?;
        registry.ok_or_else(|| discovery::not_found(discovery::NO_REGISTRY))
    }

    /// Like [`Self::connect_beside`], but returns `None` if no registry is named and no broker runs one.
    pub(crate) async fn connect_if_present(
        &self,
        target: &Target,
    ) -> Result<Option<Registry>, Failure> {
        let is_requested = self.settings.is_on(s::REGISTRY_KAFKA_LOGIN);
        if self.is_named() {
            return self
                .open_named(is_requested.then_some(&target.security))
                .map(Some);
        }
        let (cluster_id, found) = Box::pin(discovery::find(target)).await?;
        if found.is_empty() {
            return Ok(None);
        }
        let is_shared = is_requested || found.iter().all(|registry| registry.may_receive_login);
        let urls = found.iter().map(|registry| registry.url.as_str());
        let shared = is_shared.then_some(&target.security);
        let access = self.access(&Vec::from_iter(urls).join(","), shared)?;
        // Checks each registry's cluster id, because a changed port mapping can put another cluster's registry at a
        // discovered address.
        let mut own = Vec::new();
        let mut reason = String::new();
        for url in found.iter().map(|registry| registry.url.as_str()) {
            let registry = access.open(url)?;
            match timeout(discovery::TIMEOUT, registry.kafka_cluster_id()).await {
                Ok(Ok(id)) if id.is_some() && id == cluster_id => own.push(url),
                Ok(Ok(_)) => {
                    reason = format!(
                        "the schema registry at {url} belongs to another cluster; name this cluster's with \
                         --registry-url URL"
                    )
                }
                Ok(Err(error)) => reason = words(&error, self.prefix),
                Err(_) => {
                    reason = format!(
                        "the schema registry at {url} did not respond within {:?}",
                        discovery::TIMEOUT
                    )
                }
            }
        }
        if own.is_empty() {
            Err(failure(reason))
        } else {
            access.open(&own.join(",")).map(Some)
        }
    }

    fn open_named(&self, shared: Option<&Security>) -> Result<Registry, Failure> {
        let urls = self.settings.get(s::REGISTRY_URL).unwrap_or_default();
        self.access(urls, shared)?.open(urls)
    }

    /// Builds the TLS settings and the login for the registry at `urls`. `shared` holds the Kafka connection's security
    /// settings if they may be reused. The registry's own login and certificates take precedence over them.
    fn access(&self, urls: &str, shared: Option<&Security>) -> Result<Access, Failure> {
        let bases = HttpTransport::parse_urls(urls).map_err(usage)?;
        let has_tls = bases
            .iter()
            .any(|url| url.to_lowercase().starts_with("https:"));
        let tls = has_tls.then(|| self.tls(shared)).transpose()?;
        let login = match self.own_login()? {
            Some(login) => login,
            None => kafka_login(shared.and_then(|security| security.sasl.as_ref())),
        };
        let client = chronik_http::Client {
            proxies: chronik_http::Proxies::NONE,
            tls,
            timeout: REQUEST_TIMEOUT,
        };
        Ok(Access { client, login })
    }

    fn own_login(&self) -> Result<Option<Login>, Failure> {
        let settings = &self.settings;
        let prefix = self.prefix;
        let user = settings.get(s::REGISTRY_USERNAME);
        let token = [s::REGISTRY_TOKEN_FILE, s::REGISTRY_TOKEN].map(|name| settings.get(name));
        match (user, token) {
            (Some(_), [Some(_), _] | [_, Some(_)]) => Err(usage(format!(
                "both a token and --{prefix}-username are given: use only one of them"
            ))),
            (Some(user), _) => {
                let password = self.password(user)?.expose().to_owned();
                let user = user.to_owned();
                Ok(Some(Login::Basic { user, password }))
            }
            (None, [Some(path), _]) => Ok(Some(renewed(oauth::token_file(path)?))),
            (None, [None, Some(token)]) => Ok(Some(Login::Bearer(token.trim().to_owned()))),
            (None, _) if settings.get(s::REGISTRY_PASSWORD_FILE).is_some() => Err(usage(format!(
                "--{prefix}-password-file needs --{prefix}-username NAME"
            ))),
            (None, _) => Ok(None),
        }
    }

    fn password(&self, user: &str) -> Result<Secret, Failure> {
        let prefix = self.prefix;
        let file = s::REGISTRY_PASSWORD_FILE;
        let password = match secret::from_settings(&self.settings, s::REGISTRY_PASSWORD, file)? {
            Some(password) => Some(password),
            None => secret::prompt(&format!(
                "Password of {} at the {prefix}: ",
                printable(user)
            ))?,
        };
        password.ok_or_else(|| {
            usage(format!(
                "no password for {user}: pass --{prefix}-password-file FILE or set CHRONIK_{}_PASSWORD",
                prefix.to_uppercase()
            ))
        })
    }

    fn tls(&self, shared: Option<&Security>) -> Result<Arc<ClientConfig>, Failure> {
        let settings = &self.settings;
        let has_own = settings.has_any(&[s::REGISTRY_CA, s::REGISTRY_CERT, s::REGISTRY_KEY]);
        if let Some(tls) = shared
            .and_then(|security| security.tls.clone())
            .filter(|_| !has_own)
        {
            return Ok(tls);
        }
        let store = |name| settings.get(name).map(|path| Store::File(path.into()));
        let text = |name| settings.get(name).map(str::to_owned);
        let tls = TlsSettings {
            keystore: store(s::REGISTRY_CERT),
            key: store(s::REGISTRY_KEY),
            keystore_password: text(s::REGISTRY_STORE_PASSWORD)
                .or_else(|| text(s::REGISTRY_KEY_PASSWORD)),
            key_password: text(s::REGISTRY_KEY_PASSWORD),
            truststore: store(s::REGISTRY_CA),
            truststore_password: text(s::REGISTRY_CA_PASSWORD),
            ..TlsSettings::default()
        };
        let prefix = self.prefix;
        tls.client_config()
            .map_err(|error| usage(format!("the TLS settings of the {prefix}: {error}")))
    }
}

/// The TLS settings and the login for a registry.
struct Access {
    client: chronik_http::Client,
    login: Login,
}

impl Access {
    fn open(&self, urls: &str) -> Result<Registry, Failure> {
        let transport = HttpTransport::new(urls, self.client.clone(), self.login.clone());
        Ok(Registry::new(Arc::new(transport.map_err(usage)?)))
    }
}

fn kafka_login(sasl: Option<&Sasl>) -> Login {
    match sasl {
        None | Some(Sasl::AwsMskIam { .. }) => Login::None,
        Some(Sasl::Plain { user, password } | Sasl::Scram { user, password, .. }) => Login::Basic {
            user: user.clone(),
            password: password.expose().to_owned(),
        },
        Some(Sasl::OAuthBearer { tokens }) => renewed(tokens.clone()),
    }
}

fn renewed(tokens: Arc<dyn TokenSource>) -> Login {
    Login::Renewed(Arc::new(move || -> BoxFuture<'static, _> {
        let tokens = tokens.clone();
        Box::pin(async move {
            let token = tokens.token().await.map_err(|error| error.message)?;
            Ok(token.expose().to_owned())
        })
    }))
}

/// Formats an error as one line with advice.
pub(crate) fn explain(error: RegistryError) -> Failure {
    failure(words(&error, "registry"))
}

/// Returns only the message of the failure that [`explain`] builds. `prefix` is the prefix of the flag names in the
/// advice.
pub(crate) fn words(error: &RegistryError, prefix: &str) -> String {
    let advice = match (error, error.code()) {
        _ if error.status() == Some(401) && prefix == "registry" => {
            "log in with --registry-username NAME or --registry-token-file FILE, or pass --registry-kafka-login to \
             send the Kafka login".to_owned()
        }
        _ if error.status() == Some(401) => {
            format!("log in with --{prefix}-username NAME or --{prefix}-token-file FILE")
        }
        (RegistryError::Unreachable(cause), _) if cause.contains("UnknownIssuer") => {
            format!("pass its certificate authority with --{prefix}-ca FILE")
        }
        (RegistryError::Unreachable(_) | RegistryError::Unexpected(_), _) if prefix == "registry" => {
            "check the address, or name another with --registry-url URL".to_owned()
        }
        (_, Some(404)) => "check the path of the URL".to_owned(),
        (_, Some(40401)) => "`chronik schema list` lists the subjects".to_owned(),
        (_, Some(40402)) => "`chronik schema list SUBJECT` lists the versions".to_owned(),
        _ => return error.to_string(),
    };
    format!("{error}; {advice}")
}
