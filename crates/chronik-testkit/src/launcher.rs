//! How a node is started: its binary, arguments, environment and log file.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::{Error, Node, process};

/// A listen address for which the kernel chooses the port. The node logs the chosen port.
const ANY_PORT: &str = "127.0.0.1:0";

/// The default timeout, which is long enough for a start or a shutdown on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a node any number of times. The launcher may be changed between starts, for example to use another binary.
#[derive(Clone, Debug)]
pub struct Launcher {
    binary: PathBuf,
    /// The data directory, or `None` for a program other than Chronik, whose whole command line is then in `args`.
    data_dir: Option<PathBuf>,
    listen: String,
    args: Vec<OsString>,
    env: Vec<(OsString, OsString)>,
    inherits_env: bool,
    wrapper: Vec<OsString>,
    is_supervised: bool,
    log_file: Option<PathBuf>,
    timeout: Duration,
}

impl Launcher {
    /// Creates a launcher for `chronik start` on a data directory, with Kafka and HTTP ports that the kernel chooses.
    pub fn new(binary: impl Into<PathBuf>, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: Some(data_dir.into()),
            ..Self::foreign(binary)
        }
    }

    /// Creates a launcher for another broker, such as Apache Kafka. The program gets only the arguments from
    /// [`Self::args`], and the caller has to detect when it is ready.
    pub fn foreign(program: impl Into<PathBuf>) -> Self {
        Self {
            binary: program.into(),
            data_dir: None,
            listen: ANY_PORT.to_owned(),
            args: Vec::new(),
            env: Vec::new(),
            inherits_env: true,
            wrapper: Vec::new(),
            is_supervised: false,
            log_file: None,
            timeout: TIMEOUT,
        }
    }

    /// Replaces the binary.
    pub fn binary(&mut self, binary: impl Into<PathBuf>) -> &mut Self {
        self.binary = binary.into();
        self
    }

    /// Replaces the data directory.
    pub fn data_dir(&mut self, data_dir: impl Into<PathBuf>) -> &mut Self {
        self.data_dir = Some(data_dir.into());
        self
    }

    /// Sets the listener for Kafka clients.
    pub fn listen(&mut self, address: impl ToString) -> &mut Self {
        self.listen = address.to_string();
        self
    }

    /// Appends arguments.
    pub fn args(&mut self, args: impl IntoIterator<Item = impl Into<OsString>>) -> &mut Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Adds environment variables.
    pub fn envs(
        &mut self,
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> &mut Self {
        let variables = variables.into_iter();
        self.env
            .extend(variables.map(|(name, value)| (name.into(), value.into())));
        self
    }

    /// Sets a setting, such as `num.partitions`, through its environment variable.
    pub fn setting(&mut self, name: &str, value: impl Into<OsString>) -> &mut Self {
        self.envs([(variable(name), value)])
    }

    /// Hides the caller's environment from the node.
    pub fn clear_env(&mut self) -> &mut Self {
        self.inherits_env = false;
        self
    }

    /// Runs the binary through a command that execs it, such as `taskset -c 0`.
    pub fn wrapper(&mut self, words: impl IntoIterator<Item = impl Into<OsString>>) -> &mut Self {
        self.wrapper = words.into_iter().map(Into::into).collect();
        self
    }

    /// Makes the kernel kill the node when the thread that spawned it ends, even if that thread is killed by SIGKILL.
    /// See [`process::supervised`].
    pub fn supervised(&mut self) -> &mut Self {
        self.is_supervised = true;
        self
    }

    /// Appends the node's output to a file.
    pub fn log_file(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.log_file = Some(path.into());
        self
    }

    /// Sets the initial [`Node::timeout`]; the default is a minute.
    pub fn timeout(&mut self, timeout: Duration) -> &mut Self {
        self.timeout = timeout;
        self
    }

    /// Starts the node and waits until it is ready.
    pub fn start(&self) -> Result<Node, Error> {
        let mut node = self.spawn()?;
        node.wait_ready()?;
        Ok(node)
    }

    /// Starts the node and returns at once.
    pub fn spawn(&self) -> Result<Node, Error> {
        let open = || self.log_file.as_deref().map(open_log).transpose();
        let stdout = open()?;
        let copy = open()?;
        let child = self
            .command()
            .stdin(Stdio::null())
            .stdout(stdout.map_or_else(Stdio::null, Stdio::from))
            .stderr(Stdio::piped())
            .spawn();
        let failed = Error::context(format!("cannot start {}", self.binary.display()));
        let child = child.map_err(failed)?;
        Ok(Node::new(child, &self.listen, copy, self.timeout))
    }

    fn command(&self) -> Command {
        let mut words = self.wrapper.clone();
        words.push(self.binary.clone().into());
        let mut command = if self.is_supervised {
            process::supervised(&words[0])
        } else {
            Command::new(&words[0])
        };
        command.args(&words[1..]);
        if let Some(data_dir) = &self.data_dir {
            command.args(["start", "--listen", &self.listen, "--http", ANY_PORT]);
            command.arg("--data-dir").arg(data_dir);
        }
        if !self.inherits_env {
            command.env_clear();
        }
        command.args(&self.args).envs(self.env.iter().cloned());
        command
    }
}

/// The environment variable of a setting.
fn variable(setting: &str) -> String {
    let name = setting.strip_prefix("chronik.").unwrap_or(setting);
    format!("CHRONIK_{}", name.replace(['.', '-'], "_").to_uppercase())
}

fn open_log(path: &Path) -> Result<File, Error> {
    let folder = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    folder
        .and_then(|()| File::options().create(true).append(true).open(path))
        .map_err(Error::context(format!("cannot open {}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_with_another_binary_keeps_the_rest_of_the_command() {
        let mut launcher = Launcher::new("old", "data");
        launcher.listen("h:1").wrapper(["taskset", "1"]);
        launcher.args(["--node-id", "2"]);
        launcher.setting("chronik.cluster.secret", "s");
        assert_eq!(
            format!("{:?}", launcher.binary("new").command()).replace('"', ""),
            "CHRONIK_CLUSTER_SECRET=s taskset 1 new start --listen h:1 --http 127.0.0.1:0 \
             --data-dir data --node-id 2"
        );
    }
}
