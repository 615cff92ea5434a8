//! `chronik config import`: a Kafka broker's `server.properties` as a TOML file of ours.
//!
//! Prints TOML on standard output, and on standard error one line for every setting that is left
//! out or changed on the way. A listener that Kafka secures is among them: here it would be open to
//! everybody. Absent: anything of a cluster's own, which `chronik config set` keeps.

use std::collections::BTreeMap;

use chronik_io::ExitCode;
use chronik_server::settings::{
    Endpoint, Kind, RENAMED, Setting, broker_setting_effect, is_kept_by_cluster,
};
use clap::{Arg, ArgMatches, Command};

use super::super::output::Output;
use super::super::{Failure, Outcome};

pub(super) fn command() -> Command {
    Command::new("import")
        .about("Convert a Kafka server.properties file to a TOML configuration file")
        .after_help("Prints the TOML to standard output, and every skipped or renamed setting to standard error.\n\
             Example: chronik config import server.properties > chronik.toml")
        .arg(Arg::new("FILE").required(true).help("A Kafka broker's server.properties"))
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let path: &String = args.get_one("FILE").expect("clap requires the file");
    let usage = |text: String| Failure::new(ExitCode::Usage, text);
    let bytes =
        std::fs::read(path).map_err(|error| usage(format!("cannot read {path}: {error}")))?;
    let given = properties(&String::from_utf8_lossy(&bytes));
    let Imported { toml, remarks } = import(given);
    for remark in remarks {
        eprintln!("{remark}");
    }
    let mut out = Output::new();
    out.bytes(toml.as_bytes())?;
    out.flush()
}

/// What becomes of a file.
struct Imported {
    toml: String,
    /// One line for each setting that is not in the file as it was.
    remarks: Vec<String>,
}

fn import(mut given: BTreeMap<String, String>) -> Imported {
    let mut remarks = Vec::new();
    for (name, ours, factor) in RENAMED {
        let Some(value) = given.remove(name) else {
            continue;
        };
        let number = value.parse::<i64>().ok();
        // Kafka's own order: milliseconds before minutes before hours.
        match number.and_then(|number| {
            number
                .max(-1)
                .checked_mul(if number < 0 { 1 } else { factor })
        }) {
            Some(_) if given.contains_key(ours) => {
                remarks.push(format!("{name}: skipped, {ours} takes precedence"));
            }
            Some(number) => {
                remarks.push(format!("{name}: converted to {ours}"));
                given.insert(ours.to_owned(), number.to_string());
            }
            None => remarks.push(format!("{name}: skipped, {value:?} is not a number")),
        }
    }
    if let Some(dir) = given.remove("log.dir") {
        given.entry("log.dirs".to_owned()).or_insert(dir);
    }
    let quorum = given.get("controller.quorum.voters");
    if let Some(voters) = quorum.filter(|voters| voters.contains(',')).cloned() {
        remarks.push("controller.quorum.voters: converted to chronik.voters".to_owned());
        given.remove("controller.quorum.voters");
        given.insert("chronik.voters".to_owned(), voters);
    }
    let names = ListenerNames::of(&given);
    for name in ["listeners", "advertised.listeners"] {
        if let Some(listeners) = given.remove(name) {
            let open = names.open_to_clients(name, &listeners, &mut remarks);
            if !open.is_empty() {
                given.insert(name.to_owned(), open);
            } else if name == "listeners" {
                let remark = "listeners: no listener remains; the default listens on loopback only";
                remarks.push(remark.to_owned());
            }
        }
    }
    let mut toml = String::new();
    for (name, value) in &given {
        match setting(name, value) {
            Ok(Written { value, remark }) => {
                toml += &format!("{name:?} = {value}\n");
                remarks.extend(remark.map(|remark| format!("{name}: {remark}")));
            }
            Err(why) => remarks.push(format!("{name}: skipped, {why}")),
        }
    }
    Imported { toml, remarks }
}

/// A value as TOML.
struct Written {
    value: String,
    remark: Option<&'static str>,
}

fn setting(name: &str, value: &str) -> Result<Written, String> {
    let Some(setting) = Setting::by_name(name) else {
        if is_kept_by_cluster(name) {
            return Err(format!(
                "this is a dynamic cluster-wide setting: use `chronik config set --cluster {name}={value}`"
            ));
        }
        let effect = broker_setting_effect(name);
        return Err(effect
            .unwrap_or("not a broker setting of Kafka 4.3")
            .to_owned());
    };
    let mut remark = None;
    let value = match name {
        "log.dirs" if value.contains(',') => {
            remark = Some("multiple log directories (JBOD) are not supported; using the first");
            value
                .split(',')
                .next()
                .unwrap_or_default()
                .trim()
                .to_owned()
        }
        "min.insync.replicas" => {
            remark = Some(
                "only initialises the cluster-wide value if that is unset; change it later with `chronik config set --cluster`",
            );
            value.to_owned()
        }
        _ => value.to_owned(),
    };
    setting.check(&value)?;
    let is_bare = matches!(
        setting.kind,
        Kind::Int(..) | Kind::Optional(..) | Kind::Bool
    );
    let value = if is_bare && !value.is_empty() {
        value
    } else {
        toml::Value::String(value).to_string()
    };
    Ok(Written { value, remark })
}

/// What a file says of its listeners by their names.
struct ListenerNames {
    /// Those of controllers.
    controllers: Vec<String>,
    /// The security protocol of a name, both in capitals.
    protocols: BTreeMap<String, String>,
}

impl ListenerNames {
    fn of(given: &BTreeMap<String, String>) -> Self {
        let items = |name: &str| {
            let list = given.get(name).cloned().unwrap_or_default();
            let items = list.split(',').map(|item| item.trim().to_owned());
            items.collect::<Vec<_>>()
        };
        let pairs = items("listener.security.protocol.map").into_iter();
        let pairs = pairs.filter_map(|pair| {
            let (name, protocol) = pair.split_once(':')?;
            let in_capitals = |text: &str| text.trim().to_ascii_uppercase();
            Some((in_capitals(name), in_capitals(protocol)))
        });
        Self {
            protocols: pairs.collect(),
            controllers: items("controller.listener.names"),
        }
    }

    /// The listeners of a setting that clients may use here, with a remark on each of the others.
    fn open_to_clients(&self, setting: &str, value: &str, remarks: &mut Vec<String>) -> String {
        let mut open = Vec::new();
        let listeners = value.split(',').map(str::trim);
        for listener in listeners.filter(|listener| !listener.is_empty()) {
            match self.refusal(listener) {
                None => open.push(listener),
                Some(why) => remarks.push(format!("{setting}: {listener} skipped, {why}")),
            }
        }
        open.join(",")
    }

    /// Why a listener cannot be one here.
    fn refusal(&self, listener: &str) -> Option<String> {
        // What has no name is judged as an address.
        let (name, _) = listener.split_once("://")?;
        if self.controllers.iter().any(|other| other == name) {
            return Some("it is a controller listener".to_owned());
        }
        let name = name.to_ascii_uppercase();
        match self.protocols.get(&name).unwrap_or(&name).as_str() {
            Endpoint::DEFAULT_NAME => None,
            protocol if Endpoint::SECURED_NAMES.contains(&protocol) => Some(format!(
                "it uses {protocol}; TLS and SASL are not supported, so it would be unprotected"
            )),
            _ => Some(
                "listener.security.protocol.map has no known security protocol for it".to_owned(),
            ),
        }
    }
}

/// A file of Java properties: comments, `=`, `:` or white space after the name, lines that end in
/// a backslash, and escapes. The last value of a name counts.
fn properties(text: &str) -> BTreeMap<String, String> {
    let mut given = BTreeMap::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = line.to_owned();
        while logical.ends_with('\\') && !logical.ends_with("\\\\") {
            logical.pop();
            match lines.next() {
                Some(more) => logical += more.trim_start(),
                None => break,
            }
        }
        let end = logical
            .find(|c: char| matches!(c, '=' | ':') || c.is_whitespace())
            .unwrap_or(logical.len());
        let (name, rest) = logical.split_at(end);
        let rest = rest.trim_start();
        let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
        given.insert(name.to_owned(), unescape(rest.trim()));
    }
    given
}

fn unescape(text: &str) -> String {
    let mut plain = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, c == '\\') {
            (c, false) => plain.push(c),
            (_, true) => match chars.next() {
                Some('n') => plain.push('\n'),
                Some('t') => plain.push('\t'),
                Some('r') => plain.push('\r'),
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    let number = u32::from_str_radix(&digits, 16).ok();
                    plain.push(
                        number
                            .and_then(char::from_u32)
                            .unwrap_or(char::REPLACEMENT_CHARACTER),
                    );
                }
                Some(other) => plain.push(other),
                None => {}
            },
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn properties_are_read_as_java_reads_them() {
        let text =
            "# c\n! c\n\na=1\n b : two words \nc three\nd=x,\\\n  y\ne=\\u0041\\=b\nf\na=2\n";
        let read: Vec<_> = properties(text).into_iter().collect();
        let expected = [
            ("a", "2"),
            ("b", "two words"),
            ("c", "three"),
            ("d", "x,y"),
            ("e", "A=b"),
            ("f", ""),
        ];
        assert_eq!(
            read,
            expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
    }

    #[test]
    fn several_voters_stay_one_cluster() {
        let voters = "1@a:9093,2@b:9093,3@c:9093";
        let text = format!("node.id=2\ncontroller.quorum.voters={voters}");
        let Imported { toml, remarks } = import(properties(&text));
        let read: toml::Table = toml.parse().unwrap();
        assert_eq!(read["chronik.voters"].as_str(), Some(voters));
        assert_eq!(remarks.len(), 1);
    }

    fn imported(text: &str) -> (String, String) {
        let Imported { toml, remarks } = import(properties(text));
        (toml, remarks.join("\n"))
    }

    #[test]
    fn a_secured_listener_does_not_become_an_open_one() {
        let text = "listeners=PLAINTEXT://:9092,SASL_SSL://:9093,office://:9094,LAB://:9095,HALL://:9096\n\
                    advertised.listeners=PLAINTEXT://k:9092,SASL_SSL://k:9093,LAB://k:9095\n\
                    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,OFFICE:sasl_plaintext,LAB:PLAINTEXT\n";
        let (toml, remarks) = imported(text);
        expect![[r#"
            "advertised.listeners" = "PLAINTEXT://k:9092,LAB://k:9095"
            "listeners" = "PLAINTEXT://:9092,LAB://:9095"
        "#]]
        .assert_eq(&toml);
        expect![[r#"
            listeners: SASL_SSL://:9093 skipped, it uses SASL_SSL; TLS and SASL are not supported, so it would be unprotected
            listeners: office://:9094 skipped, it uses SASL_PLAINTEXT; TLS and SASL are not supported, so it would be unprotected
            listeners: HALL://:9096 skipped, listener.security.protocol.map has no known security protocol for it
            advertised.listeners: SASL_SSL://k:9093 skipped, it uses SASL_SSL; TLS and SASL are not supported, so it would be unprotected
            listener.security.protocol.map: skipped, TLS is not supported yet"#]].assert_eq(&remarks);
        // The name alone says little: this one is secured.
        let (toml, remarks) =
            imported("listeners=PLAINTEXT://:9092\nlistener.security.protocol.map=PLAINTEXT:SSL\n");
        assert_eq!(toml, "");
        assert!(remarks.contains("no listener remains"), "{remarks}");
    }

    #[test]
    fn what_only_a_cluster_keeps_comes_with_the_command_that_sets_it() {
        let (toml, remarks) = imported("unclean.leader.election.enable=true\n");
        assert_eq!(toml, "");
        assert_eq!(
            remarks,
            "unclean.leader.election.enable: skipped, this is a dynamic cluster-wide setting: \
             use `chronik config set --cluster unclean.leader.election.enable=true`"
        );
    }

    #[test]
    fn settings_of_kafkas_pluggable_parts_are_known_and_the_missing_authorizer_is_told_plainly() {
        let (toml, remarks) = imported(
            "super.users=User:admin\n\
             allow.everyone.if.no.acl.found=false\n\
             listener.name.office.plain.sasl.jaas.config=x\n\
             metrics.jmx.exclude=x\n\
             rsm.config.dir=/x\n\
             zookeeper.connect=x\n",
        );
        assert_eq!(toml, "");
        expect![[r#"
            allow.everyone.if.no.acl.found: skipped, authorization is not supported yet, so any client that can connect has full access
            listener.name.office.plain.sasl.jaas.config: skipped, SASL is not supported yet
            metrics.jmx.exclude: skipped, metrics are served in Prometheus format at /metrics
            rsm.config.dir: skipped, tiered storage is not supported
            super.users: skipped, authorization is not supported yet, so any client that can connect has full access
            zookeeper.connect: skipped, not a broker setting of Kafka 4.3"#]]
        .assert_eq(&remarks);
    }

    #[test]
    fn what_a_file_sets_for_the_cluster_only_once_is_told() {
        let (toml, remarks) = imported("min.insync.replicas=2\n");
        assert_eq!(toml, "\"min.insync.replicas\" = 2\n");
        assert_eq!(
            remarks,
            "min.insync.replicas: only initialises the cluster-wide value if that is unset; \
             change it later with `chronik config set --cluster`"
        );
    }

    #[test]
    fn a_brokers_file_becomes_settings_and_a_line_for_each_that_is_left_out() {
        let Imported { toml, remarks } = import(properties(include_str!("server.properties")));
        expect![[r#"
            "advertised.listeners" = "PLAINTEXT://kafka-7.example.com:9092"
            "auto.create.topics.enable" = false
            "broker.rack" = "rack-2"
            "compression.type" = "zstd"
            "default.replication.factor" = 3
            "listeners" = "PLAINTEXT://:9092"
            "log.dirs" = "/var/lib/kafka/a"
            "log.retention.check.interval.ms" = 60000
            "log.retention.ms" = 259200000
            "log.segment.bytes" = 536870912
            "node.id" = 7
            "num.partitions" = 3
            "offsets.topic.replication.factor" = 3
            "socket.request.max.bytes" = 104857600
        "#]]
        .assert_eq(&toml);
        expect![[r#"
            log.retention.hours: converted to log.retention.ms
            listeners: CONTROLLER://:9093 skipped, it is a controller listener
            com.example.reporter.host: skipped, not a broker setting of Kafka 4.3
            controller.listener.names: skipped, every node is both broker and controller; form a cluster with `chronik start --voters`
            controller.quorum.bootstrap.servers: skipped, every node is both broker and controller; form a cluster with `chronik start --voters`
            listener.security.protocol.map: skipped, TLS is not supported yet
            log.dirs: multiple log directories (JBOD) are not supported; using the first
            message.max.bytes: skipped, must be an integer from 0 to 2147483647
            metric.reporters: skipped, metrics are served in Prometheus format at /metrics
            num.io.threads: skipped, all work shares one thread pool with a thread per CPU core
            num.network.threads: skipped, all work shares one thread pool with a thread per CPU core
            process.roles: skipped, every node is both broker and controller; form a cluster with `chronik start --voters`"#]].assert_eq(&remarks.join("\n"));
        let read: toml::Table = toml.parse().unwrap();
        assert_eq!(read["num.partitions"].as_integer(), Some(3));
    }
}
