//! The settings of single sign-on with OpenID Connect.
//!
//! Out of scope: reading the secret's file and the trust store.

use std::path::PathBuf;
use std::time::Duration;

use chronik_config::name;
use chronik_config::name::OIDC_ISSUER;
use chronik_controller::SecretBytes;
use chronik_tls::{Store, TlsSettings};

use crate::node_config::{NodeConfig, sasl};
use crate::setting::InvalidSetting;

/// The default OIDC client id with which `chronik login` requests tokens.
pub const DEFAULT_CLI_CLIENT: &str = "chronik-cli";

/// `chronik.oidc.*`, with the defaults resolved.
#[derive(Clone)]
pub struct OidcConfig {
    pub issuer: String,
    pub client_id: String,
    pub client_secret: ClientSecret,
    /// The console's URL, normalized as a browser would, and with a final slash. It is empty if the setting is unset,
    /// and a login then returns to the page on which it began.
    pub console_url: String,
    pub provider_name: String,
    /// The scope to request, or `None` if it depends on the provider.
    pub scope: Option<String>,
    pub name_claim: String,
    pub groups_claim: String,
    pub cli_client_id: String,
    pub login_parameters: String,
    pub tls: TlsSettings,
    pub refresh_interval: Duration,
    /// `sasl.oauthbearer.clock.skew.seconds`
    pub clock_skew_ms: i64,
}

impl OidcConfig {
    /// Whether a URL has the issuer's host.
    pub fn is_at_provider(&self, url: &str) -> bool {
        let [own, other] = [&self.issuer, url].map(|url| {
            Some(
                BaseUrl::parse(url.split('?').next()?)?
                    .host
                    .to_ascii_lowercase(),
            )
        });
        own == other
    }
}

/// The secret of the console's OIDC client, or the file that contains it.
#[derive(Clone)]
pub enum ClientSecret {
    Value(SecretBytes),
    File(PathBuf),
}

impl NodeConfig {
    /// Returns the settings of single sign-on, or `None` if it is off.
    pub fn oidc(&self) -> Option<OidcConfig> {
        let get = |name| Some(self.text(name).trim()).filter(|text| !text.is_empty());
        let issuer = get(OIDC_ISSUER)?;
        Some(OidcConfig {
            issuer: issuer.to_owned(),
            client_id: get(name::OIDC_CLIENT_ID)?.to_owned(),
            client_secret: match get(name::OIDC_CLIENT_SECRET_FILE) {
                Some(path) => ClientSecret::File(path.into()),
                None => ClientSecret::Value(SecretBytes(
                    self.unmasked(name::OIDC_CLIENT_SECRET)?.into(),
                )),
            },
            console_url: get(name::OIDC_CONSOLE_URL)
                .and_then(BaseUrl::parse)
                .map(|url| url.canonical())
                .unwrap_or_default(),
            provider_name: get(name::OIDC_PROVIDER_NAME)
                .unwrap_or(BaseUrl::parse(issuer)?.host)
                .to_owned(),
            scope: get(name::OIDC_SCOPE).map(str::to_owned),
            name_claim: get(name::OIDC_NAME_CLAIM)?.to_owned(),
            groups_claim: get(name::OIDC_GROUPS_CLAIM)
                .or_else(|| get(sasl::GROUPS_CLAIM))
                .unwrap_or("groups")
                .to_owned(),
            cli_client_id: get(name::OIDC_CLI_CLIENT_ID)?.to_owned(),
            login_parameters: get(name::OIDC_LOGIN_PARAMETERS)
                .unwrap_or_default()
                .to_owned(),
            tls: TlsSettings {
                truststore: get(name::OIDC_TRUSTSTORE_LOCATION)
                    .map(|path| Store::File(path.into())),
                ..TlsSettings::default()
            },
            refresh_interval: Duration::from_millis(
                get(name::OIDC_REFRESH_INTERVAL_MS)?.parse().ok()?,
            ),
            clock_skew_ms: get(name::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS)?
                .parse::<i64>()
                .ok()?
                * 1000,
        })
    }

    pub(crate) fn oidc_console_host(&self) -> Option<&str> {
        BaseUrl::parse(self.text(name::OIDC_CONSOLE_URL)).map(|url| url.host)
    }

    /// This check is separate from the others, because the cluster's protections can turn the authorizer on.
    pub(crate) fn check_oidc_authorizer(&self) -> Result<(), InvalidSetting> {
        if self.authorizer.is_none() && !self.text(OIDC_ISSUER).trim().is_empty() {
            let problem = "needs authorizer.class.name, or every account at the provider would have full access";
            return Err(self.invalid(OIDC_ISSUER, problem));
        }
        Ok(())
    }

    pub(crate) fn check_oidc(&self) -> Result<(), InvalidSetting> {
        let refuse = |name, problem: &str| Err(self.invalid(name, problem));
        let is_blank = |name: &&str| self.text(name).trim().is_empty();
        if is_blank(&OIDC_ISSUER) {
            return match [
                name::OIDC_CLIENT_ID,
                name::OIDC_CLIENT_SECRET,
                name::OIDC_CLIENT_SECRET_FILE,
                name::OIDC_CONSOLE_URL,
            ]
            .into_iter()
            .find(|name| self.is_set(name))
            {
                Some(name) => refuse(name, &format!("has no effect without {OIDC_ISSUER}")),
                None => Ok(()),
            };
        }
        if let Some(name) = [
            name::OIDC_CLIENT_ID,
            name::OIDC_NAME_CLAIM,
            name::OIDC_CLI_CLIENT_ID,
        ]
        .into_iter()
        .find(is_blank)
        {
            return refuse(name, &format!("is required, because {OIDC_ISSUER} is set"));
        }
        for (name, excess) in [
            (OIDC_ISSUER, "/.well-known/openid-configuration"),
            (name::OIDC_CONSOLE_URL, "/oidc-callback"),
        ] {
            match BaseUrl::parse(self.text(name)) {
                None if is_blank(&name) => {}
                None => {
                    return refuse(
                        name,
                        "must be one https or http URL, without a login, a query or a fragment",
                    );
                }
                Some(url) if url.path.ends_with(excess) => {
                    return refuse(name, &format!("must not end with {excess}"));
                }
                Some(_) => {}
            }
        }
        match (
            self.is_set(name::OIDC_CLIENT_SECRET),
            !is_blank(&name::OIDC_CLIENT_SECRET_FILE),
        ) {
            (true, true) => refuse(
                name::OIDC_CLIENT_SECRET_FILE,
                &format!(
                    "{} is set too; set only one of them",
                    name::OIDC_CLIENT_SECRET
                ),
            ),
            (false, false) => refuse(
                name::OIDC_CLIENT_ID,
                &format!(
                    "needs {} or {}",
                    name::OIDC_CLIENT_SECRET,
                    name::OIDC_CLIENT_SECRET_FILE
                ),
            ),
            _ if !self.sasl.is_http_login_required => refuse(
                OIDC_ISSUER,
                "needs a listener with SASL or required client certificates; without one, the console asks for \
                 no login",
            ),
            _ => Ok(()),
        }
    }
}

/// A URL to which paths are appended.
struct BaseUrl<'a> {
    scheme: &'a str,
    host: &'a str,
    /// The port, or `None` for the scheme's default port.
    port: Option<u16>,
    /// The path, without a final slash.
    path: &'a str,
}

impl<'a> BaseUrl<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once("://")?;
        let default_port = match scheme {
            "https" => 443,
            "http" => 80,
            _ => return None,
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port.parse().ok()?),
            _ => (authority, default_port),
        };
        let is_plain = rest
            .chars()
            .all(|c| c.is_ascii_graphic() && !"@?#,\"\\".contains(c));
        (is_plain && !host.is_empty()).then(|| Self {
            scheme,
            host,
            port: (port != default_port).then_some(port),
            path: path.trim_end_matches('/'),
        })
    }

    fn canonical(&self) -> String {
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        format!(
            "{}://{}{port}{}/",
            self.scheme,
            self.host.to_ascii_lowercase(),
            self.path
        )
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::resolve;

    const COMPLETE: &str = "listeners=SASL_PLAINTEXT://:1 chronik.oidc.issuer=https://id.example:8443/a \
        chronik.oidc.client.id=console chronik.oidc.client.secret=hidden \
        chronik.oidc.console.url=https://Kafka.example:443/ui \
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

    #[test]
    fn four_settings_turn_single_sign_on_on() {
        let config = resolve(COMPLETE).unwrap();
        let oidc = config.oidc().unwrap();
        assert_eq!(
            [oidc.console_url, oidc.provider_name, oidc.groups_claim],
            ["https://kafka.example/ui/", "id.example", "groups"]
        );
        assert!(
            config
                .http_host_names()
                .contains(&"Kafka.example".to_owned())
        );
    }

    #[test]
    fn single_sign_on_needs_an_authorizer() {
        let mut config = resolve(&format!("{COMPLETE} authorizer.class.name=")).unwrap();
        assert!(config.protect(None).unwrap_err().contains("full access"));
    }

    #[test]
    fn incomplete_or_unsafe_settings_refuse_the_start() {
        for (change, cause) in [
            ("chronik.oidc.issuer=", "no effect without"),
            ("chronik.oidc.issuer=https://a:hidden@id", "without a login"),
            (
                "chronik.oidc.console.url=kafka.example",
                "one https or http URL",
            ),
            (
                "chronik.oidc.console.url=https://a/oidc-callback",
                "must not end",
            ),
            ("chronik.oidc.client.id=", "is required"),
            (
                "chronik.oidc.client.secret=",
                "needs chronik.oidc.client.secret",
            ),
            ("chronik.oidc.client.secret.file=f", "only one"),
            ("listeners=PLAINTEXT://:1", "asks for no login"),
        ] {
            let error = resolve(&format!("{COMPLETE} {change}")).unwrap_err();
            assert!(
                error.contains(cause) && !error.contains("hidden"),
                "{change}: {error}"
            );
        }
    }
}
