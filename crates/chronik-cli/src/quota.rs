//! `chronik quota set|delete|list`: limits per user, client id and IP address.

use chronik_client::{QuotaEntity, QuotaLimits};
use chronik_types::CollectBTree;
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgGroup, ArgMatches, Command};
use serde_json::{Value, json};

use super::Outcome;
use super::cluster::{self, explain};
use super::output::{self, table};
use crate::args::{flag, option};
use crate::failure;

/// The quota entity types. The columns are: Kafka's entity type, which is also the name of its flag; the flag that
/// selects the type's default entity; the placeholder for the first flag's value; and the help texts of the two flags.
#[rustfmt::skip]
const ENTITIES: [[&str; 5]; 3] = [
    ["user", "default-user", "NAME", "A user", "Each user that has no quota of its own"],
    ["client-id", "default-client-id", "ID", "A client id, alone or together with a user", "Each client id that has \
        no quota of its own"],
    ["ip", "default-ip", "ADDRESS", "An IP address, for connection_creation_rate", "Each IP address that has no \
        quota of its own"],
];

const LIMITS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

const NOTES: &str = "\
Every limit applies per broker:
  producer_byte_rate, consumer_byte_rate  bytes per second; a value may end in kB, MB, GB, KiB, MiB or GiB
  request_percentage                      request handling time; 100 is one thread
  controller_mutation_rate                partitions created or deleted per second
  connection_creation_rate                new connections per second from an IP address
Example: chronik quota set --user alice producer_byte_rate=10MB";

pub(crate) fn command() -> Command {
    let commands = [
        with_entity(Command::new("set"), true)
            .about("Set limits of a user, a client id or an IP address")
            .after_help(NOTES)
            .arg(
                Arg::new("LIMIT")
                    .value_name("LIMIT=VALUE")
                    .num_args(1..)
                    .required(true)
                    .value_parser(parse_limit)
                    .help("Limits to set; the others stay as they are"),
            ),
        with_entity(Command::new("delete"), true)
            .about("Delete limits of a user, a client id or an IP address")
            .arg(
                Arg::new("LIMIT")
                    .num_args(1..)
                    .value_parser(parse_name)
                    .help("Limits to delete [default: all]"),
            ),
        with_entity(Command::new("list"), false)
            .about("List all quotas, or those that name a user, a client id or an IP address"),
    ];
    Command::new("quota")
        .about("Set, delete and list client quotas")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands.map(cluster::with_json_and_bootstrap))
}

fn with_entity(mut command: Command, is_required: bool) -> Command {
    let mut group = ArgGroup::new("entity").multiple(true).required(is_required);
    for [kind, default, value, help, default_help] in ENTITIES {
        command = command
            .arg(option(kind, value, help).value_parser(NonEmptyStringValueParser::new()))
            .arg(flag(default, default_help).conflicts_with(kind));
        group = group.args([kind, default]);
    }
    let user = |user: Arg| user.value_parser(super::user::parse_name);
    command.group(group).mut_arg("user", user)
}

fn parse_name(text: &str) -> Result<String, String> {
    let name = text.replace('-', "_");
    if LIMITS.contains(&name.as_str()) {
        Ok(name)
    } else {
        Err(format!("the limits are {}", LIMITS.join(", ")))
    }
}

fn parse_limit(text: &str) -> Result<(String, f64), String> {
    let (name, value) = text.split_once('=').ok_or("expected LIMIT=VALUE")?;
    let name = parse_name(name)?;
    let value = chronik_settings::quota_value(&name, value)?;
    Ok((name, value))
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("set", args)) => cluster::run(set(args)),
        Some(("delete", args)) => cluster::run(delete(args)),
        Some(("list", args)) => cluster::run(list(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

fn entity(args: &ArgMatches) -> QuotaEntity {
    let parts = ENTITIES.into_iter().filter_map(|[kind, default, ..]| {
        let name = args.get_one::<String>(kind).cloned();
        (name.is_some() || args.get_flag(default)).then(|| (kind.to_owned(), name))
    });
    parts.collect_btree()
}

async fn set(args: &ArgMatches) -> Outcome {
    let limits = args
        .get_many::<(String, f64)>("LIMIT")
        .into_iter()
        .flatten();
    let entity = entity(args);
    let limits: QuotaLimits = limits.cloned().collect_btree();
    let changes = limits
        .iter()
        .map(|(name, value)| (name.clone(), Some(*value)));
    let changes: Vec<_> = changes.collect();
    let client = cluster::connect(args).await?;
    client
        .alter_quota(&entity, &changes)
        .await
        .map_err(explain)?;
    let text = format!("set {} for {}", limits_text(&limits), entity_text(&entity));
    output::result(args, &to_json(&entity, &limits), &text)
}

async fn delete(args: &ArgMatches) -> Outcome {
    let entity = entity(args);
    let client = cluster::connect(args).await?;
    let limits = client.quotas().await.map_err(explain)?.remove(&entity);
    let mut limits = limits.unwrap_or_default();
    if let Some(names) = args.get_many::<String>("LIMIT") {
        let names: Vec<_> = names.collect();
        limits.retain(|name, _| names.contains(&name));
    }
    let subject = entity_text(&entity);
    if limits.is_empty() {
        return Err(failure(format!(
            "{subject} has no such quota: `chronik quota list` lists the quotas"
        )));
    }
    let changes: Vec<_> = limits.keys().map(|name| (name.clone(), None)).collect();
    client
        .alter_quota(&entity, &changes)
        .await
        .map_err(explain)?;
    let text = format!("deleted {} of {subject}", limits_text(&limits));
    output::result(args, &to_json(&entity, &limits), &text)
}

async fn list(args: &ArgMatches) -> Outcome {
    let filter = entity(args);
    let client = cluster::connect(args).await?;
    let mut quotas = client.quotas().await.map_err(explain)?;
    quotas.retain(|entity, _| {
        filter
            .iter()
            .all(|(kind, name)| entity.get(kind) == Some(name))
    });
    let mut rows = Vec::new();
    for (entity, limits) in &quotas {
        let names = ENTITIES.map(|[kind, ..]| match entity.get(kind) {
            Some(name) => name.clone().unwrap_or_else(|| "(default)".to_owned()),
            None => "-".to_owned(),
        });
        for (name, value) in limits {
            rows.push([names.to_vec(), vec![name.clone(), value.to_string()]].concat());
        }
    }
    let text = if rows.is_empty() {
        "no quotas".to_owned()
    } else {
        table(&["USER", "CLIENT ID", "IP", "LIMIT", "VALUE"], &[4], rows)
    };
    let quotas = quotas
        .iter()
        .map(|(entity, limits)| to_json(entity, limits));
    output::result(args, &quotas.collect::<Vec<_>>(), &text)
}

fn entity_text(entity: &QuotaEntity) -> String {
    let parts = entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("the default {kind}"),
    });
    parts.collect::<Vec<_>>().join(" with ")
}

fn limits_text(limits: &QuotaLimits) -> String {
    let limits = limits.iter().map(|(name, value)| format!("{name}={value}"));
    limits.collect::<Vec<_>>().join(", ")
}

/// Formats an entity and its limits as JSON. The default entity of a type has the name `null`.
fn to_json(entity: &QuotaEntity, limits: &QuotaLimits) -> Value {
    json!({ "entity": entity, "limits": limits })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_byte_rates_have_units_and_every_value_is_positive() {
        let value = |text| parse_limit(text).map(|(_, value)| value).ok();
        assert_eq!(value("producer_byte_rate=1.5MiB"), Some(1_572_864.0));
        assert_eq!(value("consumer-byte-rate=10mb"), Some(1e7));
        assert_eq!(value("request_percentage=12.5"), Some(12.5));
        for invalid in [
            "request_percentage=1MB",
            "producer_byte_rate=0",
            "producer_byte_rate=inf",
            "producer_byte_rate=1e999",
            "producer_byte_rate",
            "rate=1",
        ] {
            assert_eq!(value(invalid), None, "{invalid}");
        }
    }
}
