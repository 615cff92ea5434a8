//! Chooses and creates the data directory of an installed node.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use chronik_io::text::decode_config;

use super::Options;
use super::files::Installed;
use crate::cluster_folder::node_file::{self, NodeFile};
use crate::config_sources::properties;
use crate::service_user::{DATA_DIR, ServiceUser};
use crate::text_file;

/// The directories in which the systemd unit lets the service write nothing, or nothing that lasts.
const SANDBOXED: [&str; 7] = [
    "/home", "/root", "/etc", "/usr", "/boot", "/tmp", "/var/tmp",
];

/// Returns the data directory. Fails if the node would abandon its data, or would take over data that may not be its
/// own.
pub(super) fn choose(
    options: &Options,
    settings: &NodeFile,
    installed: Option<&Installed>,
) -> Result<PathBuf, String> {
    let written = |settings: &NodeFile| settings.get(node_file::DATA_DIR).map(PathBuf::from);
    let in_folder = written(settings).map(|dir| options.folder.join(dir));
    let in_use = installed
        .and_then(|installed| written(&installed.settings))
        .filter(|dir| dir.is_absolute());
    let flag = options
        .data_dir
        .as_deref()
        .map(std::path::absolute)
        .transpose();
    let dir = flag
        .map_err(|error| format!("--data-dir: {error}"))?
        .or_else(|| in_use.clone())
        .or_else(|| written(settings).filter(|dir| dir.is_absolute()))
        .unwrap_or_else(|| DATA_DIR.into());
    if let Some(parent) = SANDBOXED.iter().find(|parent| dir.starts_with(parent)) {
        return Err(format!(
            "the service cannot keep data below {parent}; pass another --data-dir"
        ));
    }
    let earlier = in_use
        .iter()
        .chain(&in_folder)
        .find(|earlier| **earlier != dir && node_id_in(earlier).is_some());
    if let Some(earlier) = earlier.filter(|_| node_id_in(&dir).is_none()) {
        return Err(format!(
            "the node has data in {}, and would start empty in {}; stop it, move the data there, and pass \
             --use-existing-data",
            earlier.display(),
            dir.display()
        ));
    }
    if in_use.as_ref() == Some(&dir) || is_empty(&dir) {
        return Ok(dir);
    }
    let shown = dir.display();
    let node = settings.node_id();
    match node_id_in(&dir) {
        Some(id) if id == node && options.use_existing_data => Ok(dir),
        Some(id) if id == node => Err(format!(
            "{shown} has data of a node {id}, which may belong to another cluster; move it away, pass another \
             --data-dir, or pass --use-existing-data if it is this node's"
        )),
        Some(id) => Err(format!(
            "{shown} has the data of node {id}, and this is node {node}; move it away, or pass another --data-dir"
        )),
        None => Err(format!(
            "{shown} is not empty; move its files away, or pass another --data-dir"
        )),
    }
}

/// Creates the directory for the service's user. A directory that has data keeps its owner and its mode.
pub(super) fn create(dir: &Path, user: &ServiceUser) -> Result<(), String> {
    if !is_empty(dir) {
        return Ok(());
    }
    super::files::create_public_dir(dir)
        .and_then(|()| std::os::unix::fs::chown(dir, Some(user.uid), Some(user.gid)))
        .and_then(|()| std::fs::set_permissions(dir, Permissions::from_mode(0o750)))
        .map_err(|error| format!("cannot create {}: {error}", dir.display()))
}

/// Whether the directory is missing or empty. A new file system counts as empty.
fn is_empty(dir: &Path) -> bool {
    match dir.read_dir() {
        Ok(mut entries) => {
            entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
        }
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

fn node_id_in(dir: &Path) -> Option<i32> {
    let text = text_file::read(dir.join("meta.properties"), decode_config).ok()?;
    let (_, id) = properties::parse(&text)
        .into_iter()
        .find(|(name, _)| name == node_file::NODE_ID)?;
    id.parse().ok()
}
