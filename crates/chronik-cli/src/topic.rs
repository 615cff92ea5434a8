//! `chronik topic create|list|describe|alter|copy|trim|salvage|delete`.
//!
//! Out of scope: assigning replicas explicitly (see `chronik cluster reassign`), and settings of resources other than
//! topics.

mod aftermath;
pub(crate) mod backup;
mod copy;
mod describe;
mod salvage;
mod trim;

use std::collections::BTreeMap;

use chronik_client::each_node::Unavailable;
use chronik_client::{Client, ConfigChange, ConfigTarget, IfMissing, NewTopic, Operation};
use chronik_deletions::{Undo, internal_topic_contents};
use chronik_settings::Scope;
use chronik_types::ErrorCode;
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use self::aftermath::Aftermath;
use super::config::remarks;
use super::output::{self, Output, table};
use super::{Outcome, cluster};
use crate::args::{arg_of, args_of, parsed};
use crate::cluster::operate::DryRunFlag;
use crate::confirm::yes_flag;
use crate::guard::{self, Loss};
use cluster::explain;
use cluster::operate::{self, Mode};

#[derive(clap::Args)]
struct DeleteOptions {
    /// Topics to delete
    #[arg(value_name = "NAME", num_args = 1.., required = true)]
    name: Vec<String>,
    /// Do not fail if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    /// Count the records, and delete nothing
    #[arg(long)]
    dry_run: bool,
    /// Allow deleting internal topics; deleting __consumer_offsets loses all committed offsets
    #[arg(long)]
    force: bool,
}

#[derive(clap::Args)]
struct DescribeOptions {
    /// Topics to describe [default: all except internal topics]
    #[arg(value_name = "NAME")]
    name: Vec<String>,
}

#[derive(clap::Args)]
struct ListOptions {
    /// Include internal topics such as __consumer_offsets
    #[arg(long)]
    internal: bool,
}

pub(crate) fn command() -> Command {
    Command::new("topic")
        .about("Create, list, describe, alter, copy, trim and delete topics")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(create_command())
        .subcommand(
            Command::new("list")
                .about("List topics, with the size of one replica on the disks")
                .args(args_of::<ListOptions>())
                .arg(json_flag())
                .arg(cluster::bootstrap()),
        )
        .subcommand(
            Command::new("describe")
                .about("Show partitions, leaders, replicas, ISR, offsets, sizes and settings")
                .args(args_of::<DescribeOptions>())
                .arg(json_flag())
                .arg(cluster::bootstrap()),
        )
        .subcommand(alter_command())
        .subcommand(copy::command())
        .subcommand(trim::command())
        .subcommand(salvage::command())
        .subcommand(
            Command::new("delete")
                .about("Delete topics; `chronik undo` brings them back for a day")
                .args(args_of::<DeleteOptions>())
                .args([permanently_flag(), backup::wait_option(), yes_flag()])
                .arg(output::json_flag())
                .arg(cluster::bootstrap()),
        )
}

#[derive(clap::Args)]
struct CreateOptions {
    /// Topic names; --json prints one line for each
    #[arg(value_name = "NAME", required = true, num_args = 1..)]
    name: Vec<String>,
    /// Number of replicas of each partition [default: the broker's default.replication.factor; if unset, the number of
    /// brokers, up to 3]
    #[arg(long, short = 'r', value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Do not fail if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
}

fn create_command() -> Command {
    Command::new("create")
        .about("Create one or more topics")
        .after_help(
            "Example: chronik topic create orders --partitions 6 --config retention.ms=86400000",
        )
        .args(args_of::<CreateOptions>())
        .arg(partitions_arg(
            "Number of partitions [default: the broker's num.partitions]",
        ))
        .arg(config_arg())
        .arg(output::json_flag())
        .arg(cluster::bootstrap())
}

const OTHER_CHANGES: [&str; 3] = ["partitions", "config", "delete_config"];

#[derive(clap::Args)]
struct AlterOptions {
    /// Topic name
    #[arg(value_name = "NAME")]
    name: String,
    /// Remove a topic setting, reverting to the default; repeatable
    #[arg(long, value_name = "NAME")]
    delete_config: Vec<String>,
    /// New number of replicas of each partition; --wait and --timeout apply only to this change
    #[arg(long, short = 'r', value_name = "N", value_parser = value_parser!(i16).range(1..))]
    #[arg(conflicts_with_all = OTHER_CHANGES)]
    replication_factor: Option<i16>,
}

fn alter_command() -> Command {
    // These options conflict with `--replication-factor`, so that a rejected change of the replication factor does not
    // leave another change applied.

    let mut waits = operate::move_options().into_iter();
    let dry_run = waits.next().expect("--dry-run comes first");
    Command::new("alter")
        .about("Add partitions to a topic, or change its settings or its replication factor")
        .args(args_of::<AlterOptions>())
        .arg(partitions_arg(
            "New total number of partitions; can only be increased",
        ))
        .arg(config_arg())
        .args([backup::wait_option(), yes_flag()])
        .arg(dry_run.help(
            "Show what the settings would delete, the new partitions, or the moves and the \
            load of each node, and change nothing",
        ))
        .args(waits.map(|option| option.conflicts_with_all(OTHER_CHANGES)))
        .arg(output::json_flag())
        .group(
            ArgGroup::new("change")
                .args(OTHER_CHANGES)
                .arg("replication_factor")
                .multiple(true)
                .required(true),
        )
        .arg(cluster::bootstrap())
}

#[derive(clap::Args)]
struct PermanentlyFlag {
    /// Keep nothing in the trash, so that neither this nor an earlier trim can be undone
    #[arg(long)]
    permanently: bool,
}

fn permanently_flag() -> Arg {
    arg_of::<PermanentlyFlag>()
}

/// With `--permanently`, a loss that could be undone becomes final.
fn undo_unless_permanent(args: &ArgMatches, undo: Undo) -> Undo {
    if parsed::<PermanentlyFlag>(args).permanently {
        Undo::impossible("--permanently keeps nothing in the trash")
    } else {
        undo
    }
}

fn json_flag() -> Arg {
    output::json_flag().help("Print one line of JSON instead of a table")
}

#[derive(clap::Args)]
struct PartitionsFlag {
    #[arg(long, short = 'p', value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
}

fn partitions_arg(help: &'static str) -> Arg {
    arg_of::<PartitionsFlag>().help(help)
}

#[derive(clap::Args)]
struct ConfigFlag {
    /// Topic setting, such as cleanup.policy=compact; repeatable
    #[arg(long, short = 'c', value_name = "NAME=VALUE", value_parser = parse_config)]
    config: Vec<(String, String)>,
}

fn config_arg() -> Arg {
    arg_of::<ConfigFlag>()
}

pub(crate) fn parse_config(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => {
            let value = chronik_settings::plain_value(name.trim(), value);
            Ok((name.trim().to_owned(), value))
        }
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("create", args)) => cluster::run(create(args)),
        Some(("list", args)) => cluster::run(list(args)),
        Some(("describe", args)) => cluster::run(describe::run(args)),
        Some(("alter", args)) => cluster::run(alter(args)),
        Some(("salvage", args)) => cluster::run(salvage::run(args)),
        Some(("copy", args)) => cluster::run(copy::run(args)),
        Some(("trim", args)) => trim::run(args),
        Some(("delete", args)) => cluster::run(delete(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

fn configs(args: &ArgMatches) -> Vec<(String, String)> {
    parsed::<ConfigFlag>(args).config
}

async fn create(args: &ArgMatches) -> Outcome {
    let options: CreateOptions = parsed(args);
    let names: Vec<_> = options.name.iter().collect();
    // `topic create orders 6` more likely means six partitions than a topic named 6.
    if let Some(number) = names
        .iter()
        .skip(1)
        .find(|name| name.parse::<u32>().is_ok())
    {
        return Err(crate::usage(format!(
            "for {number} partitions, pass --partitions {number}; create a topic of that name alone"
        )));
    }
    let client = cluster::connect(args).await?;
    for name in names {
        let topic = NewTopic {
            name: name.clone(),
            partitions: parsed::<PartitionsFlag>(args).partitions,
            replication_factor: options.replication_factor,
            configs: configs(args),
        };
        create_one(args, &client, topic).await?;
    }
    Ok(())
}

async fn create_one(
    args: &ArgMatches,
    client: &chronik_client::Client,
    topic: NewTopic,
) -> Outcome {
    let name = &topic.name;
    let created = match client.create_topic(&topic).await {
        Ok(created) => created,
        Err(error)
            if error.code() == Some(ErrorCode::TopicAlreadyExists)
                && parsed::<CreateOptions>(args).if_not_exists =>
        {
            let json = json!({ "topic": name, "created": false, "warnings": [] });
            return output::result(args, &json, &format!("topic {name} already exists"));
        }
        Err(error) => return Err(explain(error)),
    };
    let known = created.partitions.zip(created.replication_factor);
    let details = known.map_or_else(String::new, |(partitions, replicas)| {
        format!(": partitions {partitions}, replication factor {replicas}")
    });
    let configs = topic.configs.iter().cloned();
    let set: Vec<_> = configs
        .map(|(name, value)| ConfigChange::Set(name, value))
        .collect();
    let json = json!({
        "topic": name,
        "created": true,
        "partitions": created.partitions,
        "replication_factor": created.replication_factor,
    });
    let text = format!("created topic {name}{details}");
    let mut warnings = remarks(Scope::Topic, &set);
    warnings.extend(guard::warnings(&chronik_deletions::short_retentions(&set)));
    output::result_with_warnings(args, json, &text, &warnings)
}

async fn list(args: &ArgMatches) -> Outcome {
    let ListOptions { internal } = parsed(args);
    let client = cluster::connect(args).await?;
    let topics = client.all_topics().await.map_err(explain)?;
    let mut sizes = BTreeMap::<String, u64>::new();
    for ((name, _), replicas) in client
        .replica_sizes(None, &mut Unavailable::default())
        .await
    {
        let largest = replicas.values().map(|size| size.local).max();
        *sizes.entry(name).or_default() += largest.unwrap_or(0).unsigned_abs();
    }
    let shown = topics
        .into_iter()
        .filter(|(_, topic)| internal || !topic.internal)
        .map(|(name, topic)| {
            let first = topic.partitions.values().next();
            let replicas = first.map_or(0, |partition| partition.replicas.len());
            (name, topic, replicas)
        });
    let mut out = Output::new();
    if output::is_json(args) {
        let topics: Vec<_> = shown
            .map(|(name, topic, replicas)| {
                json!({
                    "name": name,
                    "id": topic.id.map(|id| id.to_string()),
                    "partitions": topic.partitions.len(),
                    "replication_factor": replicas,
                    "internal": topic.internal,
                    "size_bytes": sizes.get(&name),
                })
            })
            .collect();
        out.json(&topics)?;
    } else {
        let rows: Vec<_> = shown
            .map(|(name, topic, replicas)| {
                let size = sizes
                    .get(&name)
                    .map_or_else(|| "-".to_owned(), |bytes| output::size(*bytes));
                vec![
                    name,
                    topic.partitions.len().to_string(),
                    replicas.to_string(),
                    size,
                ]
            })
            .collect();
        if rows.is_empty() {
            cluster::note_hidden(&client);
            out.line("no topics; create one with `chronik topic create NAME`")?;
        } else {
            out.line(&table(
                &["TOPIC", "PARTITIONS", "REPLICATION FACTOR", "SIZE"],
                &[1, 2, 3],
                rows,
            ))?;
        }
    }
    out.flush()
}

async fn alter(args: &ArgMatches) -> Outcome {
    let options: AlterOptions = parsed(args);
    let new_count = parsed::<PartitionsFlag>(args).partitions;
    let DryRunFlag { dry_run } = parsed(args);
    let topic = options.name.clone();
    let set = configs(args).into_iter();
    let mut changes: Vec<_> = set
        .map(|(name, value)| ConfigChange::Set(name, value))
        .collect();
    let deleted = options.delete_config.iter();
    changes.extend(deleted.cloned().map(ConfigChange::Delete));
    let client = cluster::connect(args).await?;
    let found = match client.topic(&topic, IfMissing::Fail).await {
        Ok(found) => found,
        Err(error) => return Err(cluster::explain_existing(&client, &error).await),
    };
    let partitions = &found.partitions;
    if let Some(factor) = &options.replication_factor {
        if !dry_run
            && partitions
                .values()
                .any(|state| state.replicas.len() > factor.unsigned_abs().into())
        {
            guard::ask(
                args,
                &format!("with a replication factor of {factor}, {topic} survives fewer failures"),
                "lower it",
            )?;
        }
        let operation = Operation::SetReplicationFactor(topic, *factor);
        return operate::run(&client, &operation, Mode::of(args), output::is_json(args)).await;
    }
    let target = ConfigTarget::Topic(topic.clone());
    if dry_run {
        if let Some(count) = new_count.map(|count| count.unsigned_abs() as usize) {
            let current = partitions.len();
            if count <= current {
                return Err(crate::failure(format!(
                    "topic {topic} has {current} partitions already, and partitions cannot be removed"
                )));
            }
            let text = format!(
                "dry run: {topic} would grow from {current} to {count} partitions; keys then move to other partitions, \
                 which breaks their order"
            );
            if changes.is_empty() {
                return output::result(
                    args,
                    &json!({ "topic": topic, "altered": false, "partitions": count }),
                    &text,
                );
            }
            output::note(&text);
        }
        return super::config::dry_run(args, &client, &target, &changes).await;
    }
    if new_count.is_some_and(|count| count.unsigned_abs() as usize > partitions.len()) {
        if let Some(harm) = chronik_deletions::growth_harm(&client, &topic, &found).await {
            let undo = Undo::impossible("partitions cannot be removed");
            guard::before_loss(args, &[harm], (Loss::SideEffect, Some(&undo)), "add them")?;
        } else {
            let effect = format!(
                "with more partitions, keys of {topic} move to other partitions, which breaks their order"
            );
            guard::ask(args, &effect, "add them")?;
        }
    }
    let mut warnings = remarks(Scope::Topic, &changes);
    warnings.extend(guard::before_settings(args, &client, &target, &changes).await?);
    // Change the settings before adding partitions. A rejected setting then leaves the topic unchanged, whereas added
    // partitions could not be removed again.
    if !changes.is_empty() {
        client
            .alter_topic_configs(&topic, &changes)
            .await
            .map_err(explain)?;
    }
    if let Some(count) = new_count {
        client
            .create_partitions(&topic, count)
            .await
            .inspect_err(|_| warnings.iter().for_each(|line| output::note(line)))
            .map_err(explain)?;
    }
    let json = json!({ "topic": topic, "altered": true });
    let text = format!("altered topic {topic}");
    output::result_with_warnings(args, json, &text, &warnings)
}

async fn delete(args: &ArgMatches) -> Outcome {
    let options: DeleteOptions = parsed(args);
    let names = options.name.iter();
    let client = cluster::connect(args).await?;
    // Treat `_schemas` as an internal topic too, because the cluster itself protects it only while the schema registry
    // owns it.
    let internal_topic_contents = |name: &str| {
        internal_topic_contents(name).or_else(|| (name == "_schemas").then_some("all schemas"))
    };
    let is_allowed = |name: &&String| internal_topic_contents(name).is_none() || options.force;
    let allowed: Vec<_> = names.clone().filter(is_allowed).cloned().collect();
    let mut counted = guard::preview_deletion(&client, &allowed).await;
    counted.undo = counted.undo.map(|undo| undo_unless_permanent(args, undo));
    if options.dry_run {
        let kept =
            names.filter(|name| !is_allowed(name) || !client.cluster().topics.contains_key(*name));
        counted.lines.extend(kept.map(|name| {
            format!(
                "topic {} does not exist, is hidden from this user, or needs --force",
                output::printable(name)
            )
        }));
        return output::result_with_warnings(
            args,
            json!({ "dry_run": true }),
            "dry run: nothing was deleted",
            &counted.warnings(),
        );
    }
    let undo = counted.undo.as_ref();
    guard::before_loss(args, &counted.lines, (Loss::Intended, undo), "delete")?;
    let cluster = client.cluster();
    let ids = allowed
        .iter()
        .filter_map(|name| cluster.topics.get(name)?.id);
    let ids: Vec<_> = ids.map(|id| id.to_string()).collect();
    let has_backup = backup::await_upload(args, &client, &allowed).await;
    let aftermath = Aftermath::before_deletion(&client, &allowed, has_backup).await;
    let mut results = Vec::new();
    for name in names {
        let result = match internal_topic_contents(name).filter(|_| !options.force) {
            Some(lost) => Err(format!(
                "topic {name} is an internal topic: deleting it loses {lost}; pass --force to delete it anyway"
            )),
            None => delete_one(&client, name, options.if_exists).await,
        };
        results.push((name, result));
    }
    if parsed::<PermanentlyFlag>(args).permanently {
        crate::undo::purge_matching(&client, |entry| ids.contains(&entry.id)).await?;
    }
    if has_backup {
        backup::record_deletion(&client).await;
    }
    let printed = output::deletions(args, "topic", &results);
    let deleted = results.iter().filter(|(_, result)| *result == Ok(true));
    aftermath
        .report(
            args,
            &client,
            &Vec::from_iter(deleted.map(|(name, _)| name.as_str())),
            undo.filter(|undo| undo.is_possible),
        )
        .await;
    printed
}

/// Deletes a topic, and returns whether it existed.
async fn delete_one(client: &Client, name: &str, if_exists: bool) -> Result<bool, String> {
    match client.delete_topic(name).await {
        Ok(()) => Ok(true),
        Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
            Err(cluster::words(&error))
        }
        Err(_) if if_exists => Ok(false),
        Err(error) => {
            let missing = cluster::explain_existing(client, &error).await.message;
            Err(format!("{missing}; pass --if-exists to ignore this"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_may_contain_equals_signs() {
        let parsed = parse_config("a = b=c").unwrap();
        assert_eq!(parsed, ("a".to_owned(), "b=c".to_owned()));
        assert_eq!(parse_config("retention.ms=7d").unwrap().1, "604800000");
        assert!(parse_config("a").is_err());
        assert!(parse_config("=b").is_err());
    }

    #[test]
    fn every_internal_topic_says_what_would_be_lost() {
        for name in [
            "__consumer_offsets",
            "__transaction_state",
            "__share_group_state",
            "__own",
            "orders",
        ] {
            let topic = chronik_types::TopicName::new(name).unwrap();
            assert_eq!(
                internal_topic_contents(name).is_some(),
                topic.is_internal(),
                "{name}"
            );
        }
    }

    #[test]
    fn altering_nothing_is_refused() {
        let parse = |args: &[&str]| command().try_get_matches_from(args);
        assert!(parse(&["topic", "alter", "t"]).is_err());
        assert!(parse(&["topic", "alter", "t", "--delete-config", "retention.ms"]).is_ok());
        assert!(parse(&["topic", "alter", "t", "--partitions", "0"]).is_err());
    }

    #[test]
    fn each_change_has_a_dry_run_and_the_replication_factor_changes_alone() {
        let parse = |line: &str| command().try_get_matches_from(line.split(' '));
        assert!(parse("topic alter t --replication-factor 2 --dry-run").is_ok());
        assert!(parse("topic alter t --partitions 2 --dry-run").is_ok());
        assert!(parse("topic alter t --replication-factor 2 --config a=b").is_err());
    }

    #[test]
    fn the_kafka_name_of_the_bootstrap_option_works_and_takes_several() {
        let args = ["topic", "list", "--bootstrap-server", "a:1,b:2"];
        let matches = command().try_get_matches_from(args).unwrap();
        let (_, list) = matches.subcommand().unwrap();
        let given: Vec<_> = list.get_many::<String>("bootstrap").unwrap().collect();
        assert_eq!(given, ["a:1", "b:2"]);
    }
}
