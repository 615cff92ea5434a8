//! The user as which a node's service runs, and the check of what that user can read and write.
//!
//! Only root can make the check. It is made by a thread that takes the user's ids, so the kernel applies groups and
//! access control lists as it will for the service. Out of scope: the sandbox of the systemd unit, and other systems
//! than Linux.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use chronik_config::name;
use chronik_config::name::JOURNAL_DIR;
use chronik_io::store::StoreUrl;
use chronik_settings::{Kind, NodeConfig, Setting};
use chronik_types::words::shell_word;
use rustix::fs::Access;

use crate::{Failure, Outcome, failure, usage};

/// The user, the configuration and the data of the packaged service.
pub(crate) const USER: &str = "chronik";
pub(crate) const CONFIG_DIR: &str = "/etc/chronik";
pub(crate) const DATA_DIR: &str = "/var/lib/chronik";

pub(crate) struct ServiceUser {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    groups: Vec<u32>,
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

impl ServiceUser {
    /// Looks a user up by name or id. It runs `id`, because a static binary cannot load the system's name services.
    pub(crate) fn find(name: &str) -> Option<Self> {
        let id = |option: &str| {
            let output = Command::new("id")
                .args([option, "--", name])
                .output()
                .ok()?;
            let text = String::from_utf8(output.stdout).ok()?;
            output.status.success().then(|| text.trim().to_owned())
        };
        Some(Self {
            name: id("-un")?,
            uid: id("-u")?.parse().ok()?,
            gid: id("-g")?.parse().ok()?,
            groups: id("-G")?
                .split(' ')
                .filter_map(|group| group.parse().ok())
                .collect(),
        })
    }

    /// Returns the user that will run the node whose configuration is in `file`. Returns `None` if that is the user
    /// of this process, as far as it is known.
    pub(crate) fn of_node(
        named: Option<&str>,
        file: &Path,
        config: &NodeConfig,
    ) -> Result<Option<Self>, Failure> {
        if let Some(name) = named {
            let user = Self::find(name)
                .ok_or_else(|| usage(format!("--user: there is no user {name}")))?;
            if user.uid == rustix::process::geteuid().as_raw() {
                return Ok(None);
            }
            return if is_root() {
                Ok(Some(user))
            } else {
                Err(usage("--user needs root"))
            };
        }
        if !is_root() || !cfg!(target_os = "linux") {
            return Ok(None);
        }
        let of_package = is_installed(file).then(|| Self::find(USER)).flatten();
        let owner = || Self::find(&config.data_dir.metadata().ok()?.uid().to_string());
        Ok(of_package.or_else(owner).filter(|user| user.uid != 0))
    }

    /// Fails unless this user can read the files of a configuration, and write to its directories. The configuration
    /// `file` itself counts only if it is installed, because a draft may be anywhere.
    pub(crate) fn check_access(&self, file: &Path, config: &NodeConfig) -> Outcome {
        let mut readable = input_files(config);
        readable.extend(is_installed(file).then(|| file.to_owned()));
        let writable = output_paths(config);
        let name = &self.name;
        let check = || {
            self.become_in_this_thread()
                .map_err(|error| failure(format!("cannot act as the user {name}: {error}")))?;
            if let Some(path) = readable.iter().find(|path| File::open(path).is_err()) {
                return Err(usage(format!(
                    "the service's user {name} cannot read {}; run `chgrp {} {file} && chmod 640 {file}`, and check \
                     that it may enter the directories above",
                    path.display(),
                    self.gid,
                    file = shell_word(path.display())
                )));
            }
            let is_denied = |path: &Path| rustix::fs::access(path, Access::WRITE_OK).is_err();
            match writable.iter().find(|(_, existing)| is_denied(existing)) {
                Some((dir, existing)) => Err(usage(format!(
                    "the service's user {name} cannot write to {}; run `mkdir -p {dir} && chown -R {}:{} {dir}`",
                    existing.display(),
                    self.uid,
                    self.gid,
                    dir = shell_word(dir.display())
                ))),
                None => Ok(()),
            }
        };
        std::thread::scope(|scope| scope.spawn(check).join().expect("the check does not panic"))
    }

    #[cfg(target_os = "linux")]
    fn become_in_this_thread(&self) -> std::io::Result<()> {
        use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};
        let groups: Vec<_> = self.groups.iter().map(|gid| Gid::from_raw(*gid)).collect();
        set_thread_groups(&groups)?;
        set_thread_gid(Gid::from_raw(self.gid))?;
        Ok(set_thread_uid(Uid::from_raw(self.uid))?)
    }

    #[cfg(not(target_os = "linux"))]
    fn become_in_this_thread(&self) -> std::io::Result<()> {
        Err(std::io::Error::other(format!(
            "only Linux gives one thread the groups {:?}",
            self.groups
        )))
    }
}

fn is_installed(file: &Path) -> bool {
    std::path::absolute(file).is_ok_and(|file| file.starts_with(CONFIG_DIR))
}

/// Returns the existing files and directories that the node reads.
fn input_files(config: &NodeConfig) -> Vec<PathBuf> {
    let is_input = |name: &str| {
        Setting::find(name).is_some_and(|row| row.kind == Kind::Path)
            && ![name::LOG_DIRS, JOURNAL_DIR].contains(&name)
    };
    let paths = config.values.iter().filter(|(name, _)| is_input(name));
    let paths = paths.map(|(_, (path, _))| PathBuf::from(path));
    paths
        .filter(|path| path.is_file() || path.is_dir())
        .collect()
}

/// Returns the directories that the node writes to, each paired with existing paths that must be writable: the
/// directory and its entries, or else its nearest existing parent.
fn output_paths(config: &NodeConfig) -> Vec<(PathBuf, PathBuf)> {
    let mut paths = Vec::new();
    let journal = Some(config.text(JOURNAL_DIR)).filter(|dir| !dir.is_empty());
    let stores = [&config.remote_url, &config.table_url]
        .into_iter()
        .filter_map(|url| match url {
            Some(StoreUrl::Directory(dir)) => Some(dir.as_path()),
            Some(StoreUrl::Bucket(_)) | None => None,
        });
    // systemd creates the packaged data directory if it is missing.
    let data_dir =
        Some(config.data_dir.as_path()).filter(|dir| dir.exists() || *dir != Path::new(DATA_DIR));
    for dir in data_dir
        .into_iter()
        .chain(journal.map(Path::new))
        .chain(stores)
    {
        let existing = dir.ancestors().find(|path| path.exists());
        paths.extend(existing.map(|existing| (dir.to_owned(), existing.to_owned())));
    }
    // A node that once ran as root has left its own files in a directory of the service's user.
    let entries = config.data_dir.read_dir().into_iter().flatten().flatten();
    let entries = entries.filter(|entry| entry.file_name() != "lost+found");
    paths.extend(entries.map(|entry| (config.data_dir.clone(), entry.path())));
    paths
}
