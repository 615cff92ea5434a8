//! The commands `chronik apply`, `diff` and `export`. This module has their options, the confirmation prompt and the
//! output. The `chronik-apply` crate plans and makes the changes.

mod at_start;
mod files;

use std::path::PathBuf;

use chronik_access::{ALLOW_EVERYONE, SUPER_USERS, authorizer_config, parse_principal};
use chronik_apply::{Caller, Cluster, Error, Part, Plan, Purpose, Spec, Summary};
use chronik_client::{Client, ClientOptions, ConfigTarget, Sasl};
use chronik_types::Principal;
use chronik_types::words::counted;
use clap::{ArgMatches, Command};
use serde::Serialize;

pub use self::at_start::{AppliedAtStart, OwnNode, StartupFiles};

use crate::args::{arg_of, args_of, given, parsed, parsed_or_default};
use crate::confirm::YesFlag;
use crate::confirm::{confirm, yes_flag};
use crate::connection::{registry, with_registry_options};
use crate::output::{self, Output, note, printable};
use crate::remote::{may_have_deleted_topics, shorter_window};
use crate::topic::backup::{await_upload, wait_option};
use crate::{Failure, Outcome, cluster, failure, usage};

const PROBLEMS_SHOWN_MAX: usize = 50;

#[derive(clap::Args)]
struct ExportOptions {
    /// Only these parts, separated by commas
    #[arg(long, value_name = "PARTS", value_delimiter = ',', value_parser = Part::NAMED.map(|(name, _)| name))]
    only: Vec<String>,
}

#[derive(clap::Args, Default)]
struct ApplyOptions {
    /// Check everything and show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Also set the passwords that cannot be compared by a login
    #[arg(long)]
    reset_passwords: bool,
    /// This command's own principal, if it logs in with a certificate or a token
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal)]
    caller: Option<Principal>,
    /// This command runs as one of super.users, which Kafka does not reveal
    #[arg(long)]
    super_user: bool,
    /// Print the JSON Schema of the files, for an editor
    #[arg(long, conflicts_with = "file")]
    json_schema: bool,
}

#[derive(clap::Args)]
struct PasswordDirFlag {
    /// A directory with a password file for each user name; these replace `password` in the files
    #[arg(long, value_name = "DIR")]
    password_dir: Option<PathBuf>,
}

#[derive(clap::Args)]
struct FileFlag {
    /// A YAML file, a directory of them, or - for standard input; repeatable
    #[arg(long, value_name = "PATH", short = 'f', num_args = 1..)]
    file: Vec<PathBuf>,
}

pub(crate) fn commands() -> [Command; 3] {
    let file = arg_of::<FileFlag>();
    let password_dir = arg_of::<PasswordDirFlag>();
    let apply = Command::new("apply")
        .about("Make topics, users, ACLs, quotas, schemas and settings match YAML files")
        .after_help("What the files do not list stays as it is; no topic is ever deleted.\n\
            Exit codes: 0 the cluster matches the files; 2 the files are refused, or a change needs --yes; 1 another \
            error.\n\
            Example: chronik apply -f cluster.yaml")
        .args([file.clone().required_unless_present("json_schema"), password_dir.clone()])
        .args(args_of::<ApplyOptions>())
        .args([yes_flag().help("Confirm the plan's warnings, such as deleted records or keys that move to other \
                             partitions"), wait_option()]);
    let diff = Command::new("diff")
        .about("Show how a cluster differs from YAML files, and change nothing")
        .after_help("Exit codes: 0 the cluster matches the files; 1 it differs; 2 the files cannot be applied, or \
                     another error.")
        .args([file.required(true), password_dir]);
    let export = Command::new("export")
        .about("Print topics, users, ACLs, quotas, schemas and settings as YAML, without secrets")
        .args(args_of::<ExportOptions>());
    [apply, diff, export]
        .map(cluster::with_json_and_bootstrap)
        .map(with_registry_options)
}

pub(crate) fn run(name: &str, args: &ArgMatches) -> Outcome {
    match name {
        "apply" if parsed::<ApplyOptions>(args).json_schema => {
            let schema = chronik_apply::json_schema();
            output::document(args, &schema, &format!("{schema:#}"))
        }
        "apply" => cluster::run(apply(args)),
        "diff" => cluster::run(diff(args)),
        _ => cluster::run(export(args)),
    }
}

/// The output of `--json`.
#[derive(Serialize)]
struct Report<'a> {
    changes: &'a [Summary],
    risks: &'a [String],
    notes: &'a [String],
    applied: bool,
}

async fn apply(args: &ArgMatches) -> Outcome {
    let options: ApplyOptions = parsed(args);
    let (spec, missing_passwords) = read_files(args)?;
    if !missing_passwords.is_empty() {
        return Err(explain(Error::Refused(missing_passwords)));
    }
    let cluster = connect(args, &spec).await?;
    let purpose = Purpose::Apply {
        resets_passwords: options.reset_passwords,
    };
    let plan = checked_plan(&cluster, &spec, purpose)
        .await
        .map_err(|error| followed_by(explain(error), "nothing was changed"))?;
    let changes = show(args, &plan);
    let count = counted(changes.len(), "change");
    if options.dry_run {
        conclude(
            args,
            &plan,
            &changes,
            false,
            &format!("dry run: {count}; nothing was changed"),
        );
        return Ok(());
    }
    if !plan.risks.is_empty() && !parsed::<YesFlag>(args).yes {
        let response = confirm("the warnings above need a confirmation", "apply the plan");
        response.map_err(|refusal| {
            if plan.risks_may_pass {
                failure(refusal.message + "; or repeat the command once all nodes respond")
            } else {
                refusal
            }
        })?;
    }
    if !plan.shrinking_topics.is_empty() {
        await_upload(args, &cluster.client, &plan.shrinking_topics).await;
    }
    let applied = cluster.apply(&spec, &plan).await;
    applied.map_err(|error| {
        followed_by(
            explain(error),
            "a part of the plan may be applied; the command can be repeated",
        )
    })?;
    record(&cluster.client, &spec).await;
    conclude(
        args,
        &plan,
        &changes,
        true,
        &format!("applied and read back: {count}"),
    );
    Ok(())
}

/// Records in the cluster that these files have been applied. Otherwise a node that has the same files in
/// `chronik.apply` would apply their changes again at its next start.
async fn record(client: &Client, spec: &Spec) {
    let recorded = async {
        match client.applied_files_salt().await? {
            Some(salt) => {
                client
                    .record_applied_files(None, spec.items(&salt).await)
                    .await
            }
            None => Ok(()),
        }
    };
    if let Err(error) = recorded.await {
        note(&format!(
            "note: this run is not recorded, so a node that has these files in chronik.apply repeats their changes \
             at its next start: {}",
            cluster::words(&error)
        ));
    }
}

async fn diff(args: &ArgMatches) -> Outcome {
    let compare = async {
        let (spec, missing_passwords) = read_files(args)?;
        let mut plan = checked_plan(&connect(args, &spec).await?, &spec, Purpose::Diff)
            .await
            .map_err(explain)?;
        plan.notes.extend(missing_passwords);
        Ok(plan)
    };
    // As with diff(1), an error exits with code 2, so that a script can distinguish it from drift (code 1).
    let plan = compare
        .await
        .map_err(|failed: Failure| usage(failed.message))?;
    let changes = show(args, &plan);
    conclude(
        args,
        &plan,
        &changes,
        false,
        &counted(changes.len(), "change"),
    );
    if changes.is_empty() {
        Ok(())
    } else {
        Err(failure("the cluster differs from the files"))
    }
}

async fn export(args: &ArgMatches) -> Outcome {
    let options: ExportOptions = parsed(args);
    let is_wanted =
        |name: &str| given(&options.only).is_none_or(|mut only| only.any(|part| part == name));
    let parts = Vec::from_iter(
        Part::NAMED
            .into_iter()
            .filter_map(|(name, part)| is_wanted(name).then_some(part)),
    );
    let with_advice = |failed| followed_by(failed, "--only limits the export to some parts");
    let target = cluster::target(args)?;
    let client = cluster::connect_to(&target, ClientOptions::default()).await?;
    let mut cluster = Cluster {
        client,
        registry: None,
        caller: Caller::default(),
        password_check: None,
    };
    if parts.contains(&Part::Schemas) {
        cluster.registry = target
            .registry
            .connect_if_present(&target)
            .await
            .map_err(with_advice)?;
    }
    let export = cluster
        .export(&parts)
        .await
        .map_err(explain)
        .map_err(with_advice)?;
    print_notes("note", &export.notes);
    cluster::note_hidden(&cluster.client);
    output::document(args, &export.document, &export.to_yaml())
}

/// Reads the files and their passwords. Also returns a message for each password that could not be read.
fn read_files(args: &ArgMatches) -> Result<(Spec, Vec<String>), Failure> {
    let FileFlag { file } = parsed(args);
    let PasswordDirFlag { password_dir } = parsed(args);
    let mut spec = files::read(file.iter())?;
    let missing = files::load_passwords(&mut spec, password_dir.as_ref())?;
    Ok((spec, missing))
}

async fn connect(args: &ArgMatches, spec: &Spec) -> Result<Cluster<'static>, Failure> {
    let target = cluster::target(args)?;
    let client = cluster::connect_to(&target, ClientOptions::default()).await?;
    let registry = if spec.has_schemas() {
        Some(target.registry.connect_beside(&target).await?)
    } else {
        None
    };
    let caller = if spec.has_principals() {
        caller(args, &client).await
    } else {
        Caller::default()
    };
    Ok(Cluster {
        client,
        registry,
        caller,
        password_check: None,
    })
}

async fn caller(args: &ArgMatches, client: &Client) -> Caller {
    let security = &client.options().connection.security;
    let user = match &security.sasl {
        Some(
            Sasl::Plain { user, .. }
            | Sasl::Scram {
                user,
                is_delegation_token: false,
                ..
            },
        ) => Some(Principal::user(user)),
        _ => None,
    };
    let anonymous = (security.sasl.is_none() && security.tls.is_none()).then(Principal::anonymous);
    // `diff` lacks these options.
    let options: ApplyOptions = parsed_or_default(args);
    let principal = user.clone().or(anonymous).or(options.caller);
    let (config, hidden) = authorizer_config(client).await;
    let is_hidden_super_user = hidden.contains(&SUPER_USERS) && options.super_user;
    Caller {
        logs_in_with_password: user.is_some(),
        may_have_groups: user.is_none() && security.sasl.is_some(),
        is_super_user: is_hidden_super_user
            || principal
                .as_ref()
                .is_some_and(|principal| config.super_users.contains(principal)),
        may_rely_on_open_access: config.allow_everyone_if_no_acl_found
            || hidden.contains(&ALLOW_EVERYONE),
        principal,
    }
}

async fn checked_plan(cluster: &Cluster<'_>, spec: &Spec, purpose: Purpose) -> Result<Plan, Error> {
    let mut plan = cluster.plan(spec, purpose).await?;
    let loss = Box::pin(shorter_window(
        &cluster.client,
        &ConfigTarget::Cluster,
        plan.cluster_settings(),
    ))
    .await;
    if loss.is_some()
        && (!cluster.is_empty().await? || Box::pin(may_have_deleted_topics(&cluster.client)).await)
    {
        plan.risks.extend(loss);
    }
    if spec.has_group_acls() {
        plan.notes
            .extend(crate::acl::groups::warning(&cluster.client).await);
    }
    Ok(plan)
}

fn show(args: &ArgMatches, plan: &Plan) -> Vec<Summary> {
    let changes = plan.summaries();
    if !output::is_json(args) {
        print(|out| {
            changes
                .iter()
                .try_for_each(|change| out.line(&printable(&change.to_string())))
        });
        print_notes("note", &plan.notes);
    }
    print_notes("warning", &plan.risks);
    changes
}

fn conclude(args: &ArgMatches, plan: &Plan, changes: &[Summary], applied: bool, text: &str) {
    if output::is_json(args) {
        print(|out| {
            out.json(&Report {
                changes,
                risks: &plan.risks,
                notes: &plan.notes,
                applied,
            })
        });
    } else {
        print(|out| {
            out.line(if changes.is_empty() {
                "no changes"
            } else {
                text
            })
        });
    }
}

/// Writes to standard output, and only warns if that fails. Normally a closed pipe ends a command with exit code 0, but
/// here that code would wrongly say that the cluster matches the files.
fn print(write: impl FnOnce(&mut Output) -> Outcome) {
    let mut out = Output::with_clean_up();
    if let Err(failed) = write(&mut out).and_then(|()| out.flush()) {
        note(&format!("chronik: warning: {}", failed.message));
    }
}

fn print_notes(label: &str, lines: &[String]) {
    for line in lines {
        note(&format!("{label}: {}", printable(line)));
    }
}

fn followed_by(failed: Failure, line: &str) -> Failure {
    Failure::new(failed.code, format!("{}\n{line}", failed.message))
}

fn explain(error: Error) -> Failure {
    match error {
        Error::Refused(problems) => {
            let mut lines = Vec::from_iter(
                problems
                    .iter()
                    .take(PROBLEMS_SHOWN_MAX)
                    .map(|problem| printable(problem)),
            );
            if problems.len() > lines.len() {
                lines.push(format!("and {} more", problems.len() - lines.len()).into());
            }
            usage(lines.join("\n"))
        }
        Error::Failed(cause) => failure(cause),
        Error::Client(error) => cluster::explain(error),
        Error::Registry(error) => registry::explain(error),
    }
}
