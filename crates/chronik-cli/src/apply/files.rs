//! Finds and reads the files of `chronik apply`, and the passwords that they name.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};

use chronik_apply::{PasswordSource, Reader, Spec};
use chronik_client::Secret;
use chronik_io::text::decode_config;

use crate::connection::secret;
use crate::schema::file::decode_schema;
use crate::{Failure, text_file, usage};

pub(super) fn read<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Result<Spec, Failure> {
    let mut files = Files {
        reader: Reader::new(|path| text_file::read(path, decode_schema)),
        seen: BTreeSet::new(),
    };
    for path in paths {
        if path == Path::new("-") {
            let text = text_file::read_standard_input(decode_config).map_err(usage)?;
            files
                .reader
                .add(Path::new("standard input"), &text)
                .map_err(usage)?;
        } else if !files.add(path).map_err(usage)? {
            return Err(usage(format!(
                "{} has no .yaml or .yml file",
                path.display()
            )));
        }
    }
    files.reader.finish().map_err(usage)
}

struct Files {
    reader: Reader,
    /// The canonical paths read so far, because a symbolic link can lead to the same file or directory again.
    seen: BTreeSet<PathBuf>,
}

impl Files {
    /// Reads a file, or the YAML files in a directory tree. Returns whether it found any file.
    fn add(&mut self, path: &Path) -> Result<bool, String> {
        if path
            .canonicalize()
            .is_ok_and(|real| !self.seen.insert(real))
        {
            return Ok(true);
        }
        if !path.is_dir() {
            self.reader
                .add(path, &text_file::read(path, decode_config)?)?;
            return Ok(true);
        }
        let mut has_file = false;
        for name in names_in(path)? {
            let entry = path.join(&name);
            let extension = entry.extension().unwrap_or_default().to_ascii_lowercase();
            // Hidden entries are skipped, because they belong to git, to editors, or to Kubernetes in a mounted
            // ConfigMap.
            if !name.as_encoded_bytes().starts_with(b".")
                && (entry.is_dir() || extension == "yaml" || extension == "yml")
            {
                has_file |= self.add(&entry)?;
            }
        }
        Ok(has_file)
    }
}

fn names_in(directory: &Path) -> Result<BTreeSet<OsString>, String> {
    let list = || -> io::Result<_> {
        directory
            .read_dir()?
            .map(|entry| Ok(entry?.file_name()))
            .collect()
    };
    list().map_err(|error| format!("cannot read {}: {error}", directory.display()))
}

/// Loads the users' passwords into `spec`. Returns a message for each password that could not be read.
pub(super) fn load_passwords(
    spec: &mut Spec,
    directory: Option<&PathBuf>,
) -> Result<Vec<String>, Failure> {
    // A user name is looked up among the directory's entries, so that it is never interpreted as a path.
    let names = directory
        .map(|directory| names_in(directory))
        .transpose()
        .map_err(usage)?
        .unwrap_or_default();
    Ok(spec.load_passwords(|user, source| {
        let in_directory = directory
            .zip(names.get(OsStr::new(user)))
            .map(|(directory, name)| PasswordSource::File(directory.join(name)));
        in_directory
            .as_ref()
            .or(source)
            .map(password)
            .transpose()
            .map_err(|failed| failed.message)
    }))
}

fn password(source: &PasswordSource) -> Result<Secret, Failure> {
    match source {
        PasswordSource::File(path) => secret::from_file(&path.to_string_lossy()),
        PasswordSource::Variable(name) => match secret::from_variable(name)? {
            Some(password) => Ok(Secret::new(&password)),
            None => Err(usage(format!("the variable {name} is not set, or empty"))),
        },
    }
}
