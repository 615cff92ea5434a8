//! Process-level support: readiness and watchdog notifications for the service manager, and the resource limits of the
//! process.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// Sends a state notification to the service manager at `NOTIFY_SOCKET`, usually systemd. Does nothing if the variable
/// is unset. A failure is only logged, because it must not stop the node.
pub(crate) fn notify(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let sent = UnixDatagram::unbound().and_then(|socket| {
        #[cfg(target_os = "linux")]
        if let Some(name) = path.to_str().and_then(|path| path.strip_prefix('@')) {
            use std::os::linux::net::SocketAddrExt;
            let address = std::os::unix::net::SocketAddr::from_abstract_name(name)?;
            return socket.send_to_addr(state.as_bytes(), &address);
        }
        socket.send_to(state.as_bytes(), &path)
    });
    if let Err(error) = sent {
        tracing::warn!(event = "service_manager_unreached", %error, "cannot notify the service manager");
    }
}

/// Sends `WATCHDOG=1` twice per watchdog interval of the service manager.
pub(crate) struct Watchdog(Option<Duration>);

impl Watchdog {
    pub(crate) fn from_environment() -> Self {
        let micros = std::env::var("WATCHDOG_USEC")
            .ok()
            .and_then(|text| text.parse::<u64>().ok());
        Self(micros.map(|micros| Duration::from_micros(micros / 2)))
    }

    /// Runs for ever.
    pub(crate) async fn run(self) {
        let Some(every) = self.0.filter(|every| !every.is_zero()) else {
            return std::future::pending().await;
        };
        let mut ticks = tokio::time::interval(every);
        loop {
            ticks.tick().await;
            notify("WATCHDOG=1");
        }
    }
}

/// Raises the soft limit on open files to the hard limit. A failure is logged.
pub(crate) fn raise_open_files() {
    if let Err(error) = chronik_cli::os::raise_open_files() {
        tracing::warn!(event = "open_files_limited", %error, "cannot raise the open file limit (RLIMIT_NOFILE)");
    }
}

/// Reads standard input to its end. An input that cannot be read counts as closed.
pub(crate) async fn until_stdin_closes() {
    let _ =
        chronik_io::task::blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()))
            .await;
}
