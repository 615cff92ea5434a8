//! `chronik schema import`: copies another registry, with the same ids and version numbers.
//!
//! Invariants: the source is only read; conflicts are found before the first change; a second run continues an
//! interrupted one; and the command reports any subject, context or registry that it leaves in IMPORT mode. Out of
//! scope: deleting schemas that only the target has.

mod plan;
mod snapshot;

use std::cell::Cell;
use std::collections::BTreeMap;

use chronik_registry_client::{Registry, RegistryError};
use clap::{ArgMatches, Command};
use serde_json::json;

use self::plan::Plan;
use self::snapshot::Snapshot;
use super::{connect, counted, warn_of_import_mode};
use crate::args::{args_of, parsed};
use crate::connection::registry::SourceOptions;
use crate::connection::registry::{RegistrySettings, words};
use crate::output::{self, note, printable};
use crate::progress::ProgressLine;
use crate::signals::Signals;
use crate::{Failure, Outcome, failure};

const IMPORT: &str = "IMPORT";
const READ_WRITE: &str = "READWRITE";

#[derive(clap::Args)]
struct Options {
    /// The registry to copy from
    #[arg(value_name = "URL")]
    url: String,
    /// Show what would be copied, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn command() -> Command {
    Command::new("import")
        .about("Copy all schemas and settings of another registry, with their ids and versions")
        .after_help(
            "Copies all contexts, references, soft-deleted versions, compatibility levels and modes. Meanwhile the \
             target is in \
             the mode IMPORT and refuses new schemas. Run it again after an interruption, or to copy what the source \
             has gained. Example:\n  \
             chronik schema import http://old-registry:8081\n\
             Exit codes: 0 the target has everything; 1 a conflict, an interruption or another error.",
        )
        .args(args_of::<Options>())
        .args(args_of::<SourceOptions>())
        .arg(crate::progress::quiet_flag())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let source = RegistrySettings::of_source(parsed(args), &options.url)?;
    let source = Box::pin(source.connect(args)).await?;
    let target = connect(args).await?;
    let progress = ProgressLine::new(args);
    let plan = Box::pin(prepare(&source, &target, &progress)).await;
    drop(progress);
    if plan.is_err() {
        warn_of_import_mode(&target).await;
    }
    let plan = plan?;
    let is_dry_run = options.dry_run;
    if !is_dry_run {
        Box::pin(execute(&plan, &target, ProgressLine::new(args))).await?;
    }
    let verb = if is_dry_run {
        "would import"
    } else {
        "imported"
    };
    let text = format!(
        "{verb} {}, {} and {}; the target already had {}",
        counted(plan.versions.len(), "version"),
        counted(plan.deletions.len(), "soft delete"),
        counted(plan.configs.len() + plan.changed_modes, "setting"),
        counted(plan.present, "version"),
    );
    let json = json!({
        "dry_run": is_dry_run,
        "versions": plan.versions.len(),
        "soft_deletes": plan.deletions.len(),
        "configs": plan.configs.len(),
        "modes": plan.changed_modes,
        "present": plan.present,
    });
    output::result_with_warnings(args, json, &text, &plan.warnings)
}

async fn prepare(
    source: &Registry,
    target: &Registry,
    progress: &ProgressLine,
) -> Result<Plan, Failure> {
    let unreadable = |side: &str, prefix, error| {
        failure(format!("cannot read the {side}: {}", words(&error, prefix)))
    };
    let show = |side: &str, count| {
        progress.show(&format!(
            "reading the {side}: {}",
            counted(count, "version")
        ))
    };
    let wanted = Snapshot::read(source, &[], &|count| show("source", count)).await;
    let mut wanted = wanted.map_err(|error| unreadable("source", "source", error))?;
    wanted.drop_inherited_modes();
    let existing = Snapshot::read(target, &wanted.scopes(), &|count| show("target", count)).await;
    let existing = existing.map_err(|error| unreadable("target", "registry", error))?;
    plan::check_conflicts(&wanted, &existing, target).await?;
    Ok(Plan::new(wanted, &existing))
}

/// Runs the plan, and then takes the target out of IMPORT mode. After a successful import it sets the planned final
/// modes; after a failure or a signal it restores the previous modes.
async fn execute(plan: &Plan, target: &Registry, progress: ProgressLine) -> Outcome {
    let signals = Signals::install()?;
    if !plan.opened.is_empty() {
        note(
            "note: the target is in the mode IMPORT until this command ends; if it is killed, run it again",
        );
    }
    let tried = Cell::new(0);
    let copied = Box::pin(copy(plan, target, &signals, &tried, &progress));
    let copied = signals.unless(2, copied).await;
    drop(progress);
    let former = plan.opened.iter().take(tried.get());
    let former: BTreeMap<_, _> = former
        .map(|(scope, mode)| (scope.clone(), mode.clone()))
        .collect();
    let modes = if copied.is_ok() { &plan.modes } else { &former };
    let mut problems = Vec::from_iter(copied.err().map(|failure| failure.message));
    let mut stuck = Vec::new();
    let mut is_down = false;
    // Set the modes in reverse order, so that each subject is handled before its context, because a context's mode may
    // override the modes of its subjects.
    for (scope, mode) in modes.iter().rev() {
        let set = async {
            target
                .set_mode(scope, mode.as_deref())
                .await
                .map_err(|error| refused(scope, "set the mode of", &error))
        };
        if !is_down && let Err(failure) = signals.unless(signals.count() + 1, set).await {
            problems.push(failure.message);
            is_down = true;
        }
        if (is_down && plan.opened.contains_key(scope)) || mode.as_deref() == Some(IMPORT) {
            stuck.push(describe(scope));
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    problems.push("the import is incomplete: run the command again to continue".to_owned());
    if !stuck.is_empty() {
        problems.push(format!(
            "the mode IMPORT, which refuses new schemas, may still be set for {}; `chronik schema mode [SUBJECT] \
             --set {READ_WRITE}` ends it",
            stuck.join(", ")
        ));
    }
    Err(failure(problems.join("; ")))
}

/// Copies the schemas and settings. `tried` counts the scopes that may have been switched to IMPORT mode, so that the
/// caller can restore them. The first signal stops the copy only between two requests, so that no request is still in
/// flight when the caller restores the modes.
async fn copy(
    plan: &Plan,
    target: &Registry,
    signals: &Signals,
    tried: &Cell<usize>,
    progress: &ProgressLine,
) -> Outcome {
    let go_on = || match signals.count() {
        0 => Ok(()),
        _ => Err(failure("interrupted")),
    };
    for scope in plan.opened.keys() {
        go_on()?;
        tried.set(tried.get() + 1);
        if let Err(error) = target.set_mode(scope, Some(IMPORT)).await {
            if matches!(error.status(), Some(400..500)) {
                tried.set(tried.get() - 1);
            }
            return Err(refused(scope, "set the mode of", &error));
        }
    }
    for subject in &plan.leftovers {
        remove(target, subject).await?;
    }
    for placeholder in &plan.placeholders {
        go_on()?;
        let subject = &placeholder.subject;
        let action = format!("reserve the id {} with", placeholder.id);
        target
            .import(placeholder)
            .await
            .map_err(|error| refused(subject, &action, &error))?;
        remove(target, subject).await?;
    }
    for (index, version) in plan.versions.iter().enumerate() {
        go_on()?;
        progress.show(&format!(
            "importing: {index} of {} versions",
            plan.versions.len()
        ));
        let action = format!("import version {} of", version.version);
        let id = target.import(version).await;
        let id = id.map_err(|error| refused(&version.subject, &action, &error))?;
        if id != version.id {
            let scope = describe(&version.subject);
            return Err(failure(format!(
                "cannot {action} {scope}: it got the id {id} instead of {}",
                version.id
            )));
        }
    }
    for (subject, number) in &plan.deletions {
        go_on()?;
        let deleted = target.delete_version(subject, *number, false).await;
        deleted.map_err(|error| {
            refused(subject, &format!("soft-delete version {number} of"), &error)
        })?;
    }
    for (scope, config) in &plan.configs {
        go_on()?;
        let set = target.set_config(scope, config).await;
        set.map_err(|error| refused(scope, "configure", &error))?;
    }
    Ok(())
}

/// Deletes a subject permanently, whether it is soft-deleted or not.
async fn remove(target: &Registry, subject: &str) -> Outcome {
    for is_permanent in [false, true] {
        match target.delete_subject(subject, is_permanent).await {
            Err(error) if !error.is_not_found() => return Err(refused(subject, "delete", &error)),
            _ => {}
        }
    }
    Ok(())
}

fn refused(scope: &str, action: &str, error: &RegistryError) -> Failure {
    failure(format!(
        "cannot {action} {}: {}",
        describe(scope),
        words(error, "registry")
    ))
}

fn describe(scope: &str) -> String {
    match scope {
        "" => "the registry".to_owned(),
        scope => printable(scope).into_owned(),
    }
}
