//! `chronik tls init`: creates a CA, and certificates for nodes and clients.
//!
//! No file is ever overwritten. If the directory already has a CA, that CA issues the new certificates.

mod authority;

use std::fs::{DirBuilder, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use chronik_io::ExitCode;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint, value_parser};
use serde_json::json;

use self::authority::Authority;
use super::config_sources::kafka::items;
use super::output;
use super::{Failure, Outcome};

const CA: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
const DEFAULT_HOSTS: &str = "localhost,127.0.0.1,::1";

/// A file to write.
struct NewFile {
    path: PathBuf,
    text: String,
    is_secret: bool,
    purpose: String,
}

pub(crate) fn command() -> Command {
    let repeated = |name: &'static str| Arg::new(name).long(name).action(ArgAction::Append);
    let init = Command::new("init")
        .about("Create a certificate authority (CA), and certificates for nodes and clients")
        .after_help("Writes ca.pem, ca-key.pem, node-HOST.pem and client-NAME.pem; the last two hold a private key \
                     and its certificates. \
            Run it again with the same directory to add certificates. No file is overwritten.\n\
            Example: chronik tls init --host kafka-1,10.0.0.1 --host kafka-2,10.0.0.2 --client admin")
        .arg(Arg::new("dir").long("dir").value_name("DIR").value_hint(ValueHint::DirPath).default_value("chronik-tls")
            .help("Directory for the files; created with mode 0700 if missing"))
        .arg(repeated("host").value_name("HOST,...")
            .help(format!("One node certificate for these host names and IP addresses; repeatable [default with a \
                           new CA: {DEFAULT_HOSTS}]")))
        .arg(repeated("client").value_name("NAME").value_delimiter(',')
            .help("A client certificate for the principal User:CN=NAME; repeatable"))
        .arg(Arg::new("days").long("days").value_name("DAYS")
            .value_parser(value_parser!(u32).range(1..=3650)).default_value("825")
            .help("Validity of node and client certificates; the CA is valid for ten years"))
        .arg(output::json_flag());
    Command::new("tls")
        .about("Create TLS certificates")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(init)
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (_, args) = args.subcommand().expect("clap requires the subcommand");
    let usage = |text: String| Failure::new(ExitCode::Usage, text);
    let dir: &String = args.get_one("dir").expect("it has a default");
    let dir = std::path::absolute(dir).map_err(|error| usage(format!("--dir: {error}")))?;
    let files = plan(&dir, args).map_err(usage)?;
    write_all(&dir, &files).map_err(|text| Failure::new(ExitCode::Failure, text))?;
    let created = files.iter().map(|file| {
        json!({ "path": file.path.to_string_lossy(), "secret": file.is_secret, "purpose": file.purpose })
    });
    let json = json!({ "files": created.collect::<Vec<_>>() });
    output::result(args, &json, report(&dir, &files).trim_end())
}

/// Builds all files in memory first, so that a rejected argument leaves no file behind.
fn plan(dir: &Path, args: &ArgMatches) -> Result<Vec<NewFile>, String> {
    let values = |name| {
        args.get_many::<String>(name)
            .into_iter()
            .flatten()
            .map(String::as_str)
    };
    let mut nodes: Vec<_> = values("host").collect();
    let clients: Vec<_> = values("client").collect();
    let days = *args.get_one::<u32>("days").expect("it has a default");
    let mut files: Vec<NewFile> = Vec::new();
    let mut add = |name: &str, text: String, purpose: String| {
        let path = dir.join(name);
        if path.symlink_metadata().is_ok() || files.iter().any(|file| file.path == path) {
            return Err(format!(
                "{} exists already or is requested twice; to renew a certificate, move its file away first",
                path.display()
            ));
        }
        let is_secret = name != CA;
        files.push(NewFile {
            path,
            text,
            is_secret,
            purpose,
        });
        Ok(())
    };
    let authority = if dir.join(CA).exists() {
        if nodes.is_empty() && clients.is_empty() {
            return Err(format!(
                "{} has a CA already; pass --host or --client to add a certificate",
                dir.display()
            ));
        }
        Authority::open(&dir.join(CA), &dir.join(CA_KEY))?
    } else {
        let authority = Authority::create()?;
        add(
            CA,
            authority.certificate_pem(),
            "the CA, for every node and client".to_owned(),
        )?;
        add(
            CA_KEY,
            authority.key_pem(),
            "signs certificates; keep it off the nodes".to_owned(),
        )?;
        nodes.extend(nodes.is_empty().then_some(DEFAULT_HOSTS));
        authority
    };
    for list in nodes {
        let hosts: Vec<_> = items(list).map(host).collect::<Result<_, _>>()?;
        let first = hosts
            .first()
            .ok_or("--host needs a host name or an IP address")?;
        let name = format!("node-{}.pem", first.replace(['*', ':'], "_"));
        add(
            &name,
            authority.issue(first, &hosts, days)?,
            format!("a node at {}", hosts.join(", ")),
        )?;
    }
    for name in clients {
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
        if !(1..=64).contains(&name.len()) || !name.chars().all(is_legal) {
            return Err(format!(
                "--client {name:?}: a name has 1 to 64 letters, digits, or . _ - @"
            ));
        }
        let text = authority.issue(name, &[], days)?;
        add(
            &format!("client-{name}.pem"),
            text,
            format!("the client User:CN={name}"),
        )?;
    }
    Ok(files)
}

/// Validates a host, and returns it in the form that a certificate uses.
fn host(text: &str) -> Result<String, String> {
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    let name = bare.strip_prefix("*.").unwrap_or(bare);
    match chronik_tls::rustls::pki_types::ServerName::try_from(name) {
        Ok(_) => Ok(bare.to_ascii_lowercase()),
        Err(_) => Err(format!(
            "--host {text:?}: expected a host name or an IP address, without a port"
        )),
    }
}

/// Writes all files or none.
fn write_all(dir: &Path, files: &[NewFile]) -> Result<(), String> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
    let mut created = Vec::new();
    for file in files {
        let mode = if file.is_secret { 0o600 } else { 0o644 };
        let opened = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&file.path);
        let written = opened.and_then(|mut opened| {
            created.push(&file.path);
            opened.write_all(file.text.as_bytes())?;
            opened.sync_all()
        });
        if let Err(error) = written {
            for path in created {
                // A failed removal is ignored, because the write error is the one to report.
                let _ = std::fs::remove_file(path);
            }
            return Err(format!("cannot write {}: {error}", file.path.display()));
        }
    }
    Ok(())
}

/// Returns the text that lists the created files and the settings that use them.
fn report(dir: &Path, files: &[NewFile]) -> String {
    let name = |file: &NewFile| {
        file.path
            .file_name()
            .unwrap_or_default()
            .display()
            .to_string()
    };
    let first = |prefix| files.iter().find(|file| name(file).starts_with(prefix));
    let quoted = |path: &Path| toml::Value::String(path.display().to_string());
    let width = files.iter().map(|file| name(file).len()).max().unwrap_or(0);
    let mut text = format!("Created in {}:\n", dir.display());
    let ca = dir.join(CA);
    for file in files {
        text += &format!("  {:width$}  {}\n", name(file), file.purpose);
    }
    if let Some(node) = first("node-") {
        text += &format!(
            "\nSettings of a node (TOML), each with its own key store:\n  listeners = \"SSL://:9093\"\n  \
             ssl.keystore.location = {}\n  ssl.truststore.location = {}\n  chronik.internal.tls = \"require\"\n",
            quoted(&node.path),
            quoted(&ca)
        );
        if first("client-").is_some() {
            text += "  ssl.client.auth = \"required\"\n";
        }
    }
    let ca = ca.display();
    let mut java = format!("  ssl.truststore.type=PEM\n  ssl.truststore.location={ca}\n");
    let mut librdkafka = format!("  ssl.ca.location={ca}\n");
    if let Some(path) = first("client-").map(|client| client.path.display()) {
        java += &format!("  ssl.keystore.type=PEM\n  ssl.keystore.location={path}\n");
        librdkafka += &format!("  ssl.certificate.location={path}\n  ssl.key.location={path}\n");
    }
    format!(
        "{text}\nSettings of a Java client (client.properties):\n  security.protocol=SSL\n{java}\nSettings of a \
         librdkafka client:\n  security.protocol=SSL\n{librdkafka}"
    )
}
