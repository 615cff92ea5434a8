//! `chronik config describe|set|unset`: the dynamic settings of a topic, one broker, all brokers or a group.
//!
//! A cluster stores every setting that Kafka has, including settings that have no effect in Chronik. `describe` and
//! `set` point these out.

use chronik_client::{Client, ConfigChange, ConfigEntry, ConfigSource, ConfigTarget};
use chronik_settings::{Scope, Setting, Source, broker_setting_effect, without_effect};
use chronik_types::NodeId;
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use super::super::confirm::yes_flag;
use super::super::output::{self, Output, table};
use super::super::topic::backup::wait_option;
use super::super::topic::parse_config;
use super::super::{Outcome, cluster};
use crate::args::{args_of, parsed};
use crate::config_sources;
use crate::guard;

#[derive(clap::Args)]
struct DescribeOptions {
    /// Include settings that have their default value
    #[arg(long)]
    all: bool,
}

pub(super) fn describe_command() -> Command {
    with_target(Command::new("describe").about(
        "Show the settings of a topic, broker, cluster or group, and the source of each value",
    ))
    .args(args_of::<DescribeOptions>())
    .arg(output::json_flag().help("Print one line of JSON instead of a table"))
    .arg(cluster::bootstrap())
}

#[derive(clap::Args)]
struct SetOptions {
    /// Settings and their new values
    #[arg(value_name = "NAME=VALUE", num_args = 1.., required = true, value_parser = parse_config)]
    change: Vec<(String, String)>,
}

pub(super) fn set_command() -> Command {
    with_target(
        Command::new("set").about("Set dynamic settings; either all changes are applied or none"),
    )
    .after_help("Example: chronik config set --topic orders retention.ms=86400000")
    .args(args_of::<SetOptions>())
    .args(guard_options())
    .arg(output::json_flag())
    .arg(cluster::bootstrap())
}

#[derive(clap::Args)]
struct UnsetOptions {
    /// Settings to remove
    #[arg(value_name = "NAME", num_args = 1.., required = true)]
    change: Vec<String>,
}

pub(super) fn unset_command() -> Command {
    with_target(Command::new("unset").about("Remove dynamic settings, reverting to the defaults"))
        .args(args_of::<UnsetOptions>())
        .args(guard_options())
        .arg(output::json_flag())
        .arg(cluster::bootstrap())
}

#[derive(clap::Args)]
struct GuardOptions {
    /// Show what the change would delete, and change nothing
    #[arg(long)]
    dry_run: bool,
}

fn guard_options() -> Vec<Arg> {
    [
        vec![yes_flag()],
        args_of::<GuardOptions>(),
        vec![wait_option()],
    ]
    .concat()
}

#[derive(clap::Args)]
struct TargetOptions {
    /// Settings of this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Settings of this broker
    #[arg(long, value_name = "ID", value_parser = value_parser!(i32).range(0..))]
    broker: Option<i32>,
    /// Cluster-wide broker defaults; per-broker settings override them
    #[arg(long)]
    cluster: bool,
    /// Settings of this group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
}

fn with_target(command: Command) -> Command {
    command.args(args_of::<TargetOptions>()).group(
        ArgGroup::new("target")
            .args(["topic", "broker", "cluster", "group"])
            .required(true),
    )
}

fn target(args: &ArgMatches) -> ConfigTarget {
    let options: TargetOptions = parsed(args);

    match (options.topic, options.broker, options.group) {
        (Some(topic), ..) => ConfigTarget::Topic(topic),
        (None, Some(node), _) => ConfigTarget::Broker(NodeId::new(node)),
        (None, None, Some(group)) => ConfigTarget::Group(group),
        (None, None, None) => ConfigTarget::Cluster,
    }
}

fn scope(target: &ConfigTarget) -> Scope {
    match target {
        ConfigTarget::Topic(_) => Scope::Topic,
        ConfigTarget::Broker(_) | ConfigTarget::Cluster => Scope::Broker,
        ConfigTarget::Group(_) | ConfigTarget::ClientMetrics(_) => Scope::Group,
    }
}

pub(super) async fn describe(args: &ArgMatches) -> Outcome {
    let target = target(args);
    let scope = scope(&target);
    let client = cluster::connect(args).await?;
    let mut entries = match client.describe_configs(&target).await {
        Ok(entries) => entries,
        Err(error) => return Err(cluster::explain_existing(&client, &error).await),
    };
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    if !parsed::<DescribeOptions>(args).all {
        entries.retain(|entry| entry.source != ConfigSource::Default);
    }
    let mut out = Output::new();
    if output::is_json(args) {
        let entries: Vec<_> = entries.iter().map(|entry| to_json(scope, entry)).collect();
        out.json(&entries)?;
    } else if entries.is_empty() {
        out.line(&format!(
            "nothing is set for {target}; --all shows the defaults"
        ))?;
    } else {
        let rows = entries.into_iter().map(|entry| row(scope, entry));
        out.line(&table(
            &["NAME", "VALUE", "SOURCE", "EFFECT OF A CHANGE"],
            &[],
            rows,
        ))?;
    }
    out.flush()
}

fn to_json(scope: Scope, entry: &ConfigEntry) -> serde_json::Value {
    json!({
        "name": entry.name,
        "value": entry.value,
        "source": entry.source.name(),
        "read_only": entry.read_only,
        "sensitive": entry.sensitive,
        "no_effect": without_effect(scope, &entry.name),
    })
}

fn row(scope: Scope, entry: ConfigEntry) -> Vec<String> {
    let value = match entry.value {
        _ if entry.sensitive => "(hidden)".to_owned(),
        Some(value) => value,
        None => String::new(),
    };
    let changes = match without_effect(scope, &entry.name) {
        Some(why) => format!("no effect: {why}"),
        None if entry.read_only => "after restart".to_owned(),
        None => "immediate".to_owned(),
    };
    vec![entry.name, value, entry.source.name().to_owned(), changes]
}

pub(super) async fn set(args: &ArgMatches) -> Outcome {
    let options: SetOptions = parsed(args);
    let given = options.change.iter();
    let changes = given.cloned();
    let is_secret = |(name, value): &(String, String)| {
        config_sources::is_secret(&(name.clone(), value.clone(), Source::Flag))
    };
    if let Some((name, _)) = changes.clone().find(is_secret) {
        return Err(crate::usage(format!(
            "{name}: other users of this machine can read a command line; put the secret into each node's \
             configuration file"
        )));
    }
    let changes = changes.map(|(name, value)| ConfigChange::Set(name, value));
    alter(args, changes.collect()).await
}

pub(super) async fn unset(args: &ArgMatches) -> Outcome {
    let options: UnsetOptions = parsed(args);
    let given = options.change.iter();
    alter(args, given.cloned().map(ConfigChange::Delete).collect()).await
}

async fn alter(args: &ArgMatches, changes: Vec<ConfigChange>) -> Outcome {
    let target = target(args);
    let client = cluster::connect(args).await?;
    if parsed::<GuardOptions>(args).dry_run {
        return dry_run(args, &client, &target, &changes).await;
    }
    let deleted = guard::before_settings(args, &client, &target, &changes).await?;
    if let Err(error) = client.alter_configs(&target, &changes).await {
        return Err(cluster::explain_existing(&client, &error).await);
    }
    let changed = changes.iter().map(ConfigChange::name);
    let json = json!({ "target": target.to_string(), "changed": changed.collect::<Vec<_>>() });
    let text = format!("updated the settings of {target}");
    let mut warnings = remarks(scope(&target), &changes);
    warnings.extend(deleted);
    if let ConfigTarget::Group(group) = &target {
        let delivery = client.share_delivery(group, true).await;
        warnings.extend(
            delivery
                .and_then(|delivery| delivery.finding())
                .map(|finding| format!("warning: {}", finding.cause)),
        );
    }
    output::result_with_warnings(args, json, &text, &warnings)
}

/// Shows what the changes would delete.
pub(crate) async fn dry_run(
    args: &ArgMatches,
    client: &Client,
    target: &ConfigTarget,
    changes: &[ConfigChange],
) -> Outcome {
    client
        .validate_configs(target, changes)
        .await
        .map_err(cluster::explain)?;
    let counted = guard::preview_settings(client, target, changes).await;
    let json = json!({ "target": target.to_string(), "changed": [], "dry_run": true });
    let verdict = if counted.lines.is_empty() {
        "; the change would delete nothing now"
    } else {
        ""
    };
    let text = format!("dry run: the settings of {target} were not changed{verdict}");
    output::result_with_warnings(
        args,
        json,
        &text,
        &[remarks(scope(target), changes), counted.warnings()].concat(),
    )
}

/// Returns a warning for each setting that is set but has no effect.
pub(crate) fn remarks(scope: Scope, changes: &[ConfigChange]) -> Vec<String> {
    let set = changes.iter().filter_map(|change| match change {
        ConfigChange::Set(name, _) => Some(name),
        ConfigChange::Delete(_) => None,
    });
    let remark = |name: &String| {
        let why = match scope {
            Scope::Broker if is_static_node_setting(name) => Some(
                "this is a static setting; set it in the node's configuration and restart the node"
                    .to_owned(),
            ),
            Scope::Broker | Scope::Topic | Scope::Group => without_effect(scope, name),
        };
        why.map(|why| format!("{name}: no effect: {why}"))
    };
    set.filter_map(remark).collect()
}

/// Whether a setting is a static, Chronik-only node setting, which the cluster metadata does not store.
fn is_static_node_setting(name: &str) -> bool {
    Setting::by_name(name).is_some() && broker_setting_effect(name).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_does_nothing_is_confirmed_with_the_reason() {
        let set = |name: &str| ConfigChange::Set(name.to_owned(), "4".to_owned());
        let brokers = [
            set("num.io.threads"),
            set("log.retention.ms"),
            set("chronik.memory.budget.bytes"),
            set("num.io.thread"),
            ConfigChange::Delete("background.threads".to_owned()),
        ];
        let mut warnings = remarks(Scope::Broker, &brokers);
        warnings.extend(remarks(
            Scope::Topic,
            &[set("flush.ms"), set("retention.ms")],
        ));
        warnings.extend(remarks(Scope::Group, &[set("share.session.timeout.ms")]));
        expect_test::expect![[r#"
            num.io.threads: no effect: all work shares one thread pool with a thread per CPU core
            chronik.memory.budget.bytes: no effect: this is a static setting; set it in the node's configuration and restart the node
            num.io.thread: no effect: unknown setting; did you mean num.io.threads?
            flush.ms: no effect: flushing (fsync) is controlled by chronik.durability"#]]
        .assert_eq(&warnings.join("\n"));
    }

    #[test]
    fn the_effect_column_marks_settings_without_effect() {
        let changes = |name: &str, read_only| {
            let entry = ConfigEntry {
                name: name.to_owned(),
                value: Some("4".to_owned()),
                source: ConfigSource::Cluster,
                read_only,
                sensitive: false,
            };
            row(Scope::Broker, entry).pop()
        };
        let why = "no effect: all work shares one thread pool with a thread per CPU core";
        assert_eq!(changes("num.io.threads", false).as_deref(), Some(why));
        let at = |name, read_only| changes(name, read_only).unwrap_or_default();
        assert_eq!(at("log.retention.ms", false), "immediate");
        assert_eq!(at("node.id", true), "after restart");
    }

    #[test]
    fn exactly_one_target_is_named() {
        let parse = |args: &[&str]| describe_command().try_get_matches_from(args);
        assert!(parse(&["describe"]).is_err());
        assert!(parse(&["describe", "--topic", "t", "--cluster"]).is_err());
        let broker = parse(&["describe", "--broker", "2"]).unwrap();
        assert_eq!(target(&broker), ConfigTarget::Broker(NodeId::new(2)));
        let all = parse(&["describe", "--cluster"]).unwrap();
        assert_eq!(target(&all), ConfigTarget::Cluster);
        assert!(
            set_command()
                .try_get_matches_from(["set", "--cluster", "a"])
                .is_err()
        );
    }
}
