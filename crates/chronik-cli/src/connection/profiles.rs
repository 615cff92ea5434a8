//! The profiles file, which stores named sets of connection settings. Only its owner can read it, and a write replaces
//! the whole file.
//!
//! ```toml
//! default = "prod"
//!
//! [profiles.prod]
//! bootstrap = "kafka1:9092,kafka2:9092"
//! sasl-username = "alice"
//! ```

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use chronik_io::text::decode_config;
use chronik_types::words::shell_word;
use serde::{Deserialize, Serialize};

use super::super::output::note;
use super::super::{Failure, Outcome, text_file};
use super::settings::Settings;
use crate::{failure, usage};

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profiles {
    /// The profile that a command uses if it names no profile.
    pub(crate) default: Option<String>,
    #[serde(default)]
    pub(crate) profiles: BTreeMap<String, Settings>,
}

impl Profiles {
    /// Returns the path of the profiles file, or `None` if neither `XDG_CONFIG_HOME` nor `HOME` is set.
    fn path() -> Option<PathBuf> {
        let directory = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let config = directory("XDG_CONFIG_HOME").map(PathBuf::from);
        let config = config.or_else(|| Some(Path::new(&directory("HOME")?).join(".config")))?;
        Some(config.join("chronik/profiles.toml"))
    }

    pub(crate) fn load() -> Result<Self, Failure> {
        // A path that cannot be accessed counts as missing, because a service account often cannot enter its home
        // directory.
        let Some(path) = Self::path().filter(|path| path.exists()) else {
            return Ok(Self::default());
        };
        let invalid = |reason: String| usage(format!("{}: {reason}", path.display()));
        let text = text_file::read(&path, decode_config).map_err(usage)?;
        // Report only the line number, because the TOML parser's own message quotes the line, which may hold a
        // password.
        let file: Self = toml::from_str(&text).map_err(|error| {
            let before = &text.as_bytes()[..error.span().map_or(0, |span| span.start)];
            let line = before.split(|byte| *byte == b'\n').count();
            invalid(format!(
                "line {line} is invalid; values are strings in quotes"
            ))
        })?;
        if let Some(name) = file.profiles.values().find_map(Settings::unknown_name) {
            return Err(invalid(format!("{name} is not a connection setting")));
        }
        let is_shared = fs::metadata(&path).is_ok_and(|m| m.permissions().mode() & 0o077 != 0);
        if is_shared && file.profiles.values().any(Settings::has_secret) {
            let path = path.display();
            note(&format!(
                "chronik: warning: other users can read the passwords in {path}: run `chmod 600 {}`",
                shell_word(&path)
            ));
        }
        Ok(file)
    }

    pub(super) fn required_path() -> Result<PathBuf, Failure> {
        Self::path().ok_or_else(|| usage("profiles need HOME or XDG_CONFIG_HOME to be set"))
    }

    pub(crate) fn save(&self) -> Outcome {
        let path = Self::required_path()?;
        let text = toml::to_string(self).expect("tables of strings are valid TOML");
        replace(&path, &text)
            .map_err(|error| failure(format!("cannot write {}: {error}", path.display())))
    }

    pub(crate) fn get(&self, name: &str) -> Result<Settings, Failure> {
        self.profiles.get(name).cloned().ok_or_else(|| {
            usage(format!(
                "profile {name} does not exist: `chronik profile list` lists the profiles"
            ))
        })
    }

    pub(super) fn default_profile(mut self) -> Option<Settings> {
        self.profiles.remove(&self.default?)
    }
}

/// Writes a file that only its owner can read.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().ok_or(ErrorKind::InvalidInput)?;
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}
