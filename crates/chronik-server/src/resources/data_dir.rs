//! The data directory: its lock and its identity.
//!
//! `meta.properties` and its directory entry are durable before the first socket opens. A directory is refused, with
//! advice on what to do, if it belongs to another node or to Kafka, has a newer format, or is locked by another
//! process. A single node writes its cluster id at once; otherwise the id is written when the cluster forms
//! ([`DataDir::join`]). Out of scope: the directory's contents other than the identity.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use chronik_config::name;
use chronik_controller::protections::Protections;
use chronik_io::fs::{DirLock, OpenMode, read_up_to};
use chronik_io::sync::Mutex;
use chronik_io::{Env, MOVE_ASIDE};
use chronik_raft::Member;
use chronik_types::{ClusterId, CollectBTree, DirectoryId, NodeId};
use tokio::sync::watch;

/// The disk format that this build writes. A directory with a newer format is refused with an error that names the
/// format.
pub const DISK_FORMAT: u32 = 1;

const FILE: &str = "meta.properties";
/// The entries that filesystems, storage servers and desktops put into a directory that is otherwise empty.
const SYSTEM_ENTRIES: [&str; 7] = [
    "lost+found",
    ".snapshot",
    ".snapshots",
    ".zfs",
    ".DS_Store",
    ".gitkeep",
    ".keep",
];
/// The prefix of a comment line in `meta.properties` that holds the CRC-32C of the preceding lines. Earlier releases do
/// not write this line, and ignore it when reading.
const CHECKSUM: &str = "#chronik.checksum=";
/// The prefix of the line with the cluster's protections. A directory without it belongs to a cluster that has none.
const PROTECTIONS: &str = "chronik.protections=";
const FILE_BYTES_MAX: usize = 64 * 1024;

/// An open and locked data directory.
#[derive(Debug)]
pub(crate) struct DataDir {
    /// The directory's path.
    pub(crate) path: PathBuf,
    /// This directory's own identity.
    pub(crate) directory_id: DirectoryId,
    node: NodeId,
    /// The mutex is held while `meta.properties` is rewritten.
    membership: tokio::sync::Mutex<Membership>,
    /// The cluster's protections as `meta.properties` has them. They change only while `membership` is locked.
    protections: Mutex<Protections>,
    cluster_id: watch::Sender<Option<ClusterId>>,
    /// The directory lock; `None` once the node has stopped.
    lock: Mutex<Option<Box<dyn DirLock>>>,
}

/// The cluster membership that a data directory has recorded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Membership {
    /// The cluster that the directory belongs to.
    pub(crate) cluster_id: Option<ClusterId>,
    /// The member from which this node learned the cluster id, or the member that chose the id. If this node chose the
    /// id, the initiator is this node itself.
    pub(crate) initiator: Option<Member>,
}

/// Why a data directory cannot be used.
#[derive(Debug)]
pub enum DataDirError {
    /// Another process holds the directory's lock.
    Locked(PathBuf),
    /// The directory holds files but no `meta.properties`.
    Foreign(PathBuf, String),
    /// The directory belongs to a Kafka broker.
    Kafka(PathBuf),
    /// A newer Chronik wrote the directory.
    Newer(PathBuf, u32),
    /// The directory belongs to another node.
    OtherNode(PathBuf, NodeId, NodeId),
    /// `meta.properties` is missing or cannot be parsed.
    Damaged(PathBuf, String),
    /// A system call failed.
    Io(PathBuf, &'static str, io::Error),
}

impl fmt::Display for DataDirError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Locked(path) => write!(
                f,
                "{} is in use by another process; stop it, or choose another --data-dir",
                path.display()
            ),
            Self::Foreign(path, name) => write!(
                f,
                "{} is not a Chronik data directory (it contains {name:?} and no {FILE}); choose an empty --data-dir",
                path.display()
            ),
            Self::Kafka(path) => write!(
                f,
                "{} belongs to an Apache Kafka broker; choose another --data-dir",
                path.display()
            ),
            Self::Newer(path, format) => write!(
                f,
                "{} has disk format {format}, but this version supports only up to {DISK_FORMAT}; start a newer \
                 Chronik",
                path.display()
            ),
            Self::OtherNode(path, theirs, ours) => write!(
                f,
                "{} belongs to node {theirs}, but this is node {ours}; pass --node-id {theirs} or another --data-dir",
                path.display()
            ),
            Self::Damaged(path, what) => {
                write!(
                    f,
                    "{} cannot be read: {what}. {MOVE_ASIDE}",
                    path.join(FILE).display()
                )
            }
            Self::Io(path, doing, error) => {
                write!(f, "cannot {doing} {}: {error}", path.display())?;
                match error.kind() {
                    io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied => f
                        .write_str(
                            "; if it is on a volume that is not mounted yet, mount that first. Otherwise make it \
                             writable for this user, or choose another --data-dir",
                        ),
                    _ => Ok(()),
                }
            }
        }
    }
}

impl std::error::Error for DataDirError {}

impl DataDir {
    /// Creates the directory if necessary, locks it, and reads or writes its identity. With `is_alone`, a new directory
    /// gets its own cluster id at once. A new directory also gets `protections`.
    pub(crate) async fn open(
        env: &Env,
        path: &Path,
        node: NodeId,
        is_alone: bool,
        protections: &Protections,
    ) -> Result<Self, DataDirError> {
        let disk = &env.disk;
        let io = |doing| move |error| DataDirError::Io(path.to_owned(), doing, error);
        disk.create_dir_all(path).map_err(io("create"))?;
        let lock = disk.lock_dir(path).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => DataDirError::Locked(path.to_owned()),
            _ => DataDirError::Io(path.to_owned(), "lock", error),
        })?;
        let file = path.join(FILE);
        if disk.exists(&file).map_err(io("read"))? {
            let text = disk
                .open(&file, OpenMode::Read)
                .and_then(|f| read_up_to(f.as_ref(), 0, FILE_BYTES_MAX))
                .map_err(io("read"))?;
            let (membership, directory_id) = read_identity(path, node, &text)?;
            let stored = protections_in(&text);
            return Ok(Self::new(
                path,
                node,
                directory_id,
                (membership, stored),
                lock,
            ));
        }
        let entries = disk.list(path).map_err(io("list"))?;
        if ["journal", "metadata"]
            .iter()
            .all(|name| entries.iter().any(|entry| entry.name == *name))
        {
            return Err(DataDirError::Damaged(
                path.to_owned(),
                "it is missing".to_owned(),
            ));
        }
        let is_expected = |name: &str| {
            matches!(name, ".lock" | "meta.properties.tmp") || SYSTEM_ENTRIES.contains(&name)
        };
        if let Some(foreign) = entries.into_iter().find(|entry| !is_expected(&entry.name)) {
            return Err(DataDirError::Foreign(path.to_owned(), foreign.name));
        }
        let cluster_id = is_alone.then(|| ClusterId::new(env.rng.uuid()));
        let directory_id = DirectoryId::new(env.rng.uuid());
        let membership = Membership {
            cluster_id,
            initiator: is_alone.then_some(Member {
                node_id: node,
                directory_id,
            }),
        };
        let content = (membership, protections.clone());
        let data_dir = Self::new(path, node, directory_id, content, lock);
        let written = data_dir.write(env, membership, protections).await;
        written.map_err(io("write"))?;
        Ok(data_dir)
    }

    fn new(
        path: &Path,
        node: NodeId,
        directory_id: DirectoryId,
        (membership, protections): (Membership, Protections),
        lock: Box<dyn DirLock>,
    ) -> Self {
        Self {
            path: path.to_owned(),
            directory_id,
            node,
            cluster_id: watch::Sender::new(membership.cluster_id),
            membership: tokio::sync::Mutex::new(membership),
            protections: Mutex::new(protections),
            lock: Mutex::new(Some(lock)),
        }
    }

    /// Whether the directory at `path` already belongs to a cluster. This function does not modify the directory. It
    /// ignores errors, because [`Self::open`] reports them.
    pub(crate) fn is_in_cluster(disk: &dyn chronik_io::fs::Disk, path: &Path) -> bool {
        Self::read_protections(disk, path).is_some()
    }

    /// The protections in the directory at `path`, or `None` unless [`Self::is_in_cluster`].
    pub(crate) fn read_protections(
        disk: &dyn chronik_io::fs::Disk,
        path: &Path,
    ) -> Option<Protections> {
        let file = disk.open(&path.join(FILE), OpenMode::Read).ok()?;
        let text = read_up_to(file.as_ref(), 0, FILE_BYTES_MAX).ok()?;
        let mut lines = text.split(|byte| *byte == b'\n');
        let is_in_cluster = lines.any(|line| line.starts_with(b"cluster.id="));
        is_in_cluster.then(|| protections_in(&text))
    }

    /// The cluster's protections as the directory has them.
    pub(crate) fn protections(&self) -> Protections {
        self.protections.lock().clone()
    }

    /// Stores the cluster's protections for the next start, unless the directory has them already.
    pub(crate) async fn store_protections(&self, env: &Env, new: &Protections) -> io::Result<()> {
        if self.protections() != *new {
            let membership = self.membership.lock().await;
            self.write(env, *membership, new).await?;
            self.protections.lock().clone_from(new);
        }
        Ok(())
    }

    /// Releases the lock, so that another node can use the directory. This node must not write to it afterwards.
    pub(crate) fn release(&self) {
        let mut lock = self.lock.lock();
        *lock = None;
    }

    /// Subscribes to the directory's cluster id, which is `None` until the directory joins a cluster.
    pub(crate) fn cluster_id(&self) -> watch::Receiver<Option<ClusterId>> {
        self.cluster_id.subscribe()
    }

    /// Returns the membership that the directory has recorded.
    pub(crate) async fn membership(&self) -> Membership {
        *self.membership.lock().await
    }

    /// Writes `meta.properties` again if it was removed, because the node could not restart without it.
    pub(crate) async fn restore_identity(&self, env: &Env) -> io::Result<()> {
        let membership = self.membership.lock().await;
        if env.disk.exists(&self.path.join(FILE))? {
            return Ok(());
        }
        self.write(env, *membership, &self.protections()).await
    }

    /// Durably makes the directory part of a cluster, if `may_replace` accepts its previous membership. Returns the
    /// resulting membership.
    pub(crate) async fn join(
        &self,
        env: &Env,
        wanted: Membership,
        may_replace: impl FnOnce(Membership) -> bool,
    ) -> io::Result<Membership> {
        let mut membership = self.membership.lock().await;
        if *membership != wanted && may_replace(*membership) {
            self.write(env, wanted, &self.protections()).await?;
            *membership = wanted;
            self.cluster_id.send_replace(wanted.cluster_id);
        }
        Ok(*membership)
    }

    async fn write(
        &self,
        env: &Env,
        membership: Membership,
        protections: &Protections,
    ) -> io::Result<()> {
        let path = &self.path;
        let node = self.node;
        let directory_id = self.directory_id;
        let mut text = format!("version=1\nchronik.format={DISK_FORMAT}\n");
        if let Some(cluster_id) = membership.cluster_id {
            text += &format!("cluster.id={cluster_id}\n");
        }
        text += &format!("node.id={node}\ndirectory.id={directory_id}\n");
        // Omit the initiator if it is this directory itself. A file without an initiator is read as having this
        // directory as its initiator. That also covers the first version of the file, which has no initiator.
        let is_this_directory = |by: &Member| (by.node_id, by.directory_id) == (node, directory_id);
        if let Some(by) = membership.initiator.filter(|by| !is_this_directory(by)) {
            text += &format!("chronik.formed.by.node={}\n", by.node_id);
            text += &format!("chronik.formed.by.directory={}\n", by.directory_id);
        }
        if !protections.0.is_empty() {
            text += &format!("{PROTECTIONS}{protections}\n");
        }
        text += &checksum_line(&text);
        let temporary = path.join("meta.properties.tmp");
        let file = env.disk.open(&temporary, OpenMode::CreateOrOpen)?;
        file.set_len(0)?;
        file.commit(vec![Bytes::from(text)], 0).await?;
        env.disk.rename(&temporary, &path.join(FILE))?;
        env.disk.sync_dir(path).await?;
        if let Some(parent) = path.parent() {
            let parent = if parent.as_os_str().is_empty() {
                Path::new(".")
            } else {
                parent
            };
            env.disk.sync_dir(parent).await?;
        }
        Ok(())
    }
}

fn protections_in(text: &[u8]) -> Protections {
    let text = String::from_utf8_lossy(text);
    let line = text.lines().find_map(|line| line.strip_prefix(PROTECTIONS));
    Protections::parse(line.unwrap_or_default())
}

fn checksum_line(text: &str) -> String {
    format!(
        "{CHECKSUM}{:08x}\n",
        chronik_log::checksum(text.replace('\r', "").as_bytes())
    )
}

fn read_identity(
    path: &Path,
    node: NodeId,
    text: &[u8],
) -> Result<(Membership, DirectoryId), DataDirError> {
    let damaged = |what: String| DataDirError::Damaged(path.to_owned(), what);
    let text = std::str::from_utf8(text).map_err(|_| damaged("it is not UTF-8 text".to_owned()))?;
    let values: BTreeMap<&str, &str> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once('='))
        .collect_btree();
    let value = |name: &str| {
        values
            .get(name)
            .copied()
            .ok_or_else(|| damaged(format!("{name} is missing")))
    };
    let number = |name: &str| {
        value(name)?
            .parse::<u32>()
            .map_err(|_| damaged(format!("{name} is not a number")))
    };
    if !values.contains_key("chronik.format")
        && values.contains_key("version")
        && !text.contains("chronik")
    {
        return Err(DataDirError::Kafka(path.to_owned()));
    }
    let format = number("chronik.format")?;
    if format > DISK_FORMAT {
        return Err(DataDirError::Newer(path.to_owned(), format));
    }

    let is_intact = match text.find(CHECKSUM) {
        Some(at) => text[at..].starts_with(checksum_line(&text[..at]).trim_end()),
        None => true,
    };
    if !is_intact {
        return Err(damaged(
            "its checksum is wrong (if you have edited it, delete that line)".to_owned(),
        ));
    }
    let node_of = |name: &str| {
        let number = value(name)?.parse().map(NodeId::new);
        number.map_err(|_| damaged(format!("{name} is not a number")))
    };
    let theirs = node_of(name::NODE_ID)?;
    if theirs != node {
        return Err(DataDirError::OtherNode(path.to_owned(), theirs, node));
    }
    let id = |name: &str| {
        value(name)?
            .parse()
            .map_err(|_| damaged(format!("{name} is not a UUID")))
    };
    let directory_id = DirectoryId::new(id("directory.id")?);
    if !values.contains_key("cluster.id") {
        return Ok((Membership::default(), directory_id));
    }
    let initiator = if values.contains_key("chronik.formed.by.node") {
        Member {
            node_id: node_of("chronik.formed.by.node")?,
            directory_id: DirectoryId::new(id("chronik.formed.by.directory")?),
        }
    } else {
        Member {
            node_id: node,
            directory_id,
        }
    };
    let membership = Membership {
        cluster_id: Some(ClusterId::new(id("cluster.id")?)),
        initiator: Some(initiator),
    };
    Ok((membership, directory_id))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_io::fs::RealDisk;
    use chronik_io::{Clock, Exit, Rng};

    use super::*;

    #[test]
    fn the_stored_protections_of_version_1_are_read() {
        let stored =
            protections_in(b"version=1\r\nchronik.protections=1;acls,http-tls,secure-defaults\r\n");
        assert_eq!(stored.to_string(), "1;acls,http-tls,secure-defaults");
        assert_eq!(protections_in(b"version=1\n"), Protections::default());
    }

    #[tokio::test]
    async fn the_directory_of_another_node_is_refused_with_advice_and_left_unchanged() {
        let env = Env {
            disk: Arc::new(RealDisk::new()),
            clock: Clock::real(),
            rng: Rng::from_entropy(),
            exit: Exit::with(|code, reason| panic!("{code:?}: {reason}")),
            waits: chronik_io::Waits::default(),
        };
        let dir = tempfile::tempdir().unwrap();
        let none = Protections::default();
        let open = |node| DataDir::open(&env, dir.path(), NodeId::new(node), true, &none);
        let before = open(1).await.unwrap();
        before.release();
        let why = open(2).await.unwrap_err().to_string();
        let expected = format!(
            "{} belongs to node 1, but this is node 2; pass --node-id 1 or another --data-dir",
            dir.path().display()
        );
        assert_eq!(why, expected);
        let after = open(1).await.unwrap();
        assert_eq!(after.directory_id, before.directory_id);
        assert_eq!(after.membership().await, before.membership().await);
    }
}
