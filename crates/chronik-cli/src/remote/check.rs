//! `chronik backup check`: tests access to the store from this machine.

use chronik_client::ClientOptions;
use chronik_io::Rng;
use chronik_io::store::StoreUrl;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::store::InstanceCredentialsFlag;
use super::store::{URL_HELP, cluster_url, instance_flag, open_store, parse_url};
use crate::args::{args_of, parsed};
use crate::output::{self, table};
use crate::{Outcome, cluster, failure};

#[derive(clap::Args)]
struct Options {
    #[arg(long, value_name = "URL", help = URL_HELP, value_parser = parse_url, alias = "from")]
    url: Option<StoreUrl>,
}

pub(super) fn command() -> Command {
    let command = Command::new("check")
        .about("Try put, ranged get, list and delete on a store, with this shell's credentials")
        .after_help(
            "`chronik backup status` shows the results of the nodes' own requests. Example:\n  \
             chronik backup check --url s3://backups/chronik\n\
             Exit codes: 0 all work; 1 one fails, or another error.",
        )
        .args(args_of::<Options>())
        .arg(instance_flag());
    cluster::with_json_and_bootstrap(command)
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    cluster::run(async {
        let url = match &options.url {
            Some(url) => url.clone(),
            None => {
                let client =
                    cluster::connect_to(&cluster::target(args)?, ClientOptions::default()).await?;
                cluster_url(&client, "--url").await?
            }
        };
        // Require the directory to exist. Otherwise the test's put would create it with the current user as its owner,
        // and the nodes may run as another user.
        if matches!(&url, StoreUrl::Directory(path) if !path.is_dir()) {
            return Err(failure(format!("{url} is no directory on this machine")));
        }
        let store = open_store(
            &url,
            parsed::<InstanceCredentialsFlag>(args).instance_credentials,
        );
        let results = chronik_remote::check(&store, Rng::from_entropy().uuid()).await;
        let failed = results
            .iter()
            .find_map(|(name, result)| Some((name, result.as_ref().err()?)));
        let checks = results
            .iter()
            .map(|(name, result)| json!({ "operation": name, "error": result.as_ref().err() }));
        let json = json!({ "url": url.to_string(), "ok": failed.is_none(), "checks": checks.collect::<Vec<_>>() });
        let rows = results.iter().map(|(name, result)| {
            vec![
                (*name).to_owned(),
                result.clone().err().unwrap_or_else(|| "ok".to_owned()),
            ]
        });
        output::result(
            args,
            &json,
            &format!("{url}\n{}", table(&["OPERATION", "RESULT"], &[], rows)),
        )?;
        failed.map_or(Ok(()), |(name, error)| {
            Err(failure(format!("{name} fails: {error}")))
        })
    })
}
