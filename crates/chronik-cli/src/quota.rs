//! `chronik quota set|delete|list`: limits per user, client id and IP address.

use chronik_client::{QuotaEntity, QuotaLimits};
use chronik_types::CollectBTree;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, ArgMatches, Command};
use serde_json::{Value, json};

use super::Outcome;
use super::cluster::{self, explain};
use super::output::{self, table};
use crate::args::{args_of, given, parsed};
use crate::failure;

const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];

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

#[derive(clap::Args)]
struct DeleteOptions {
    /// Limits to delete [default: all]
    #[arg(value_name = "LIMIT", num_args = 1.., value_parser = parse_name)]
    limit: Vec<String>,
}

#[derive(clap::Args)]
struct SetOptions {
    /// Limits to set; the others stay as they are
    #[arg(value_name = "LIMIT=VALUE", num_args = 1.., required = true, value_parser = parse_limit)]
    limit: Vec<(String, f64)>,
}

pub(crate) fn command() -> Command {
    let commands = [
        with_entity(Command::new("set"), true)
            .about("Set limits of a user, a client id or an IP address")
            .after_help(NOTES)
            .args(args_of::<SetOptions>()),
        with_entity(Command::new("delete"), true)
            .about("Delete limits of a user, a client id or an IP address")
            .args(args_of::<DeleteOptions>()),
        with_entity(Command::new("list"), false)
            .about("List all quotas, or those that name a user, a client id or an IP address"),
    ];
    Command::new("quota")
        .about("Set, delete and list client quotas")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands.map(cluster::with_json_and_bootstrap))
}

#[derive(clap::Args)]
struct EntityOptions {
    /// A user
    #[arg(long, value_name = "NAME", value_parser = super::user::parse_name, group = "entity")]
    user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long, conflicts_with = "user", group = "entity")]
    default_user: bool,
    /// A client id, alone or together with a user
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new(), group = "entity")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long, conflicts_with = "client_id", group = "entity")]
    default_client_id: bool,
    /// An IP address, for connection_creation_rate
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new(), group = "entity")]
    ip: Option<String>,
    /// Each IP address that has no quota of its own
    #[arg(long, conflicts_with = "ip", group = "entity")]
    default_ip: bool,
}

fn with_entity(command: Command, is_required: bool) -> Command {
    let group = ArgGroup::new("entity").multiple(true).required(is_required);
    command.group(group).args(args_of::<EntityOptions>())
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
    let entity: EntityOptions = parsed(args);
    let given = [
        (entity.user, entity.default_user),
        (entity.client_id, entity.default_client_id),
        (entity.ip, entity.default_ip),
    ];
    let parts = ENTITY_TYPES
        .into_iter()
        .zip(given)
        .filter(|(_, (name, is_default))| name.is_some() || *is_default);
    parts
        .map(|(kind, (name, _))| (kind.to_owned(), name))
        .collect_btree()
}

async fn set(args: &ArgMatches) -> Outcome {
    let options: SetOptions = parsed(args);
    let limits = options.limit.iter();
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
    let options: DeleteOptions = parsed(args);
    let entity = entity(args);
    let client = cluster::connect(args).await?;
    let limits = client.quotas().await.map_err(explain)?.remove(&entity);
    let mut limits = limits.unwrap_or_default();
    if let Some(names) = given(&options.limit) {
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
        let names = ENTITY_TYPES.map(|kind| match entity.get(kind) {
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
