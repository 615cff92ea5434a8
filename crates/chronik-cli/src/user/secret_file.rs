//! The file of `--output`. Unlike a shell's redirection, it is private, and keeps its old content if the command fails.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::ArgMatches;
use tempfile::NamedTempFile;

use super::PasswordOptions;
use crate::args::parsed;
use crate::{Failure, usage};

pub(super) struct SecretFile {
    path: PathBuf,
    /// Has mode 0600.
    temporary: NamedTempFile,
}

impl SecretFile {
    /// Fails if the file cannot be written, so that no password is set and then lost.
    pub(super) fn prepare(args: &ArgMatches) -> Result<Option<Self>, Failure> {
        let options: PasswordOptions = parsed(args);
        let Some(path) = options.output.as_ref() else {
            return Ok(None);
        };
        if options.print.is_none() && !options.generate_password {
            return Err(usage("--output needs --print or --generate-password"));
        }
        let path = path.canonicalize().unwrap_or_else(|_| path.clone());
        if path.exists() && !path.is_file() {
            return Err(usage(format!(
                "--output: {} is not a regular file",
                path.display()
            )));
        }
        let dir = path
            .parent()
            .filter(|dir| !dir.as_os_str().is_empty())
            .unwrap_or_else(|| Path::new("."));
        let temporary = NamedTempFile::new_in(dir)
            .map_err(|error| usage(format!("cannot write {}: {error}", path.display())))?;
        Ok(Some(Self { path, temporary }))
    }

    /// Replaces the file in one step, and returns its path.
    pub(super) fn save(self, content: &str) -> Result<PathBuf, String> {
        let Self {
            path,
            mut temporary,
        } = self;
        writeln!(temporary, "{}", content.trim_end())
            .and_then(|()| temporary.as_file().sync_all())
            .and_then(|()| temporary.persist(&path).map_err(|error| error.error))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        Ok(path)
    }
}
