//! `chronik acl add|remove|list`: access control lists, through Kafka's APIs.

mod check;
pub(crate) mod groups;
mod selection;

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_access::{ALLOW_EVERYONE, authorizer_config, opening_risk};
use chronik_client::{Client, ClientError};
use chronik_controller::acl::{Acl, LOCK_OUT_PREFIX, UNGUARDED_CLIENT_ID};
use chronik_types::ErrorCode;
use clap::{ArgMatches, Command};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::cluster::{self, explain};
use super::output::{self, table};
use super::{Failure, Outcome};
use crate::args::{args_of, parsed};
use crate::confirm::yes_flag;
use crate::{failure, guard};
use selection::Selection;
pub(crate) use selection::{usual_rights, with_usual_rights};

/// How long `acl remove` waits for a broker's authorizer settings. The wait is short so that a node that is down does
/// not block the removal of ACLs.
const SETTINGS_WAIT: Duration = Duration::from_secs(3);

const EXAMPLES: &str = "\
Examples:
  chronik acl add --principal User:alice --producer --topic orders
  chronik acl add --principal User:bob --consumer --topic orders --group billing
  chronik acl add --principal User:bob --deny --operation all --topic secret- --prefixed
  chronik acl add --principal Group:developers --role viewer";

#[derive(clap::Args)]
struct Options {
    /// Show the ACLs without removing them
    #[arg(long)]
    dry_run: bool,
    /// Succeed if no ACL matches
    #[arg(long)]
    if_exists: bool,
}

pub(crate) fn command() -> Command {
    let commands = [
        selection::with_options(Command::new("add"))
            .about("Allow or deny operations on resources")
            .after_help(EXAMPLES)
            .arg(yes_flag())
            .args(selection::rule_options())
            .mut_arg("principal", |principal| principal.required(true))
            .mut_group("resource", |group| group.required(true))
            .mut_group("operations", |group| group.required(true)),
        selection::with_options(Command::new("remove"))
            .about("Remove the ACLs that match all given options")
            .after_help("Without --deny it removes only ACLs that allow. Without --prefixed, a resource selects only \
                         literal ACLs.")
            .args(selection::rule_options())
            .args(args_of::<Options>())
            .arg(yes_flag()),
        selection::with_options(Command::new("list"))
            .about("List all ACLs, or those that apply to a principal or resource")
            .after_help("A principal also selects the ACLs of User:*, and a resource those with a wildcard or a \
                         prefix of its name."),
        check::command(),
    ];
    Command::new("acl")
        .about("Add, remove, list and check access control lists")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands.map(cluster::with_json_and_bootstrap))
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    let selection = Selection::of(args)?;
    match name {
        "add" => cluster::run(add(args, &selection)),
        "remove" => cluster::run(remove(args, &selection)),
        "list" => cluster::run(list(args, &selection)),
        "check" => cluster::run(check::run(args, &selection)),
        _ => unreachable!("clap accepts only these subcommands"),
    }
}

/// Submits an ACL change. The node may reject the change because it would lock this user out. In that case, prints a
/// warning or prompts for confirmation, and then resubmits the change with the lock-out check disabled.
async fn submit(
    args: &ArgMatches,
    client: &Client,
    change: impl AsyncFn(&Client) -> Result<(), ClientError>,
) -> Outcome {
    match change(client).await {
        Err(ClientError::Refused {
            code: ErrorCode::PolicyViolation,
            message: Some(text),
            ..
        }) if text.starts_with(LOCK_OUT_PREFIX) => {
            guard::warn_or_ask(
                args,
                &[output::printable(&text).into_owned()],
                "change the ACLs",
            )?;
            change(&client.with_client_id(UNGUARDED_CLIENT_ID))
                .await
                .map_err(explain)
        }
        result => result.map_err(explain),
    }
}

async fn add(args: &ArgMatches, selection: &Selection) -> Outcome {
    let acls = selection.new_acls()?;
    let client = cluster::connect(args).await?;
    let bindings: Vec<_> = acls.iter().map(Acl::binding).collect();
    submit(args, &client, async |client| {
        client.create_acls(&bindings).await
    })
    .await?;
    for cause in BTreeSet::from_iter(acls.iter().filter_map(Acl::why_unmatchable)) {
        output::note(&format!(
            "chronik: warning: an ACL can match no request: {cause}"
        ));
    }
    if acls.iter().any(Acl::is_of_group)
        && let Some(warning) = groups::warning(&client).await
    {
        output::note(&format!("chronik: warning: {warning}"));
    }
    note_unknown_users(&client, &acls).await;
    print(args, Some("added"), &acls)
}

/// Names the users of new ACLs that have no password, because the name may be mistyped. Nothing is said if the cluster
/// has no users with passwords, or does not list them.
async fn note_unknown_users(client: &Client, acls: &[Acl]) {
    let Ok(Ok(users)) = timeout(SETTINGS_WAIT, client.users()).await else {
        return;
    };
    let names = acls
        .iter()
        .filter_map(|acl| acl.principal.as_str().strip_prefix("User:"));
    // A name with `=` is the subject of a certificate.
    let names = names.filter(|name| !["*", "ANONYMOUS"].contains(name) && !name.contains('='));
    for name in
        BTreeSet::from_iter(names.filter(|name| !users.is_empty() && !users.contains_key(*name)))
    {
        let advice = chronik_settings::nearest(name, users.keys().map(String::as_str)).map_or_else(
            || "that is right only if it logs in otherwise, or is created later".to_owned(),
            |near| format!("did you mean {near}?"),
        );
        output::note(&format!(
            "note: no user with a password is named {}; {advice}",
            output::printable(name)
        ));
    }
}

async fn remove(args: &ArgMatches, selection: &Selection) -> Outcome {
    let options: Options = parsed(args);
    selection.check_is_narrow()?;
    let client = cluster::connect(args).await?;
    let mut acls = fetch(&client).await?;
    let stored = acls.clone();
    // A role can add DENY ACLs along with its ALLOW ACLs. Remove those DENY ACLs too, unless an ALLOW ACL that remains
    // also needs them.
    let [denies_of_removed, denies_of_kept] = [true, false].map(|is_named| {
        let grants = stored.iter().filter(|acl| selection.names(acl) == is_named);
        Vec::from_iter(grants.flat_map(|acl| selection.exceptions(acl)))
    });
    acls.retain(|acl| {
        selection.names(acl) || (denies_of_removed.contains(acl) && !denies_of_kept.contains(acl))
    });
    if acls.is_empty() && !options.if_exists {
        return Err(failure(
            "no ACL matches: `chronik acl list` lists them; DENY needs --deny, and PREFIXED needs --prefixed",
        ));
    }
    if options.dry_run {
        return print(args, Some("dry run: would remove"), &acls);
    }
    let removed = BTreeSet::from_iter(&acls);
    let after = Vec::from_iter(stored.iter().filter(|acl| !removed.contains(acl)));
    if let Some(risk) = opening_risk(acls.iter(), &after) {
        match timeout(SETTINGS_WAIT, authorizer_config(&client)).await {
            Ok((config, _)) if config.allow_everyone_if_no_acl_found => {
                guard::warn_or_ask(args, &[risk], "remove them")?
            }
            Ok((_, hidden)) if !hidden.contains(&ALLOW_EVERYONE) => {}
            _ => output::note(
                "could not check whether allow.everyone.if.no.acl.found opens these resources to everyone",
            ),
        }
    }
    if !acls.is_empty() {
        let bindings: Vec<_> = acls.iter().map(Acl::binding).collect();
        submit(args, &client, async |client| {
            client.delete_acls(&bindings).await
        })
        .await?;
    }
    if selection.role.is_some() {
        output::note(
            "note: roles share ACLs; if the principal has another role, add that one again",
        );
    }
    print(args, Some("removed"), &acls)
}

async fn list(args: &ArgMatches, selection: &Selection) -> Outcome {
    let client = cluster::connect(args).await?;
    let mut acls = fetch(&client).await?;
    acls.retain(|acl| selection.is_affected_by(acl));
    print(args, None, &acls)
}

/// All ACLs, sorted by resource.
async fn fetch(client: &Client) -> Result<Vec<Acl>, Failure> {
    let bindings = client.acls().await.map_err(explain)?;
    let count = bindings.len();
    let mut acls: Vec<_> = bindings.into_iter().filter_map(Acl::from_binding).collect();
    if acls.len() < count {
        let unknown = count - acls.len();
        output::note(&format!(
            "chronik: warning: {unknown} ACLs are left out, because this version does not know their resource type \
             or operation"
        ));
    }
    acls.sort();
    Ok(acls)
}

fn print(args: &ArgMatches, action: Option<&str>, acls: &[Acl]) -> Outcome {
    let header = [
        "RESOURCE",
        "NAME",
        "PATTERN",
        "PRINCIPAL",
        "HOST",
        "OPERATION",
        "PERMISSION",
    ];
    let rows = acls.iter().map(|acl| {
        let cells = [
            acl.resource_type.name(),
            &acl.name,
            acl.pattern_type.name(),
            &acl.principal,
            &acl.host,
            acl.operation.name(),
            acl.permission.name(),
        ];
        cells.map(str::to_owned).to_vec()
    });
    let table = table(&header, &[], rows);
    let text = match (action, acls.len()) {
        (_, 0) => "no ACLs".to_owned(),
        (None, _) => table,
        (Some(action), 1) => format!("{action} 1 ACL\n{table}"),
        (Some(action), count) => format!("{action} {count} ACLs\n{table}"),
    };
    output::result(args, &acls.iter().map(to_json).collect::<Vec<_>>(), &text)
}

fn to_json(acl: &Acl) -> Value {
    json!({
        "resource_type": acl.resource_type.name(),
        "resource_name": acl.name,
        "pattern_type": acl.pattern_type.name(),
        "principal": acl.principal,
        "host": acl.host,
        "operation": acl.operation.name(),
        "permission": acl.permission.name(),
    })
}
