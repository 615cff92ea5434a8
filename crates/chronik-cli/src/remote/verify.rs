//! `chronik backup verify`: reads and checks all backup data that a restore would need. `chronik-import` does the work.

use chronik_import::{Verified, VerifiedTopic, VerifyOptions, verify_backups};
use chronik_io::Clock;
use chronik_records::time::rfc3339;
use chronik_types::words::counted;
use chronik_types::{CollectBTree, Timestamp};
use clap::{ArgMatches, Command};
use serde_json::json;

use super::damage;
use super::list::millis;
use super::moment::{moment, with_age};
use super::store::{cluster_option, from_option, instance_flag, named_store};
use crate::args::{args_of, given, parsed};
use crate::migrate::RateFlag;
use crate::migrate::{Console, explain, rate_option};
use crate::output::{self, size, table};
use crate::{Outcome, cluster, failure};

#[derive(clap::Args)]
struct Options {
    /// Topic names, also of deleted topics; or topic ids [default: all]
    #[arg(value_name = "TOPIC", num_args = 1..)]
    topic: Vec<String>,
    /// Check what a restore with this --at would read
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
}

pub(super) fn command() -> Command {
    let command = Command::new("verify")
        .about("Read and check every byte that a restore would need")
        .after_help(
            "With --from it needs no cluster, and it writes nothing. Examples:\n  \
             chronik backup verify --from s3://backups/chronik\n  \
             chronik backup verify orders --rate 20MB\n\
             Exit codes: 0 all is intact; 1 an object is missing or corrupt, something could not be checked, or \
             another error.",
        )
        .args(args_of::<Options>())
        .args([
            from_option().alias("url"),
            instance_flag(),
            cluster_option("Only the backup of this cluster [default: with --from, all in the store]"),
            rate_option("Read at most this many bytes per second, such as 20MB"),
            crate::progress::quiet_flag(),
        ]);
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let flags: Options = parsed(args);
    let at = moment("at", flags.at.as_deref())?;
    let names = given(&flags.topic);
    cluster::run(Box::pin(async {
        let console = Console::new(args, false);
        let (store, cluster) = named_store(args, None).await?;
        let options = VerifyOptions {
            cluster,
            at,
            names: names.into_iter().flatten().cloned().collect_btree(),
            rate: parsed::<RateFlag>(args).rate,
        };
        let verified = verify_backups(&store, &options, &Clock::real(), &console).await;
        let warnings = console.finish();
        report(args, &verified.map_err(explain)?, &warnings)
    }))
}

fn state(topic: &VerifiedTopic) -> &'static str {
    match (topic.is_damaged, millis(topic.covered)) {
        (true, _) => "damaged",
        (false, None) => "incomplete",
        (false, Some(_)) => "intact",
    }
}

fn report(args: &ArgMatches, verified: &Verified, warnings: &[String]) -> Outcome {
    let Verified {
        topics,
        damaged,
        errors,
    } = verified;
    let mut problems = errors.clone();
    if !damaged.is_empty() {
        let count = damage::count(damaged);
        let advice = if damaged.iter().all(|object| object.has_intact_copy) {
            "a restore loses nothing, and a running cluster writes new ones"
        } else {
            "`chronik backup restore --skip-damaged` restores everything else"
        };
        problems.push(format!("the backup has {count}; {advice}"));
    }
    let bytes: u64 = topics.iter().map(|verified| verified.bytes).sum();
    let listed = topics.iter().map(|verified| {
        json!({
            "cluster_id": verified.cluster.to_string(),
            "topic": verified.topic.name,
            "topic_id": verified.topic.id.to_string(),
            "partitions": verified.topic.partitions,
            "bytes": verified.bytes,
            "as_of_ms": millis(verified.covered),
            "deleted_ms": verified.topic.deleted.map(Timestamp::as_millis),
            "state": state(verified),
        })
    });
    let json = json!({
        "ok": problems.is_empty(),
        "bytes": bytes,
        "topics": listed.collect::<Vec<_>>(),
        "damaged": damage::json(damaged),
        "errors": errors,
        "warnings": warnings,
    });
    let rows = topics.iter().map(|verified| {
        let deleted = if verified.topic.deleted.is_some() {
            " (deleted)"
        } else {
            ""
        };
        vec![
            verified.cluster.to_string(),
            format!("{}{deleted}", verified.topic.name),
            verified.topic.partitions.to_string(),
            size(verified.bytes),
            millis(verified.covered).map_or_else(|| "-".to_owned(), rfc3339),
            state(verified).to_owned(),
        ]
    });
    let header = ["CLUSTER", "TOPIC", "PARTITIONS", "SIZE", "AS OF", "STATE"];
    let mut text = if topics.is_empty() {
        String::new()
    } else {
        table(&header, &[2, 3], rows) + "\n"
    };
    text += &format!(
        "checked {} of {}",
        size(bytes),
        counted(topics.len(), "topic")
    );
    if problems.is_empty() {
        text += "; no object is missing or corrupt";
    }
    let incomplete = topics
        .iter()
        .filter(|verified| state(verified) == "incomplete")
        .count();
    if incomplete > 0 {
        text += &format!(
            "\nwithout a complete backup: {}",
            counted(incomplete, "topic")
        );
    }
    let existing = topics
        .iter()
        .filter(|verified| verified.topic.deleted.is_none());
    if let Some(oldest) = existing
        .filter_map(|verified| millis(verified.covered))
        .min()
    {
        text += &format!("\nthe backup has the records up to {}", with_age(oldest));
    }
    if !damaged.is_empty() {
        text += &format!("\n\n{}", damage::text(damaged));
    }
    output::result(args, &json, &text)?;
    if problems.is_empty() {
        Ok(())
    } else {
        Err(failure(problems.join("; ")))
    }
}
