//! Detects data directories inside a directory that the system empties, such as Kafka's default `log.dirs` in /tmp.
//!
//! Out of scope: temporary directories in other places, which a systemd unit or a `tmpfiles.d` file defines.

use std::path::{Path, PathBuf};

use chronik_config::name;
use chronik_io::store::StoreUrl;
use chronik_settings::NodeConfig;

const TEMPORARY: [&str; 4] = ["/tmp", "/var/tmp", "/dev/shm", "/run"];
/// The name prefix of a directory that systemd mounts for `PrivateTmp=`.
const PRIVATE: &str = "/systemd-private-";

/// The paths at which compose files for Kafka mount their data volume. `IMAGE_DATA` below is the default data directory
/// of Chronik's image.
const KAFKA_VOLUMES: [&str; 2] = ["/var/lib/kafka/data", "/var/lib/kafka"];
const IMAGE_DATA: &str = "/var/lib/chronik/data";

/// Returns a warning for each configured directory that is temporary. Fails if a directory would be deleted when this
/// process stops.
pub(crate) fn check(config: &NodeConfig) -> Result<Vec<String>, String> {
    let mounts = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let mounts = Mount::parse(&String::from_utf8_lossy(&mounts));
    let [backup, tables] = [&config.remote_url, &config.table_url].map(|url| match url {
        Some(StoreUrl::Directory(path)) => Some(path.as_path()),
        Some(StoreUrl::Bucket(_)) | None => None,
    });
    let given = |name| {
        let path = config.given(name).filter(|path| !path.is_empty());
        (name, path.map(Path::new))
    };
    let directories = [
        given(name::LOG_DIRS),
        given(name::JOURNAL_DIR),
        (name::REMOTE_URL, backup),
        (name::TABLE_URL, tables),
    ];
    let mut warnings = Vec::new();
    for (name, path) in directories {
        let Some(path) = path else { continue };
        let shown = path.display();
        match lifetime(&resolve(path), &mounts) {
            Lifetime::Permanent => {}
            Lifetime::Temporary(directory) => warnings.push(format!(
                "{name}: {shown} is in {directory}, which the system empties; to keep the data, choose a directory \
                 such as /var/lib/chronik"
            )),
            Lifetime::UntilStop => {
                return Err(format!(
                    "{name}: systemd deletes {shown} whenever this service stops (PrivateTmp); choose a directory \
                     such as /var/lib/chronik"
                ));
            }
        }
    }
    let mut volumes = mounts.iter().map(|mount| mount.at.as_str());
    if config.data_dir == Path::new(IMAGE_DATA)
        && let Some(volume) = volumes.find(|at| KAFKA_VOLUMES.contains(at))
    {
        warnings.push(format!(
            "log.dirs: the data is in {IMAGE_DATA}, and not on the volume at {volume}; set KAFKA_LOG_DIRS, or mount \
             that volume at /var/lib/chronik"
        ));
    }
    Ok(warnings)
}

struct Mount {
    /// The directory within the mounted file system that appears at the mount point.
    root: String,
    at: String,
    is_in_memory: bool,
}

impl Mount {
    /// Reads the format of `/proc/PID/mountinfo`.
    fn parse(text: &str) -> Vec<Self> {
        let parse_line = |line: &str| {
            let mut fields = line.split(' ').skip(3);
            Some(Self {
                root: fields.next()?.to_owned(),
                at: fields.next()?.replace("\\040", " "),
                is_in_memory: line.contains(" - tmpfs "),
            })
        };
        text.lines().filter_map(parse_line).collect()
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Lifetime {
    Permanent,
    Temporary(&'static str),
    UntilStop,
}

/// Resolves the symbolic links in the part of the path that exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = path.ancestors().find_map(|known| {
        let rest = path.strip_prefix(known).ok()?;
        Some(known.canonicalize().ok()?.join(rest))
    });
    resolved.unwrap_or(path)
}

fn lifetime(path: &Path, mounts: &[Mount]) -> Lifetime {
    let Some(directory) = TEMPORARY
        .into_iter()
        .find(|directory| path.starts_with(directory))
    else {
        return Lifetime::Permanent;
    };
    // Use the last mount that contains the path, because a mount hides the earlier mounts at and below its mount point.
    match mounts.iter().rfind(|mount| path.starts_with(&mount.at)) {
        Some(mount) if mount.root.contains(PRIVATE) => Lifetime::UntilStop,
        Some(mount) if mount.at.len() > directory.len() && !mount.is_in_memory => {
            Lifetime::Permanent
        }
        Some(_) | None => Lifetime::Temporary(directory),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_in_a_temporary_directory_is_permanent_unless_a_private_one_hides_it() {
        let machine = "1 0 8:1 / / rw\n2 1 8:2 / /tmp/my\\040disk rw\n3 1 0:9 / /run/user/7 rw - tmpfs none rw\n";
        let service = format!("{machine}3 1 8:1 /tmp/systemd-private-1-chronik/tmp /tmp rw\n");
        for (path, mounts, expected) in [
            ("/tmp/logs", machine, Lifetime::Temporary("/tmp")),
            ("/var/tmp/backup", "", Lifetime::Temporary("/var/tmp")),
            ("/tmp/my disk/logs", machine, Lifetime::Permanent),
            ("/run/user/7/logs", machine, Lifetime::Temporary("/run")),
            ("/tmpdata", &service, Lifetime::Permanent),
            ("/tmp/logs", &service, Lifetime::UntilStop),
            ("/tmp/my disk/logs", &service, Lifetime::UntilStop),
        ] {
            assert_eq!(
                lifetime(Path::new(path), &Mount::parse(mounts)),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn a_link_into_a_temporary_directory_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/var/tmp", dir.path().join("link")).unwrap();
        let resolved = resolve(&dir.path().join("link/new/data"));
        assert_eq!(resolved, Path::new("/var/tmp/new/data"));
    }
}
