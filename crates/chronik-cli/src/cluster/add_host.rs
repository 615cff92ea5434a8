//! `chronik cluster add-host`: writes the folder of one more host, from the folders that `cluster init` has written.
//!
//! The new host gets the settings and the shared files of the host with the lowest node id, including an operator's
//! edits. Out of scope: moving replicas to the new node, which `cluster rebalance` does.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgMatches, Args as _, Command, ValueHint};
use serde::Serialize;

use crate::args::parsed;
use crate::cluster_folder::host::{Host, KAFKA_PORT};
use crate::cluster_folder::node_file::{JOIN, RACK, VOTERS};
use crate::cluster_folder::{CONFIG, HostFolder, KEY_STORE, admin_profile, new_file};
use crate::new_files::{self, NewFile};
use crate::tls::{Authority, CA, CA_KEY};
use crate::{Outcome, failure, output, usage};

const CONNECT_MAX: Duration = Duration::from_secs(3);

#[derive(clap::Args)]
struct Options {
    /// Name or IP address of the new host; further names for its certificate follow after commas
    #[arg(value_name = "HOST", value_parser = Host::parse)]
    host: Host,
    /// Directory that `chronik cluster init` has written
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    dir: PathBuf,
    /// Rack of the new host; required if the other hosts have one
    #[arg(long, value_name = "RACK")]
    rack: Option<String>,
    /// Id of the new node; by default one more than the highest in the directory
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    node_id: Option<i32>,
}

#[derive(Serialize)]
struct Added<'a> {
    host: &'a str,
    folder: &'a Path,
    node: i32,
    /// False if the folder existed already.
    created: bool,
}

pub(super) fn command() -> Command {
    Options::augment_args(Command::new("add-host"))
        .about("Generate the folder of one more host for a cluster that `chronik cluster init` has generated")
        .after_help("Example: chronik cluster add-host --dir prod kafka-4")
        .arg(output::json_flag())
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let folders = HostFolder::all_in(&options.dir).map_err(usage)?;
    let (Some(first), Some(last)) = (folders.first(), folders.last()) else {
        let dir = options.dir.display();
        return Err(usage(format!(
            "{dir} has no folder of a host; pass the --dir of `chronik cluster init`"
        )));
    };
    let folder = options.dir.join(options.host.folder_name());
    let existing = folders.iter().find(|known| known.path == folder);
    let new_id = options
        .node_id
        .unwrap_or_else(|| last.config.node_id().saturating_add(1));
    let added = Added {
        host: &options.host.name,
        folder: &folder,
        node: existing.map_or(new_id, |known| known.config.node_id()),
        created: existing.is_none(),
    };
    if added.created {
        new_files::create_all(&plan(&options, &added, &folders).map_err(usage)?)
            .map_err(failure)?;
    }
    let dir =
        std::path::absolute(&options.dir).map_err(|error| usage(format!("--dir: {error}")))?;
    let port = first
        .config
        .kafka_endpoint()
        .map_or(KAFKA_PORT, |endpoint| endpoint.port);
    admin_profile::add_bootstrap_server(&dir, &options.host.address(port))?;
    let hosts = folders.len() + usize::from(added.created);
    let has_one_voter = first
        .config
        .get(VOTERS)
        .is_some_and(|voters| !voters.contains(','));
    let warning = if has_one_voter {
        make_founder_join(&options.dir).map_err(failure)?
    } else {
        None
    };
    output::result_with_warnings(
        args,
        &added,
        &report(&added, hosts, has_one_voter),
        &Vec::from_iter(warning),
    )
}

/// Makes the folder of a cluster's only initial voter join the other hosts. Otherwise that folder, installed on an
/// empty machine, would form a second cluster. The change has to wait until the node has formed the first one, so it is
/// only made if the node is running. Returns a warning if it is not.
fn make_founder_join(dir: &Path) -> Result<Option<String>, String> {
    let folders = HostFolder::all_in(dir)?;
    let Some((founder, others)) = folders.split_first() else {
        return Ok(None);
    };
    let file = founder.path.join(CONFIG);
    let is_running = || {
        let endpoint = founder.config.kafka_endpoint();
        let addresses = endpoint.and_then(|endpoint| {
            (endpoint.host.as_str(), endpoint.port)
                .to_socket_addrs()
                .ok()
        });
        addresses
            .into_iter()
            .flatten()
            .any(|address| TcpStream::connect_timeout(&address, CONNECT_MAX).is_ok())
    };
    if founder.config.get(JOIN).is_none() && !is_running() {
        return Ok(Some(format!(
            "warning: the node of {} does not respond; repeat this command once it runs, or else that folder would \
             form a second cluster if it were installed on a new machine",
            founder.path.display()
        )));
    }
    let join = others
        .iter()
        .filter_map(|folder| folder.config.internal_address());
    let mut config = founder.config.clone();
    config.set(JOIN, join.collect::<Vec<_>>())?;
    if config.text() != founder.config.text() {
        new_files::replace(&file, config.text())?;
    }
    Ok(None)
}

fn plan(
    options: &Options,
    added: &Added<'_>,
    folders: &[HostFolder],
) -> Result<Vec<NewFile>, String> {
    let model = &folders[0];
    if let Some(taken) = folders
        .iter()
        .find(|folder| folder.config.node_id() == added.node)
    {
        return Err(format!(
            "{} has the node id {} already",
            taken.path.display(),
            added.node
        ));
    }
    if model.config.get(RACK).is_some() && options.rack.is_none() {
        return Err("the other hosts have racks; pass --rack RACK".to_owned());
    }
    let join = folders
        .iter()
        .filter_map(|folder| folder.config.internal_address());
    let join: Vec<_> = join.map(str::to_owned).collect();
    let mut config = model.config.clone();
    config.assign(added.node, &options.host, options.rack.as_deref(), &join)?;
    config.validate()?;
    let authority = Authority::open(&options.dir.join(CA), &options.dir.join(CA_KEY))?;
    let mut files = model.shared_files()?;
    files.push((KEY_STORE.to_owned(), options.host.key_store(&authority)?));
    files.push((CONFIG.to_owned(), config.text().to_owned()));
    Ok(files
        .into_iter()
        .map(|(name, text)| new_file(added.folder, &name, text))
        .collect())
}

fn report(added: &Added<'_>, hosts: usize, has_one_voter: bool) -> String {
    let folder = added.folder.display();
    let node = added.node;
    let mut text = if added.created {
        format!("Wrote {folder} for node {node}.\n")
    } else {
        format!("{folder} exists already, for node {node}; nothing was changed.\n")
    };
    text += &format!(
        "Copy the folder to {}, and run there: sudo chronik node install FOLDER\n\
         Then wait for the node from here: chronik cluster status --wait-healthy 2m --nodes {hosts}\n\
         To move partitions to it: chronik cluster rebalance --wait",
        added.host
    );
    if has_one_voter && hosts >= 3 {
        text += "\nThe cluster began with one voter. For a failover it needs three: chronik cluster add-voter NODE";
    }
    text
}
