//! Runs the commands against a node with ACLs and three listeners: plaintext, SASL_SSL and mutual TLS.

mod administration;
mod connecting;
mod guards;
mod schemas;
mod security_check;
mod undo;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use chronik_testkit::Launcher;

use crate::node::{BINARY, Node, Reserved, data_dir};

/// Every password and token in these tests begins with this prefix, and no output may contain it.
const SECRET: &str = "s3cret";

const SETTINGS: &str = "
ssl.keystore.location=pki/node-localhost.pem
ssl.truststore.location=pki/ca.pem
ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN
delegation.token.secret.key=s3cret-of-the-tokens
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:CN=root
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
";

/// A secured node. In a command line, `@OPEN`, `@SASL` and `@MTLS` stand for the addresses of its listeners, and
/// `@DOWN` for a closed port.
struct Secured {
    /// The mutex allows several threads to share a `Secured`.
    node: Option<Mutex<Node>>,
    dir: tempfile::TempDir,
    ports: [(&'static str, Reserved); 4],
}

impl Secured {
    /// Starts the node, and creates the user alice with her password in `alice.secret`.
    fn start(settings: &str) -> Self {
        let mut secured = Self {
            node: None,
            dir: data_dir(),
            ports: ["@OPEN", "@SASL", "@MTLS", "@DOWN"]
                .map(|name| (name, Reserved::new().unwrap())),
        };
        secured.ok("tls init --dir pki --host localhost,127.0.0.1 --client root");
        let path = secured.dir.path();
        let pki = format!("={}/pki", path.display());
        let properties = format!("{SETTINGS}{settings}").replace("=pki", &pki);
        secured.write("server.properties", &properties);
        let mut launcher = Launcher::new(BINARY, path.join("data"));
        launcher.listen(secured.expand("PLAINTEXT://@OPEN,SASL_SSL://@SASL,SSL://@MTLS"));
        launcher.args(["--config".into(), path.join("server.properties")]);
        secured.node = Some(Mutex::new(Node(launcher.start().unwrap())));
        secured.write("alice.secret", "s3cret, with=signs \u{e9}\r\n");
        secured.ok("user create alice --password-file alice.secret --bootstrap @OPEN");
        secured
    }

    fn expand(&self, text: &str) -> String {
        let ports = self.ports.iter();
        ports.fold(text.to_owned(), |text, (name, port)| {
            text.replace(name, &port.address.to_string())
        })
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.dir.path().join(file), self.expand(text)).unwrap();
        self.chmod(file, 0o600);
    }

    fn chmod(&self, file: &str, mode: u32) {
        let mode = Permissions::from_mode(mode);
        std::fs::set_permissions(self.dir.path().join(file), mode).unwrap();
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(file)).unwrap()
    }

    /// Runs a command line, which may begin with environment variables. Returns its exit code and output.
    fn run(&self, line: &str) -> (i32, String) {
        let line = self.expand(line);
        let mut words = line.split_whitespace().peekable();
        let mut command = Command::new(BINARY);
        command.current_dir(&self.dir).stdin(Stdio::null());
        command.env_clear().env("HOME", self.dir.path());
        while let Some(variable) = words.next_if(|word| word.starts_with("CHRONIK_")) {
            command.envs(variable.split_once('='));
        }
        let output = command.args(words).output().unwrap();
        let mut text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!text.contains(SECRET), "{line}: {text}");
        for (name, port) in &self.ports {
            text = text.replace(&port.address.to_string(), name);
        }
        (output.status.code().unwrap(), text)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let (code, text) = self.run(line);
        assert_eq!(code, 0, "{line}: {text}");
        text
    }

    /// Runs each command line with these options. Returns a transcript of each line, its output, and its exit code if
    /// it failed.
    fn transcript(&self, options: &str, lines: &[&str]) -> String {
        let entry = |line: &&str| match self.run(&format!("{line} {options}")) {
            (0, text) => format!("$ {line}\n{text}"),
            (code, text) => format!("$ {line}\n{text}[exit {code}]\n"),
        };
        lines.iter().map(entry).collect()
    }
}
