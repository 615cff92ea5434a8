//! Copies a host's folder to `/etc/chronik`.
//!
//! The file `.installed.sha256` records each file as it was last installed, in the format of `sha256sum`. As with a
//! package's configuration files, that record tells an edit on the host from a change in the folder:
//!
//! | on the host | in the folder | result |
//! |---|---|---|
//! | as recorded | changed | the file is replaced |
//! | edited | as recorded | the edit stays |
//! | edited | changed | an error, and nothing is installed |
//! | as recorded | missing | the file is removed, unless the configuration still names it |

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use chronik_config::name;
use chronik_io::text::decode_config;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::cluster_folder::node_file::NodeFile;
use crate::cluster_folder::{self, CONFIG, ENVIRONMENT, SECRET};
use crate::service_user::{CONFIG_DIR, ServiceUser};
use crate::text_file;
use crate::tls::CA;

const RECORD: &str = ".installed.sha256";
const PACKAGED_CONFIG: &str = include_str!("../../../../deploy/debian/chronik.toml");
const FILE_BYTES_MAX: u64 = 16 << 20;

/// An earlier installation of the same node.
pub(super) struct Installed {
    pub(super) settings: NodeFile,
}

impl Installed {
    /// Returns `None` if this machine has no configuration, or only that of the package. Fails if it has that of
    /// another cluster or another node.
    pub(super) fn find(folder: &Path, settings: &NodeFile) -> Result<Option<Self>, String> {
        let dir = Path::new(CONFIG_DIR);
        let file = dir.join(CONFIG);
        if !file.exists() || is_packaged(&text_file::read(&file, decode_config)?) {
            return Ok(None);
        }
        // One match is enough, because the secret and the CA can each be replaced.
        let content = |dir: &Path, name| text_file::read(dir.join(name), decode_config).ok();
        let is_same = |name| {
            let pair = content(dir, name).zip(content(folder, name));
            pair.is_some_and(|(own, new)| own.split_whitespace().eq(new.split_whitespace()))
        };
        if !is_same(SECRET) && !is_same(CA) {
            return Err(format!(
                "{CONFIG_DIR} has the files of another cluster, which are never replaced; to reuse this machine, stop \
                 its node, and move that directory and its data away"
            ));
        }
        let installed = NodeFile::read(&file)?;
        if installed.node_id() != settings.node_id() {
            return Err(format!(
                "this machine is node {}, but {} is the folder of node {}",
                installed.node_id(),
                folder.display(),
                settings.node_id()
            ));
        }
        Ok(Some(Self {
            settings: installed,
        }))
    }
}

/// Whether a configuration has no setting besides those of the package's file.
fn is_packaged(text: &str) -> bool {
    let mut settings = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'));
    settings.all(|setting| PACKAGED_CONFIG.lines().any(|line| line == setting))
}

fn is_same_text(one: &[u8], other: &[u8]) -> bool {
    let trimmed = |bytes| decode_config(bytes).map(|text| text.trim().to_owned()).ok();
    trimmed(one) == trimmed(other)
}

fn is_rotating(settings: &NodeFile) -> bool {
    [
        name::CLUSTER_PREVIOUS_SECRET,
        name::CLUSTER_PREVIOUS_SECRET_FILE,
    ]
    .iter()
    .any(|name| settings.get(name).is_some())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    Write,
    /// The installed file has the right content. It is written again, to correct its owner and mode.
    Same,
    KeepEdit,
}

struct PlannedFile {
    name: String,
    /// The content that the installed file will have.
    content: Vec<u8>,
    /// The hash of the file in the folder.
    hash: String,
    action: Action,
}

pub(super) struct Installation {
    /// The files to install, in the order in which they are put in place.
    files: Vec<PlannedFile>,
    /// The files of an earlier installation that are no longer needed.
    obsolete: Vec<String>,
}

impl Installation {
    /// Decides what happens to each file of the folder. `settings` replaces the folder's configuration file.
    pub(super) fn plan(folder: &Path, settings: &NodeFile) -> Result<Self, String> {
        let dir = Path::new(CONFIG_DIR);
        let is_in_place = folder.canonicalize().is_ok_and(|folder| folder == dir);
        let record = fs::read_to_string(dir.join(RECORD)).unwrap_or_default();
        let recorded: BTreeMap<_, _> = record
            .lines()
            .filter_map(|line| line.split_once("  "))
            .map(|(hash, name)| (name, hash))
            .collect();
        let mut files = Vec::new();
        for (name, path) in cluster_folder::files_in(folder)? {
            let new = if name == CONFIG {
                settings.text().as_bytes().to_vec()
            } else if name == ENVIRONMENT {
                text_file::read(&path, decode_config)?.into_bytes()
            } else {
                read(&path)?
            };
            let target = dir.join(&name);
            let current = target.exists().then(|| read(&target)).transpose()?;
            let is_recorded =
                |content: &[u8]| recorded.get(name.as_str()) == Some(&hash(content).as_str());
            let is_default =
                |content: &[u8]| name == CONFIG && is_packaged(&String::from_utf8_lossy(content));
            let new_hash = hash(&new);
            let (action, content) = match current {
                Some(current)
                    if name == SECRET
                        && !is_same_text(&current, &new)
                        && !is_recorded(&new)
                        && !is_rotating(settings) =>
                {
                    return Err(format!(
                        "{} has another cluster secret, with which the node could not reach the others; to rotate the \
                         secret, set chronik.cluster.previous.secret.file too (see `chronik docs \
                         security/the-cluster-secret`)",
                        path.display()
                    ));
                }
                None => (Action::Write, new),
                Some(current) if current == new => (Action::Same, new),
                Some(current) if is_in_place || is_recorded(&current) || is_default(&current) => {
                    (Action::Write, new)
                }
                Some(current) if is_recorded(&new) => (Action::KeepEdit, current),
                Some(_) => {
                    return Err(format!(
                        "{} differs from {}, and was written on this host; copy what you need from it to the folder, \
                         and move it away",
                        target.display(),
                        path.display()
                    ));
                }
            };
            files.push(PlannedFile {
                name,
                content,
                hash: new_hash,
                action,
            });
        }
        // A running node needs a new CA before a certificate from it. The configuration comes last, so that an
        // interrupted installation leaves none that names a missing file.
        files.sort_by_key(|file| (file.name != CA, file.name == CONFIG));
        let config = files
            .last()
            .map(|file| String::from_utf8_lossy(&file.content))
            .unwrap_or_default();
        let obsolete = recorded.iter().filter(|(name, recorded_hash)| {
            files.iter().all(|file| file.name != **name)
                && !config
                    .lines()
                    .any(|line| !line.trim_start().starts_with('#') && line.contains(**name))
                && !name.contains('/')
                && read(&dir.join(name)).is_ok_and(|content| hash(&content) == **recorded_hash)
        });
        let obsolete = obsolete.map(|(name, _)| (*name).to_owned()).collect();
        Ok(Self { files, obsolete })
    }

    /// Writes all files to a new directory in `/etc/chronik`, with their final owner and modes.
    pub(super) fn stage(&self, user: &ServiceUser) -> Result<TempDir, String> {
        let stage = || -> io::Result<TempDir> {
            create_public_dir(Path::new(CONFIG_DIR))?;
            // The directory stays closed to other users until its files have their modes.
            let mut staged = tempfile::Builder::new();
            let staged = staged
                .prefix(".install-")
                .permissions(Permissions::from_mode(0o700))
                .tempdir_in(CONFIG_DIR)?;
            let record: String = self
                .files
                .iter()
                .map(|file| format!("{}  {}\n", file.hash, file.name))
                .collect();
            let files = self
                .files
                .iter()
                .map(|file| (file.name.as_str(), &file.content[..]));
            for (name, content) in files.chain([(RECORD, record.as_bytes())]) {
                let mut file = File::create_new(staged.path().join(name))?;
                std::os::unix::fs::fchown(&file, Some(0), Some(user.gid))?;
                file.set_permissions(Permissions::from_mode(if name == CA {
                    0o644
                } else {
                    0o640
                }))?;
                file.write_all(content)?;
                file.sync_all()?;
            }
            // The configuration may name files that exist only on this host.
            for entry in fs::read_dir(CONFIG_DIR)? {
                let entry = entry?;
                let link = staged.path().join(entry.file_name());
                if !link.exists() && entry.path() != staged.path() {
                    std::os::unix::fs::symlink(entry.path(), link)?;
                }
            }
            fs::set_permissions(staged.path(), Permissions::from_mode(0o755))?;
            Ok(staged)
        };
        stage().map_err(|error| format!("cannot write to {CONFIG_DIR}: {error}"))
    }

    /// Moves the staged files into place.
    pub(super) fn commit(&self, staged: &TempDir) -> Result<(), String> {
        let dir = Path::new(CONFIG_DIR);
        let written = self
            .files
            .iter()
            .filter(|file| file.action != Action::KeepEdit);
        let mut names = written.map(|file| file.name.as_str()).chain([RECORD]);
        names
            .try_for_each(|name| fs::rename(staged.path().join(name), dir.join(name)))
            .and_then(|()| {
                self.obsolete
                    .iter()
                    .try_for_each(|name| fs::remove_file(dir.join(name)))
            })
            .and_then(|()| File::open(dir)?.sync_all())
            .map_err(|error| format!("cannot write to {CONFIG_DIR}: {error}"))
    }

    pub(super) fn changed(&self) -> Vec<String> {
        self.names_with(Action::Write)
    }

    pub(super) fn kept(&self) -> Vec<String> {
        self.names_with(Action::KeepEdit)
    }

    fn names_with(&self, action: Action) -> Vec<String> {
        let files = self.files.iter().filter(|file| file.action == action);
        files.map(|file| file.name.clone()).collect()
    }
}

/// Creates a directory and its missing parents so that every user can enter them, whatever the umask is.
pub(super) fn create_public_dir(dir: &Path) -> io::Result<()> {
    let missing: Vec<_> = dir.ancestors().take_while(|path| !path.exists()).collect();
    for path in missing.into_iter().rev() {
        fs::create_dir(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let content = path.metadata().and_then(|file| {
        if file.len() > FILE_BYTES_MAX {
            return Err(io::Error::other("it is too large for a node's folder"));
        }
        fs::read(path)
    });
    content.map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn hash(content: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(content))
}
