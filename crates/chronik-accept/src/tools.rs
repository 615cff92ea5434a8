//! Checks for external programs and runs them.

use std::process::{Command, Stdio};

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::Failure;

/// Whether a program can be started. `probe` is an argument that makes the program exit immediately.
pub(crate) fn is_installed(program: &str, probe: &str) -> bool {
    Command::new(program)
        .arg(probe)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok()
}

/// Whether this process runs as root, which mounting file systems requires.
pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Raises this process's soft limit on open files to the hard limit.
pub(crate) fn raise_open_files() -> Result<(), Failure> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit)
        .map_err(|e| Failure::new(format!("the limit of open files cannot be raised: {e}")))
}

/// Runs a command to completion and returns its standard output. If the command fails, the error contains its standard
/// error.
pub(crate) fn run(command: &mut Command) -> Result<String, Failure> {
    let shown = format!("{command:?}");
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(Failure::io(&shown))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(Failure::new(format!(
            "{shown}: {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )))
    }
}
