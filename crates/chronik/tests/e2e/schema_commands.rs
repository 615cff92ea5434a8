//! `chronik schema`, and `consume` and `produce` with a schema registry.

mod copy;
mod import;
mod records;

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::node::{BINARY, Node, Reserved, data_dir};

const ID: &str = r#"{"name":"id","type":"long"}"#;
const NOTE: &str = r#"{"name":"note","type":["null","string"],"default":null}"#;

fn order(fields: &[&str]) -> String {
    format!(
        r#"{{"type":"record","name":"Order","fields":[{}]}}"#,
        fields.join(",")
    )
}

/// A node with a schema registry that the commands discover without a URL option.
struct RegistryNode {
    node: Node,
    dir: tempfile::TempDir,
    port: Reserved,
}

struct Ended {
    code: i32,
    out: String,
    error: String,
}

impl RegistryNode {
    fn start() -> Self {
        let dir = data_dir();
        let port = Reserved::new().unwrap();
        let flags = format!(
            "--dev --registry {} --set offsets.topic.num.partitions=1",
            port.address
        );
        let node = Node::start_with(
            &dir.path().join("data"),
            &flags.split(' ').collect::<Vec<_>>(),
        );
        Self { node, dir, port }
    }

    fn url(&self) -> String {
        format!("http://{}", self.port.address)
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.dir.path().join(file), text).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(BINARY);
        command.current_dir(&self.dir).env_clear();
        command
            .env("HOME", self.dir.path())
            .env("CHRONIK_BOOTSTRAP", &self.node.kafka);
        command.args(line.split(' ')).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn run(&self, line: &str, input: &str) -> Ended {
        let mut child = self.command(line).spawn().unwrap();
        // A command that fails may not read its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let output = child.wait_with_output().unwrap();
        Ended {
            code: output.status.code().unwrap(),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            error: String::from_utf8(output.stderr).unwrap(),
        }
    }

    #[track_caller]
    fn feed(&self, line: &str, input: &str) -> String {
        let ended = self.run(line, input);
        assert_eq!(ended.code, 0, "{line}: {}", ended.error);
        ended.out
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.feed(line, "")
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).unwrap()
    }

    #[track_caller]
    fn fails(&self, line: &str, input: &str, code: i32, reason: &str) -> Ended {
        let ended = self.run(line, input);
        assert!(
            ended.code == code && ended.error.contains(reason),
            "{line}: {} {}",
            ended.code,
            ended.error
        );
        ended
    }
}

#[test]
fn a_schema_is_registered_checked_compared_and_deleted() {
    let site = RegistryNode::start();
    site.write("v1.avsc", &format!("\u{feff}{}\r\n", order(&[ID])));
    site.write("v2.json", &order(&[ID, NOTE]));
    site.write(
        "bad.avsc",
        &order(&[ID, r#"{"name":"total","type":"int"}"#]),
    );
    assert_eq!(site.json("schema list"), json!([]));
    assert!(
        site.ok("schema check o v1.avsc")
            .contains("has no versions yet")
    );
    assert_eq!(
        site.ok("schema register o v1.avsc"),
        "registered version 1 of o with id 1\n"
    );
    let again = site.feed("schema register o - --json", &site.ok("schema get o"));
    assert_eq!(
        again,
        "{\"created\":false,\"id\":1,\"subject\":\"o\",\"version\":1}\n"
    );

    for verb in ["check", "register"] {
        let line = format!("schema {verb} o bad.avsc");
        assert!(
            site.fails(&line, "", 1, "at the level BACKWARD")
                .error
                .contains("total")
        );
        let out = site.fails(&format!("{line} --json"), "", 1, "refused").out;
        let problem = &serde_json::from_str::<Value>(&out).unwrap()["problems"][0];
        assert_eq!(problem["rule"], "READER_FIELD_MISSING_DEFAULT_VALUE");
        assert!(problem["path"].as_str().unwrap().contains("total"));
    }
    assert_eq!(site.ok("schema compatibility o --set none"), "NONE\n");
    assert_eq!(site.json("schema check o bad.avsc")["compatible"], true);
    assert_eq!(
        site.ok("schema compatibility o --unset"),
        "BACKWARD (inherited)\n"
    );
    site.fails("schema compatibility FULL", "", 2, "--set FULL");

    let added =
        "\n+    {\"name\": \"note\", \"type\": [\"null\", \"string\"], \"default\": null}\n";
    assert!(site.ok("schema diff o --file v2.json").contains(added));
    site.ok("schema register o v2.json");
    assert!(site.ok("schema diff o").contains(added));
    assert_eq!(site.json("schema diff o 1 --file v1.avsc")["equal"], true);
    assert_eq!(site.json("schema get --id 2")["schema"], order(&[ID, NOTE]));
    site.fails(
        "schema get p",
        "",
        1,
        "`chronik schema list` lists the subjects",
    );

    site.fails("schema delete o", "", 2, "pass --yes");
    site.ok("schema delete o --version latest --yes");
    let versions = "SUBJECT  VERSION  ID  TYPE\no              1   1  AVRO\no              2   2  AVRO (deleted)\n";
    assert_eq!(site.ok("schema list o --deleted"), versions);
    assert_eq!(
        site.json("schema delete o --permanent --yes")["versions"],
        json!([1, 2])
    );
    assert_eq!(site.json("schema list --deleted"), json!([]));
}

#[test]
fn a_registry_is_named_by_a_flag_a_file_or_a_profile_and_is_never_guessed() {
    let site = RegistryNode::start();
    let dir = data_dir();
    site.feed("schema register o -", &order(&[ID]));
    let other = Node::start(dir.path());
    for line in ["schema list", "produce t --encode"] {
        site.fails(
            &format!("{line} -b {}", other.kafka),
            "",
            1,
            "the cluster has no schema registry",
        );
    }
    let url = site.url();
    let closed = Reserved::new().unwrap();
    site.write("client.properties", &format!("schema.registry.url={url}\n"));
    site.ok(&format!("profile set p --registry-url {url}"));
    for option in [
        &format!("--registry-url http://{},{url}/", closed.address),
        "--command-config client.properties",
        "--profile p",
    ] {
        let listed = site.json(&format!("schema list -b {} {option}", closed.address));
        assert_eq!(listed[0]["subject"], "o", "{option}");
    }
    let line = format!(
        "schema list --registry-url http://u:hunter2@{}",
        closed.address
    );
    assert!(
        !site
            .fails(&line, "", 2, "user name or password")
            .error
            .contains("hunter2")
    );
}

#[cfg(target_os = "linux")]
#[test]
fn the_registry_of_another_cluster_at_the_advertised_address_is_refused() {
    let site = RegistryNode::start();
    let dir = data_dir();
    // As in a container, the second node has its own address, and only its Kafka port is forwarded.
    let kafka = Reserved::new().unwrap();
    let port = site.port.address.port();
    let own = format!("127.0.0.2:{}", kafka.address.port());
    let forwarder = std::net::TcpListener::bind(kafka.address).unwrap();
    let flags = format!(
        "--registry 127.0.0.2:{port} --set advertised.listeners={}",
        kafka.address
    );
    let target = own.clone();
    std::thread::spawn(move || {
        for client in forwarder.incoming().flatten() {
            let Ok(server) = std::net::TcpStream::connect(&target) else {
                continue;
            };
            let requests = client.try_clone().unwrap();
            let responses = server.try_clone().unwrap();
            for (mut from, mut to) in [(requests, server), (responses, client)] {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    let _node = Node::start_on(&own, dir.path(), &flags.split(' ').collect::<Vec<_>>());
    site.fails(
        &format!("schema list -b {own}"),
        "",
        1,
        "belongs to another cluster",
    );
}

#[test]
fn a_forced_promotion_gives_out_no_schema_id_again() {
    let [source, standby] = [(); 2].map(|()| RegistryNode::start());
    source.write("v1.avsc", &order(&[ID]));
    source.write("v2.avsc", &order(&[ID, NOTE]));
    source.ok("schema register orders-value v1.avsc");
    standby.ok(&format!(
        "migrate copy _schemas --once --from {}",
        source.node.kafka
    ));
    assert_eq!(source.json("schema register orders-value v2.avsc")["id"], 2);
    standby.ok("migrate promote _schemas --force --yes");
    standby.ok("topic alter _schemas -c chronik.registry.owned=true");
    standby.write("refund.avsc", &order(&[ID]).replace("Order", "Refund"));
    assert_eq!(
        standby.json("schema register refunds-value refund.avsc")["id"],
        1_000_002
    );
}
