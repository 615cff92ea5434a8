//! `chronik user token create|list|renew|expire`: delegation tokens.
//!
//! A token's HMAC is a password, so it is written only to a file that its owner alone can read.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use chronik_access::parse_principal;
use chronik_client::{Client, DelegationToken};
use chronik_types::Principal;
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::super::cluster::{self, explain};
use super::super::output::{self, table};
use super::super::time::parse_duration;
use super::super::{Failure, Outcome};
use crate::args::{arg_of, args_of, parsed};
use crate::time::rfc3339;
use crate::{failure, usage};

#[derive(clap::Args)]
struct Options {
    /// New file for the token's HMAC, which is its password
    #[arg(long, value_name = "FILE")]
    hmac_file: String,
    /// Owner of the token [default: your own principal]
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal)]
    owner: Option<Principal>,
    /// Another principal that may renew the token; repeatable
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal)]
    renewer: Vec<Principal>,
    /// Time after which it cannot be renewed [default: the broker's delegation.token.max.lifetime.ms]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    max_lifetime: Option<Duration>,
}

#[derive(clap::Args)]
struct IdArg {
    /// Id of the token
    #[arg(value_name = "ID", allow_hyphen_values = true)]
    id: String,
}

pub(super) fn command() -> Command {
    let id = || arg_of::<IdArg>();
    let commands = [
        Command::new("create")
            .about("Create a delegation token, with which a client logs in as the token's owner")
            .after_help(
                "Log in with: --sasl-delegation-token --sasl-username=ID --sasl-password-file FILE",
            )
            .args(args_of::<Options>()),
        Command::new("list").about("List the delegation tokens that you may describe"),
        Command::new("renew")
            .about("Extend a delegation token by the broker's delegation.token.expiry.time.ms")
            .arg(id()),
        Command::new("expire")
            .about("End a delegation token now")
            .arg(id()),
    ];
    Command::new("token")
        .about("Create, list, renew and expire delegation tokens")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands.map(cluster::with_json_and_bootstrap))
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    let client = cluster::connect(args).await?;
    match name {
        "create" => create(args, &client).await,
        "list" => list(args, &client).await,
        "renew" => {
            let mut token = find(args, &client).await?;
            token.expires = client.renew_token(&token).await.map_err(explain)?;
            let expires = rfc3339(token.expires.as_millis());
            let text = format!("token {} expires at {expires}", token.id);
            output::result(args, &to_json(&token), &text)
        }
        "expire" => {
            let token = find(args, &client).await?;
            client.expire_token(&token).await.map_err(explain)?;
            let expired = json!({ "id": token.id, "expired": true });
            output::result(args, &expired, &format!("expired token {}", token.id))
        }
        _ => unreachable!("clap accepts only these subcommands"),
    }
}

async fn create(args: &ArgMatches, client: &Client) -> Outcome {
    let options: Options = parsed(args);
    let path = options.hmac_file.clone();
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path);
    let mut file = file.map_err(|error| usage(format!("cannot create {path}: {error}")))?;
    let renewers = options.renewer.iter();
    let renewers: Vec<_> = renewers.cloned().collect();
    let lifetime_max = options.max_lifetime;
    let created = client.create_token(options.owner.as_ref(), &renewers, lifetime_max);
    let token = created.await.map_err(explain);
    let token = token.inspect_err(|_| drop(std::fs::remove_file(&path)))?;
    let id = &token.id;
    writeln!(file, "{}", token.hmac.expose()).map_err(|error| {
        failure(format!(
            "created token {id}, but cannot write {path}: {error}"
        ))
    })?;
    let owner = &token.owner;
    let expires = rfc3339(token.expires.as_millis());
    let text = format!(
        "created token {id} for {owner}; it expires at {expires}, and its HMAC is in {path}"
    );
    output::result(args, &to_json(&token), &text)
}

async fn list(args: &ArgMatches, client: &Client) -> Outcome {
    let mut tokens = client.tokens().await.map_err(explain)?;
    tokens.sort_by(|a, b| (&a.owner, &a.id).cmp(&(&b.owner, &b.id)));
    let rows = tokens.iter().map(|token| {
        vec![
            token.id.clone(),
            token.owner.clone(),
            rfc3339(token.expires.as_millis()),
            rfc3339(token.expires_max.as_millis()),
            token.renewers.join(","),
        ]
    });
    let text = if tokens.is_empty() {
        "no delegation tokens".to_owned()
    } else {
        table(
            &["ID", "OWNER", "EXPIRES", "RENEWABLE UNTIL", "RENEWERS"],
            &[],
            rows,
        )
    };
    output::result(args, &tokens.iter().map(to_json).collect::<Vec<_>>(), &text)
}

async fn find(args: &ArgMatches, client: &Client) -> Result<DelegationToken, Failure> {
    let id = parsed::<IdArg>(args).id;
    let mut tokens = client.tokens().await.map_err(explain)?.into_iter();
    tokens.find(|token| token.id == id).ok_or_else(|| {
        failure(format!(
            "token {id} does not exist: `chronik user token list` lists your tokens"
        ))
    })
}

fn to_json(token: &DelegationToken) -> Value {
    json!({
        "id": token.id,
        "owner": token.owner,
        "renewers": token.renewers,
        "expiry_timestamp_ms": token.expires.as_millis(),
        "max_timestamp_ms": token.expires_max.as_millis(),
    })
}
