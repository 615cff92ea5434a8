//! Gets credentials from the `credential_process` command of an AWS profile, and runs the command again before the
//! credentials expire.
//!
//! Invariant: no error contains the command's arguments or its standard output.

use std::io::{self, Read};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use chronik_io::Clock;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use serde_json::Value;
use tokio::sync::{Mutex, oneshot};

use crate::errors::PROCESS;

const RUN_MAX: Duration = Duration::from_secs(30);
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// Credentials are renewed this long before they expire, but not before half of their remaining lifetime has passed.
const RENEWAL_MS: i64 = 300_000;
/// The minimum time between two runs of the command.
const PAUSE_MS: i64 = 1_000;

struct Issued {
    keys: Arc<AwsCredential>,
    expiry_ms: i64,
}

#[derive(Default)]
struct State {
    issued: Option<Issued>,
    error: String,
    next_run_ms: i64,
}

pub(super) struct Process {
    program: String,
    args: Vec<String>,
    state: Mutex<State>,
}

impl std::fmt::Debug for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(PROCESS)
    }
}

/// Kills the child process on drop, so that the process does not outlive the request that waits for its output.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

fn read_all(pipe: Option<impl Read + Send + 'static>) -> io::Result<oneshot::Receiver<Vec<u8>>> {
    let (reply, bytes) = oneshot::channel();
    chronik_io::thread::spawn("remote-store", move || {
        let mut bytes = Vec::new();
        // A read error can be ignored, because truncated output fails to parse as JSON.
        drop(pipe.map(|pipe| pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)));
        drop(reply.send(bytes));
    })?;
    Ok(bytes)
}

fn parse(output: &[u8]) -> Result<Issued, String> {
    let json: Value = serde_json::from_slice(output).map_err(|_| "prints no JSON")?;
    if json["Version"] != 1 {
        return Err("must print \"Version\": 1".to_owned());
    }
    // `object_store` panics on a value that is invalid in an HTTP header.
    let field = |name: &str| {
        json[name]
            .as_str()
            .filter(|text| !text.is_empty() && !text.contains(char::is_control))
    };
    let needed = |name: &str| {
        field(name)
            .map(str::to_owned)
            .ok_or_else(|| format!("prints no valid {name}"))
    };
    let expiry = field("Expiration")
        .map(chrono::DateTime::parse_from_rfc3339)
        .transpose();
    let expiry = expiry.map_err(|_| "prints an Expiration that is not RFC 3339")?;
    Ok(Issued {
        keys: Arc::new(AwsCredential {
            key_id: needed("AccessKeyId")?,
            secret_key: needed("SecretAccessKey")?,
            token: field("SessionToken").map(str::to_owned),
        }),
        expiry_ms: expiry.map_or(i64::MAX, |expiry| expiry.timestamp_millis()),
    })
}

impl Process {
    /// Splits the command into words as a shell does, but without any expansion.
    pub(super) fn new(command: &str) -> Result<Self, String> {
        let mut words = shlex::split(command).unwrap_or_default().into_iter();
        Ok(Self {
            program: words
                .next()
                .ok_or_else(|| format!("{PROCESS} has no command, or an unclosed quote"))?,
            args: words.collect(),
            state: Mutex::default(),
        })
    }

    async fn run(&self) -> Result<Issued, String> {
        let cannot_run = |error: io::Error| format!("cannot be run: {error}");
        let mut command = Command::new(&self.program);
        command
            .args(&self.args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = Running(command.spawn().map_err(cannot_run)?);
        let output = read_all(child.0.stdout.take()).map_err(cannot_run)?;
        let messages = read_all(child.0.stderr.take()).map_err(cannot_run)?;
        let output = output.await.unwrap_or_default();
        let status = loop {
            match child.0.try_wait().map_err(cannot_run)? {
                Some(status) => break status,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        if status.success() {
            return parse(&output);
        }
        let messages = messages.await.unwrap_or_default();
        let messages = String::from_utf8_lossy(&messages);
        let last = messages.trim().lines().last().unwrap_or_default();
        Err(format!(
            "has failed ({status}): {:.200}",
            last.replace(char::is_control, " ")
        ))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Process {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut state = self.state.lock().await;
        let now = || Clock::real().wall().as_millis();
        if now() >= state.next_run_ms {
            let result = tokio::time::timeout(RUN_MAX, self.run()).await;
            let result = result
                .unwrap_or_else(|_| Err(format!("has not ended within {} s", RUN_MAX.as_secs())));
            match result {
                Ok(issued) => {
                    (state.issued, state.error) = (
                        Some(issued),
                        "prints credentials that have expired".to_owned(),
                    )
                }
                // If the command fails, the current credentials stay in use until they expire.
                Err(error) => state.error = error,
            }
            let left = state
                .issued
                .as_ref()
                .map_or(0, |issued| issued.expiry_ms.saturating_sub(now()));
            state.next_run_ms =
                now().saturating_add((left - RENEWAL_MS.min(left / 2)).max(PAUSE_MS));
        }
        let valid = state
            .issued
            .as_ref()
            .filter(|issued| issued.expiry_ms > now());
        valid
            .map(|issued| Arc::clone(&issued.keys))
            .ok_or_else(|| object_store::Error::Generic {
                store: PROCESS,
                source: format!("{} {}", self.program, state.error).into(),
            })
    }
}
