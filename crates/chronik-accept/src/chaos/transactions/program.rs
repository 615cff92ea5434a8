//! The applications and the observer as child processes. The last argument of each is the bootstrap list.
//!
//! An application gets its name, which is also that of its group and its output topic, and its instance
//! number. The observer gets the output topics, and produces each line `PARTITION VALUE` of its
//! standard input.
//!
//! | event, on standard output | meaning |
//! |---|---|
//! | `committed`, `aborted` | an application ended a transaction; it aborts one in ten on purpose |
//! | `error TEXT` | an application got an error, and replaces its clients |
//! | `read TOPIC PARTITION OFFSET PRODUCER VALUE` | the observer read a committed record |
//! | `fatal TEXT` | the program cannot continue |

use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

use chronik_testkit::process::supervised;
use rustix::process::{Pid, Signal, kill_process};

use crate::chaos::Options;
use crate::chaos::client::java;
use crate::{Failure, tools};

/// The instances of an application share a group, and each has its own transactional id.
pub(super) const INSTANCES: [usize; 2] = [1, 2];

/// Directories of jars below `target/clients`.
const JAVA: &str = "java-4.4";
const CONNECT: &str = "connect-4.3";

/// A program that copies every input to its output topic exactly once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, clap::ValueEnum)]
pub(in crate::chaos) enum Application {
    /// Consume-transform-produce in the first protocol
    Librdkafka,
    /// Consume-transform-produce in the second protocol
    Java,
    /// Consume-transform-produce in the second protocol
    FranzGo,
    /// Kafka Streams with exactly_once_v2
    Streams,
    /// A Kafka Connect worker with an exactly-once source
    Connect,
}

impl Application {
    /// Whether it must use a new producer epoch for each transaction.
    pub(super) fn uses_second_protocol(self) -> bool {
        self != Self::Librdkafka
    }

    pub(super) fn has_instance(self, instance: usize) -> bool {
        self != Self::Connect || instance == INSTANCES[0]
    }

    pub(super) fn command(self, instance: usize, options: &Options) -> Command {
        let java = |libs, class| {
            let mut java = java();
            let class_path = format!(".:{}", jars(options, libs));
            java.args(["-cp", &class_path, class]);
            java
        };
        let mut command = match self {
            Self::Librdkafka => {
                let mut python = supervised(&options.python);
                python.arg(options.sources.join("transform.py"));
                python
            }
            Self::Java => java(JAVA, "Transform"),
            Self::FranzGo => go(options, "transform"),
            Self::Streams => java(JAVA, "CountingStream"),
            Self::Connect => java(CONNECT, "FileSource"),
        };
        command.args([self.to_string(), instance.to_string()]);
        command
    }
}

impl fmt::Display for Application {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self);
        f.write_str(value.expect("no variant is skipped").get_name())
    }
}

pub(super) fn observer(options: &Options) -> Command {
    let mut observer = go(options, "observe");
    observer.args(options.applications.iter().map(ToString::to_string));
    observer
}

/// Compiles the Java applications into the run's directory, so that their restarts are cheap.
pub(super) fn compile(options: &Options) -> Result<(), Failure> {
    let mut javac = Command::new("javac");
    let libs = [JAVA, CONNECT].map(|name| jars(options, name));
    javac.args(["-proc:none", "-cp", &libs.join(":")]);
    javac.arg("-d").arg(&options.work);
    let sources = ["Transform.java", "CountingStream.java", "FileSource.java"];
    tools::run(javac.args(sources.map(|name| options.sources.join(name)))).map(drop)
}

fn jars(options: &Options, name: &str) -> String {
    format!("{}/{name}/libs/*", options.installed.display())
}

fn go(options: &Options, mode: &str) -> Command {
    let mut program = supervised(options.installed.join("go/transactions"));
    program.arg(mode);
    program
}

/// A running program. It is killed when dropped, and all its events are delivered by then.
#[derive(Debug)]
pub(super) struct Program {
    name: String,
    pub(super) child: Child,
    reader: Option<JoinHandle<()>>,
}

impl Program {
    /// Starts it in the run's directory; its standard error is appended to `NAME.log` there.
    pub(super) fn start(
        name: String,
        command: &mut Command,
        options: &Options,
        on_event: impl FnMut(String) + Send + 'static,
    ) -> Result<Self, Failure> {
        let path = options.work.join(format!("{name}.log"));
        let log = File::options().create(true).append(true).open(&path);
        let mut child = command
            .current_dir(&options.work)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.map_err(Failure::io(path.display()))?)
            .spawn()
            .map_err(Failure::io(format!("cannot start {name}")))?;
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let read = move || output.lines().map_while(Result::ok).for_each(on_event);
        Ok(Self {
            name,
            child,
            reader: Some(std::thread::spawn(read)),
        })
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        kill_process(Pid::from_child(&self.child), signal)
            .map_err(|e| Failure::new(format!("cannot signal {}: {e}", self.name)))
    }

    pub(super) fn check_running(&mut self) -> Result<(), Failure> {
        match self.child.try_wait().map_err(Failure::io(&self.name))? {
            Some(status) => Err(Failure::new(format!("{} ended with {status}", self.name))),
            None => Ok(()),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = self.reader.take().map(JoinHandle::join);
    }
}
