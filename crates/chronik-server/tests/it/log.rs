//! Captures the log of the nodes in this process, for tests of the messages that an operator sees.
//!
//! All tests share this log. A test must therefore search for a text that no other test logs, such as one with a port
//! or a made-up name.

use std::io;
use std::sync::{LazyLock, Once};

use tokio::sync::watch;
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, fmt};

/// Everything logged since the first node was started.
static LINES: LazyLock<watch::Sender<String>> = LazyLock::new(|| watch::Sender::new(String::new()));

/// Starts capturing the log, and prints the lines that the filter in `CHRONIK_TEST_LOG` selects.
pub(crate) fn keep() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let filter = std::env::var("CHRONIK_TEST_LOG").unwrap_or_else(|_| "off".to_owned());
        let shown = fmt::layer().with_test_writer();
        let kept = fmt::layer().with_ansi(false).with_writer(|| CaptureWriter);
        tracing_subscriber::registry()
            .with(shown.with_filter(EnvFilter::new(filter)))
            .with(kept.with_filter(EnvFilter::new("chronik=info")))
            .init();
    });
}

/// Waits until a node has logged a line that contains `text`.
pub(crate) async fn says(text: &str) {
    let mut lines = LINES.subscribe();
    // The wait cannot fail, because the sender is never dropped.
    let _ = lines.wait_for(|lines| lines.contains(text)).await;
}

struct CaptureWriter;

impl io::Write for CaptureWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LINES.send_modify(|lines| lines.push_str(&String::from_utf8_lossy(line)));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
