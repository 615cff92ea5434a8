//! Reads passwords and tokens from files, variables and the terminal. No message repeats them.

use std::env::VarError;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _};

use chronik_client::Secret;

use super::super::Failure;
use super::super::load_test::usage;
use super::super::output::note;
use super::settings::Settings;

/// Far more than a trust store or a properties file needs; a path like `/dev/zero` ends here.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The content of a file; `what` names its purpose in an error.
pub(super) fn read_file(path: &str, what: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|f| f.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Ok(size) if size as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(usage(format!("{what} {path} is larger than 4 MiB"))),
        Err(error) => Err(usage(format!("cannot read {what} {path}: {error}"))),
    }
}

/// Warns if every user of the machine can read a file that contains a secret.
pub(super) fn warn_if_world_readable(path: &str) {
    if chronik_io::is_world_readable(path.as_ref()) {
        note(&format!(
            "chronik: warning: {path} contains a secret and is world-readable; run `chmod 600 {path}`"
        ));
    }
}

/// The text of a file without a byte order mark and final line ends.
pub(crate) fn from_file(path: &str) -> Result<Secret, Failure> {
    let text = String::from_utf8(read_file(path, "the secret in")?);
    let text = text.map_err(|_| usage(format!("{path} is not UTF-8 text")))?;
    warn_if_world_readable(path);
    match text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n'])
    {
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

/// The secret that the settings have under `name`, or in the file under `file`.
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

/// Prompts without echo. `None` if the command does not run on a terminal.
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
