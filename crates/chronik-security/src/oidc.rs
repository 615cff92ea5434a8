//! The OpenID Connect client for the console's single sign-on. It performs logins, and confirms existing sessions with
//! token refreshes.
//!
//! Other kinds of login never wait for the provider. Upholds invariant I14: the number and duration of requests to the
//! provider are limited. Out of scope: tracking which authorization codes have been redeemed, because the provider must
//! reject a code's second use.

pub mod account;
mod attempt;
pub mod check;
mod slots;

use chronik_io::fs::Disk;
use std::sync::Arc;
use std::time::Duration;

use chronik_controller::SecretBytes;
use chronik_http::Proxies;
use chronik_http::oidc::{Dialect, Provider, ProviderError, Registration, excerpt};
use chronik_io::{Env, sync};
use chronik_settings::oidc::{ClientSecret, OidcConfig};
use chronik_settings::sasl::OAuthConfig;
use chronik_types::{Groups, Instant, Principal};
use serde_json::Value;
use tokio::sync::Mutex;

use self::attempt::Attempt;
use self::slots::{Slot, Slots};
use super::sasl::download::{self, Location, read_file};
use super::sasl::jwt::{KeySet, TokenError};
use super::sessions::{Account, Origin, UserInfoParts, random_secret};

const REQUEST_MAX: Duration = Duration::from_secs(5);
/// How long the discovery document and the keys are cached, and how long a failure to fetch them is cached.
const DISCOVERY_AGE_MAX: Duration = Duration::from_secs(60);
const DISCOVERY_BACKOFF: Duration = Duration::from_secs(1);
/// The size limit of a subject or a refresh token, because the nodes that hold a session keep both in memory.
const KEPT_KIB_MAX: usize = 16;

pub struct Oidc {
    pub config: OidcConfig,
    env: Env,
    /// The latest fetch of the discovery document and the keys. The lock is held during a fetch, so that concurrent
    /// logins share one fetch.
    latest: Mutex<Option<Fetch>>,
    proxies: Proxies,
    slots: Slots,
    logins: sync::Mutex<Logins>,
}

/// What this node has observed about the provider's claims in the logins since it started.
#[derive(Clone, Copy, Default)]
struct Logins {
    any_succeeded: bool,
    any_had_groups: bool,
    /// Whether a login had exactly 100 groups, which is where Okta may truncate the claim.
    any_had_100_groups: bool,
    was_unrenewable: bool,
    refusal: Option<TokenError>,
}

struct Fetch {
    ended: Instant,
    result: Result<Arc<Discovery>, ProviderError>,
}

struct Discovery {
    provider: Provider,
    keys: KeySet,
}

/// Why a login or a refresh has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OidcError {
    Refused(String),
    /// A retry may succeed.
    Unavailable(String),
}

/// A finished login.
pub struct SignOn {
    pub principal: Principal,
    pub account: Account,
    pub subject: String,
    pub user_info: Option<UserInfoParts>,
    pub refresh_token: Option<SecretBytes>,
}

impl OidcError {
    /// Returns the value of the login metric's `result` label, and the reason for the audit log.
    pub fn for_audit(&self) -> (&'static str, String) {
        match self {
            Self::Refused(why) => ("invalid_credentials", why.clone()),
            Self::Unavailable(why) => ("unavailable", why.clone()),
        }
    }
}

impl From<ProviderError> for OidcError {
    fn from(error: ProviderError) -> Self {
        match error.code.as_deref() {
            _ if error.is_final() => Self::Refused(error.to_string()),
            Some("invalid_client" | "unauthorized_client") => Self::Unavailable(format!(
                "{error}; check chronik.oidc.client.id and its secret"
            )),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<TokenError> for OidcError {
    fn from(error: TokenError) -> Self {
        let why = match error {
            TokenError::Issuer => "its issuer is not chronik.oidc.issuer",
            TokenError::Audience => "its audience is not chronik.oidc.client.id",
            TokenError::Subject => "it has no sub claim",
            other => &other.to_string(),
        };
        Self::Refused(format!("invalid ID token: {why}"))
    }
}

impl Oidc {
    pub fn new(env: &Env, config: OidcConfig, proxies: Proxies) -> Self {
        Self {
            config,
            env: env.clone(),
            latest: Mutex::default(),
            proxies,
            slots: Slots::default(),
            logins: sync::Mutex::default(),
        }
    }

    /// Starts a login. Returns the URL of the provider's login page, and the secret that finishes the login. With
    /// `prompts`, the provider prompts for credentials even if the browser already has a session there.
    pub async fn begin(
        &self,
        client: &Origin,
        console_url: &str,
        prompts: bool,
    ) -> Result<(String, String), OidcError> {
        let _slot = self.admit(client)?;
        let provider = &self.discovery(None).await?.provider;
        let secret = self.new_secret(console_url);
        Ok((self.login_url(provider, &secret, prompts)?, secret))
    }

    fn login_url(
        &self,
        provider: &Provider,
        secret: &str,
        prompts: bool,
    ) -> Result<String, ProviderError> {
        let attempt = Attempt::of(secret);
        let parameters = [
            ("response_type", "code"),
            ("client_id", &self.config.client_id),
            ("redirect_uri", &self.redirect_uri(secret)),
            ("scope", &self.scope(provider)),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &attempt.challenge()),
            ("code_challenge_method", "S256"),
        ];
        let further = Vec::from_iter(form_urlencoded::parse(
            self.config.login_parameters.as_bytes(),
        ));
        let further = further.iter().map(|(name, value)| (&**name, &**value));
        let prompt = further
            .clone()
            .filter_map(|(name, value)| (name == "prompt").then_some(value));
        let prompt = provider.prompt(&Vec::from_iter(prompt).join(" "), prompts);
        let mut parameters = Vec::from(parameters);
        parameters.extend((!prompt.is_empty()).then_some(("prompt", prompt.as_str())));
        let offline = (provider.dialect() == Dialect::Google).then_some(("access_type", "offline"));
        for (name, value) in further.chain(offline) {
            if parameters.iter().all(|(own, _)| *own != name) {
                parameters.push((name, value));
            }
        }
        provider.authorization_url(&parameters)
    }

    /// Finishes a login by redeeming the authorization code in the callback's query.
    pub async fn finish(
        &self,
        client: &Origin,
        secret: &str,
        query: &str,
    ) -> Result<SignOn, OidcError> {
        let attempt = Attempt::of(secret);
        let code = attempt
            .code(query, &self.config.issuer)
            .map_err(OidcError::Refused)?;
        let _slot = self.admit(client)?;
        let discovery = self.discovery(None).await?;
        let tokens = self.redeem(&discovery.provider, &code, secret).await?;
        let id_token = tokens["id_token"]
            .as_str()
            .ok_or_else(|| refused("the provider sent no ID token"))?;
        let claims = self.verify(&discovery, id_token).await?;
        if claims["nonce"] != attempt.nonce {
            return Err(refused(
                "invalid ID token: its nonce is not that of this login",
            ));
        }
        let (claims, user_info) = self
            .with_user_info(&discovery.provider, claims, &tokens)
            .await?;
        let refresh_token = kept(&tokens, "refresh_token")?.map(|token| SecretBytes(token.into()));
        let principal = account::principal(&self.config, &claims);
        self.note_login(&principal, refresh_token.is_some());
        let missing = match &principal {
            Ok(principal) => principal
                .groups()
                .principals()
                .is_empty()
                .then_some(&self.config.groups_claim),
            Err(error) => (*error == TokenError::AccountName).then_some(&self.config.name_claim),
        };
        if let Some(claim) = missing {
            let names = claims
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, _)| name.as_str());
            let arrived = excerpt(&Vec::from_iter(names).join(","));
            tracing::info!(
                target: "chronik_server::security::oidc",
                event = "oidc_claim_missing",
                claim,
                arrived,
                "a single sign-on lacks its name or its groups"
            );
        }
        Ok(SignOn {
            principal: principal?,
            user_info,
            account: Account {
                display_name: account::display_name(&claims),
                is_renewable: refresh_token.is_some(),
            },
            subject: kept(&claims, "sub")?.ok_or(TokenError::Subject)?.to_owned(),
            refresh_token,
        })
    }

    fn note_login(&self, outcome: &Result<Principal, TokenError>, is_renewable: bool) {
        let mut logins = self.logins.lock();
        match outcome {
            Ok(principal) => {
                logins.any_succeeded = true;
                logins.was_unrenewable = !is_renewable;
                logins.any_had_100_groups |= principal.groups().principals().len() == 100;
                logins.any_had_groups |= *principal.groups() != Groups::Unknown;
            }
            Err(error) => logins.refusal = Some(*error),
        }
    }

    /// Confirms with the provider that an account is still valid, and returns its current principal. If the provider
    /// rotates the refresh token, `refresh_token` is updated even if a later step fails.
    pub async fn refresh(
        &self,
        principal: &Principal,
        subject: &str,
        user_info: Option<UserInfoParts>,
        refresh_token: &mut SecretBytes,
    ) -> Result<Principal, OidcError> {
        let discovery = self.discovery(None).await?;
        let client_secret = self.client_secret().await?;
        let tokens = discovery
            .provider
            .refresh(
                self.registration(&client_secret),
                &String::from_utf8_lossy(&refresh_token.0),
                &self.scope(&discovery.provider),
            )
            .await?;
        if let Some(rotated) = kept(&tokens, "refresh_token")? {
            *refresh_token = SecretBytes(rotated.into());
        }
        let claims = self
            .current_claims(&discovery, &tokens, principal, user_info)
            .await?;
        if claims["sub"] != subject {
            return Err(refused("the provider has described another account"));
        }
        let current = account::principal(&self.config, &claims)?;
        account::check_successor(principal, &current).map_err(OidcError::Refused)?;
        Ok(current)
    }

    /// Returns the account's current claims. A refreshed ID token may just repeat the claims of the login, so UserInfo
    /// decides whether a group was removed.
    async fn current_claims(
        &self,
        discovery: &Discovery,
        tokens: &Value,
        before: &Principal,
        at_login: Option<UserInfoParts>,
    ) -> Result<Value, OidcError> {
        let provider = &discovery.provider;
        let claims = match tokens["id_token"].as_str() {
            Some(id_token) => Some(self.verify(discovery, id_token).await?),
            None => None,
        };
        // Work out which claims to expect from UserInfo. If the login did not record what UserInfo returned, expect
        // groups if the `groups` scope is requested: the standard says that UserInfo has the claims of each requested
        // scope.
        let has_scope = self.uses_user_info(provider)
            && self
                .scope(provider)
                .split(' ')
                .any(|scope| scope == "groups");
        let expected = at_login.or_else(|| {
            has_scope.then_some(UserInfoParts {
                person: false,
                groups: true,
            })
        });
        if let (Some(claims), None) = (&claims, expected) {
            return Ok(self
                .with_user_info(provider, claims.clone(), tokens)
                .await?
                .0);
        }
        let info = provider.user_info(access_token(tokens)?).await?;
        let expected = expected.unwrap_or_default();
        let found = account::parts(&self.config, &info);
        if expected.person && !found.person && info.is_object() {
            return Err(refused(
                "the provider's UserInfo no longer describes the account",
            ));
        }
        let Some(mut claims) = claims else {
            return Ok(info);
        };
        let signed = claims.clone();
        if expected.groups {
            account::remove_groups(&self.config, &mut claims);
        }
        let mut merged = merge(claims, &info)?;
        if expected.groups {
            let confirmed = account::principal(&self.config, &merged)?;
            account::check_successor(before, &confirmed).map_err(OidcError::Refused)?;
        }
        account::add_signed_groups(&self.config, &mut merged, &signed)?;
        Ok(merged)
    }

    /// Whether to query UserInfo. Entra ID is excluded, because its ID tokens are up to date and its UserInfo has no
    /// groups.
    fn uses_user_info(&self, provider: &Provider) -> bool {
        provider.has("userinfo_endpoint") && !provider.is_entra(&self.scope(provider))
    }

    async fn redeem(
        &self,
        provider: &Provider,
        code: &str,
        secret: &str,
    ) -> Result<Value, OidcError> {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect_uri(secret)),
            ("code_verifier", &Attempt::of(secret).verifier),
        ];
        let secret = self.client_secret().await?;
        Ok(provider
            .post("token_endpoint", self.registration(&secret), &fields)
            .await?)
    }

    /// Verifies an ID token, and returns its claims.
    async fn verify(&self, discovery: &Discovery, id_token: &str) -> Result<Value, OidcError> {
        let expected = OAuthConfig {
            issuer: discovery.provider.issuer().to_owned(),
            audiences: vec![self.config.client_id.clone()],
            subject_claim: "sub".to_owned(),
            clock_skew_ms: self.config.clock_skew_ms,
            ..OAuthConfig::default()
        };
        let verify = |keys: &KeySet| keys.verify(id_token, &expected, self.env.clock.wall());
        let claims = match verify(&discovery.keys) {
            Err(TokenError::UnknownKey) => {
                verify(&self.discovery(Some(self.env.clock.now())).await?.keys)?
            }
            decided => decided?,
        };
        match claims.all.get("azp") {
            Some(client) if *client != self.config.client_id => Err(TokenError::Audience.into()),
            _ => Ok(claims.all),
        }
    }

    /// Merges UserInfo into the claims, because some providers send the name or the groups only there. If the ID token
    /// lacks the name or the groups and the UserInfo request fails, the login fails, because a DENY ACL could otherwise
    /// be missed.
    async fn with_user_info(
        &self,
        provider: &Provider,
        claims: Value,
        tokens: &Value,
    ) -> Result<(Value, Option<UserInfoParts>), OidcError> {
        let is_incomplete = match account::principal(&self.config, &claims) {
            Ok(principal) => principal.groups().principals().is_empty(),
            Err(error) => matches!(error, TokenError::AccountName | TokenError::UnverifiedEmail),
        };
        if !self.uses_user_info(provider) {
            return Ok((claims, None));
        }
        match provider.user_info(access_token(tokens)?).await {
            Ok(info) if is_incomplete || info["sub"] == claims["sub"] => {
                let mut parts = account::parts(&self.config, &info);
                parts.groups &= account::has_all_groups(&self.config, &info, &claims);
                let mut merged = merge(claims.clone(), &info)?;
                account::add_signed_groups(&self.config, &mut merged, &claims)?;
                Ok((merged, Some(parts)))
            }
            Err(error) if is_incomplete => Err(error.into()),
            // The ID token has all the needed claims, so a UserInfo failure is ignored. AD FS needs this, because it
            // rejects its own access tokens at the UserInfo endpoint.
            Ok(_) | Err(_) => Ok((claims, None)),
        }
    }

    /// Returns the cached discovery result if it is recent and was fetched after `newer_than`. Otherwise fetches it
    /// again.
    async fn discovery(
        &self,
        newer_than: Option<Instant>,
    ) -> Result<Arc<Discovery>, ProviderError> {
        let mut latest = self.latest.lock().await;
        if let Some(Fetch { ended, result }) = &*latest {
            let age_max = if result.is_ok() {
                DISCOVERY_AGE_MAX
            } else {
                DISCOVERY_BACKOFF
            };
            if self.env.clock.now() < *ended + age_max && Some(*ended) > newer_than {
                return result.clone();
            }
        }
        let result = Box::pin(self.discover()).await.map(Arc::new);
        latest
            .insert(Fetch {
                ended: self.env.clock.now(),
                result,
            })
            .result
            .clone()
    }

    async fn discover(&self) -> Result<Discovery, ProviderError> {
        let client = download::client(
            self.config.issuer.starts_with("https:"),
            &self.config.tls,
            &self.proxies,
        )
        .await;
        let client =
            client.map_err(|error| format!("chronik.oidc.truststore.location: {error}"))?;
        let provider = Provider::discover(client, &self.config.issuer).await?;
        let keys = KeySet::of(&provider.keys().await?);
        let keys =
            keys.ok_or_else(|| "the provider's jwks_uri has no JSON Web Key Set".to_owned())?;
        Ok(Discovery { provider, keys })
    }

    async fn client_secret(&self) -> Result<String, OidcError> {
        match &self.config.client_secret {
            ClientSecret::Value(secret) => Ok(String::from_utf8_lossy(&secret.0).trim().to_owned()),
            ClientSecret::File(path) => {
                decode_secret(Location::File(path.clone()).read(&self.env.disk).await)
                    .map_err(OidcError::Unavailable)
            }
        }
    }

    fn registration<'a>(&'a self, secret: &'a str) -> Registration<'a> {
        Registration {
            id: &self.config.client_id,
            secret: Some(secret),
        }
    }

    fn scope(&self, provider: &Provider) -> String {
        provider.scope(self.config.scope.as_deref())
    }

    /// Generates the secret of a login. If `chronik.oidc.console.url` is not set, `console_url` is appended, so that
    /// the node that finishes the login can build the same redirect URI.
    fn new_secret(&self, console_url: &str) -> String {
        if self.config.console_url.is_empty() {
            format!("{} {console_url}", random_secret())
        } else {
            random_secret()
        }
    }

    fn redirect_uri(&self, secret: &str) -> String {
        let carried = secret
            .split_once(' ')
            .filter(|_| self.config.console_url.is_empty());
        format!(
            "{}oidc-callback",
            carried.map_or(self.config.console_url.as_str(), |(_, url)| url)
        )
    }

    fn admit(&self, client: &Origin) -> Result<Slot<'_>, OidcError> {
        self.slots.take(client).ok_or_else(|| {
            OidcError::Unavailable("too many logins are waiting for the provider".to_owned())
        })
    }
}

/// Checks that the client secret file and the trust store can be read. Blocks on the file system.
pub fn check_files(disk: &dyn Disk, config: &OidcConfig) -> Result<(), String> {
    if let ClientSecret::File(path) = &config.client_secret {
        decode_secret(read_file(disk, path))
            .map_err(|problem| format!("{problem} ({})", path.display()))?;
    }
    match config.tls.web_client_config() {
        Err(error) if config.issuer.starts_with("https:") => {
            Err(format!("chronik.oidc.truststore.location: {error}"))
        }
        _ => Ok(()),
    }
}

fn refused(why: &str) -> OidcError {
    OidcError::Refused(why.to_owned())
}

fn access_token(tokens: &Value) -> Result<&str, OidcError> {
    tokens["access_token"]
        .as_str()
        .ok_or_else(|| OidcError::Unavailable("the provider sent no access token".to_owned()))
}

/// Reads a field that the session will store, and fails if it is too long.
fn kept<'a>(object: &'a Value, name: &str) -> Result<Option<&'a str>, OidcError> {
    match object[name].as_str() {
        Some(text) if text.len() > KEPT_KIB_MAX << 10 => Err(refused(&format!(
            "the provider's {name} is longer than {KEPT_KIB_MAX} KiB"
        ))),
        text => Ok(text.filter(|text| !text.is_empty())),
    }
}

fn merge(mut claims: Value, info: &Value) -> Result<Value, OidcError> {
    if info["sub"] != claims["sub"] {
        return Err(refused(
            "the provider's UserInfo is not JSON about the same account",
        ));
    }
    for (name, value) in info.as_object().into_iter().flatten() {
        claims[name] = value.clone();
    }
    Ok(claims)
}

fn decode_secret(file: Result<Vec<u8>, String>) -> Result<String, String> {
    let text = file.and_then(|bytes| {
        chronik_io::text::decode_secret(&bytes).map_err(|error| error.to_string())
    });
    let secret = text.and_then(|text| match text.trim() {
        "" => Err("the file is empty".to_owned()),
        secret => Ok(secret.to_owned()),
    });
    secret.map_err(|problem| format!("chronik.oidc.client.secret.file: {problem}"))
}
