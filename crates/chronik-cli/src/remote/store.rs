//! Finds and opens the store of a node or a command.

use chronik_client::{Client, ClientOptions};
use chronik_io::store::{Store, StoreUrl};
use clap::{Arg, ArgMatches};

use crate::args::{flag, option};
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

pub(super) fn url_option(name: &'static str) -> Arg {
    let help = "The store, as in chronik.remote.url [default: that of the cluster]";
    option(name, "URL", help).value_parser(parse)
}

pub(super) fn instance_flag() -> Arg {
    let help = "Without other credentials for a bucket, use this machine's identity from instance metadata";
    flag("instance-credentials", help)
}

pub(super) fn cluster_option(help: &'static str) -> Arg {
    option("cluster", "ID", help).allow_hyphen_values(true)
}

/// Returns the store of `--from` and the cluster id of `--cluster`. Without `--from`, the running cluster supplies the
/// defaults for both.
pub(super) async fn named_store(
    args: &ArgMatches,
    client: Option<&Client>,
) -> Result<(Store, Option<String>), Failure> {
    let mut named = args.get_one::<String>("cluster").cloned();
    let url = match args.get_one::<StoreUrl>("from") {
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
        open_store(&url, args.get_flag("instance-credentials")),
        named,
    ))
}

/// Parses a store URL. A plain path is also accepted.
fn parse(text: &str) -> Result<StoreUrl, String> {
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
