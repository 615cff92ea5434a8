//! `chronik topic copy SOURCE TARGET`, and `chronik topic copy DEAD_LETTERS --redrive`.
//!
//! ```text
//! ranges ─► check their first records ─► read ─► select ─► `chronik-copy` ─► send ─► commit what is acknowledged
//! ```
//! Invariants: the exit code is 0 only if every selected record was acknowledged, or is counted as skipped. A group's
//! offset never passes a record that is neither. Out of scope: exactly-once copies. After a failure, a resumed copy may
//! repeat records.

mod claim;
mod options;
mod ranges;
mod reader;
mod report;
mod sender;
mod transfer;

use chronik_access::redrive_default;
use chronik_client::{Client, ClientOptions};
use chronik_copy::{Copier, CopyError, CopyOptions, Route, Schemas};
use clap::ArgMatches;

pub(super) use self::options::command;
use self::ranges::Ranges;
use self::transfer::Transfer;
use crate::args::{given, parsed};
use crate::connection::{Target, registry};
use crate::consume::selection::Selection;
use crate::output::printable;
use crate::topic::copy::options::CopyFlags;
use crate::topic::copy::options::TopicNames;
use crate::{Failure, Outcome, cluster, failure, open_target, partitions, usage};

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let flags: CopyFlags = parsed(args);
    let topic_names: TopicNames = parsed(args);
    let topic = &topic_names.source;
    let mut options = options::copy_options(args);
    let source = cluster::target(args)?;
    let target = Target::of_copy(&parsed(args)).map_err(at_target)?;
    let reader = cluster::connect_to(&source, ClientOptions::default()).await?;
    let writer = match &target {
        Some(target) => target
            .connect(ClientOptions::default())
            .await
            .map_err(|error| {
                failure(format!(
                    "the target: {}",
                    cluster::words(&error).replace("--bootstrap", "--target-bootstrap")
                ))
            })?,
        None => reader.clone(),
    };
    reader.pin_topics();
    writer.pin_topics();
    let is_same_cluster = target.is_none() || is_same_cluster(&reader, &writer);
    if !is_same_cluster {
        open_target::check(args, &reader, &writer, false).await?;
    }
    if let Route::Redrive { topics, .. } = &mut options.route {
        *topics = match given(&flags.redrive_to) {
            Some(named) => Some(named.cloned().collect()),
            None => redrive_default(&writer).await.map_err(cluster::explain)?,
        };
    }
    let ids = partitions::select(&reader, topic, &partitions::chosen(args)).await?;
    if is_same_cluster
        && !options.is_forced
        && matches!(&options.route, Route::Topic(name) if name == topic)
    {
        return Err(usage(format!(
            "this would add every record to {topic} a second time. Name another cluster with --target-bootstrap, or \
             pass --force"
        )));
    }
    let schemas = match &target {
        _ if flags.keep_schema_ids => None,
        Some(target) if !is_same_cluster => {
            Some(Box::pin(registries(&flags, &options, &source, target)).await?)
        }
        _ if flags.redrive => None,
        // Without a reachable registry the records keep their bytes, so nothing is lost.
        _ => {
            let registry = Box::pin(source.registry.connect_if_present(&source))
                .await
                .ok()
                .flatten();
            registry.map(|registry| Schemas::within_cluster(registry, flags.dry_run, &options))
        }
    };
    let ranges = Box::pin(Ranges::plan(&reader, topic, &ids, args)).await?;
    let copier = Box::pin(Copier::open(
        (&reader, topic),
        writer.clone(),
        options,
        schemas,
    ))
    .await;
    let mut selection = Selection::new(args);
    selection.decode_for_matching(args, source);
    let transfer = Transfer::new(args, reader, ranges, selection, copier.map_err(explain)?);
    Box::pin(transfer.run(args, writer)).await
}

/// Replaces advice that names the source's options, because following it would send the target's secrets there.
fn at_target(cause: Failure) -> Failure {
    let text = match cause
        .message
        .split_once(": pass --")
        .filter(|(_, advice)| !advice.starts_with("target-"))
    {
        Some((text, _)) => format!(
            "{text}: add it to the target's profile, or to the file of --target-command-config"
        ),
        None => cause.message,
    };
    Failure::new(cause.code, format!("the target: {text}"))
}

fn is_same_cluster(one: &Client, other: &Client) -> bool {
    one.cluster().id.is_some() && one.cluster().id == other.cluster().id
}

/// Finds the registries of both clusters, if they have any.
async fn registries(
    flags: &CopyFlags,
    options: &CopyOptions,
    source: &Target,
    target: &Target,
) -> Result<Schemas, Failure> {
    let mut found = Vec::new();
    for (name, cluster) in [("source", source), ("target", target)] {
        found.push(cluster.registry.connect_if_present(cluster).await.map_err(|cause| {
            failure(format!(
                "cannot find the {name}'s schema registry: {}. If the records have no schema ids, pass \
                 --keep-schema-ids",
                if name == "target" { at_target(cause).message } else { cause.message }
            ))
        })?);
    }
    let of_target = found.pop().flatten();
    Ok(Schemas::new(
        found.pop().flatten(),
        of_target,
        flags.dry_run,
        options,
    ))
}

fn explain(error: CopyError) -> Failure {
    let text = match error {
        CopyError::Cluster(error) => cluster::words(&error),
        CopyError::SourceRegistry(error) => format!(
            "the source's registry: {}",
            registry::words(&error, "registry")
        ),
        CopyError::TargetRegistry(subject, error) => {
            format!("cannot register its schema under the subject {subject} at the target: {error}")
        }
        CopyError::Unsafe(text) => text,
    };
    // A dead letter's headers can put any text into the message.
    failure(printable(&text))
}
