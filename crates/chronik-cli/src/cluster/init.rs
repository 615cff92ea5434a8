//! `chronik cluster init`: writes a folder for each host of a new, secured cluster, and the admin's profile.
//!
//! Invariant: no file is overwritten. A repeated run creates only what is missing, with the keys that exist already.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chronik_config::name;
use chronik_config::name::{REMOTE_INSTANCE_CREDENTIALS, REMOTE_URL, TABLE_URL};
use chronik_io::store::StoreUrl;
use chronik_io::text::{decode_config, decode_secret, is_placeholder};
use chronik_security::sasl::{credentials_file, keys};
use chronik_settings::Setting;
use chronik_types::words::shell_word;
use clap::{ArgGroup, ArgMatches, Args as _, Command, ValueHint};
use serde::Serialize;

use crate::args::parsed;
use crate::cluster_folder::host::{HTTP_PORT, Host, INTERNAL_PORT, KAFKA_PORT};
use crate::cluster_folder::node_file::{NODE_ID, NodeFile, RACK, VOTERS};
use crate::cluster_folder::{
    ADMIN_CREDENTIALS, ADMIN_PASSWORD, CONFIG, ENVIRONMENT, HostFolder, KEY_STORE, SECRET,
    admin_profile, new_file,
};
use crate::connection::secret;
use crate::new_files::{self, NewFile};
use crate::tls::{Authority, CA, CA_KEY};
use crate::{Outcome, failure, output, text_file, usage};

const HELP: &str = "\
Every listener gets TLS, and clients need a SCRAM login and ACLs. Nothing connects to the hosts: copy each folder to
its host, and run `chronik node install` there. A repeated run overwrites no file.
CHRONIK_ALERTS_URL and CHRONIK_ALERTS_HEARTBEAT_URL set the webhook for alerts, and the URL of the heartbeat.
Example: chronik cluster init --dir prod kafka-1 kafka-2 kafka-3 --backup s3://backups/chronik";

#[derive(clap::Args)]
#[command(group = ArgGroup::new("store").multiple(true))]
struct Options {
    /// Name or IP address under which clients and nodes reach a host; further names for its certificate follow after
    /// commas
    #[arg(value_name = "HOST", required = true, value_parser = Host::parse)]
    hosts: Vec<Host>,
    /// Directory for the hosts' folders, the CA and the admin's password; created with mode 0700 if missing
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    dir: PathBuf,
    /// Name of the profile, and of the cluster in alerts; by default that of the directory
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Rack of each host, in the order of the hosts
    #[arg(long, value_name = "RACK,...", value_delimiter = ',')]
    racks: Vec<String>,
    /// Store for the backup, such as `s3://backups/chronik`
    #[arg(long, value_name = "URL", group = "store")]
    backup: Option<StoreUrl>,
    /// Store for the topics' Iceberg tables, such as `s3://lake`
    #[arg(long, value_name = "URL", group = "store")]
    tables: Option<StoreUrl>,
    /// File with NAME=VALUE lines for the service's environment, such as the bucket's credentials
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    environment: Option<PathBuf>,
    /// Let the nodes use their machine's cloud identity for the buckets
    #[arg(long, requires = "store")]
    instance_credentials: bool,
    // These two are refused with advice, because their URLs are secrets.
    #[arg(long, hide = true)]
    alerts: Option<String>,
    #[arg(long, hide = true)]
    heartbeat: Option<String>,
}

/// The result. The fields are keys of the JSON output.
#[derive(Serialize)]
struct Generated<'a> {
    dir: &'a Path,
    profile: &'a str,
    is_default_profile: bool,
    hosts: &'a [PlannedHost],
    created: Vec<&'a Path>,
}

#[derive(Serialize)]
struct PlannedHost {
    host: String,
    folder: PathBuf,
    node: i32,
    voter: bool,
    #[serde(skip)]
    config: NodeFile,
}

pub(super) fn command() -> Command {
    Options::augment_args(Command::new("init"))
        .about("Generate the configuration, keys and certificates of a secured cluster, in one folder for each host")
        .after_help(HELP)
        .arg(output::json_flag())
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let dir =
        std::path::absolute(&options.dir).map_err(|error| usage(format!("--dir: {error}")))?;
    let dir: PathBuf = dir.components().collect();
    let own_name = dir
        .file_name()
        .map_or_else(|| "chronik".into(), |name| name.to_string_lossy());
    let name = options.name.as_deref().unwrap_or(&own_name);
    admin_profile::check_name(name, &dir)?;
    let hosts = plan_hosts(&options, &dir, name).map_err(usage)?;
    let existing = HostFolder::all_in(&dir).map_err(usage)?;
    check_repetition(&hosts, &existing).map_err(usage)?;
    let files = missing_files(&options, &dir, &hosts, existing.first()).map_err(usage)?;
    new_files::create_all(&files).map_err(failure)?;
    let bootstrap: Vec<_> = options
        .hosts
        .iter()
        .map(|host| host.address(KAFKA_PORT))
        .collect();
    let result = Generated {
        dir: &dir,
        profile: name,
        is_default_profile: admin_profile::create(name, &dir, &bootstrap)?,
        hosts: &hosts,
        created: files.iter().map(|file| file.path.as_path()).collect(),
    };
    output::result_with_warnings(
        args,
        &result,
        &report(&options, &result),
        &warnings(&options, &hosts),
    )
}

/// Returns the validated configuration of each host.
fn plan_hosts(options: &Options, dir: &Path, name: &str) -> Result<Vec<PlannedHost>, String> {
    let count = options.hosts.len();
    let racks: Vec<_> = options
        .racks
        .iter()
        .map(|rack| rack.trim())
        .filter(|rack| !rack.is_empty())
        .collect();
    if !options.racks.is_empty() && racks.len() != count {
        return Err(format!(
            "--racks has {} racks for {count} hosts; give one for each host",
            racks.len()
        ));
    }
    let mut shared = NodeFile::template();
    let voters = choose_voters(count, &racks);
    let internal = |index: &usize| options.hosts[*index].address(INTERNAL_PORT);
    let listed: Vec<_> = voters
        .iter()
        .map(|index| format!("{}@{}", index + 1, internal(index)))
        .collect();
    shared.set(VOTERS, listed)?;
    shared.set(name::ALERTS_CLUSTER_NAME, name)?;
    if let Some(url) = &options.backup {
        shared.set(REMOTE_URL, url.to_string())?;
    }
    if let Some(url) = &options.tables {
        shared.set(TABLE_URL, url.to_string())?;
    }
    if options.instance_credentials {
        shared.set(REMOTE_INSTANCE_CREDENTIALS, true)?;
    }
    for (setting, flag) in [
        (name::ALERTS_URL, &options.alerts),
        (name::ALERTS_HEARTBEAT_URL, &options.heartbeat),
    ] {
        let variable = Setting::by_name(setting)
            .expect("it is in the table")
            .variable();
        if flag.is_some() {
            return Err(format!(
                "other users of this machine can read a command line, and this URL is a secret; put it into the \
                 variable {variable}"
            ));
        }
        let Some(url) = secret::from_variable(&variable).map_err(|failure| failure.message)? else {
            continue;
        };
        let url = url.trim();
        if chronik_http::Url::parse_with_login(url).is_none() || is_placeholder(url.as_bytes()) {
            return Err(format!(
                "{variable} must be a URL that begins with https:// or http://"
            ));
        }
        shared.set(setting, url)?;
    }
    let mut hosts: Vec<PlannedHost> = Vec::new();
    for ((index, host), node) in options.hosts.iter().enumerate().zip(1..) {
        if hosts.iter().any(|other| other.host == host.name) {
            return Err(format!("{} is listed twice", host.name));
        }
        let voter = voters.contains(&index);
        let join: Vec<_> = voters.iter().filter(|_| !voter).map(internal).collect();
        let mut config = shared.clone();
        config.assign(node, host, racks.get(index).copied(), &join)?;
        config.validate()?;
        hosts.push(PlannedHost {
            host: host.name.clone(),
            folder: dir.join(host.folder_name()),
            node,
            voter,
            config,
        });
    }
    Ok(hosts)
}

/// Returns the indexes of the hosts that vote: one, three or five of them, taken from the racks in turn. An even number
/// of voters would tolerate no more failures than one voter less.
fn choose_voters(count: usize, racks: &[&str]) -> Vec<usize> {
    let wanted = match count {
        ..=2 => 1,
        3 | 4 => 3,
        _ => 5,
    };
    let earlier_in_rack = |index: &usize| {
        racks
            .iter()
            .take(*index)
            .filter(|rack| **rack == racks[*index])
            .count()
    };
    let mut indexes: Vec<_> = (0..count).collect();
    indexes.sort_by_key(earlier_in_rack);
    indexes.truncate(wanted);
    indexes.sort_unstable();
    indexes
}

/// Fails if the arguments contradict the folders of an earlier run, because those would silently stay as they are.
fn check_repetition(hosts: &[PlannedHost], existing: &[HostFolder]) -> Result<(), String> {
    for folder in existing {
        let path = folder.path.join(CONFIG);
        let same_id = hosts
            .iter()
            .find(|host| host.node == folder.config.node_id());
        let Some(host) = hosts
            .iter()
            .find(|host| host.folder == folder.path)
            .or(same_id)
        else {
            continue;
        };
        let differs = |name: &&str| {
            host.config
                .get(name)
                .is_some_and(|value| folder.config.get(name) != Some(value))
        };
        if host.folder != folder.path || [NODE_ID, VOTERS].iter().any(differs) {
            return Err(format!(
                "{} is for other hosts, or for another order of them; `chronik cluster add-host` adds a host, and \
                 another --dir makes another cluster",
                path.display()
            ));
        }
        let options = [
            RACK,
            REMOTE_URL,
            TABLE_URL,
            REMOTE_INSTANCE_CREDENTIALS,
            name::ALERTS_URL,
            name::ALERTS_HEARTBEAT_URL,
        ];
        if let Some(name) = options.into_iter().find(differs) {
            return Err(format!(
                "{} has another {name}, and is never overwritten; edit that file in each host's folder",
                path.display()
            ));
        }
    }
    Ok(())
}

/// Returns the files that do not exist yet. `existing` is a folder from an earlier run, whose secrets the others get.
fn missing_files(
    options: &Options,
    dir: &Path,
    hosts: &[PlannedHost],
    existing: Option<&HostFolder>,
) -> Result<Vec<NewFile>, String> {
    let mut files = Vec::new();
    let authority = if existing.is_some() || dir.join(CA).exists() {
        Authority::open(&dir.join(CA), &dir.join(CA_KEY))
    } else {
        let authority = Authority::create()?;
        files.push(new_file(dir, CA_KEY, authority.key_pem()));
        files.push(new_file(dir, CA, authority.certificate_pem()));
        Ok(authority)
    };
    // The CA's key may have been moved to a safe place, so only a missing certificate needs it.
    let authority = || authority.as_ref().map_err(String::clone);
    let mut shared = BTreeMap::new();
    match existing {
        Some(folder) => shared.extend(folder.shared_files()?),
        None if files.is_empty()
            && dir.join(ADMIN_PASSWORD).exists()
            && !hosts[0].folder.join(SECRET).exists() =>
        {
            return Err(format!(
                "{} belongs to a cluster, but has no host's folder, and so lacks the cluster secret; put one of the \
                 folders back, or use another --dir for a new cluster",
                dir.display()
            ));
        }
        None => {
            let password = kept_or_new(&dir.join(ADMIN_PASSWORD), keys::random_text)?;
            // The secret is in a folder already if only the configuration files were deleted.
            let secret = kept_or_new(&hosts[0].folder.join(SECRET), || {
                keys::random_text() + &keys::random_text()
            })?;
            shared.insert(CA.to_owned(), authority()?.certificate_pem());
            shared.insert(SECRET.to_owned(), secret + "\n");
            shared.insert(
                ADMIN_CREDENTIALS.to_owned(),
                credentials_file::encode(&password),
            );
            files.push(new_file(dir, ADMIN_PASSWORD, password + "\n"));
        }
    }
    if let Some(path) = &options.environment {
        let text = environment(&text_file::read(path, decode_config)?)
            .map_err(|why| format!("--environment: {why}"))?;
        if shared
            .get(ENVIRONMENT)
            .is_some_and(|known| environment(known).as_ref() != Ok(&text))
        {
            return Err(format!(
                "the folders have another file {ENVIRONMENT}, which is never overwritten; edit it"
            ));
        }
        shared.insert(ENVIRONMENT.to_owned(), text);
    }
    for (planned, host) in hosts.iter().zip(&options.hosts) {
        let folder = &planned.folder;
        files.extend(
            shared
                .iter()
                .map(|(name, text)| new_file(folder, name, text.clone())),
        );
        if folder.join(KEY_STORE).exists() {
            host.check_aliases(&folder.join(KEY_STORE))?;
        } else {
            files.push(new_file(folder, KEY_STORE, host.key_store(authority()?)?));
        }
        files.push(new_file(folder, CONFIG, planned.config.text().to_owned()));
    }
    files.retain(|file| !file.path.exists());
    Ok(files)
}

fn kept_or_new(path: &Path, generate: impl FnOnce() -> String) -> Result<String, String> {
    if !path.exists() {
        return Ok(generate());
    }
    let secret = text_file::read(path, decode_secret)?;
    if secret.trim().is_empty() || is_placeholder(secret.as_bytes()) {
        return Err(format!(
            "{} is empty or an unexpanded placeholder; delete it to get a new one",
            path.display()
        ));
    }
    Ok(secret)
}

/// Converts a file of variables to a form that systemd and a shell read alike. The error never quotes a line, which may
/// be a secret.
fn environment(text: &str) -> Result<String, String> {
    let mut converted = String::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let assignment = line.strip_prefix("export ").unwrap_or(line).split_once('=');
        match assignment.map(|(name, value)| (name.trim(), without_comment(value).trim())) {
            Some((_, value)) if is_placeholder(value.as_bytes()) => {
                return Err(format!(
                    "line {number} has an unexpanded placeholder, and systemd expands none"
                ));
            }
            Some((name, value)) if is_name(name) => {
                converted += &format!("{name}={}\n", quoted(value))
            }
            Some(_) | None => return Err(format!("line {number} is not NAME=VALUE")),
        }
    }
    Ok(converted)
}

/// Quotes a value that a shell would cut or expand, such as Azure's connection string with its semicolons.
fn quoted(value: &str) -> String {
    if value.starts_with(['"', '\'']) || shell_word(value) == value {
        return value.to_owned();
    }
    let escaped = ['\\', '"', '$', '`']
        .into_iter()
        .fold(value.to_owned(), |text, special| {
            text.replace(special, &format!("\\{special}"))
        });
    format!("\"{escaped}\"")
}

/// Removes a comment after a value, as a shell does. systemd would take it as part of the value.
fn without_comment(value: &str) -> &str {
    let after_quotes = value
        .trim_start()
        .starts_with(['"', '\''])
        .then(|| value.rfind(['"', '\'']))
        .flatten()
        .unwrap_or(0);
    value[after_quotes..]
        .find(" #")
        .map_or(value, |start| &value[..after_quotes + start])
}

fn warnings(options: &Options, hosts: &[PlannedHost]) -> Vec<String> {
    let first = &hosts[0];
    let voters: Vec<_> = hosts.iter().filter(|host| host.voter).collect();
    let in_rack = |rack| {
        voters
            .iter()
            .filter(|voter| voter.config.get(RACK) == Some(rack))
            .count()
    };
    let mut racks = voters.iter().filter_map(|voter| voter.config.get(RACK));
    let decisive_rack = racks.find(|rack| voters.len() > 1 && 2 * in_rack(rack) > voters.len());
    let has_credentials = options.instance_credentials || first.folder.join(ENVIRONMENT).exists();
    let mut warnings = Vec::new();
    if let [host] = &options.hosts[..]
        && !host.aliases.is_empty()
    {
        warnings.push(format!(
            "this cluster has one host, {}, which is also known as {}; for several hosts, delete {} and separate \
             them by spaces",
            host.name,
            host.aliases.join(", "),
            options.dir.display()
        ));
    }
    if hosts.len() == 2 {
        warnings.push(format!(
            "two hosts have no failover: the cluster stops without {}",
            first.host
        ));
    }
    warnings.extend(
        decisive_rack
            .map(|rack| format!("the cluster stops without the rack {rack}; use three racks")),
    );
    for store in options.backup.iter().chain(&options.tables) {
        match store {
            StoreUrl::Bucket(_) if !has_credentials => warnings.push(format!(
                "the nodes have no credentials for {store}; repeat this command with --environment FILE, or set \
                 chronik.remote.instance.credentials"
            )),
            StoreUrl::Directory(path) if hosts.len() > 1 => {
                warnings.push(format!("all hosts must mount the same file system at {}", path.display()));
            }
            _ => {}
        }
    }
    warnings
        .into_iter()
        .map(|warning| format!("warning: {warning}"))
        .collect()
}

fn report(options: &Options, result: &Generated<'_>) -> String {
    let dir = &options.dir;
    let mut text = if result.created.is_empty() {
        format!(
            "{} is complete already; nothing was changed.\n",
            dir.display()
        )
    } else {
        format!(
            "Wrote the cluster {} to {}.\n",
            result.profile,
            dir.display()
        )
    };
    let rows = result
        .hosts
        .iter()
        .zip(&options.hosts)
        .map(|(planned, host)| {
            let role = if planned.voter { "voter" } else { "observer" };
            vec![
                planned.node.to_string(),
                dir.join(host.folder_name()).display().to_string(),
                role.to_owned(),
            ]
        });
    text += &format!(
        "\n{}\n\n",
        output::table(&["NODE", "FOLDER", "METADATA ROLE"], &[], rows)
    );
    text += &format!(
        "Keep {CA_KEY} and {ADMIN_PASSWORD} safe, and off the hosts. Clients need {CA}.\n\
         Copy each folder to its host, and run there: sudo chronik node install FOLDER\n"
    );
    if !result.is_default_profile {
        text += &format!(
            "Commands still go to another cluster. To change that: chronik profile use {}\n",
            shell_word(result.profile)
        );
    }
    text + &format!(
        "Then check the cluster from here: chronik cluster status --wait-healthy 2m --nodes {}\n\
         The console will be at https://{}/, for the user admin.",
        result.hosts.len(),
        options.hosts[0].address(HTTP_PORT)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_voters_are_an_odd_number_and_are_spread_over_the_racks() {
        assert_eq!(choose_voters(1, &[]), [0]);
        assert_eq!(choose_voters(2, &[]), [0]);
        assert_eq!(choose_voters(4, &[]), [0, 1, 2]);
        assert_eq!(choose_voters(4, &["a", "a", "b", "c"]), [0, 2, 3]);
        assert_eq!(
            choose_voters(9, &["a", "a", "a", "b", "b", "b", "c", "c", "c"]),
            [0, 1, 3, 4, 6]
        );
    }

    #[test]
    fn a_shell_file_of_variables_is_converted_for_systemd() {
        assert_eq!(
            environment("# keys\r\nexport A = 1\r\n\r\nB=\"x=y\"").unwrap(),
            "A=1\nB=\"x=y\"\n"
        );
        assert_eq!(
            environment("A=1\n[default]").unwrap_err(),
            "line 2 is not NAME=VALUE"
        );
        assert!(environment("A=${KEY}").unwrap_err().contains("placeholder"));
    }
}
