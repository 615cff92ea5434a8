//! `chronik migrate promote`: opens the copied topics for writes. With `--force`, it does so without contacting the
//! source cluster.

use chronik_import::{Forced, Migration, PromoteOptions, Stalest, Standby};
use chronik_io::Clock;
use chronik_records::time::rfc3339;
use chronik_types::Timestamp;
use chronik_types::words::{counted, some_of, span};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::ReplicationFactorFlag;
use super::{
    Console, explain, findings_json, quiet_args, quiet_options, replicas_option, selection,
};
use crate::args::{args_of, parsed};
use crate::confirm::YesFlag;
use crate::output::{self, note, table};
use crate::{Outcome, cluster, confirm};

#[derive(clap::Args)]
pub(super) struct Options {
    /// Do not compare compacted topics and retention settings first
    #[arg(long)]
    pub(super) no_verify: bool,
    /// Do not copy the transactional ids, which a Flink job needs to resume
    #[arg(long)]
    pub(super) no_transactions: bool,
    /// Promote the copies as they are, without the source. What was not copied is lost
    #[arg(long)]
    pub(super) force: bool,
}

pub(super) fn command() -> Command {
    Command::new("promote")
        .about("Finish the copy, bring the groups' offsets, and open the topics for writes")
        .after_help(
            "Stop the source's producers and consumers first; the command waits for that. The copy cannot go on \
             afterwards. Example:\n  \
             chronik migrate promote --from kafka1:9092 --all\n\
             Exit codes: 0 all selected topics take writes; 1 something stays behind, or another error, which says \
             whether they do; 2 --force without a terminal needs --yes.",
        )
        .args(quiet_args(
            "How long the source must be without writes and commits",
            "Neither wait for the source's groups nor bring their offsets",
        ))
        .args(args_of::<Options>())
        .args([replicas_option(), confirm::yes_flag()])
}

fn already_promoted(earlier: &[String]) -> Option<String> {
    (!earlier.is_empty()).then(|| format!("already promoted: {}", some_of(earlier)))
}

pub(super) async fn run(
    args: &ArgMatches,
    migration: &Migration<'_>,
    console: &Console,
) -> Outcome {
    let flags: Options = parsed(args);
    let options = PromoteOptions {
        replication_factor: parsed::<ReplicationFactorFlag>(args).replication_factor,
        quiet: quiet_options(args),
        verifies: !flags.no_verify,
        brings_transactions: !flags.no_transactions,
    };
    let promoted = migration.promote(&selection(args), options).await;
    let promoted = promoted.map_err(explain)?;
    let json = json!({
        "promoted": promoted.topics,
        "already_promoted": promoted.earlier,
        "groups": promoted.groups,
        "transactional_ids": promoted.transactions,
        "findings": findings_json(&promoted.findings),
        "warnings": console.finish(),
    });
    let mut lines = Vec::from_iter(already_promoted(&promoted.earlier));
    if !promoted.topics.is_empty() {
        lines.push(format!(
            "promoted {}, with the offsets of {}; start the clients against the target",
            some_of(&promoted.topics),
            counted(promoted.groups.len(), "group"),
        ));
    }
    output::result(args, &json, &lines.join("\n"))
}

pub(super) fn force(args: &ArgMatches) -> Outcome {
    cluster::run(async {
        let standby = Standby::new(cluster::connect(args).await?);
        let forced = Box::pin(standby.plan_force(&selection(args)))
            .await
            .map_err(explain)?;
        let warnings: Vec<_> = forced.findings.iter().map(ToString::to_string).collect();
        for warning in &warnings {
            note(&format!("warning: {warning}"));
        }
        match (forced.topics.is_empty(), parsed::<YesFlag>(args).yes) {
            (true, _) => {}
            (false, true) => note(&losses(&forced)),
            (false, false) => confirm::confirm(&losses(&forced), "promote")?,
        }
        Box::pin(standby.force(&forced)).await.map_err(explain)?;
        let names: Vec<_> = forced.topics.iter().map(|topic| &topic.name).collect();
        let topics = forced.topics.iter().map(|topic| {
            json!({
                "topic": topic.name,
                "source_cluster": topic.source,
                "newest_record_ms": topic.newest.map(Timestamp::as_millis),
                "stalest_partition": topic.stalest.map(|stalest| stalest.partition),
                "stalest_record_ms": topic.stalest.map(|stalest| stalest.newest.as_millis()),
                "aborted_partitions": topic.open_partitions,
            })
        });
        let json = json!({
            "promoted": names,
            "already_promoted": forced.earlier,
            "groups": [],
            "warnings": warnings,
            "forced": topics.collect::<Vec<_>>(),
        });
        let mut lines = Vec::from_iter(already_promoted(&forced.earlier));
        if !names.is_empty() {
            let names = some_of(names);
            lines.push(format!("promoted {names}; keep the clients away from the source, and start them against the \
                                target"));
        }
        output::result(args, &json, &lines.join("\n"))
    })
}

/// Formats a record's timestamp and its age.
pub(super) fn time_and_age(time: Option<Timestamp>) -> String {
    let Some(millis) = time.map(Timestamp::as_millis) else {
        return "-".to_owned();
    };
    let age = u64::try_from(Clock::real().wall().as_millis().saturating_sub(millis));
    let age = span(std::time::Duration::from_millis(age.unwrap_or(0)));
    format!("{} ({age} ago)", rfc3339(millis))
}

pub(super) fn stalest(stalest: Option<Stalest>) -> String {
    let text = |stalest: Stalest| {
        format!(
            "{}, up to {}",
            stalest.partition,
            time_and_age(Some(stalest.newest))
        )
    };
    stalest.map_or_else(|| "-".to_owned(), text)
}

fn losses(forced: &Forced) -> String {
    let rows = forced.topics.iter().map(|topic| {
        let open = if topic.open_partitions.is_empty() {
            "-".to_owned()
        } else {
            some_of(&topic.open_partitions)
        };
        vec![
            topic.name.clone(),
            topic.source.clone(),
            stalest(topic.stalest),
            open,
        ]
    });
    let header = [
        "TOPIC",
        "SOURCE CLUSTER",
        "STALEST PARTITION",
        "OPEN TRANSACTIONS IN PARTITIONS",
    ];
    format!(
        "{}\n\
         The source is not asked. These may be lost:\n\
         - the records that it has after each partition's copy, and topics and partitions that were not copied;\n\
         - the open transactions, which are aborted even if the source or another partition has committed them;\n\
         - the groups' latest commits, so consumers may read records again.",
        table(&header, &[], rows)
    )
}
