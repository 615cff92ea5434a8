//! `chronik remote restore`: restores topics from a backup into a running cluster. `chronik-import` does the work.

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
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use super::moment::{moment, time_option, with_age};
use super::store::{cluster_option, instance_flag, named_store, url_option};
use super::{damage, list, name_in_use};
use crate::args::{flag, option};
use crate::migrate::{self, Console, selection};
use crate::open_target;
use crate::output::{self, size, table};
use crate::signals::Signals;
use crate::topic::parse_config;
use crate::{Failure, Outcome, cluster, failure, usage};

pub(super) fn command() -> Command {
    let command = Command::new("restore")
        .about("Restore topics with their offsets, settings and groups' offsets into a running cluster")
        .after_help(
            "It reads the store from this machine, and never overwrites a topic. After an interruption, run it \
             again. Examples:\n  \
             chronik remote restore --from s3://backups/chronik --all\n  \
             chronik remote restore orders --at -1h --as orders-before\n  \
             chronik remote restore --from s3://backups/chronik --all --skip-damaged\n\
             Exit codes: 0 the topics take writes, with --skip-damaged also after a listed loss; 1 an error.",
        )
        .args([
            Arg::new("TOPIC").num_args(1..).value_delimiter(',').help("Topic names, also of deleted topics; or \
                topic ids"),
            flag("all", "All topics that the cluster had and backed up, with its users, ACLs, quotas and dynamic \
                         settings"),
            migrate::exclude_option(),
            url_option("from"),
            instance_flag(),
            time_option("at", "Restore the last upload before this time within the restore window, such as \
                               2026-03-01T12:00:00Z or -2h; UTC unless it has a zone"),
            time_option("since", "Restore only the records from this time on, such as -6h; compacted topics stay \
                                  whole"),
            cluster_option("The cluster whose backup to read, if the store has several"),
            option("as", "NAME", "Restore one topic under this name").conflicts_with("all"),
            flag("dry-run", "List what would be restored, and check that its objects are there"),
            option("config", "NAME=VALUE", "Replace a topic setting of the backup; repeatable")
                .action(ArgAction::Append)
                .value_parser(parse_config),
            option("replication-factor", "N", "Replicas of the topics [default: as before, as far as there are \
                brokers]")
                .value_parser(value_parser!(i16).range(1..)),
            option("generation", "N", "Restore partitions that have lost records as they were before their Nth loss")
                .value_parser(value_parser!(u16).range(1..)),
            flag("no-groups", "Do not set the groups' offsets"),
            flag("no-security", "With --all, do not restore users, ACLs and quotas"),
            open_target::allowing_flag(),
            flag("security", "Restore users, ACLs and quotas also with named topics, or after an earlier \
                              restore").conflicts_with("no-security"),
            flag("no-settings", "With --all, do not restore the dynamic settings of the cluster and the groups"),
            flag("settings", "Restore those settings also with named topics, or after an earlier \
                              restore").conflicts_with("no-settings"),
            flag("allow-empty", "Restore a partition empty if it was never backed up"),
            flag("ignore-schema-ids", "Restore although the target's registry has other schemas under the \
                                       backup's ids"),
            flag("skip-damaged", "Skip missing or corrupt objects, restore everything else, and list what is lost"),
            flag("quiet", "Do not show progress"),
        ])
        .group(ArgGroup::new("topics").args(["TOPIC", "all"]).required(true));
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let configs = args
        .get_many::<(String, String)>("config")
        .into_iter()
        .flatten();
    let at = moment(args, "at")?;
    let since = moment(args, "since")?;
    if at
        .zip(since)
        .is_some_and(|(at, since)| since.time >= at.time)
    {
        return Err(usage("--since must be before --at"));
    }
    let skips_damage = args.get_flag("skip-damaged");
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
        selection: selection(args),
        rename: args.get_one("as").cloned(),
        generation: args
            .get_one::<u16>("generation")
            .map(|number| usize::from(*number)),
        replication_factor: args.get_one("replication-factor").copied(),
        configs: configs.cloned().collect_btree(),
        brings_groups: !args.get_flag("no-groups"),
        ignores_schema_ids: args.get_flag("ignore-schema-ids"),
        allows_empty: skips_damage || args.get_flag("allow-empty"),
    };
    cluster::run(Box::pin(async {
        let signals = Signals::install()?;
        let console = Console::new(args);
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
    let restores = |part: &str, subject: &str| {
        let is_implied = args.get_flag("all") && !args.get_flag(&format!("no-{part}"));
        if is_implied && !is_first && !args.get_flag(part) {
            console.warning(&format!(
                "topics were restored before, so {subject} stay as they are; add --{part} to \
                                      restore the missing ones"
            ));
        }
        args.get_flag(part) || (is_implied && is_first)
    };
    let brings_acls = restores("security", "users, ACLs and quotas");
    let security = if brings_acls {
        restore.plan_security().await.map_err(explain)?
    } else {
        SecurityPlan::default()
    };
    // `--all --no-security` asks for a cluster without the backup's users and ACLs.
    if !(args.get_flag("all") && args.get_flag("no-security")) {
        let protections = restore.protections();
        let backed_up = Restrictions {
            needs_login: protections.has(Protection::Logins),
            has_authorizer: protections.has(Protection::Acls),
            allows_everyone: None,
        };
        open_target::check_from(args, backed_up, restore.client(), brings_acls).await?;
    }
    let settings = if restores("settings", "the settings of the cluster and the groups") {
        restore.plan_settings(&plan).await.map_err(explain)?
    } else {
        SettingsPlan::default()
    };
    let restored = if args.get_flag("dry-run") {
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
