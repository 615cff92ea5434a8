//! Where the access tokens of an OAUTHBEARER login come from: a variable, a file that another program
//! may renew, a token endpoint, or `chronik login`.

mod client_credentials;
pub(crate) mod endpoint;
pub(crate) mod saved_login;

use std::path::Path;
use std::sync::Arc;

use chronik_client::{Secret, TokenError, TokenSource};
use chronik_io::sync::Mutex;
use chronik_io::task::BoxFuture;

use self::client_credentials::ClientCredentials;
use self::saved_login::SavedLogin;
use super::super::Failure;
use super::secret;
use super::settings::{LOGIN_ISSUER, Settings, TOKEN, TOKEN_FILE, TOKEN_URL};
use crate::usage;

pub(super) fn tokens(settings: &Settings) -> Result<Arc<dyn TokenSource>, Failure> {
    match [TOKEN_FILE, TOKEN, TOKEN_URL].map(|name| settings.get(name)) {
        [Some(_), _, Some(_)] | [_, Some(_), Some(_)] => Err(usage(
            "both a token and --sasl-token-url are given: use only one of them",
        )),
        [Some(path), ..] => token_file(path),
        [_, Some(token), _] => Ok(Arc::new(Secret::new(token.trim()))),
        [.., Some(url)] => Ok(Arc::new(ClientCredentials::new(url, settings)?)),
        _ if settings.get(LOGIN_ISSUER).is_some() => Ok(Arc::new(SavedLogin::of(settings)?)),
        [None, None, None] => Err(usage(
            "OAUTHBEARER needs an access token: run `chronik login`, pass --sasl-token-url URL with --sasl-client-id \
             ID, or --sasl-token-file FILE, or set CHRONIK_SASL_TOKEN",
        )),
    }
}

/// The token in a file that another program may renew.
pub(super) fn token_file(path: &str) -> Result<Arc<dyn TokenSource>, Failure> {
    Ok(Arc::new(TokenFile {
        latest: Mutex::new(read(path)?),
        path: path.to_owned(),
    }))
}

#[derive(Debug)]
struct TokenFile {
    path: String,
    /// The last token that was read. It is used while the file is missing or empty, which happens while the file is
    /// being replaced.
    latest: Mutex<Secret>,
}

impl TokenSource for TokenFile {
    fn token(&self) -> BoxFuture<'_, Result<Secret, TokenError>> {
        let mut latest = self.latest.lock();
        // Only a regular file is read again, because a pipe can be read only once.
        if Path::new(&self.path).is_file()
            && let Ok(token) = read(&self.path)
        {
            *latest = token;
        }
        Box::pin(std::future::ready(Ok(latest.clone())))
    }
}

fn read(path: &str) -> Result<Secret, Failure> {
    Ok(Secret::new(secret::from_file(path)?.expose().trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_token_file_is_read_for_each_login_and_an_empty_one_changes_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "first\n").unwrap();
        let mut settings = Settings::default();
        settings.set(TOKEN_FILE, file.path().to_str().unwrap());
        let tokens = tokens(&settings).ok().unwrap();
        for (content, expected) in [("", "first"), ("second\n", "second"), ("", "second")] {
            std::fs::write(&file, content).unwrap();
            assert_eq!(tokens.token().await.unwrap().expose(), expected);
        }
    }
}
