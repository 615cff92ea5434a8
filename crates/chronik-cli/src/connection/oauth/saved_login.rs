//! Stores and refreshes the tokens that `chronik login` obtained. Each profile has one token file, in a directory next
//! to the profiles file.
//!
//! A provider may accept a refresh token only once, so commands refresh under a file lock.

use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use chronik_client::{Secret, TokenError, TokenSource};
use chronik_http::oidc::{Provider, ProviderError, Registration};
use chronik_http::{Client, Url};
use chronik_io::Clock;
use chronik_io::task::BoxFuture;
use chronik_settings::oidc::DEFAULT_CLI_CLIENT;
use chronik_types::words::shell_word;
use percent_encoding::utf8_percent_encode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::endpoint::{ESCAPED, client, read_token};
use crate::connection::profiles::{Profiles, replace};
use crate::connection::secret;
use crate::connection::settings::{self as s, Settings};
use crate::output::{note, printable};
use crate::{Failure, Outcome, failure, usage};

const VERSION: u8 = 1;
/// The timeout of one request to the provider. A refresh takes two requests, and both must fit within the ten seconds
/// that a broker allows for a login.
const REQUEST_MAX: Duration = Duration::from_secs(4);
const LOCK_WAIT_MAX: Duration = Duration::from_secs(8);
const LOCK_POLL: Duration = Duration::from_millis(20);
/// The pause after a failed refresh before the next one, so that a command's connections do not each wait for the
/// provider.
const BACKOFF: Duration = Duration::from_secs(10);

/// The content of a token file. It does not implement `Debug`, so that the tokens cannot be printed by accident.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Tokens {
    version: u8,
    issuer: String,
    pub(crate) access_token: String,
    pub(crate) refresh_token: Option<String>,
    /// When the access token was issued, in milliseconds since the Unix epoch.
    issued_ms: i64,
    expiry_ms: i64,
}

impl Tokens {
    /// Whether a refresh is due. It is due after half of the token's lifetime, so that a new token is ready when a
    /// connection re-authenticates.
    fn is_due(&self) -> bool {
        !(self.issued_ms..self.issued_ms.midpoint(self.expiry_ms)).contains(&now_ms())
    }
}

/// The token file of one profile.
pub(crate) struct TokenFile {
    profile: String,
    path: PathBuf,
}

impl TokenFile {
    /// Returns the token file of the profile in `settings`, or `None` if `chronik login` has never used that profile.
    pub(crate) fn of(settings: &Settings) -> Result<Option<Self>, Failure> {
        let Some(profile) = settings.get(s::LOGIN_TOKENS) else {
            return Ok(None);
        };
        let name = format!("logins/{}.json", utf8_percent_encode(profile, ESCAPED));
        Ok(Some(Self {
            profile: profile.to_owned(),
            path: Profiles::required_path()?.with_file_name(name),
        }))
    }

    pub(crate) fn write(&self, tokens: &Tokens) -> Outcome {
        let text = serde_json::to_string(tokens).expect("strings and numbers are valid JSON");
        replace(&self.path, &text)
            .map_err(|error| failure(format!("cannot write {}: {error}", self.path.display())))
    }

    /// Deletes the file, and returns whether it existed.
    pub(crate) fn delete(&self) -> Result<bool, Failure> {
        match fs::remove_file(&self.path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(failure(format!(
                "cannot delete {}: {error}",
                self.path.display()
            ))),
        }
    }

    /// Takes the lock that serialises token refreshes between commands. The lock is on the directory, because each
    /// write replaces the token file. Returns `None` if the directory does not exist or does not support locks.
    pub(crate) async fn lock(&self) -> Result<Option<File>, String> {
        let Some(directory) = self.path.parent().and_then(|path| File::open(path).ok()) else {
            return Ok(None);
        };
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        loop {
            match directory.try_lock() {
                Ok(()) => return Ok(Some(directory)),
                Err(TryLockError::Error(_)) => return Ok(None),
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    tokio::time::sleep(LOCK_POLL).await
                }
                Err(TryLockError::WouldBlock) => {
                    return Err("another chronik command is still refreshing its login".to_owned());
                }
            }
        }
    }

    fn needs_login(&self, why: impl fmt::Display) -> TokenError {
        let message = format!(
            "{why}: run `chronik login --profile {}`",
            shell_word(&self.profile)
        );
        TokenError {
            message: printable(&message).into_owned(),
            is_retriable: false,
        }
    }
}

/// A profile's provider, client and tokens.
pub(crate) struct SavedLogin {
    pub(crate) file: TokenFile,
    issuer: String,
    client: Client,
    client_id: String,
    scope: Option<String>,
    client_secret: Option<Secret>,
    /// Locked during a refresh, so that concurrent connections share one refresh.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Refreshed tokens that could not be written to the file.
    unsaved: Option<Tokens>,
    failure: Option<(TokenError, Instant)>,
    has_served: bool,
}

impl SavedLogin {
    pub(crate) fn of(settings: &Settings) -> Result<Self, Failure> {
        let known = settings.get(s::LOGIN_ISSUER).zip(TokenFile::of(settings)?);
        let (issuer, file) = known.ok_or_else(|| {
            usage("the profile has no provider: run `chronik login --issuer URL`")
        })?;
        let url = Url::parse(issuer).ok_or_else(|| {
            usage("the issuer must begin with https:// or http://, and name no user")
        })?;
        Ok(Self {
            file,
            issuer: issuer.to_owned(),
            client: client(&url, settings, REQUEST_MAX)?,
            client_id: settings
                .get(s::CLIENT_ID)
                .unwrap_or(DEFAULT_CLI_CLIENT)
                .to_owned(),
            client_secret: secret::from_settings(
                settings,
                s::CLIENT_SECRET,
                s::CLIENT_SECRET_FILE,
            )?,
            scope: settings.get(s::SCOPE).map(str::to_owned),
            state: Mutex::default(),
        })
    }

    pub(crate) async fn provider(&self) -> Result<Provider, ProviderError> {
        Provider::discover(self.client.clone(), &self.issuer).await
    }

    pub(crate) fn registration(&self) -> Registration<'_> {
        Registration {
            id: &self.client_id,
            secret: self.client_secret.as_ref().map(Secret::expose),
        }
    }

    /// Reads a response of the token endpoint.
    pub(crate) fn tokens_in(&self, response: &Value) -> Result<Tokens, ProviderError> {
        let (token, lifetime) =
            read_token(response).ok_or_else(|| "the provider sent no access token".to_owned())?;
        let issued_ms = now_ms();
        Ok(Tokens {
            version: VERSION,
            issuer: self.issuer.clone(),
            access_token: token.expose().to_owned(),
            refresh_token: response["refresh_token"].as_str().map(str::to_owned),
            issued_ms,
            expiry_ms: issued_ms
                + i64::try_from(lifetime.as_millis()).expect("it is at most a day"),
        })
    }

    /// Reads the tokens from the file. Fails if they come from another issuer.
    pub(crate) fn read(&self) -> Result<Tokens, TokenError> {
        let path = self.file.path.display();
        let why = match fs::read(&self.file.path)
            .map(|bytes| serde_json::from_slice::<Tokens>(&bytes))
        {
            Ok(Ok(tokens)) if tokens.version == VERSION && tokens.issuer == self.issuer => {
                return Ok(tokens);
            }
            Ok(_) => format!("{path} has no login of {}", self.issuer),
            Err(error) if error.kind() == ErrorKind::NotFound => "you are not logged in".to_owned(),
            Err(error) => format!("cannot read {path}: {error}"),
        };
        Err(self.file.needs_login(why))
    }

    fn newest(&self, state: &State) -> Result<Tokens, TokenError> {
        let saved = self.read()?;
        Ok(state
            .unsaved
            .clone()
            .filter(|unsaved| unsaved.issued_ms > saved.issued_ms)
            .unwrap_or(saved))
    }

    async fn refresh(&self, state: &mut State) -> Result<Tokens, TokenError> {
        // Errors are retriable only once this command has obtained a token, so that a command that never had one fails
        // at once.
        let is_retriable = state.has_served;
        let explain = |error: ProviderError| {
            if error.is_final() {
                self.file
                    .needs_login(format!("the login has ended ({error})"))
            } else {
                TokenError {
                    message: printable(&format!("cannot refresh the login: {error}")).into_owned(),
                    is_retriable,
                }
            }
        };
        let provider = self.provider().await.map_err(explain)?;
        let _lock = self.file.lock().await.map_err(|why| explain(why.into()))?;
        let before = self.newest(state)?;
        if !before.is_due() {
            return Ok(before);
        }
        let refresh_token = before
            .refresh_token
            .ok_or_else(|| self.file.needs_login("the login has expired"))?;
        let response = provider
            .refresh(
                self.registration(),
                &refresh_token,
                &provider.scope(self.scope.as_deref()),
            )
            .await;
        let mut tokens = response
            .and_then(|response| self.tokens_in(&response))
            .map_err(explain)?;
        tokens.refresh_token.get_or_insert(refresh_token);
        if let Err(error) = self.file.write(&tokens) {
            note(&format!(
                "chronik: warning: {}; the next command may need a new login",
                error.message
            ));
            state.unsaved = Some(tokens.clone());
        }
        Ok(tokens)
    }
}

impl TokenSource for SavedLogin {
    fn token(&self) -> BoxFuture<'_, Result<Secret, TokenError>> {
        Box::pin(async move {
            let mut state = self.state.lock().await;
            let mut tokens = self.newest(&state)?;
            state.failure.take_if(|(_, at)| at.elapsed() >= BACKOFF);
            if tokens.is_due() && state.failure.is_none() {
                match self.refresh(&mut state).await {
                    Ok(refreshed) => tokens = refreshed,
                    Err(error) => state.failure = Some((error, Instant::now())),
                }
            }
            if let Some((error, _)) = &state.failure
                && tokens.expiry_ms <= now_ms()
            {
                return Err(error.clone());
            }
            state.has_served = true;
            Ok(Secret::new(&tokens.access_token))
        })
    }
}

/// Prints only the profile's name, so that no secret appears in debug output.
impl fmt::Debug for SavedLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SavedLogin of {}", self.file.profile)
    }
}

fn now_ms() -> i64 {
    Clock::real().wall().as_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_file_of_version_1_is_read() {
        let stored = r#"{"version":1,"issuer":"https://a","access_token":"t","refresh_token":"r","issued_ms":1,"expiry_ms":2}"#;
        let tokens: Tokens = serde_json::from_str(stored).unwrap();
        assert!(tokens.version == VERSION && tokens.is_due());
        assert_eq!(serde_json::to_string(&tokens).unwrap(), stored);
    }
}
