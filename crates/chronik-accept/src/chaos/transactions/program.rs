//! The applications and the observer as child processes. The last argument of each is the bootstrap list.
//!
//! An application's arguments are its name, which also names its group and its output topic, and its instance number.
//! The observer's arguments are the output topics. It also produces one record for each line `PARTITION VALUE` on its
//! standard input.
//!
//! | event, on standard output | meaning |
//! |---|---|
//! | `committed`, `aborted` | an application ended a transaction; it aborts one in ten on purpose |
//! | `error TEXT` | an application got an error, and replaces its clients |
//! | `read TOPIC PARTITION OFFSET PRODUCER VALUE` | the observer read a committed record |
//! | `fatal TEXT` | the program cannot continue |

use std::fmt;
use std::process::Command;

use chronik_testkit::process::supervised;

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
    /// Consume-transform-produce with version 1 of the transaction protocol
    Librdkafka,
    /// Consume-transform-produce with version 2 of the transaction protocol
    Java,
    /// Consume-transform-produce with version 2 of the transaction protocol
    FranzGo,
    /// Kafka Streams with exactly_once_v2
    Streams,
    /// A Kafka Connect worker with an exactly-once source
    Connect,
}

impl Application {
    /// Whether the application uses version 2 of the transaction protocol, and so must have a new producer epoch for
    /// each transaction.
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
