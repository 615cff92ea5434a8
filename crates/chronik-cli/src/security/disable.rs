//! `chronik security disable`: lets the nodes start without a protection that the cluster requires.

use chronik_controller::protections::{Protection, Protections};
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{ArgMatches, Args as _, Command};
use serde::Serialize;

use crate::args::parsed;
use crate::cluster::{self, explain};
use crate::confirm::yes_flag;
use crate::{Outcome, guard, output};

#[derive(clap::Args)]
struct Options {
    /// What the cluster no longer requires
    #[arg(value_name = "PROTECTION", required = true, value_parser = protection_parser())]
    protections: Vec<Protection>,
}

/// The result. The fields are keys of the JSON output.
#[derive(Serialize)]
struct Disabled<'a> {
    disabled: &'a [&'a str],
}

fn protection_parser() -> impl clap::builder::TypedValueParser<Value = Protection> {
    PossibleValuesParser::new(Protection::OPTIONAL.map(Protection::name))
        .map(|name| Protection::by_name(&name).expect("clap has checked the name"))
}

pub(super) fn command() -> Command {
    Options::augment_args(Command::new("disable"))
        .about("Let the nodes start without ACLs, logins or TLS, which the cluster otherwise requires once it has them")
        .after_help(
            "Needs Alter on the cluster. Running nodes do not change: edit their settings, and restart them. The \
             cluster requires a protection again once all nodes have restarted with it.",
        )
        .arg(yes_flag())
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let protections: Protections = options.protections.into_iter().collect();
    let names: Vec<_> = protections.optional_names().collect();
    let listed = names.join(", ");
    let client = cluster::connect(args).await?;
    guard::ask(
        args,
        &format!("a node can then start without {listed}"),
        "allow that",
    )?;
    client.disable_protections(&names).await.map_err(explain)?;
    let mut text = format!(
        "the cluster no longer requires {listed}; change each node's settings, and restart it:"
    );
    for protection in &protections.0 {
        text += &format!("\n  {}", next_step(*protection));
    }
    output::result(args, &Disabled { disabled: &names }, &text)
}

fn next_step(protection: Protection) -> &'static str {
    match protection {
        Protection::Acls => r#"set authorizer.class.name = """#,
        Protection::Logins => {
            "add a listener without a login; disable client-tls too if it has no TLS"
        }
        Protection::ClientCertificates => "remove ssl.client.auth",
        Protection::GroupsClaim => "remove chronik.sasl.oauthbearer.groups.claim",
        Protection::ClientTls => "add a listener without TLS",
        Protection::InternalTls => {
            "set chronik.internal.tls to connect on all nodes now, and then to accept and to off, with a rolling \
             restart for each"
        }
        Protection::HttpTls => "set chronik.http.tls = false",
        Protection::SecureDefaults => unreachable!("it cannot be disabled"),
    }
}
