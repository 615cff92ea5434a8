//! `chronik tls`, and its subcommand `init`, which creates a CA, and certificates for nodes and clients.
//!
//! `init` never overwrites a file. If the directory already has a CA, that CA issues the new certificates.

mod authority;
mod renew;

use std::path::Path;

use chronik_io::ExitCode;
use clap::{ArgMatches, Command, ValueHint, value_parser};
use serde_json::json;

pub(crate) use self::authority::Authority;
use super::config_sources::kafka::items;
use super::output;
use super::{Failure, Outcome};
use crate::args::{args_of, parsed};
use crate::new_files::{self, NewFile};

pub(crate) const CA: &str = "ca.pem";
pub(crate) const CA_KEY: &str = "ca-key.pem";
/// The default validity of the certificates of nodes and clients.
pub(crate) const DAYS: u32 = 825;
const DEFAULT_HOSTS: &str = "localhost,127.0.0.1,::1";

/// A file to write, and the text that says what it is for.
type Described = (NewFile, String);

#[derive(clap::Args)]
struct Options {
    /// Directory for the files; created with mode 0700 if missing
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, default_value = "chronik-tls")]
    dir: String,
    #[arg(long, value_name = "HOST,...")]
    #[arg(help = format!("One node certificate for these host names and IP addresses; repeatable [default with a \
                           new CA: {DEFAULT_HOSTS}]"))]
    host: Vec<String>,
    /// A client certificate for the principal User:CN=NAME; repeatable
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    client: Vec<String>,
    /// Validity of node and client certificates; the CA is valid for ten years
    #[arg(long, value_name = "DAYS", value_parser = value_parser!(u32).range(1..=3650), default_value = "825")]
    days: u32,
}

pub(crate) fn command() -> Command {
    let init = Command::new("init")
        .about("Create a certificate authority (CA), and certificates for nodes and clients")
        .after_help("Writes ca.pem, ca-key.pem, node-HOST.pem and client-NAME.pem; the last two hold a private key \
                     and its certificates. \
            Run it again with the same directory to add certificates. No file is overwritten.\n\
            Example: chronik tls init --host kafka-1,10.0.0.1 --host kafka-2,10.0.0.2 --client admin")
        .args(args_of::<Options>())
        .arg(output::json_flag());
    Command::new("tls")
        .about("Create and renew TLS certificates")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(init)
        .subcommand(renew::command())
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand() {
        Some(("init", args)) => init(args),
        Some(("renew", args)) => renew::run(args),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

fn init(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let usage = |text: String| Failure::new(ExitCode::Usage, text);
    let dir = &options.dir;
    let dir = std::path::absolute(dir).map_err(|error| usage(format!("--dir: {error}")))?;
    let files = plan(&dir, args).map_err(usage)?;
    new_files::create_all(files.iter().map(|(file, _)| file))
        .map_err(|text| Failure::new(ExitCode::Failure, text))?;
    let created = files.iter().map(|(file, purpose)| {
        json!({ "path": file.path.to_string_lossy(), "secret": file.is_secret, "purpose": purpose })
    });
    let json = json!({ "files": created.collect::<Vec<_>>() });
    output::result(args, &json, report(&dir, &files).trim_end())
}

/// Builds all files in memory first, so that a rejected argument leaves no file behind.
fn plan(dir: &Path, args: &ArgMatches) -> Result<Vec<Described>, String> {
    let options: Options = parsed(args);
    let mut nodes: Vec<_> = options.host.iter().map(String::as_str).collect();
    let clients: Vec<_> = options.client.iter().map(String::as_str).collect();
    let days = options.days;
    let mut files: Vec<Described> = Vec::new();
    let mut add = |name: &str, text: String, purpose: String| {
        let path = dir.join(name);
        if path.symlink_metadata().is_ok() || files.iter().any(|(file, _)| file.path == path) {
            return Err(format!(
                "{} exists already or is requested twice; `chronik tls renew` renews certificates; to change the \
                 names in one, move its file away first",
                path.display()
            ));
        }
        let is_secret = name != CA;
        files.push((
            NewFile {
                path,
                text,
                is_secret,
            },
            purpose,
        ));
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
        let hosts: Vec<_> = items(list)
            .map(host)
            .collect::<Result<_, _>>()
            .map_err(|why| format!("--host {why}"))?;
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

/// Validates a host, and returns it in the form that a certificate uses: in lower case, and without a final dot.
pub(crate) fn host(text: &str) -> Result<String, String> {
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    let bare = bare.strip_suffix('.').unwrap_or(bare);
    let name = bare.strip_prefix("*.").unwrap_or(bare);
    match chronik_tls::rustls::pki_types::ServerName::try_from(name) {
        Ok(_) if !name.ends_with('.') => Ok(bare.to_ascii_lowercase()),
        Ok(_) | Err(_) => Err(format!(
            "{text:?}: expected a host name or an IP address, without a port"
        )),
    }
}

/// Returns the text that lists the created files and the settings that use them.
fn report(dir: &Path, files: &[Described]) -> String {
    let name = |file: &NewFile| {
        file.path
            .file_name()
            .unwrap_or_default()
            .display()
            .to_string()
    };
    let first = |prefix| {
        files
            .iter()
            .map(|(file, _)| file)
            .find(|file| name(file).starts_with(prefix))
    };
    let quoted = |path: &Path| toml::Value::String(path.display().to_string());
    let width = files
        .iter()
        .map(|(file, _)| name(file).len())
        .max()
        .unwrap_or(0);
    let mut text = format!("Created in {}:\n", dir.display());
    let ca = dir.join(CA);
    for (file, purpose) in files {
        text += &format!("  {:width$}  {purpose}\n", name(file));
    }
    // Without client certificates, clients log in with passwords, so that the listener is not open to everyone.
    let has_clients = first("client-").is_some();
    let protocol = if has_clients { "SSL" } else { "SASL_SSL" };
    if let Some(node) = first("node-") {
        let (port, login) = if has_clients {
            (9093, "ssl.client.auth = \"required\"")
        } else {
            (9092, "chronik.admin.password.file = \"FILE\"")
        };
        text += &format!(
            "\nSettings of a node (TOML), each with its own key store:\n  listeners = \"{protocol}://:{port}\"\n  \
             ssl.keystore.location = {}\n  ssl.truststore.location = {}\n  chronik.internal.tls = \"require\"\n  \
             {login}\n",
            quoted(&node.path),
            quoted(&ca)
        );
    }
    let ca = ca.display();
    let mut java = format!("  ssl.truststore.type=PEM\n  ssl.truststore.location={ca}\n");
    let mut librdkafka = format!("  ssl.ca.location={ca}\n");
    if let Some(path) = first("client-").map(|client| client.path.display()) {
        java += &format!("  ssl.keystore.type=PEM\n  ssl.keystore.location={path}\n");
        librdkafka += &format!("  ssl.certificate.location={path}\n  ssl.key.location={path}\n");
    }
    let login = if has_clients {
        ""
    } else {
        "\n`chronik user create NAME --print java` adds the login."
    };
    format!(
        "{text}\nSettings of a Java client (client.properties):\n  security.protocol={protocol}\n{java}\nSettings of \
         a librdkafka client:\n  security.protocol={protocol}\n{librdkafka}{login}"
    )
}
