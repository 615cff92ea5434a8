//! Moves a directory of regular files to another filesystem and leaves a symbolic link in its place, or moves it back.
//!
//! ```text
//! NEW (link or directory) ─► copy and sync ─► DIR to OLD ─► NEW to DIR ─► remove OLD
//! ```
//! The original is authoritative until the second rename. The next call finishes or undoes an interrupted move. Only
//! NEW, OLD and their link targets are ever removed, because any other directory may be the only copy of its files.

use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use super::{RealDisk, open_directory, sync_directory};
use crate::fs::Disk;

const NEW: &str = "moving-in";
const OLD: &str = "moving-out";
/// The name of a file inside a moved directory. It stores the path of the symbolic link that points to that directory.
const OWNER: &str = "owner";

/// See [`Disk::relocate_dir`].
pub(super) fn relocate(
    disk: &RealDisk,
    dir: &Path,
    parent: Option<&Path>,
    name: &str,
) -> io::Result<bool> {
    let new = dir.with_extension(NEW);
    let old = dir.with_extension(OLD);
    if entry_exists(&old) && !entry_exists(dir) {
        rename(&old, dir)?;
    }
    if dir.is_symlink() && !dir.is_dir() {
        let link = fs::read_link(dir)?;
        let text = format!(
            "it links to {}, which is missing; is its volume mounted?",
            link.display()
        );
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    }
    let is_linked = link_target(dir, name).is_some();
    if is_linked {
        claim(dir)?;
    }
    remove(&old, name)?;
    remove(&new, name)?;
    let target = match parent {
        // The parent is not created, because a directory on the wrong volume would hide a missing mount.
        Some(parent) => fs::canonicalize(parent)?.join(name),
        None if is_linked => new.clone(),
        None => return Ok(false),
    };
    if is_same(dir, &target) {
        return Ok(false);
    }
    let problem = if dir.is_symlink() && !is_linked {
        Some("it is already a link to another directory".to_owned())
    } else if target.ancestors().any(|above| is_same(dir, above)) {
        Some("it cannot be moved into itself".to_owned())
    } else {
        let text = "exists and is not this directory's; if no node uses it, remove it";
        target
            .exists()
            .then(|| format!("{} {text}", target.display()))
    };
    if let Some(problem) = problem {
        return Err(io::Error::other(problem));
    }
    let has_files = entry_exists(dir);
    disk.create_dir_all(dir)?;
    if target != new {
        std::os::unix::fs::symlink(&target, &new)?;
        sync_parent(&new)?;
    }
    disk.create_dir_all(&target)?;
    copy_files(dir, &target)?;
    rename(dir, &old)?;
    rename(&new, dir)?;
    remove(&old, name)?;
    if target != new {
        claim(dir)?;
    }
    Ok(has_files)
}

fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if name != OWNER {
            fs::copy(from.join(&name), to.join(&name))?;
            fs::File::open(to.join(&name))?.sync_all()?;
        }
    }
    sync_directory(&open_directory(to)?)?;
    sync_parent(to)
}

/// The target of `path`, if it is a link that this module created.
fn link_target(path: &Path, name: &str) -> Option<PathBuf> {
    let target = fs::read_link(path).ok();
    target.filter(|target| target.is_absolute() && target.ends_with(name))
}

/// Records the link as the owner of its target directory. Fails if the link is a copy of another link that still
/// exists.
fn claim(link: &Path) -> io::Result<()> {
    let home = |link: &Path| link.parent().unwrap_or(link).to_owned();
    let own = fs::canonicalize(home(link))?.join(link.file_name().unwrap_or_default());
    let recorded = fs::read(link.join(OWNER)).unwrap_or_default();
    let recorded = Path::new(std::ffi::OsStr::from_bytes(&recorded));
    if recorded == own {
        return Ok(());
    }
    if is_same(recorded, link) && !is_same(&home(recorded), &home(link)) {
        return Err(io::Error::other(format!(
            "it is a copy of the link {}, whose files it would share; copy with `cp -aL`",
            recorded.display()
        )));
    }
    fs::write(link.join(OWNER), own.as_os_str().as_bytes())
}

/// Whether the path exists, even as a dangling link.
fn entry_exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Whether two paths name the same file. Compares inodes, because a volume can be mounted in two places.
fn is_same(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    identity(one).is_some() && identity(one) == identity(other)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    sync_directory(&open_directory(path.parent().unwrap_or(path))?)
}

/// Removes a directory, or a link together with the directory that was made for it.
fn remove(path: &Path, name: &str) -> io::Result<()> {
    if let Some(target) = link_target(path, name).filter(|target| target.exists()) {
        fs::remove_dir_all(target)?;
    }
    if entry_exists(path) {
        // `remove_dir_all` does not follow a symbolic link.
        fs::remove_dir_all(path)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_move_that_stopped_at_any_step_keeps_the_files() {
        for steps in 0..=6 {
            for is_wanted in [true, false] {
                let root = tempfile::tempdir().unwrap();
                let dir = root.path().join("d");
                let fast = root.path().join("fast");
                let new = dir.with_extension(NEW);
                let old = dir.with_extension(OLD);
                fs::create_dir(&fast).unwrap();
                fs::create_dir(&dir).unwrap();
                fs::write(dir.join("f"), "whole").unwrap();
                let all: [&dyn Fn() -> io::Result<()>; 6] = [
                    &|| symlink(fast.join("n"), &new),
                    &|| fs::create_dir(fast.join("n")),
                    &|| fs::write(fast.join("n/f"), "wh"),
                    &|| fs::write(fast.join("n/f"), "whole"),
                    &|| fs::rename(&dir, &old),
                    &|| fs::rename(&new, &dir),
                ];
                all[..steps].iter().for_each(|step| step().unwrap());
                let parent = is_wanted.then_some(&*fast);
                relocate(&RealDisk::new(), &dir, parent, "n").unwrap();
                assert_eq!(fs::read_to_string(dir.join("f")).unwrap(), "whole");
                assert_eq!(dir.is_symlink(), is_wanted, "after {steps} steps");
                assert!(!entry_exists(&new) && !entry_exists(&old));
            }
        }
    }

    #[test]
    fn a_copy_never_takes_or_removes_the_files_of_its_original() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for dir in ["fast", "original/d", "shallow", "deep/d"] {
            fs::create_dir_all(at(dir)).unwrap();
        }
        fs::write(at("original/d/f"), "only here").unwrap();
        let moved = |dir, parent: Option<&str>| {
            relocate(&RealDisk::new(), &at(dir), parent.map(at).as_deref(), "n")
        };
        assert!(moved("original/d", Some("original/d")).is_err());
        assert!(moved("original/d", Some("fast")).unwrap());
        symlink(at("fast/n"), at("shallow/d")).unwrap();
        assert!(moved("shallow/d", None).is_err());
        assert!(moved("shallow/d", Some("fast")).is_err());
        assert!(moved("deep/d", Some("fast")).is_err());
        fs::rename(at("original"), at("renamed")).unwrap();
        assert!(!moved("renamed/d", Some("fast")).unwrap());
        assert_eq!(fs::read_to_string(at("renamed/d/f")).unwrap(), "only here");
    }

    #[test]
    fn an_operators_own_link_is_kept_and_a_missing_volume_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("d");
        let theirs = root.path().join("theirs");
        symlink(&theirs, &dir).unwrap();
        let error = relocate(&RealDisk::new(), &dir, None, "n").unwrap_err();
        assert!(error.to_string().contains("is its volume mounted?"));
        fs::create_dir(&theirs).unwrap();
        assert!(!relocate(&RealDisk::new(), &dir, None, "n").unwrap());
        assert!(relocate(&RealDisk::new(), &dir, Some(root.path()), "n").is_err());
        assert_eq!(fs::read_link(&dir).unwrap(), theirs);
    }
}
