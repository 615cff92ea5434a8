//! A file system in an image file, for simulating power cuts.
//!
//! ```text
//! image ─ mount ─► folder        cut: copy of the image ─ mount ─► the same folder
//! ```
//! Unsynced data is in the page cache of the mounted file system and not in the image, so a copy of
//! the image holds what a disk would hold after a power cut. The kernel's periodic journal commits are
//! 600 s apart, so no data reaches the image by luck. Copying takes a while, and no process may write
//! to the file system meanwhile.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Failure;
use crate::tools;

/// Size of the file system; the file is sparse.
const IMAGE_BYTES: u64 = 1 << 30;

/// A mounted image. It is unmounted and removed when dropped.
#[derive(Debug)]
pub(crate) struct Image {
    folder: PathBuf,
    image: PathBuf,
    next: PathBuf,
}

impl Image {
    /// Creates and mounts an empty file system below `work`.
    pub(crate) fn create(work: &Path) -> Result<Self, Failure> {
        let image = Self {
            folder: work.join("mounted"),
            image: work.join("disk.img"),
            next: work.join("copy.img"),
        };
        std::fs::create_dir(&image.folder).map_err(Failure::io(image.folder.display()))?;
        let file = std::fs::File::create(&image.image);
        file.and_then(|file| file.set_len(IMAGE_BYTES))
            .map_err(Failure::io(image.image.display()))?;
        let mut make = Command::new("mkfs.ext4");
        tools::run(make.args(["-q", "-F"]).arg(&image.image))?;
        image.mount()?;
        Ok(image)
    }

    /// The mount point.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    fn mount(&self) -> Result<(), Failure> {
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop,commit=600"]);
        tools::run(mount.arg(&self.image).arg(&self.folder)).map(drop)
    }

    /// Copies the image as it is now. Every process that writes to the file system must be paused meanwhile.
    pub(crate) fn copy(&self) -> Result<(), Failure> {
        let mut copy = Command::new("cp");
        copy.arg("--sparse=always");
        tools::run(copy.arg(&self.image).arg(&self.next)).map(drop)
    }

    /// Replaces the image with the copy and mounts it. No process may still be using the file system.
    pub(crate) fn restore_from_copy(&self) -> Result<(), Failure> {
        tools::run(Command::new("umount").arg(&self.folder))?;
        std::fs::rename(&self.next, &self.image).map_err(Failure::io("the copy"))?;
        self.mount()
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // The image may not be mounted, because mounting may be the step that failed.
        if tools::run(Command::new("umount").arg(&self.folder)).is_err() {
            let _ = tools::run(Command::new("umount").arg("-l").arg(&self.folder));
        }
        let _ = std::fs::remove_file(&self.image);
        let _ = std::fs::remove_file(&self.next);
    }
}
