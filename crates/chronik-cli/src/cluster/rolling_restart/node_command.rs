//! The user's command for one node.
//!
//! Invariant: a host name never becomes shell text or an option. A node chooses the host that it advertises, and `ssh`
//! passes its arguments to a remote shell. So only the characters of a host name or an IP address are accepted.

use std::fmt;
use std::process::{Command, Stdio};
use std::time::Duration;

use chronik_settings::Endpoint;
use chronik_types::NodeId;
use chronik_types::words::shell_word;

const HOST: &str = "{host}";
const ID: &str = "{id}";
const POLL: Duration = Duration::from_millis(50);

pub(super) struct NodeCommand {
    pub(super) node: NodeId,
    /// The node's advertised `HOST:PORT`.
    pub(super) address: String,
    host: String,
    /// The program and its arguments.
    words: Vec<String>,
}

impl NodeCommand {
    pub(super) fn new(template: &[String], node: NodeId, address: &str) -> Result<Self, String> {
        let host = Endpoint::parse(address)
            .map(|endpoint| endpoint.host)
            .unwrap_or_default();
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-:".contains(c);
        if host.is_empty() || host.starts_with('-') || !host.chars().all(is_legal) {
            return Err(format!(
                "node {node} advertises {address:?}, which is not a host name or an IP address"
            ));
        }
        if template
            .iter()
            .any(|word| word.contains(HOST) && word.contains(char::is_whitespace))
        {
            return Err(format!(
                "{HOST} is inside a longer text; give the command as separate arguments, or use \"$NODE_HOST\" in a \
                 script"
            ));
        }
        let words = template
            .iter()
            .map(|word| word.replace(HOST, &host).replace(ID, &node.to_string()));
        Ok(Self {
            node,
            address: address.to_owned(),
            words: words.collect(),
            host,
        })
    }

    /// Runs the command to its end. It can prompt on the terminal, and its output goes to standard error.
    pub(super) async fn run(&self) -> Result<(), String> {
        let (program, arguments) = self.words.split_first().expect("clap requires the command");
        let failed = |error| format!("cannot run {program}: {error}");
        let mut child = Command::new(program)
            .args(arguments)
            .env("NODE_HOST", &self.host)
            .env("NODE_ID", self.node.to_string())
            .stdout(Stdio::from(std::io::stderr()))
            .spawn()
            .map_err(failed)?;
        loop {
            match child.try_wait().map_err(failed)? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(format!("{program} has failed ({status})")),
                None => tokio::time::sleep(POLL).await,
            }
        }
    }
}

impl fmt::Display for NodeCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<_> = self.words.iter().map(shell_word).collect();
        f.write_str(&words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(template: &[&str], address: &str) -> Result<Vec<String>, String> {
        let template: Vec<_> = template.iter().map(|word| (*word).to_owned()).collect();
        NodeCommand::new(&template, NodeId::new(2), address).map(|command| command.words)
    }

    #[test]
    fn the_host_and_the_id_replace_their_placeholders() {
        assert_eq!(
            words(&["ssh", "root@{host}", "n{id}"], "[fd00::2]:9092").unwrap(),
            ["ssh", "root@fd00::2", "n2"]
        );
    }

    #[test]
    fn a_host_never_becomes_shell_text_or_an_option() {
        for address in [
            "a;reboot:9092",
            "$(reboot):9092",
            "-oProxyCommand:9092",
            "a b:9092",
            ":9092",
        ] {
            assert!(words(&["ssh", "{host}"], address).is_err(), "{address}");
        }
        assert!(
            words(&["sh", "-c", "ssh {host} true"], "kafka-2:9092")
                .unwrap_err()
                .contains("NODE_HOST")
        );
    }
}
