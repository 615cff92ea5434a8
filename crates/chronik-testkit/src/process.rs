//! Spawns child processes that cannot outlive their parent, and waits for a child with a timeout.

use std::ffi::OsStr;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use crate::Error;

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Creates a command whose standard input is closed. If `setpriv` is installed, the kernel kills the command's process
/// when the spawning thread ends.
pub fn supervised(program: impl AsRef<OsStr>) -> Command {
    static HAS_SETPRIV: OnceLock<bool> = OnceLock::new();
    let setpriv = |program: &OsStr| {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program);
        command
    };
    let probe = || setpriv("true".as_ref()).output();
    let has_setpriv = HAS_SETPRIV.get_or_init(|| probe().is_ok_and(|ran| ran.status.success()));
    let mut command = if *has_setpriv {
        setpriv(program.as_ref())
    } else {
        Command::new(program)
    };
    command.stdin(Stdio::null());
    command
}

/// Waits for a child to exit. After the timeout, kills the child and returns an error.
pub fn wait(child: &mut Child, timeout: Duration) -> Result<ExitStatus, Error> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        let exited = child.try_wait().map_err(Error::context("waitpid"))?;
        if let Some(status) = exited {
            return Ok(status);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let _ = child.kill();
    let _ = child.wait();
    Err(Error::new(format!(
        "the process did not exit within {timeout:?}"
    )))
}
