//! `chronik backup restore`: restores topics from a backup into a running cluster. `chronik-import` does the work.

use chronik_access::Restrictions;
use chronik_client::ClientOptions;
use chronik_controller::protections::Protection;
use chronik_import::{
    DamagedObject, Error, Observer, PlannedTopic, Restore, RestoreOptions, Restored, SecurityPlan,
    SettingsPlan, Source, TargetState,
};
use chronik_records::time::rfc3339;
use chronik_remote::OnDamage;
use chronik_types::CollectBTree;
use chronik_types::words::{counted, some_of};
use clap::{ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use super::moment::{moment, with_age};
use super::store::{cluster_option, from_option, instance_flag, named_store};
use super::{damage, list, name_in_use};
use crate::args::{args_of, parsed};
use crate::migrate::{self, Console, named_selection};
use crate::open_target;
use crate::output::{self, size, table};
use crate::signals::Signals;
use crate::topic::parse_config;
use crate::{Failure, Outcome, cluster, failure, usage};

#[derive(clap::Args)]
struct Options {
    /// Topic names, also of deleted topics; or topic ids
    #[arg(value_name = "TOPIC", num_args = 1.., value_delimiter = ',')]
    topic: Vec<String>,
    /// All topics that the cluster had and backed up, with its users, ACLs, quotas and dynamic settings
    #[arg(long)]
    all: bool,
    /// Restore the last upload before this time within the restore window, such as 2026-03-01T12:00:00Z or -2h; UTC
    /// unless it has a zone
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    /// Restore only the records from this time on, such as -6h; compacted topics stay whole
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    since: Option<String>,
    /// Restore one topic under this name
    #[arg(long = "as", value_name = "NAME", conflicts_with = "all")]
    as_name: Option<String>,
    /// List what would be restored, and check that its objects are there
    #[arg(long)]
    dry_run: bool,
    /// Replace a topic setting of the backup; repeatable
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_config)]
    config: Vec<(String, String)>,
    /// Replicas of the topics [default: as before, as far as there are brokers]
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Restore partitions that have lost records as they were before their Nth loss
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    generation: Option<u16>,
    /// Do not set the groups' offsets
    #[arg(long)]
    no_groups: bool,
    /// With --all, do not restore users, ACLs and quotas
    #[arg(long)]
    no_security: bool,
    /// Restore users, ACLs and quotas also with named topics, or after an earlier restore
    #[arg(long, conflicts_with = "no_security")]
    security: bool,
    /// With --all, do not restore the dynamic settings of the cluster and the groups
    #[arg(long)]
    no_settings: bool,
    /// Restore those settings also with named topics, or after an earlier restore
    #[arg(long, conflicts_with = "no_settings")]
    settings: bool,
    /// Restore a partition empty if it was never backed up
    #[arg(long)]
    allow_empty: bool,
    /// Restore although the target's registry has other schemas under the backup's ids
    #[arg(long)]
    ignore_schema_ids: bool,
    /// Skip missing or corrupt objects, restore everything else, and list what is lost
    #[arg(long)]
    skip_damaged: bool,
}

pub(super) fn command() -> Command {
    let command = Command::new("restore")
        .about("Restore topics with their offsets, settings and groups' offsets into a running cluster")
        .after_help(
            "It reads the store from this machine, and never overwrites a topic. After an interruption, run it \
             again. Examples:\n  \
             chronik backup restore --from s3://backups/chronik --all\n  \
             chronik backup restore orders --at -1h --as orders-before\n  \
             chronik backup restore --from s3://backups/chronik --all --skip-damaged\n\
             Exit codes: 0 the topics take writes, with --skip-damaged also after a listed loss; 1 an error.",
        )
        .args(args_of::<Options>())
        .args([
            migrate::exclude_option(),
            from_option(),
            instance_flag(),
            cluster_option("The cluster whose backup to read, if the store has several"),
            open_target::allowing_flag(),
            crate::progress::quiet_flag(),
        ])
        .group(ArgGroup::new("topics")
        .args(["topic", "all"]).required(true));
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let flags: Options = parsed(args);
    let configs = flags.config.iter();
    let at = moment("at", flags.at.as_deref())?;
    let since = moment("since", flags.since.as_deref())?;
    if at
        .zip(since)
        .is_some_and(|(at, since)| since.time >= at.time)
    {
        return Err(usage("--since must be before --at"));
    }
    let skips_damage = flags.skip_damaged;
    let source = Source {
        cluster: None,
        at,
        on_damage: if skips_damage {
            OnDamage::Skip
        } else {
            OnDamage::Fail
        },
    };
    let options = RestoreOptions {
        since,
        selection: named_selection(args, &flags.topic),
        rename: flags.as_name.clone(),
        generation: flags.generation.as_ref().map(|number| usize::from(*number)),
        replication_factor: flags.replication_factor,
        configs: configs.cloned().collect_btree(),
        brings_groups: !flags.no_groups,
        ignores_schema_ids: flags.ignore_schema_ids,
        allows_empty: skips_damage || flags.allow_empty,
    };
    cluster::run(Box::pin(async {
        let signals = Signals::install()?;
        let console = Console::new(args, false);
        tokio::select! {
            outcome = restore(args, &options, source, &console) => outcome,
            () = signals.wait_for(1) => {
                console.finish();
                Err(failure("interrupted; unfinished topics are read-only until the command is run again"))
            }
        }
    }))
}

fn explain(error: Error) -> Failure {
    match &error {
        Error::Ambiguous(topics) => failure(format!("{error}:\n{}", list::topic_table(topics))),
        Error::Source(_) | Error::Target(_) | Error::NameTaken(..) | Error::Failed(_) => {
            migrate::explain(error)
        }
    }
}

async fn restore(
    args: &ArgMatches,
    options: &RestoreOptions,
    mut source: Source,
    console: &Console,
) -> Outcome {
    let flags: Options = parsed(args);
    let client = cluster::connect_to(&cluster::target(args)?, ClientOptions::default()).await?;
    let (store, named) = named_store(args, Some(&client)).await?;
    source.cluster = named;
    let opened = Restore::open(&store, &source, client.clone(), console).await;
    let mut restore = opened.map_err(explain)?;
    let plan = match restore.plan(options).await {
        Ok(plan) => plan,
        Err(error) => {
            let is_own_backup = client.cluster().id == Some(restore.cluster());
            let is_explained = is_own_backup && options.rename.is_none();
            let advice = if is_explained {
                name_in_use::advice(args, &client, &error).await
            } else {
                None
            };
            return Err(match (advice, &error) {
                (Some(advice), Error::Ambiguous(_)) => {
                    failure(format!("{}\n{advice}", explain(error).message))
                }
                (Some(advice), _) => failure(advice),
                (None, _) => explain(error),
            });
        }
    };
    // `--all` restores users, ACLs, quotas and settings only if no topic has been restored before. After an earlier
    // restore, any of them that are missing may have been removed on purpose.
    let is_first = plan
        .iter()
        .all(|topic| topic.state != TargetState::Restored);
    let restores = |part: &str, [is_wanted, is_refused]: [bool; 2], subject: &str| {
        let is_implied = flags.all && !is_refused;
        if is_implied && !is_first && !is_wanted {
            console.warning(&format!(
                "topics were restored before, so {subject} stay as they are; add --{part} to \
                                      restore the missing ones"
            ));
        }
        is_wanted || (is_implied && is_first)
    };
    let brings_acls = restores(
        "security",
        [flags.security, flags.no_security],
        "users, ACLs and quotas",
    );
    let security = if brings_acls {
        restore.plan_security().await.map_err(explain)?
    } else {
        SecurityPlan::default()
    };
    // `--all --no-security` asks for a cluster without the backup's users and ACLs.
    if !(flags.all && flags.no_security) {
        let protections = restore.protections();
        let backed_up = Restrictions {
            needs_login: protections.has(Protection::Logins),
            has_authorizer: protections.has(Protection::Acls),
            allows_everyone: None,
        };
        open_target::check_from(args, backed_up, restore.client(), brings_acls).await?;
    }
    let settings = if restores(
        "settings",
        [flags.settings, flags.no_settings],
        "the settings of the cluster and the groups",
    ) {
        restore.plan_settings(&plan).await.map_err(explain)?
    } else {
        SettingsPlan::default()
    };
    let restored = if flags.dry_run {
        restore.rehearse(&plan, options).await.map(|()| None)
    } else {
        restore
            .run(&plan, &security, &settings, options)
            .await
            .map(Some)
    };
    let warnings = console.finish();
    let restored = restored.map_err(explain)?;
    report(
        args,
        &restore.cluster(),
        (&plan, &security, &settings),
        restored.as_ref(),
        (&restore.damaged(), &warnings),
    )
}

/// Prints the result of a restore, and fails if a topic could not be restored. `restored` is `None` for a dry run.
fn report(
    args: &ArgMatches,
    cluster: &str,
    (plan, security, settings): (&[PlannedTopic], &SecurityPlan, &SettingsPlan),
    restored: Option<&Restored>,
    (damaged, warnings): (&[DamagedObject], &[String]),
) -> Outcome {
    let error =
        |topic: &PlannedTopic| restored.and_then(|restored| restored.failed.get(&topic.name));
    let hit = damaged.iter().filter_map(DamagedObject::topic);
    let hit: std::collections::BTreeSet<_> = hit.collect_btree();
    let state = |topic: &PlannedTopic| match (topic.state, restored) {
        (TargetState::Restored, _) => "already restored",
        (_, Some(_)) if error(topic).is_some() => "failed",
        (_, Some(_)) => "restored",
        (TargetState::Absent, None) => "to restore",
        (TargetState::Begun, None) => "to resume",
    };
    let covered = |topic: &PlannedTopic| Some(topic.covered.as_millis()).filter(|time| *time > 0);
    let topics = plan.iter().map(|topic| {
        json!({
            "topic": topic.name,
            "original": topic.original.name,
            "topic_id": topic.original.id.to_string(),
            "partitions": topic.original.partitions,
            "offsets": topic.offsets(),
            "bytes": topic.bytes(),
            "as_of_ms": covered(topic),
            "since_ms": topic.since.map(|since| since.as_millis()),
            "state": state(topic),
            "damaged": hit.contains(&topic.original.name),
            "error": error(topic),
        })
    });
    let settings = restored
        .map_or(settings, |restored| &restored.settings)
        .texts();
    let json = json!({
        "cluster_id": cluster,
        "settings": settings,
        "tables": restored.map(|restored| &restored.tables),
        "dry_run": restored.is_none(),
        "topics": topics.collect::<Vec<_>>(),
        "bytes": restored.map(|restored| restored.bytes),
        "groups": restored.map(|restored| &restored.groups),
        "users": security.users,
        "acls": security.acls.len(),
        "quotas": security.quotas.len(),
        "damaged": damage::json(damaged),
        "warnings": warnings,
    });
    let rows = plan.iter().map(|topic| {
        vec![
            topic.name.clone(),
            topic.original.partitions.to_string(),
            topic.offsets().to_string(),
            size(topic.bytes()),
            covered(topic).map_or_else(|| "incomplete".to_owned(), rfc3339),
            if hit.contains(&topic.original.name) {
                format!("{}, with damage", state(topic))
            } else {
                state(topic).to_owned()
            },
        ]
    });
    let header = ["TOPIC", "PARTITIONS", "OFFSETS", "SIZE", "AS OF", "STATE"];
    let mut summary = match restored {
        None => format!(
            "dry run of the backup of cluster {cluster}; nothing was changed, and no record was read: `chronik \
             remote verify` does that"
        ),
        Some(restored) => format!(
            "restored {} and the offsets of {} from the backup of cluster {cluster}",
            counted(restored.topics.len(), "topic"),
            counted(restored.groups.len(), "group"),
        ),
    };
    summary += &beside_topics(security, &settings, restored);
    if let Some(oldest) = plan.iter().filter_map(covered).min() {
        summary += &format!("\nthe backup has the records up to {}", with_age(oldest));
    }
    if !damaged.is_empty() {
        summary += &format!(
            "\nOFFSETS and SIZE can include what is lost\n\n{}",
            damage::text(damaged)
        );
    }
    output::result(
        args,
        &json,
        &format!("{}\n{summary}", table(&header, &[1, 2, 3], rows)),
    )?;
    let failed = restored.into_iter().flat_map(|restored| &restored.failed);
    failed.clone().next().map_or(Ok(()), |(_, reason)| {
        Err(failure(format!(
            "{reason}. Incomplete and read-only until the command is run again: {}",
            some_of(failed.map(|(topic, _)| topic))
        )))
    })
}

/// Returns the summary lines about everything other than topics: users, ACLs, quotas, settings and tables.
fn beside_topics(
    security: &SecurityPlan,
    settings: &[String],
    restored: Option<&Restored>,
) -> String {
    let verb = if restored.is_some() {
        "restored"
    } else {
        "to restore"
    };
    let counts = [
        (security.users.len(), "user"),
        (security.acls.len(), "ACL"),
        (security.quotas.len(), "quota"),
    ];
    let mut text = String::new();
    if counts.iter().any(|(count, _)| *count > 0) {
        text += &format!(
            "\n{verb}: {}",
            counts.map(|(count, noun)| counted(count, noun)).join(", ")
        );
    }
    for setting in settings {
        text += &format!("\n{verb}: {}", output::printable(setting));
    }
    if let Some(restored) = restored.filter(|restored| !restored.tables.is_empty()) {
        let tables = some_of(&restored.tables);
        text += &format!(
            "\nnext step: once no other cluster writes them, `chronik table resume --all` continues these tables: \
             {tables}"
        );
    }
    text
}
