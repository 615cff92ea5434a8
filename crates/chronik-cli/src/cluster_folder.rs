//! The directory that `chronik cluster init` writes. It holds plain files, and no state besides them.
//!
//! ```text
//! prod/ca.pem, ca-key.pem, admin.password     stay with the administrator
//! prod/kafka-1/chronik.toml, node.pem         belong to one host
//! prod/kafka-1/ca.pem, cluster.secret, admin.scram, environment     are the same for all hosts
//! ```
//! Out of scope: the running cluster.

pub(crate) mod admin_profile;
pub(crate) mod host;
pub(crate) mod node_file;

use std::path::{Path, PathBuf};

use chronik_io::text::decode_config;

use self::node_file::NodeFile;
use crate::new_files::NewFile;
use crate::text_file;
use crate::tls::CA;

pub(crate) const CONFIG: &str = "chronik.toml";
pub(crate) const KEY_STORE: &str = "node.pem";
pub(crate) const SECRET: &str = "cluster.secret";
pub(crate) const ADMIN_CREDENTIALS: &str = "admin.scram";
pub(crate) const ADMIN_PASSWORD: &str = "admin.password";
/// The variables that systemd gives the service, such as the credentials of a bucket.
pub(crate) const ENVIRONMENT: &str = "environment";

/// The existing folder of one host.
pub(crate) struct HostFolder {
    pub(crate) path: PathBuf,
    pub(crate) config: NodeFile,
}

impl HostFolder {
    /// Returns the folders of all hosts, ordered by node id.
    pub(crate) fn all_in(dir: &Path) -> Result<Vec<Self>, String> {
        let mut folders = Vec::new();
        let paths = if dir.exists() {
            entries(dir)?
        } else {
            Vec::new()
        };
        for path in paths
            .into_iter()
            .filter(|path| path.join(CONFIG).exists() && !is_spare_copy(path))
        {
            let config = NodeFile::read(&path.join(CONFIG))?;
            folders.push(Self { path, config });
        }
        folders.sort_by_key(|folder| folder.config.node_id());
        Ok(folders)
    }

    /// Returns the name and the text of each file that all hosts share: those that the configuration names.
    pub(crate) fn shared_files(&self) -> Result<Vec<(String, String)>, String> {
        let mut files = Vec::new();
        for (name, path) in files_in(&self.path)? {
            if name != KEY_STORE
                && (name == ENVIRONMENT || name == CA || self.config.names_file(&name))
            {
                files.push((name, text_file::read(&path, decode_config)?));
            }
        }
        Ok(files)
    }
}

/// Returns the paths in a directory, sorted.
pub(crate) fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let paths = dir
        .read_dir()
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<_> =
        paths.map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    paths.sort();
    Ok(paths)
}

/// Returns the name and the path of each file in a host's folder, without hidden files and spare copies.
pub(crate) fn files_in(folder: &Path) -> Result<Vec<(String, PathBuf)>, String> {
    let files = entries(folder)?
        .into_iter()
        .filter(|path| path.is_file())
        .filter_map(|path| {
            let name = path.file_name()?.to_str()?.to_owned();
            (!name.starts_with('.') && !is_spare_copy(&path)).then_some((name, path))
        });
    Ok(files.collect())
}

/// Whether the name is that of a copy that an editor or an operator has made before a change.
fn is_spare_copy(path: &Path) -> bool {
    let name = path.to_string_lossy();
    ["~", ".bak", ".old", ".orig", ".save"]
        .iter()
        .any(|suffix| name.ends_with(suffix))
}

/// A file of this directory. Only the CA's certificate is public.
pub(crate) fn new_file(dir: &Path, name: &str, text: String) -> NewFile {
    NewFile {
        path: dir.join(name),
        text,
        is_secret: name != CA,
    }
}
