//! Reads passwords and tokens from files, environment variables and the terminal. No message ever contains a secret.

use std::env::VarError;
use std::io::{self, IsTerminal as _};

use chronik_client::Secret;
use chronik_io::text::{decode_secret, has_stray_white_space};
use chronik_types::words::shell_word;

use super::super::output::note;
use super::super::{Failure, text_file};
use super::settings::Settings;
use crate::usage;

/// Warns if every user of the machine can read a file that contains a secret.
pub(super) fn warn_if_world_readable(path: &str) {
    if chronik_io::is_world_readable(path.as_ref()) {
        note(&format!(
            "chronik: warning: {path} contains a secret and is world-readable; run `chmod 600 {}`",
            shell_word(path)
        ));
    }
}

/// Reads a secret from a file, without the byte order mark and trailing line breaks.
pub(crate) fn from_file(path: &str) -> Result<Secret, Failure> {
    let text = text_file::read(path, decode_secret).map_err(usage)?;
    warn_if_world_readable(path);
    if has_stray_white_space(&text) {
        note(&format!(
            "chronik: warning: the secret in {path} has several lines, or white space at an end; all of it counts"
        ));
    }
    match text.as_str() {
        "" => Err(usage(format!("{path} is empty"))),
        text => Ok(Secret::new(text)),
    }
}

pub(crate) fn from_variable(variable: &str) -> Result<Option<String>, Failure> {
    match std::env::var(variable) {
        Ok(value) => Ok(Some(value).filter(|value| !value.is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(usage(format!("{variable} is not valid UTF-8"))),
    }
}

/// Reads the secret from the file that the setting `file` names, or else from the setting `name`.
pub(super) fn from_settings(
    settings: &Settings,
    name: &str,
    file: &str,
) -> Result<Option<Secret>, Failure> {
    match settings.get(file) {
        Some(path) => from_file(path).map(Some),
        None => Ok(settings.get(name).map(Secret::new)),
    }
}

/// Prompts for a secret without echoing it. Returns `None` if standard error is not a terminal.
pub(crate) fn prompt(text: &str) -> Result<Option<Secret>, Failure> {
    if !io::stderr().is_terminal() {
        return Ok(None);
    }
    match rpassword::prompt_password(text) {
        Ok(password) if password.is_empty() => Err(usage("the password is empty")),
        Ok(password) => Ok(Some(Secret::new(&password))),
        Err(error) => Err(usage(format!("cannot read the password: {error}"))),
    }
}

/// Returns the inputs for looking up cloud credentials: the environment variables, and whether the machine's own
/// identity may be used.
pub(crate) fn cloud_access(allows_instance_credentials: bool) -> chronik_buckets::Access {
    let variables = std::env::vars_os();
    let variables =
        variables.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    chronik_buckets::Access {
        variables: chronik_types::CollectBTree::collect_btree(variables),
        allows_instance_credentials,
    }
}

/// The proxies that this process's environment variables configure.
#[must_use]
pub fn proxies() -> chronik_http::Proxies {
    chronik_http::Proxies::of(&cloud_access(false).variables)
}
