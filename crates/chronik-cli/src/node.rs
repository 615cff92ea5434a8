//! `chronik node install`: installs a host's folder from `chronik cluster init` as the service of this machine.
//!
//! Invariants: the command never writes to existing data, and never replaces the files of another cluster or another
//! node. It changes the configuration only after a copy has passed `config check` as the service's user. It never
//! restarts a running node, because only a rolling restart knows when that is safe.

mod data_dir;
mod files;
mod service;

use std::path::{Path, PathBuf};

use chronik_types::words::{shell_word, some_of};
use clap::{ArgMatches, Args as _, Command, ValueHint};
use serde::Serialize;

use self::files::{Installation, Installed};
use self::service::ServiceState;
use crate::args::parsed;
use crate::cluster_folder::node_file::{self, NodeFile};
use crate::cluster_folder::{ADMIN_PASSWORD, CONFIG, ENVIRONMENT, KEY_STORE};
use crate::service_user::{self, CONFIG_DIR, USER};
use crate::tls::{CA, CA_KEY};
use crate::{Outcome, Server, config, config_sources, failure, output, usage};

const HELP: &str = "\
Copies the files to /etc/chronik, creates the user chronik, its data directory and the systemd unit if they are
missing, checks the result as that user, and starts the service. Run it again to install renewed certificates or changed
settings. It never restarts a running node, and never touches existing data or the files of another cluster.
Example: sudo chronik node install kafka-1";

#[derive(clap::Args)]
struct Options {
    /// This host's folder from `chronik cluster init`
    #[arg(value_name = "FOLDER", value_hint = ValueHint::DirPath)]
    folder: PathBuf,
    /// Data directory; by default the installed one, an absolute log.dirs of the folder, or /var/lib/chronik
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    data_dir: Option<PathBuf>,
    /// Confirm that the existing data belongs to this node, as after a new installation of the operating system
    #[arg(long)]
    use_existing_data: bool,
    /// Install the files, and do not start the service
    #[arg(long)]
    no_start: bool,
}

/// The result. The fields are keys of the JSON output.
#[derive(Serialize)]
struct Report {
    node: i32,
    data_dir: PathBuf,
    /// The files that were created or replaced.
    changed: Vec<String>,
    /// The files that were edited on this host, and stay.
    kept: Vec<String>,
    changed_settings: Vec<String>,
    service: ServiceState,
}

pub(crate) fn command() -> Command {
    let install = Options::augment_args(Command::new("install"))
        .about("Install a host's folder from `chronik cluster init`, and start the service")
        .after_help(HELP)
        .arg(output::json_flag());
    Command::new("node")
        .about("Install a node on this machine")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(install)
}

pub(crate) fn run(args: &ArgMatches, server: &Server) -> Outcome {
    let (_, args) = args.subcommand().expect("clap requires a subcommand");
    let options: Options = parsed(args);
    let mut settings = read_folder(&options.folder).map_err(usage)?;
    if !service_user::is_root() {
        return Err(usage(format!(
            "the installation needs root; to run the node as this user instead, use `chronik start --config {}`",
            shell_word(options.folder.join(CONFIG).display())
        )));
    }
    let installed = Installed::find(&options.folder, &settings).map_err(usage)?;
    let data_dir = data_dir::choose(&options, &settings, installed.as_ref()).map_err(usage)?;
    let ignored_dir = settings
        .get(node_file::DATA_DIR)
        .map(Path::new)
        .filter(|dir| dir.is_absolute() && *dir != data_dir);
    let ignored_dir = ignored_dir
        .filter(|_| options.data_dir.is_none())
        .map(|dir| {
            format!(
                "the data stays in {}, although the folder has log.dirs={}; --data-dir changes it",
                data_dir.display(),
                dir.display()
            )
        });
    settings
        .set(node_file::DATA_DIR, data_dir.to_string_lossy().as_ref())
        .map_err(usage)?;
    let installation = Installation::plan(&options.folder, &settings).map_err(usage)?;
    let unit = service::missing_unit().map_err(usage)?;

    let user = service::user().map_err(failure)?;
    data_dir::create(&data_dir, &user).map_err(failure)?;
    let staged = installation.stage(&user).map_err(failure)?;
    let file = staged.path().join(CONFIG);
    let without_staging = |text: &str| text.replace(&*staged.path().to_string_lossy(), CONFIG_DIR);
    let checked =
        config_sources::read_for_service(&file.to_string_lossy()).and_then(|mut found| {
            config::check_files(&mut found, &file, Some(&user), server)?;
            Ok(found.remarks)
        });
    let remarks = checked.map_err(|why| {
        usage(format!(
            "nothing was installed: {}",
            without_staging(&why.message)
        ))
    })?;
    let mut warnings: Vec<_> = remarks
        .iter()
        .map(|remark| without_staging(remark))
        .collect();
    warnings.extend(ignored_dir);
    warnings.extend(other_host_warning(&settings));
    installation.commit(&staged).map_err(failure)?;

    let changed = installation.changed();
    let old_settings = installed
        .as_ref()
        .filter(|_| changed.iter().any(|name| name == CONFIG));
    let changed_settings = old_settings.map(|installed| installed.settings.differences(&settings));
    let drop_in = service::volumes_drop_in(&data_dir, &settings);
    let report = Report {
        node: settings.node_id(),
        data_dir,
        changed_settings: changed_settings
            .into_iter()
            .flatten()
            .map(str::to_owned)
            .collect(),
        changed,
        kept: installation.kept(),
        service: service::start(unit.as_deref(), &drop_in, options.no_start).map_err(failure)?,
    };
    let warnings: Vec<_> = warnings
        .iter()
        .map(|warning| format!("warning: {warning}"))
        .collect();
    output::result_with_warnings(args, &report, &report.text(), &warnings)
}

fn read_folder(folder: &Path) -> Result<NodeFile, String> {
    if let Some(name) = [CA_KEY, ADMIN_PASSWORD]
        .iter()
        .find(|name| folder.join(name).exists())
    {
        return Err(format!(
            "{} has {name}, which belongs on no node; pass only this host's folder, and remove the rest from here",
            folder.display()
        ));
    }
    NodeFile::read(&folder.join(CONFIG))
}

/// Returns a warning if the folder seems to be meant for another machine. It is no error, because an address may be
/// translated on its way to this machine.
fn other_host_warning(settings: &NodeFile) -> Option<String> {
    let host = settings.kafka_endpoint()?.host;
    let is_own = std::net::UdpSocket::bind((host.as_str(), 0)).is_ok();
    (!is_own).then(|| {
        format!("{host} does not resolve to an address of this machine; is this the right folder?")
    })
}

impl Report {
    fn text(&self) -> String {
        let node = self.node;
        let data_dir = self.data_dir.display();
        let mut lines = vec![if self.changed.is_empty() {
            format!("Node {node} is installed already, with its data in {data_dir}.")
        } else {
            let files = self.changed.join(", ");
            format!("Installed node {node} in {CONFIG_DIR} ({files}), with its data in {data_dir}.")
        }];
        if !self.changed_settings.is_empty() {
            lines.push(format!(
                "Changed settings: {}.",
                self.changed_settings.join(", ")
            ));
        }
        if !self.kept.is_empty() {
            lines.push(format!(
                "Kept, because they were edited on this host: {}.",
                some_of(&self.kept)
            ));
        }
        let needs_restart = self
            .changed
            .iter()
            .any(|name| ![KEY_STORE, CA].contains(&name.as_str()));
        let environment = Path::new(CONFIG_DIR).join(ENVIRONMENT);
        let variables = if environment.exists() {
            format!("set -a; . {}; ", environment.display())
        } else {
            String::new()
        };
        let by_hand =
            format!("{variables}runuser -u {USER} -- chronik start --config {CONFIG_DIR}/{CONFIG}");
        lines.push(match self.service {
            ServiceState::Started => "The service runs, and the node is ready.".to_owned(),
            ServiceState::Starting => "The service runs. The node becomes ready once it reaches the others.".to_owned(),
            ServiceState::Running if needs_restart => {
                "The running node keeps its old settings until `chronik cluster rolling-restart`.".to_owned()
            }
            ServiceState::Running if self.changed.is_empty() => "The service is running.".to_owned(),
            ServiceState::Running => "The running node loads the new certificates within seconds.".to_owned(),
            ServiceState::NotStarted => "To start the service: systemctl enable --now chronik".to_owned(),
            ServiceState::NoSystemd => {
                format!("systemd does not run here, so nothing was started. To start the node: {by_hand}")
            }
        });
        lines.join("\n")
    }
}
