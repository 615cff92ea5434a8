//! The user and the systemd unit of an installed node. Both are the same as those of the Debian package.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use chronik_config::name;
use percent_encoding::percent_decode_str;
use serde::Serialize;

use crate::cluster_folder::node_file::NodeFile;
use crate::service_user::{DATA_DIR, ServiceUser, USER};

const PACKAGED_UNIT: &str = include_str!("../../../../deploy/debian/chronik.service");
const PACKAGED_BINARY: &str = "/usr/bin/chronik";
const UNIT: &str = "chronik.service";
const DROP_IN: &str = "chronik.service.d/volumes.conf";
/// Fails unless the service can write to a directory (`$1`), or can create it in its parent (`$2`).
const WRITABLE_CHECK: &str =
    "test -w \"$$1\" -o -w \"$$2\" || { echo \"waiting for $$1: mount its volume\"; exit 1; }";
const UNIT_DIR: &str = "/etc/systemd/system";
/// How long a started service is watched for a failure. The first nodes of a cluster are not ready by then, because
/// they wait for the others.
const WATCHED: Duration = Duration::from_secs(4);
const POLL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ServiceState {
    /// This command has started the service, and the node is ready.
    Started,
    /// This command has started the service, and the node waits for its cluster.
    Starting,
    /// The service was running before.
    Running,
    NotStarted,
    NoSystemd,
}

fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Returns the service's user, and creates it if it is missing.
pub(super) fn user() -> Result<ServiceUser, String> {
    if ServiceUser::find(USER).is_none() {
        let home = [
            "--home-dir",
            DATA_DIR,
            "--no-create-home",
            "--shell",
            "/usr/sbin/nologin",
        ];
        run(
            "useradd",
            &[&["--system", "--user-group"], &home[..], &[USER]].concat(),
        )
        .map_err(|why| format!("cannot create the user {USER}: {why}"))?;
    }
    ServiceUser::find(USER).ok_or_else(|| format!("cannot look up the user {USER} with `id`"))
}

/// Returns the text of a unit for this binary, if systemd runs and has none.
pub(super) fn missing_unit() -> Result<Option<String>, String> {
    if !has_systemd() || property("LoadState")? != "not-found" {
        return Ok(None);
    }
    let binary =
        std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let text = binary.to_string_lossy();
    let is_hidden = ["/home", "/root", "/tmp", "/var/tmp"]
        .iter()
        .any(|dir| binary.starts_with(dir));
    if is_hidden
        || !text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "/._-+".contains(c))
    {
        return Err(format!(
            "the service cannot run {text}; copy it to /usr/local/bin, and run that copy"
        ));
    }
    Ok(Some(PACKAGED_UNIT.replace(PACKAGED_BINARY, &text)))
}

/// Returns a drop-in that makes the service wait for the volumes of its data, its journal and its stores.
pub(super) fn volumes_drop_in(data_dir: &Path, settings: &NodeFile) -> String {
    let quoted = |path: &Path| {
        let text = path
            .to_string_lossy()
            .replace('\\', "\\\\")
            .replace('"', "\\\"");
        format!("\"{}\"", text.replace('%', "%%"))
    };
    let journal = settings.get(name::JOURNAL_DIR).map(PathBuf::from);
    let stores = [name::REMOTE_URL, name::TABLE_URL]
        .into_iter()
        .filter_map(|name| {
            let path = settings.get(name)?.strip_prefix("file://")?;
            Some(PathBuf::from(
                &*percent_decode_str(path).decode_utf8_lossy(),
            ))
        });
    let own: Vec<_> = [data_dir.to_owned()].into_iter().chain(journal).collect();
    let all: Vec<_> = own
        .iter()
        .cloned()
        .chain(stores)
        .filter(|path| path.is_absolute())
        .map(|path| quoted(&path))
        .collect();
    let mut text = format!(
        "# Written by chronik node install.\n[Unit]\nRequiresMountsFor={}\n\n[Service]\n\
         # A volume that systemd does not know is waited for too, because a failed check is repeated.\n",
        all.join(" ")
    );
    for dir in own.iter().filter(|dir| dir.is_absolute()) {
        let paths = [dir, dir.parent().unwrap_or(dir)]
            .map(quoted)
            .join(" ")
            .replace('$', "$$");
        text += &format!("ExecStartPre=/bin/sh -c '{WRITABLE_CHECK}' - {paths}\n");
    }
    text
}

/// Writes `unit` if it is given, and the drop-in. Then enables and starts the service, unless it runs already.
pub(super) fn start(
    unit: Option<&str>,
    drop_in: &str,
    stays_stopped: bool,
) -> Result<ServiceState, String> {
    if !has_systemd() {
        return Ok(ServiceState::NoSystemd);
    }
    let files = unit
        .map(|text| (UNIT, text))
        .into_iter()
        .chain([(DROP_IN, drop_in)]);
    for (name, text) in files {
        let path = Path::new(UNIT_DIR).join(name);
        super::files::create_public_dir(path.parent().expect("it is below UNIT_DIR"))
            .and_then(|()| std::fs::write(&path, text))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    run("systemctl", &["daemon-reload"])?;
    if property("MainPID")? != "0" {
        return Ok(ServiceState::Running);
    }
    if stays_stopped {
        return Ok(ServiceState::NotStarted);
    }
    run("systemctl", &["enable", UNIT])?;
    // `restart` also starts a service that has failed, or that waits for its next attempt.
    run("systemctl", &["restart", "--no-block", UNIT])?;
    let started = Instant::now();
    while started.elapsed() < WATCHED {
        std::thread::sleep(POLL);
        // Until systemd has begun the queued start, the state is that of an earlier run.
        let is_queued = !property("Job")?.is_empty();
        match property("SubState")?.as_str() {
            "running" => return Ok(ServiceState::Started),
            "failed" | "auto-restart" if !is_queued => {
                let log = run(
                    "journalctl",
                    &["--unit", UNIT, "--lines=8", "--output=cat", "--no-pager"],
                );
                return Err(format!(
                    "the files are installed, but the service has failed:\n{}",
                    log.unwrap_or_default()
                ));
            }
            _ => {}
        }
    }
    Ok(ServiceState::Starting)
}

fn property(name: &str) -> Result<String, String> {
    run("systemctl", &["show", "--value", "--property", name, UNIT])
}

/// Runs a program of the system, and returns its output.
fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        let reason = String::from_utf8_lossy(&output.stderr);
        Err(format!(
            "`{program} {}` has failed: {}",
            arguments.join(" "),
            reason.trim()
        ))
    }
}
