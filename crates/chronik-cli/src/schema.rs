//! `chronik schema`: the subjects of Chronik's or another schema registry.

mod delete;
mod diff;
pub(crate) mod file;
mod import;
mod problem;
mod read;
mod register;
mod setting;

use chronik_registry_client::Registry;
use chronik_types::words::counted;
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};

use super::connection::registry::RegistrySettings;
use super::connection::with_registry_options;
use super::output::note;
use super::{Failure, Outcome, cluster};
use crate::args::arg_of;
use crate::args::parsed;

pub(crate) fn command() -> Command {
    let commands = [
        read::list_command(),
        read::get_command(),
        register::command(),
        register::check_command(),
        diff::command(),
        delete::command(),
        setting::compatibility_command(),
        setting::mode_command(),
        import::command(),
    ];
    Command::new("schema")
        .about("List, register, compare, delete and import the schemas of a schema registry")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(
            commands
                .map(cluster::with_json_and_bootstrap)
                .map(with_registry_options),
        )
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    let (name, args) = args.subcommand().expect("clap requires a subcommand");
    match name {
        "list" => cluster::run(read::list(args)),
        "get" => cluster::run(read::get(args)),
        "register" => cluster::run(register::register(args)),
        "check" => cluster::run(register::check(args)),
        "diff" => cluster::run(diff::run(args)),
        "delete" => cluster::run(delete::run(args)),
        "compatibility" => cluster::run(setting::compatibility(args)),
        "mode" => cluster::run(setting::mode(args)),
        "import" => cluster::run(import::run(args)),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

async fn connect(args: &ArgMatches) -> Result<Registry, Failure> {
    Box::pin(RegistrySettings::read(args)?.connect(args)).await
}

/// Warns if the registry is in IMPORT mode, in which a killed `schema import` leaves it. There is no warning if the
/// user lacks permission to read the mode.
async fn warn_of_import_mode(registry: &Registry) {
    if registry.mode("").await.is_ok_and(|mode| mode == "IMPORT") {
        note(
            "chronik: warning: the registry is in the mode IMPORT and refuses new schemas; finish the import, or run \
             `chronik schema mode --set READWRITE`",
        );
    }
}

#[derive(clap::Args)]
struct SubjectArg {
    #[arg(value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
}

fn subject_arg(help: &'static str) -> Arg {
    arg_of::<SubjectArg>().help(help)
}

/// The subject of a command, or an empty text if the command needs none and got none.
fn subject(args: &ArgMatches) -> String {
    parsed::<SubjectArg>(args).subject.unwrap_or_default()
}

/// A version of a subject. `None` means the latest.
pub(crate) type VersionNumber = Option<i32>;

pub(crate) fn parse_version(text: &str) -> Result<VersionNumber, &'static str> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        _ if text == "latest" => Ok(None),
        _ => Err("expected a version from 1, or latest"),
    }
}
