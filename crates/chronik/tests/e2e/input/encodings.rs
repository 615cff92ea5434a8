//! Files and standard input in the encodings and shapes that other tools write, and mistaken arguments.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use chronik_testkit::Launcher;

use crate::node::{BINARY, Node, data_dir};

/// Encodes text as Windows PowerShell does: UTF-16LE with a byte order mark and CRLF.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Runs a command in a directory; returns its exit code, standard output and standard error.
fn run(dir: &Path, line: &str, input: &[u8]) -> (i32, Vec<u8>, String) {
    std::fs::write(dir.join("stdin"), input).unwrap();
    let mut command = Command::new(BINARY);
    command.current_dir(dir).env("XDG_CONFIG_HOME", dir);
    command.stdin(File::open(dir.join("stdin")).unwrap());
    let output = command.args(line.split(' ')).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    (output.status.code().unwrap(), output.stdout, errors)
}

#[test]
fn every_text_file_of_a_node_and_a_command_may_be_utf_16() {
    let dir = data_dir();
    let dir = dir.path();
    let init = "tls init --dir pki --host 127.0.0.1";
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), utf16(text)).unwrap();
    let ok = |line: &str| {
        let (code, _, errors) = run(dir, line, b"");
        assert_eq!(code, 0, "{line}: {errors}");
    };
    ok(init);
    for entry in dir.join("pki").read_dir().unwrap() {
        let path = entry.unwrap().path();
        std::fs::write(&path, utf16(&std::fs::read_to_string(&path).unwrap())).unwrap();
    }
    ok("tls init --dir pki --client ada");
    write("password", "gr\u{fc}n\n");
    write("keys.json", "{\n\"keys\": []\n}\n");
    let settings = format!(
        "listener.security.protocol.map=PLAINTEXT:SASL_SSL\nsasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER\n\
         ssl.keystore.location={0}/pki/node-127.0.0.1.pem\nchronik.admin.password.file={0}/password\n\
         sasl.oauthbearer.jwks.endpoint.url=file:{0}/keys.json\nsasl.oauthbearer.expected.audience=a\n\
         sasl.oauthbearer.expected.issuer=i\n",
        dir.display()
    );
    write("server.properties", &settings);
    let mut launcher = Launcher::new(BINARY, dir.join("data"));
    launcher.args(["--config".into(), dir.join("server.properties")]);
    let node = launcher.start().unwrap();

    let client = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nssl.truststore.location=pki/ca.pem\n\
         sasl.jaas.config=ScramLoginModule required username=\"admin\" password=\"gr\u{fc}n\";\n",
        node.kafka
    );
    write("client.properties", &client);
    ok("topic list --command-config client.properties");
    std::fs::create_dir(dir.join("chronik")).unwrap();
    let profile = format!(
        "[profiles.p]\nbootstrap = \"{}\"\ntls-ca = \"pki/ca.pem\"\nsasl-username = \"admin\"\nsasl-password-file = \
         \"password\"\n",
        node.kafka
    );
    write("chronik/profiles.toml", &profile);
    ok("topic list --profile p");

    let spring = format!("spring.kafka.bootstrap-servers={}\n", node.kafka);
    std::fs::write(dir.join("spring.properties"), spring).unwrap();
    let line = format!(
        "topic list --command-config spring.properties -b {}",
        node.kafka
    );
    let (code, _, errors) = run(dir, &line, b"");
    assert!(code == 2 && errors.contains("`spring.` prefix"), "{errors}");
}

#[test]
fn produce_converts_text_keeps_binary_data_and_reads_indented_json() {
    let dir = data_dir();
    let node = Node::start_with(&dir.path().join("data"), &["--dev"]);
    let run =
        |line: &str, input: &[u8]| run(dir.path(), &format!("{line} -b {}", node.kafka), input);
    let produce = |options: &str, input: &[u8]| {
        let (code, _, errors) = run(&format!("produce t{options}"), input);
        assert_eq!(code, 0, "{errors}");
        errors
    };
    assert_eq!(produce("", &utf16("hello\nw\u{f6}rld\n")), "");
    let indented = "{\n  \"value\": \"a\"\n}\n[\n  {\n    \"value\": {\"n\": 1}\n  }\n]\n";
    assert_eq!(produce(" --json", &utf16(indented)), "");
    assert_eq!(produce("", b"\xfe\x00\x01\n"), "");
    assert_eq!(produce(" --file stdin", &utf16("f")), "");
    let expected = b"hello\nw\xc3\xb6rld\na\n{\"n\":1}\n\xfe\x00\x01\n\xff\xfef\0\n";
    assert_eq!(run("consume t --from-beginning", b"").1, expected);

    let (code, _, errors) = run("produce t", b"\xff\xfe\x00\x01\n");
    assert!(
        code == 1 && errors.contains("line 1 is not UTF-16LE text"),
        "{errors}"
    );
    let unmarked = &utf16("hello")[2..];
    assert_eq!(produce("", unmarked), "");
    assert_eq!(run("consume t --last 1", b"").1, [unmarked, b"\n"].concat());
    let (code, _, errors) = run("produce t --json", b"{}\n{\n\"value\": a\n}\n");
    assert!(
        code == 1 && errors.contains("line 3: invalid JSON"),
        "{errors}"
    );
    let warning = produce(" --json", &b"{\"timestamp\":1798309339}\n".repeat(2));
    assert_eq!(warning.lines().count(), 1, "{warning}");
    assert!(warning.contains("milliseconds, so 1798309339 means 1970-"));
}

#[test]
fn names_as_options_and_milliseconds_work_and_the_http_port_is_named() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--dev", "--set", "log.retention.ms=-1"]);
    let records =
        "{\"value\":1,\"timestamp\":1700000000000}\n{\"value\":2,\"timestamp\":1700000000001}\n";
    node.run("topic produce --topic t --json", records);
    assert_eq!(
        node.run("consume --topic t --from 1700000000001", ""),
        "2\n"
    );
    let until = "topic consume t --from 0 --to 1700000000001";
    assert_eq!(node.run(until, ""), "1\n");

    assert_eq!(run(dir.path(), "tls init --dir pki --host a", b"").0, 0);
    for options in ["", " --tls-ca pki/ca.pem"] {
        let line = format!("topic list -b {}{options}", node.http);
        let (code, _, errors) = run(dir.path(), &line, b"");
        assert!(code == 1 && errors.contains("is an HTTP port"), "{errors}");
    }
    let both = format!("topic list -b {},{}", node.http, node.kafka);
    assert_eq!(run(dir.path(), &both, b"").0, 0);
}
