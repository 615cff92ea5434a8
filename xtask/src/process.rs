//! Runs child processes with a log and a deadline. They are killed when the task runner exits.
//!
//! Out of scope: a shell. Standard input is always closed, so that no child waits for user input.

use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The repository's folder.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("xtask is in the repository's folder")
}

/// Everything that tasks write goes below this folder.
pub(crate) fn target() -> PathBuf {
    root().join("target")
}

/// Returns the path of a binary that cargo has built. `profile` is the folder name, which is `debug` for the `dev`
/// profile.
pub(crate) fn built(profile: &str, name: &str) -> PathBuf {
    let folder = std::env::var_os("CARGO_TARGET_DIR").map_or_else(target, PathBuf::from);
    root().join(folder).join(profile).join(name)
}

/// Fails if cargo has started a task runner that was built in another checkout. Such a task runner would check the
/// files of the other checkout.
pub(crate) fn check_own_checkout() -> Result<(), String> {
    let is_run_by_cargo = std::env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == "xtask");
    match std::env::var_os("CARGO_MANIFEST_DIR") {
        Some(folder) if is_run_by_cargo && folder != env!("CARGO_MANIFEST_DIR") => Err(format!(
            "this task runner was built in {}. Give each checkout a target directory of its own; \
             after moving a checkout, run `cargo clean -p xtask`",
            root().display()
        )),
        _ => Ok(()),
    }
}

/// Whether this is a CI run, in which a missing tool is a failure instead of a skipped suite. This does not affect any
/// build.
pub(crate) fn in_ci() -> bool {
    std::env::var_os("CI").is_some_and(|value| value == "true")
}

/// Returns a command that runs in the repository's folder, and that the kernel kills when the task runner dies.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    static SETPRIV: OnceLock<bool> = OnceLock::new();
    let usable = *SETPRIV.get_or_init(|| {
        let mut probe = Command::new("setpriv");
        probe.args(["--pdeathsig", "KILL", "true"]);
        succeeds(&mut probe)
    });
    let mut command = if usable {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program);
        command
    } else {
        Command::new(program)
    };
    command.current_dir(root()).stdin(Stdio::null());
    command
}

/// Returns a command for the same cargo that started the task runner.
pub(crate) fn cargo<const N: usize>(args: [&str; N]) -> Command {
    let mut command = command(cargo_program());
    set_cargo_variables(command.args(args));
    command
}

/// Like [`cargo`], but at the lowest priority, so that it uses only the CPU time that other stages leave.
pub(crate) fn cargo_in_background<const N: usize>(args: [&str; N]) -> Command {
    let mut command = command("nice");
    command.args(["-n", "19"]).arg(cargo_program()).args(args);
    set_cargo_variables(&mut command);
    command
}

fn set_cargo_variables(command: &mut Command) {
    // These variables are removed from the child's environment. `cargo run` set them for the task runner, and ring's
    // build script reruns when they change. If the child inherited them, ring and all crates that depend on it would be
    // recompiled after every switch between `cargo` and `cargo xtask`.
    let is_inherited = |name: &str| name.starts_with("CARGO_PKG_") || name == "CARGO_MANIFEST_DIR";
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_inherited) {
            command.env_remove(name);
        }
    }
}

fn cargo_program() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Whether a short command exits with 0; its output is dropped.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Whether the program is on the search path.
pub(crate) fn installed(program: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).any(|folder| folder.join(program).is_file())
}

/// Opens a log for appending, and creates its folder if needed.
pub(crate) fn open_log(log: &Path) -> Result<File, String> {
    if let Some(folder) = log.parent() {
        create_dir(folder)?;
    }
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .map_err(|e| format!("cannot open {}: {e}", log.display()))
}

pub(crate) fn create_dir(folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(|e| format!("cannot create {}: {e}", folder.display()))
}

/// Runs a command to completion, with its standard output and standard error in the log.
pub(crate) fn run_logged(
    command: &mut Command,
    log: &Path,
    deadline: Duration,
) -> Result<(), String> {
    let shown = show(command);
    let out = open_log(log)?;
    let err = out
        .try_clone()
        .map_err(|e| format!("cannot share {}: {e}", log.display()))?;
    let mut child = command
        .stdout(out)
        .stderr(err)
        .spawn()
        .map_err(|e| format!("cannot start {shown}: {e}"))?;
    match wait(&mut child, deadline) {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(format!("{shown}: {status}")),
        None => Err(format!("{shown}: not done after {} s", deadline.as_secs())),
    }
}

/// Runs a command to completion without a deadline, with its output on the terminal.
pub(crate) fn run_shown_to_end(command: &mut Command) -> Result<(), String> {
    let shown = show(command);
    let status = command.status();
    match status.map_err(|e| format!("cannot start {shown}: {e}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("{shown}: {status}")),
    }
}

/// Arguments that a task passes through to the program that it builds. That program validates them and provides
/// `--help`.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct PassthroughArgs {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) words: Vec<String>,
}

impl PassthroughArgs {
    pub(crate) fn has(&self, flag: &str) -> bool {
        self.words
            .iter()
            .any(|word| word.split('=').next() == Some(flag))
    }

    pub(crate) fn value(&self, flag: &str) -> Option<&str> {
        let mut words = self.words.iter().flat_map(|word| word.splitn(2, '='));
        words.find(|word| *word == flag).and_then(|_| words.next())
    }

    /// Runs the program in the caller's working directory, so that relative paths in the arguments resolve from there.
    pub(crate) fn run(&self, program: &mut Command) -> Result<(), String> {
        let here = std::env::current_dir().map_err(|e| e.to_string())?;
        run_shown_to_end(program.args(&self.words).current_dir(here))
    }
}

/// Waits for a child. At the deadline, kills it and all its descendants and returns `None`.
pub(crate) fn wait(child: &mut Child, deadline: Duration) -> Option<ExitStatus> {
    let end = Instant::now() + deadline;
    loop {
        if let Ok(Some(status)) = child.try_wait() {
            return Some(status);
        }
        if Instant::now() >= end {
            kill_tree(child.id());
            let _ = child.wait();
            return None;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Sends SIGTERM to a child, and kills it if it has not exited by the deadline.
pub(crate) fn stop(child: &mut Child, deadline: Duration) -> Option<ExitStatus> {
    signal("TERM", child.id());
    wait(child, deadline)
}

/// Sends a signal to one process.
pub(crate) fn signal(name: &str, pid: u32) {
    let mut kill = Command::new("kill");
    kill.args([format!("-{name}"), pid.to_string()]);
    let _ = succeeds(&mut kill);
}

/// Kills a process and all its descendants, as listed in `/proc`.
fn kill_tree(pid: u32) {
    let mut doomed = vec![pid];
    let mut next = 0;
    let parents = parents();
    while next < doomed.len() {
        let parent = doomed[next];
        doomed.extend(
            parents
                .iter()
                .filter(|(_, p)| *p == parent)
                .map(|(c, _)| *c),
        );
        next += 1;
    }
    for pid in &doomed {
        signal("KILL", *pid);
    }
    // A killed process exits only when it is next scheduled, so this waits for the exits. A zombie counts as exited,
    // because it has no command line.
    let is_running =
        |pid| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
    let end = Instant::now() + Duration::from_secs(10);
    while doomed.iter().any(is_running) && Instant::now() < end {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the (pid, parent pid) of every process.
fn parents() -> Vec<(u32, u32)> {
    let Ok(entries) = std::fs::read_dir("/proc") else {
        return Vec::new();
    };
    let pid_of = |entry: std::fs::DirEntry| entry.file_name().to_str()?.parse::<u32>().ok();
    entries
        .flatten()
        .filter_map(pid_of)
        .filter_map(|pid| {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            // The command name may contain spaces and parentheses. The parent pid is the second field after it.
            let parent = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?;
            Some((pid, parent.parse().ok()?))
        })
        .collect()
}

/// Runs a command to completion, and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let shown = show(command);
    let output = command.output();
    let output = output.map_err(|error| format!("cannot start {shown}: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!(
            "{shown}: {}",
            String::from_utf8_lossy(&output.stderr)
        ))
    }
}

/// Formats the command as a user would type it, without the `setpriv` wrapper.
pub(crate) fn show(command: &Command) -> String {
    let mut words = vec![command.get_program().to_string_lossy().into_owned()];
    words.extend(command.get_args().map(|a| a.to_string_lossy().into_owned()));
    if words[0] == "setpriv" {
        words.drain(..3);
    }
    if let Some(name) = Path::new(&words[0]).file_name() {
        words[0] = name.to_string_lossy().into_owned();
    }
    words.join(" ")
}

/// The last lines of a log.
pub(crate) fn tail(log: &Path, lines: usize) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// Selects every package except the simulator, which is empty without its feature. All commands use this selection,
/// because another selection would change cargo's feature unification and recompile everything.
pub(crate) const PACKAGES: [&str; 3] = ["--workspace", "--exclude", "chronik-sim"];

/// Makes cargo compile the workspace's crates with clippy instead of rustc, because a separate clippy pass would
/// type-check them all again. Do not use this for a binary that is measured: clippy turns off MIR optimisation.
pub(crate) fn with_clippy(mut cargo: Command) -> Command {
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
    cargo
}

/// A cargo command on [`PACKAGES`] that uses what [`build_tested`] has compiled.
pub(crate) fn on_tested<const N: usize>(args: [&str; N]) -> Command {
    let mut command = with_clippy(cargo(args));
    command.arg("--locked").args(PACKAGES);
    command
}

/// Builds the tests of [`PACKAGES`], and the debug binaries `chronik`, `accept` and `chaos`.
pub(crate) fn build_tested() -> Command {
    on_tested(["build", "--all-targets"])
}

/// Makes a cargo command apply to the simulator. Clippy skips the crates that [`build_tested`] already checks.
pub(crate) fn on_simulator(cargo: Command) -> Command {
    let mut command = with_clippy(cargo);
    command.env("CLIPPY_ARGS", "--no-deps");
    command.args([
        "--locked",
        "--profile=sim",
        "--package=chronik-sim",
        "--features=sim",
    ]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_past_its_deadline_is_killed_with_its_children() {
        let folder = target().join("verify");
        create_dir(&folder).expect("target is writable");
        let log = folder.join(format!("deadline-{}.log", std::process::id()));
        let mut command = command("sh");
        command.args(["-c", "sleep 61.5 & sleep 61.5"]);
        let late = run_logged(&mut command, &log, Duration::from_millis(300));
        assert_eq!(
            late,
            Err("sh -c sleep 61.5 & sleep 61.5: not done after 0 s".to_owned())
        );
        let left = parents().into_iter().any(|(pid, _)| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line == b"sleep\x0061.5\0"
        });
        assert!(!left, "no child outlives its deadline");
        std::fs::remove_file(log).expect("the log was written");
    }
}
