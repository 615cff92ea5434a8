//! `chronik kubernetes grow-volumes`: raises the size that `PersistentVolumeClaim`s request.
//!
//! The claims are patched directly, because a `StatefulSet`'s volume claim template is immutable. Out of scope: waiting
//! for the storage driver, which reports its progress in the claim's events.

use clap::{ArgMatches, Command};
use serde_json::json;

use super::api::Api;
use crate::args::{args_of, parsed};
use crate::output::{json_flag, note, result};
use crate::{Outcome, failure};

#[derive(clap::Args)]
struct Options {
    /// The new size, such as 50Gi
    #[arg(long, value_name = "QUANTITY")]
    size: String,
    /// The names of the claims
    #[arg(value_name = "CLAIM", required = true, num_args = 1..)]
    claim: Vec<String>,
}

pub(super) fn command() -> Command {
    Command::new("grow-volumes")
        .about("Request a larger size for PersistentVolumeClaims in the pod's namespace")
        .args(args_of::<Options>())
        .arg(json_flag())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let api = Api::of_this_pod()?;
    let size = options.size.clone();
    let patch = json!({ "spec": { "resources": { "requests": { "storage": size } } } });
    let mut grown = Vec::new();
    let mut failed = Vec::new();
    for claim in options.claim.iter() {
        let path = api.namespaced("persistentvolumeclaims", claim);
        match api.patch(&path, &patch).await {
            Ok(_) => grown.push(claim.as_str()),
            Err(error) => {
                note(&error.message);
                failed.push(claim.as_str());
            }
        }
    }
    let text = format!(
        "{} of {} claims request {size}",
        grown.len(),
        grown.len() + failed.len()
    );
    result(
        args,
        &json!({ "size": size, "grown": grown, "failed": failed }),
        &text,
    )?;
    if failed.is_empty() {
        Ok(())
    } else {
        Err(failure(format!(
            "cannot grow {}; a claim must be bound, and its StorageClass must have allowVolumeExpansion",
            failed.join(", ")
        )))
    }
}
