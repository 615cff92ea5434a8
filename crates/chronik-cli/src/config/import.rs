//! `chronik config import`: converts a Kafka broker's `server.properties` to a Chronik TOML file.
//!
//! Prints the TOML on standard output, and one line for every skipped or changed setting on standard error. Security
//! settings are copied unchanged, including passwords. The result is validated as in `chronik start`; if that fails, no
//! TOML is printed. Out of scope: dynamic cluster-wide settings, which `chronik config set` stores.

use std::collections::BTreeMap;

use chronik_config::name;
use chronik_config::name::AUTHORIZER_CLASS_NAME;
use chronik_io::ExitCode;
use chronik_settings::{
    Kind, Setting, Source, broker_setting_effect, check_unknown_restriction, is_kept_by_cluster,
};
use chronik_types::words::shell_word;
use clap::{ArgMatches, Command};

use super::super::config_sources::kafka::{self, Purpose, Translation};
use super::super::config_sources::{self, RawSettings, properties};
use super::super::output::{self, Output, json_flag, make_private, note};
use super::super::{Failure, Outcome};
use crate::args::{args_of, parsed};

/// The settings that `config import` also accepts as flags, because a Chronik cluster needs them and a Kafka file may
/// lack them.
const FLAGS: [&str; 4] = [
    name::VOTERS,
    name::JOIN,
    name::INTERNAL_LISTENER,
    name::CLUSTER_SECRET_FILE,
];

#[derive(clap::Args)]
struct Options {
    /// A Kafka broker's server.properties
    #[arg(value_name = "FILE")]
    file: String,
}

pub(super) fn command() -> Command {
    let command = Command::new("import")
        .about("Convert a Kafka server.properties file to a TOML configuration file")
        .after_help("Prints the TOML to standard output, and every skipped or renamed setting to standard error. \
             Fails with exit code 2 if the result would not start, or would lose the node's cluster; the flags add \
             what Kafka's file lacks.\n\
             Example: chronik config import server.properties > chronik.toml")
        .args(args_of::<Options>())
        .arg(json_flag());
    config_sources::with_flags(command, FLAGS.into_iter().filter_map(Setting::by_name))
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let path = &options.file;
    let usage = |text: String| Failure::new(ExitCode::Usage, text);
    let text = crate::text_file::read(path, chronik_io::text::decode_config).map_err(usage)?;
    let imported = import(
        &text,
        config_sources::from_flags(args),
        config_sources::secret_from_environment(),
    );
    let Imported {
        toml,
        mut remarks,
        has_secrets,
    } = imported.map_err(|why| usage(format!("cannot import {path}: {why}")))?;
    if !toml.contains("\"listeners\" = ") {
        remarks.push(
            "listeners: not set; unlike Kafka, the default listens on loopback only".to_owned(),
        );
    }
    if has_secrets {
        make_private();
    }
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&serde_json::json!({ "toml": toml, "warnings": remarks }))?;
        return out.flush();
    }
    for remark in remarks {
        note(&remark);
    }
    out.bytes(toml.as_bytes())?;
    out.flush()
}

/// The result of converting a file.
#[derive(Debug)]
struct Imported {
    toml: String,
    /// One line for each setting that was skipped or changed.
    remarks: Vec<String>,
    has_secrets: bool,
}

/// Converts the text of a `server.properties` file to TOML and validates the result. The settings in `flags` are added
/// to the TOML. `secret`, the cluster secret from the environment, is used only for validation.
fn import(text: &str, flags: RawSettings, secret: RawSettings) -> Result<Imported, String> {
    let mut remarks = Vec::new();
    let given = properties::parse(text);
    properties::check_pem_values(given.keys())?;
    let given = given.into_iter();
    let given = given.map(|(name, value)| (name, value, Source::File));
    let translation = Translation {
        given: given.chain(flags).collect(),
        purpose: Purpose::Import,
        is_properties: true,
        remarks: &mut remarks,
    };
    let mut translated = translation.run()?;
    translated.sort_by(|a, b| (&a.0, a.2).cmp(&(&b.0, b.2)));
    let mut lines = BTreeMap::new();
    let mut kept = Vec::new();
    for (name, value, source) in translated {
        let Some(setting) = Setting::find(&name) else {
            check_unknown_restriction(&name, &value).map_err(|why| format!("{name}: {why}"))?;
            remarks.push(format!("{name}: skipped, {}", why_skipped(&name, &value)));
            continue;
        };
        let value = if setting.kind.is_sensitive() {
            value
        } else {
            adapt(&name, value, &mut remarks)?
        };
        // An invalid value is left out of the TOML here. It stays in `kept`, so the validation below reports it.
        if let Ok(plain) = setting.normalize(&value) {
            lines.insert(
                name.clone(),
                format!("{name:?} = {}\n", to_toml(setting, plain)),
            );
        }
        kept.push((name, value, source));
    }
    let has_secrets = kept.iter().any(config_sources::is_secret);
    if !lines
        .keys()
        .any(|name| name.starts_with(name::CLUSTER_SECRET))
    {
        kept.extend(secret);
    }
    let config = config_sources::resolve(kept)?;
    crate::log_filter::directives(config.text(name::LOG_LEVEL))?;
    remarks.extend(config_sources::temporary::check(&config).unwrap_or_else(|why| vec![why]));
    // Kafka has no ACLs without an authorizer, so its clients have none. An admin would imply them here.
    if config.sasl.is_http_login_required && config.given(AUTHORIZER_CLASS_NAME).is_none() {
        lines.insert(
            AUTHORIZER_CLASS_NAME.to_owned(),
            format!("{AUTHORIZER_CLASS_NAME:?} = \"\"\n"),
        );
        remarks.push(format!(
            "{AUTHORIZER_CLASS_NAME}: written as empty, so every user has full access, as in Kafka; remove the line \
             and set chronik.admin.password.file to turn ACLs on"
        ));
    }
    let toml = lines.into_values().collect();
    Ok(Imported {
        toml,
        remarks,
        has_secrets,
    })
}

fn why_skipped(name: &str, value: &str) -> String {
    if is_kept_by_cluster(name) {
        return format!(
            "this is a dynamic cluster-wide setting: use `chronik config set --cluster {name}={}`",
            shell_word(value)
        );
    }
    let effect = broker_setting_effect(name).map(str::to_owned);
    let why = effect.or_else(|| kafka::warning(name));
    why.unwrap_or_else(|| "not a broker setting of Kafka 4.4".to_owned())
}

/// Converts the value of a setting whose meaning differs from Kafka's, and adds a remark about the difference.
fn adapt(name: &str, value: String, remarks: &mut Vec<String>) -> Result<String, String> {
    if value.contains("${") {
        return Err(format!(
            "{name}: {value:?}: variables and config providers are not supported"
        ));
    }
    match name {
        name::LOG_DIRS => {
            let mut directories = kafka::items(&value);
            let first = directories.next().ok_or("log.dirs: must name a directory")?;
            if directories.next().is_some() {
                let remark = "multiple log directories (JBOD) are not supported; using the first";
                remarks.push(format!("{name}: {remark}"));
            }
            return Ok(first.to_owned());
        }
        name::MIN_INSYNC_REPLICAS => remarks.push(format!(
            "{name}: only initialises the cluster-wide value if that is unset; change it later with `chronik config \
             set --cluster`"
        )),
        _ => {}
    }
    Ok(value)
}

fn to_toml(setting: &Setting, plain: String) -> String {
    match (setting.kind, plain.parse::<i64>()) {
        (Kind::Bool, _) => plain,
        // Print the parsed number instead of the original text, because TOML does not allow leading zeros.
        (Kind::Int(..) | Kind::Double(..) | Kind::GzipLevel, Ok(number)) => number.to_string(),
        _ => toml::Value::String(plain).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    const COMBINED: &str = "process.roles=broker,controller\nnode.id=2\n\
        listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n";
    const VOTERS: &str = "1@a:9093,2@b:9093,3@c:9093";

    fn with_flags(text: &str, flags: &[(&str, &str)]) -> Result<Imported, String> {
        let flags = flags.iter();
        let flags = flags.map(|(n, v)| ((*n).to_owned(), (*v).to_owned(), Source::Flag));
        import(text, flags.collect(), Vec::new())
    }

    fn imported(text: &str) -> (String, String) {
        let Imported { toml, remarks, .. } = with_flags(text, &[]).unwrap();
        (toml, remarks.join("\n"))
    }

    fn refused(text: &str) -> String {
        with_flags(text, &[]).unwrap_err()
    }

    #[test]
    fn several_voters_stay_one_cluster() {
        let secret = ("chronik.cluster.secret.file", "/etc/secret");
        let fixed = format!("{COMBINED}controller.quorum.voters={VOTERS}");
        assert!(refused(&fixed).contains("--cluster-secret-file"));
        let toml = with_flags(&fixed, &[secret]).unwrap().toml;
        let read: toml::Table = toml.parse().unwrap();
        assert_eq!(read["chronik.voters"].as_str(), Some(VOTERS));
        assert_eq!(read["chronik.cluster.secret.file"].as_str(), Some(secret.1));

        let dynamic = format!("{COMBINED}controller.quorum.bootstrap.servers=a:9093,b:9093,c:9093");
        assert!(refused(&dynamic).contains("--voters"));
        let named = with_flags(&dynamic, &[secret, ("chronik.voters", VOTERS)]);
        assert_eq!(named.unwrap().toml, toml);

        let forwarded = fixed.replace("CONTROLLER://:9093", "CONTROLLER://:19093");
        let toml = with_flags(&forwarded, &[secret]).unwrap().toml;
        assert!(
            toml.contains(r#""chronik.internal.listener" = "[::]:19093""#),
            "{toml}"
        );
    }

    #[test]
    fn a_node_becomes_a_single_node_cluster_only_if_it_was_one_in_kafka() {
        for quorum in ["voters=2@b:9093", "bootstrap.servers=localhost:9093"] {
            let (toml, _) = imported(&format!("{COMBINED}controller.quorum.{quorum}"));
            assert_eq!(
                toml,
                "\"listeners\" = \"PLAINTEXT://:9092\"\n\"node.id\" = 2\n"
            );
        }
        for (more, cause) in [
            ("controller.quorum.voters=1@a:9093", "node 2 is not among"),
            (
                "controller.quorum.bootstrap.servers=a:9093",
                "other controllers",
            ),
            (
                "controller.quorum.bootstrap.servers=localhost:9094",
                "other controllers",
            ),
            ("process.roles=broker", "separate controllers"),
            ("process.roles=controller", "only a controller"),
            (
                "zookeeper.connect=z:2181\ndefault.replication.factor=3",
                "ZooKeeper",
            ),
        ] {
            let error = refused(&format!("{COMBINED}{more}"));
            assert!(error.contains(cause), "{more}: {error}");
        }
    }

    #[test]
    fn a_value_is_converted_or_fails_the_import_and_is_never_dropped() {
        let (toml, _) =
            imported("delete.topic.enable=FALSE\nnum.partitions=03\nlog.retention.hours=-2");
        expect![[r#"
            "delete.topic.enable" = false
            "log.retention.ms" = -1
            "num.partitions" = 3
        "#]]
        .assert_eq(&toml);
        for name in [
            "message.max.bytes",
            "log.retention.hours",
            "delete.topic.enable",
        ] {
            assert!(refused(&format!("{name}=some")).starts_with(name));
        }
        assert!(refused("log.dirs=${env:DATA}").contains("config providers"));
    }

    #[test]
    fn a_security_section_is_kept_as_it_is() {
        let text = "listeners=LAB://:9095,OFFICE://:9096\nlistener.security.protocol.map=LAB:PLAINTEXT,OFFICE:SSL\n\
                    ssl.keystore.location=/etc/node.jks\nssl.keystore.password=a\"b${c\n\
                    listener.name.office.ssl.client.auth=required\n";
        let (toml, remarks) = imported(text);
        expect![[r#"
            "authorizer.class.name" = ""
            "listener.name.office.ssl.client.auth" = "required"
            "listener.security.protocol.map" = "LAB:PLAINTEXT,OFFICE:SSL"
            "listeners" = "LAB://:9095,OFFICE://:9096"
            "ssl.keystore.location" = "/etc/node.jks"
            "ssl.keystore.password" = 'a"b${c'
        "#]]
        .assert_eq(&toml);
        assert!(remarks.contains("every user has full access"), "{remarks}");
        let error = refused(
            "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nhidden\n-----END PRIVATE KEY-----",
        );
        assert!(
            error.contains("backslash") && !error.contains("hidden"),
            "{error}"
        );
    }

    #[test]
    fn tls_between_kafka_nodes_becomes_tls_on_the_internal_listener() {
        let secret = ("chronik.cluster.secret.file", "/etc/secret");
        let cluster = format!("{COMBINED}controller.quorum.voters={VOTERS}\n");
        let required = r#""chronik.internal.tls" = "require""#;
        let copied = r#""listener.name.chronik.internal.ssl.keystore.location" = "/own.p12""#;
        for secured in [
            "listener.security.protocol.map=CONTROLLER:SSL\nlistener.name.controller.ssl.keystore.location=/own.p12",
            "security.inter.broker.protocol=SSL\nlistener.name.ssl.ssl.keystore.location=/own.p12",
        ] {
            let toml = with_flags(&format!("{cluster}{secured}"), &[secret])
                .unwrap()
                .toml;
            assert!(toml.contains(required) && toml.contains(copied), "{toml}");
            assert!(!toml.contains("name.controller."), "{toml}");
        }
        assert!(
            !with_flags(&cluster, &[secret])
                .unwrap()
                .toml
                .contains("tls")
        );
    }

    #[test]
    fn a_dynamic_setting_is_skipped_and_the_command_to_set_it_is_shown() {
        let (toml, remarks) = imported("unclean.leader.election.enable=true\n");
        assert_eq!(toml, "");
        assert_eq!(
            remarks,
            "unclean.leader.election.enable: skipped, this is a dynamic cluster-wide setting: \
             use `chronik config set --cluster unclean.leader.election.enable=true`"
        );
    }

    #[test]
    fn settings_of_kafkas_pluggable_parts_are_known() {
        let (toml, remarks) = imported(
            "listener.name.office.gssapi.sasl.kerberos.service.name=x\n\
             metrics.jmx.exclude=x\n\
             rsm.config.dir=/x\n\
             zookeeper.connect=x\n",
        );
        assert_eq!(toml, "");
        expect![[r#"
            zookeeper.connect: skipped, the other brokers are known only to ZooKeeper; without --voters or --join this node is a single-node cluster
            listener.name.office.gssapi.sasl.kerberos.service.name: skipped, Kerberos (GSSAPI) is not supported
            metrics.jmx.exclude: skipped, metrics are served in Prometheus format at /metrics
            rsm.config.dir: skipped, tiered storage uses the backup of chronik.remote.url, without plugins or tasks of its own"#]]
        .assert_eq(&remarks);
    }

    #[test]
    fn a_setting_that_only_initialises_the_cluster_wide_value_gets_a_remark() {
        let (toml, remarks) = imported("min.insync.replicas=2\n");
        assert_eq!(toml, "\"min.insync.replicas\" = 2\n");
        assert_eq!(
            remarks,
            "min.insync.replicas: only initialises the cluster-wide value if that is unset; \
             change it later with `chronik config set --cluster`"
        );
    }

    #[test]
    fn a_broker_file_is_converted_with_a_remark_for_each_skipped_setting() {
        let (toml, remarks) = imported(include_str!("server.properties"));
        expect![[r#"
            "advertised.listeners" = "PLAINTEXT://kafka-7.example.com:9092"
            "auto.create.topics.enable" = false
            "broker.rack" = "rack-2"
            "compression.type" = "zstd"
            "default.replication.factor" = 3
            "listener.security.protocol.map" = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"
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
            controller.quorum.bootstrap.servers: skipped, this node is the only controller
            com.example.reporter.host: skipped, not a broker setting of Kafka 4.4
            log.dirs: multiple log directories (JBOD) are not supported; using the first
            metric.reporters: skipped, metrics are served in Prometheus format at /metrics
            num.io.threads: skipped, all work shares one thread pool with a thread per CPU core
            num.network.threads: skipped, all work shares one thread pool with a thread per CPU core"#]].assert_eq(&remarks);
        let read: toml::Table = toml.parse().unwrap();
        assert_eq!(read["num.partitions"].as_integer(), Some(3));
    }
}
