//! Stops a command that would copy the records of a secured cluster into an open one.

use chronik_access::Restrictions;
use chronik_client::Client;
use clap::{Arg, ArgMatches};

use crate::args::{arg_of, parsed};
use crate::{Failure, Outcome, cluster, failure};

const FLAG: &str = "allow-open-target";

#[derive(clap::Args)]
struct AllowOpenTargetFlag {
    /// Copy the records also to a cluster that lacks the logins or the ACLs that protect them now
    #[arg(long)]
    allow_open_target: bool,
}

pub(crate) fn allowing_flag() -> Arg {
    arg_of::<AllowOpenTargetFlag>()
}

/// Checks a copy between two running clusters. `brings_acls` is whether the target gets the source's ACLs.
pub(crate) async fn check(
    args: &ArgMatches,
    source: &Client,
    target: &Client,
    brings_acls: bool,
) -> Outcome {
    if parsed::<AllowOpenTargetFlag>(args).allow_open_target {
        return Ok(());
    }
    check_from(args, restrictions(source).await?, target, brings_acls).await
}

/// Like [`check`], for records that come from a cluster with these restrictions.
pub(crate) async fn check_from(
    args: &ArgMatches,
    source: Restrictions,
    target: &Client,
    brings_acls: bool,
) -> Outcome {
    if parsed::<AllowOpenTargetFlag>(args).allow_open_target
        || !(source.needs_login || source.has_authorizer)
    {
        return Ok(());
    }
    match source.exposure(restrictions(target).await?, brings_acls) {
        None => Ok(()),
        Some(cause) => Err(failure(format!(
            "the records come from a secured cluster, but the one that would get them {cause}, so clients could read \
             them that may not now. Secure it first, or pass --{FLAG}"
        ))),
    }
}

async fn restrictions(client: &Client) -> Result<Restrictions, Failure> {
    Box::pin(Restrictions::of(client)).await.map_err(|error| {
        let cause = cluster::words(&error);
        failure(format!(
            "cannot check whether both clusters are secured: {cause}; --{FLAG} skips that"
        ))
    })
}
