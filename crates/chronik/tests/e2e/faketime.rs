//! Shifts a node's wall clock with `libfaketime`, which leaves its monotonic clock alone.

use std::path::PathBuf;

use chronik_testkit::Launcher;

use crate::filesystem::skip;

/// The installed library.
pub(crate) struct Faketime(PathBuf);

impl Faketime {
    /// Finds the library at Debian's path. Outside CI, if it is missing, the test is reported as skipped and passes.
    pub(crate) fn find(test: &str) -> Option<Self> {
        let folders = std::fs::read_dir("/usr/lib")
            .into_iter()
            .flatten()
            .flatten();
        let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketime.so.1"));
        let library = libraries.find(|library| library.is_file());
        if library.is_none() {
            skip(
                test,
                "libfaketime is not installed (`cargo xtask setup --system`)",
            );
        }
        library.map(Self)
    }

    /// Shifts the wall clock of the launcher's next processes by this many seconds.
    pub(crate) fn shift(&self, launcher: &mut Launcher, seconds: i64) {
        launcher.envs([
            ("LD_PRELOAD", self.0.display().to_string()),
            ("FAKETIME", format!("{seconds:+}")),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            // Shared memory is disabled, because a killed process would leave it behind.
            ("FAKETIME_DISABLE_SHM", "1".to_owned()),
        ]);
    }
}
