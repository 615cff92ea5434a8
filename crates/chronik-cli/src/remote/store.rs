//! Finds and opens the store of a node or a command.

use chronik_client::{Client, ClientOptions};
use chronik_io::store::{Store, StoreUrl};
use clap::{Arg, ArgMatches};

use crate::args::{arg_of, parsed};
use crate::connection::secret::cloud_access;
use crate::{Failure, cluster, failure};

/// Opens a store with the credentials of this process's environment. Makes no request yet.
#[must_use]
pub fn open_store(url: &StoreUrl, allows_instance_credentials: bool) -> Store {
    chronik_buckets::open(url, cloud_access(allows_instance_credentials))
}

/// Like [`open_store`], but for a store whose files other programs also read.
#[must_use]
pub fn open_shared_store(url: &StoreUrl, allows_instance_credentials: bool) -> Store {
    chronik_buckets::open_shared(url, cloud_access(allows_instance_credentials))
}

pub(super) const URL_HELP: &str =
    "The store, as in chronik.remote.url [default: that of the cluster]";

#[derive(clap::Args)]
struct FromFlag {
    #[arg(long, value_name = "URL", help = URL_HELP, value_parser = parse_url)]
    from: Option<StoreUrl>,
}

pub(super) fn from_option() -> Arg {
    arg_of::<FromFlag>()
}

#[derive(clap::Args)]
pub(super) struct InstanceCredentialsFlag {
    #[arg(long)]
    pub(super) instance_credentials: bool,
}

pub(super) fn instance_flag() -> Arg {
    let help = "Without other credentials for a bucket, use this machine's identity from instance metadata";
    arg_of::<InstanceCredentialsFlag>().help(help)
}

#[derive(clap::Args)]
pub(super) struct ClusterFlag {
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub(super) cluster: Option<String>,
}

pub(super) fn cluster_option(help: &'static str) -> Arg {
    arg_of::<ClusterFlag>().help(help)
}

/// Returns the store of `--from` and the cluster id of `--cluster`. Without `--from`, the running cluster supplies the
/// defaults for both.
pub(super) async fn named_store(
    args: &ArgMatches,
    client: Option<&Client>,
) -> Result<(Store, Option<String>), Failure> {
    let FromFlag { from } = parsed(args);
    let mut named = parsed::<ClusterFlag>(args).cluster;
    let url = match from.as_ref() {
        Some(url) => url.clone(),
        None => {
            let client = match client {
                Some(client) => client.clone(),
                None => {
                    let connected =
                        cluster::connect_to(&cluster::target(args)?, ClientOptions::default())
                            .await;
                    connected.map_err(|error| {
                        failure(format!(
                            "{}\nWithout a cluster, name the store with --from",
                            error.message
                        ))
                    })?
                }
            };
            named = named.or_else(|| client.cluster().id.clone());
            cluster_url(&client, "--from").await?
        }
    };
    Ok((
        open_store(
            &url,
            parsed::<InstanceCredentialsFlag>(args).instance_credentials,
        ),
        named,
    ))
}

/// Parses a store URL. A plain path is also accepted.
pub(super) fn parse_url(text: &str) -> Result<StoreUrl, String> {
    if text.contains("://") {
        return text.parse();
    }
    let path = std::path::absolute(text).map_err(|error| error.to_string())?;
    Ok(StoreUrl::Directory(path.components().collect()))
}

/// Returns the nodes' `chronik.remote.url`. `option` is the flag that the error suggests if there is none.
pub(super) async fn cluster_url(client: &Client, option: &str) -> Result<StoreUrl, Failure> {
    let operations = client
        .describe_operations(false)
        .await
        .map_err(cluster::explain)?;
    let backup = operations.nodes.into_values().find_map(|node| node.backup);
    let text = || format!("the cluster has no chronik.remote.url; name the store with {option}");
    let url = backup.ok_or_else(|| failure(text()))?.url;
    url.parse()
        .map_err(|problem| failure(format!("the cluster's chronik.remote.url {problem}")))
}
