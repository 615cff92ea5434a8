//! Writes the keys, certificates and configurations that commands generate.

use std::fs::{DirBuilder, OpenOptions, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};

/// A file to write.
pub(crate) struct NewFile {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
    /// Whether only the file's owner may read it.
    pub(crate) is_secret: bool,
}

/// Creates all files or none, and never overwrites a file. Missing directories are created with mode 0700.
pub(crate) fn create_all<'a>(files: impl IntoIterator<Item = &'a NewFile>) -> Result<(), String> {
    let mut created = Vec::new();
    for file in files {
        let dir = file.path.parent().unwrap_or_else(|| Path::new("."));
        let mode = if file.is_secret { 0o600 } else { 0o644 };
        let written = DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .and_then(|()| {
                let mut opened = OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(mode)
                    .open(&file.path)?;
                created.push(&file.path);
                opened.write_all(file.text.as_bytes())?;
                opened.sync_all()
            });
        if let Err(error) = written {
            for path in created {
                // A failed removal is ignored, because the write error is the one to report.
                let _ = std::fs::remove_file(path);
            }
            return Err(format!("cannot write {}: {error}", file.path.display()));
        }
    }
    Ok(())
}

/// Replaces the content of a file in one step, and keeps its owner and mode.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), String> {
    let write = || -> std::io::Result<()> {
        let path = path.canonicalize()?;
        let old = path.metadata()?;
        let mut new =
            tempfile::NamedTempFile::new_in(path.parent().unwrap_or_else(|| Path::new(".")))?;
        new.write_all(text.as_bytes())?;
        std::os::unix::fs::fchown(new.as_file(), Some(old.uid()), Some(old.gid()))?;
        new.as_file()
            .set_permissions(Permissions::from_mode(old.mode()))?;
        new.as_file().sync_all()?;
        new.persist(&path).map(drop).map_err(|error| error.error)
    };
    write().map_err(|error| format!("cannot write {}: {error}", path.display()))
}
