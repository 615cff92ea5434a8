//! Generates `docs/cli.md` from the command tree, and fails when that page is out of date.

use std::collections::BTreeMap;

use chronik_settings::Setting;
use clap::{Arg, Command};

const INTRODUCTION: &str = "\
# Commands

<!-- Generated from the command tree. Update with: UPDATE_EXPECT=1 cargo t -p chronik-cli reference -->

`chronik --help` lists the commands, and each command prints its part of this page with `--help`. Errors go to standard
error.

- A **duration** is an integer with a unit: `500ms`, `5s`, `2m`, `1h`, `7d`.
- A **time** is RFC 3339 (`2026-11-21T16:00:00Z`), a date (`2026-11-21`, meaning 00:00), `now`, or a duration before
  now (`-15m`). Without a time zone it is UTC. `--from`, `--to` of `consume`, and `--before` also take milliseconds \
  since 1970.
- A **name** may be given as an option, as for Kafka's tools: `consume --topic orders`, `group describe --group \
billing`.
  `chronik topic produce` and `chronik topic consume` are the same as `chronik produce` and `chronik consume`.
- `chronik remote` is the same as `chronik backup`, and `chronik cluster info` as `chronik cluster status`.
- A **text file** must be UTF-8, or UTF-16 with a byte order mark. It may have CRLF line ends.
";

const ENVIRONMENT: &str = "
## Environment variables

A flag takes precedence over its variable.

- `CHRONIK_BOOTSTRAP`: Default for `--bootstrap`.
- `CHRONIK_WEBHOOK_SECRET`: The secrets with which `chronik work --post` signs its requests, separated by spaces.
- `CHRONIK_SASL_PASSWORD`, `CHRONIK_SASL_TOKEN`, `CHRONIK_SASL_CLIENT_SECRET`: The password of `--sasl-username`, \
an OAuth access token, and the secret of `--sasl-client-id`.
- `CHRONIK_TLS_KEY_PASSWORD`, `CHRONIK_TLS_CA_PASSWORD`: The passwords of `--tls-cert` or `--tls-key`, and of a \
PKCS#12 `--tls-ca`.
- `CHRONIK_REGISTRY_PASSWORD`, `CHRONIK_REGISTRY_TOKEN`, `CHRONIK_REGISTRY_KEY_PASSWORD`, \
`CHRONIK_REGISTRY_CA_PASSWORD`: The same for the schema registry: the password of `--registry-username`, a Bearer \
token, and the passwords of its key and its PKCS#12 `--registry-ca`.
- `CHRONIK_SOURCE_PASSWORD`, `CHRONIK_SOURCE_TOKEN`: The password or the Bearer token for the source of `chronik \
schema import`.
- `CHRONIK_NEW_PASSWORD`: The password for `chronik user create` and `set-password`.
- `CHRONIK_CONFIG`: Default for `--config FILE` of `chronik start` and `chronik cluster`.
- other `CHRONIK_*`: One per node setting, as [listed](configurations.md). Unknown ones are \
ignored, with a warning for a likely typo.
- `KAFKA_*`: Node settings as in Kafka's container image, below `CHRONIK_*`; see \
[Running a node](operations.md#use-a-kafka-configuration).
- `NOTIFY_SOCKET`, `WATCHDOG_USEC`: Set by systemd. `chronik start` reports readiness and sends watchdog pings.
";

/// The options that many commands have with the same meaning.
const COMMON: [(&str, &str); 4] = [
    (
        "bootstrap",
        "`-b`, `--bootstrap <HOST:PORT,...>`, `--bootstrap-server`: Bootstrap servers; one reachable broker is enough. \
         Default: `127.0.0.1:9092`.",
    ),
    ("json", "`--json`: Print JSON."),
    ("yes", "`--yes`: Do not ask for confirmation."),
    ("quiet", "`--quiet`: Do not show progress."),
];

fn page() -> String {
    let mut root = super::command(env!("CARGO_PKG_VERSION"));
    root.build();
    let commands = leaves(&root, "chronik");
    let exit_codes = super::EXIT_CODES.trim_start_matches("Exit codes:\n");
    let common = COMMON.map(|(_, text)| format!("- {text}\n")).concat();
    let mut text = format!(
        "{INTRODUCTION}\n## Exit codes\n\n```text\n{exit_codes}\n```\n{ENVIRONMENT}\n## Common options\n\n{common}\n\
         ## Connection options\n\nEvery command with `--bootstrap` accepts these; see \
         [Connect the commands](users.md#connect-the-commands).\n\n{}\n\
         ## Schema registry options\n\n`chronik schema`, `consume` and `produce` accept these; see \
         [Use another registry](schema-registry.md#use-another-registry).\n\n{}",
        shared_options(&commands, is_connection_option),
        shared_options(&commands, is_registry_option),
    );
    let mut described = BTreeMap::new();
    for (path, command) in &commands {
        text += &section(path, command, &mut described);
    }
    text
}

fn is_connection_option(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(super::connection::HEADING)
}

fn is_registry_option(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(super::connection::REGISTRY_HEADING)
}

/// Whether [`COMMON`] says all that the option's help says.
fn is_common(arg: &Arg) -> bool {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let mut texts = COMMON.iter().filter(|(id, _)| arg.get_long() == Some(id));
    let is_plain_json = arg.get_id() == "json"
        && help.starts_with("Print one line of JSON")
        && !help.contains([',', ';']);
    is_plain_json || texts.any(|(_, text)| text.contains(help.split(" [").next().unwrap()))
}

/// The list of options that several commands have.
fn shared_options(commands: &[(String, &Command)], is_listed: fn(&Arg) -> bool) -> String {
    let found = commands.iter().find(|(path, _)| path == "chronik produce");
    let args = found.unwrap().1.get_arguments();
    args.filter(|arg| is_listed(arg)).map(item).collect()
}

/// The commands that can be run, each with its full name.
fn leaves<'a>(command: &'a Command, path: &str) -> Vec<(String, &'a Command)> {
    if !command.has_subcommands() {
        return vec![(path.to_owned(), command)];
    }
    let children = command.get_subcommands();
    children
        .filter(|child| child.get_name() != "help")
        .flat_map(|child| leaves(child, &format!("{path} {}", child.get_name())))
        .collect()
}

/// A command's part of the page. `described` has the options of the earlier commands, each with the first command that
/// has it. Such an option is only named, unless its description is short.
fn section(path: &str, command: &Command, described: &mut BTreeMap<String, String>) -> String {
    let about = command.get_about().expect("every command has a summary");
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let mut text = match usage.trim_start_matches(path) {
        "" | " [OPTIONS]" => format!("\n## {path}\n\n{about}.\n\n"),
        _ => format!(
            "\n## {path}\n\n{about}: `{}`\n\n",
            usage.replace(" [OPTIONS]", "")
        ),
    };
    let args = command
        .get_arguments()
        .filter(|arg| arg.get_id() != "help" && !arg.is_hide_set())
        .filter(|arg| !is_connection_option(arg) && !is_registry_option(arg));
    let mut elsewhere = BTreeMap::<_, Vec<_>>::new();
    let mut common = Vec::new();
    for arg in args {
        let first = described
            .entry(item(arg))
            .or_insert_with(|| path.to_owned());
        if is_common(arg) {
            let names = spellings(arg).into_iter();
            common.extend(
                names.filter(|name| !["`-b`", "`--bootstrap-server`"].contains(&name.as_str())),
            );
        } else if first == path || arg.is_positional() || item(arg).len() < 50 {
            text += &item(arg);
        } else {
            elsewhere
                .entry(first.clone())
                .or_default()
                .extend(spellings(arg));
        }
    }
    for (first, names) in elsewhere {
        let name = first.trim_start_matches("chronik ");
        let anchor = first.replace(' ', "-");
        text += &format!("- {}: as for [`{name}`](#{anchor})\n", names.join(", "));
    }
    if !common.is_empty() {
        text += &format!("- [{}](#common-options)\n", common.join(", "));
    }
    if let Some(notes) = command.get_after_help() {
        text += &format!("\n```text\n{notes}\n```\n");
    }
    text.replace("\n\n\n", "\n\n").trim_end().to_owned() + "\n"
}

fn spellings(arg: &Arg) -> Vec<String> {
    let short = arg.get_short().map(|short| format!("`-{short}`"));
    let long = arg.get_long().into_iter();
    let long = long.chain(arg.get_all_aliases().unwrap_or_default());
    let long = long.map(|name| format!("`--{name}`"));
    short.into_iter().chain(long).collect()
}

fn item(arg: &Arg) -> String {
    let mut names = spellings(arg);
    let with_value = format!("`{arg}`");
    match names.get_mut(usize::from(arg.get_short().is_some())) {
        Some(long) => *long = with_value,
        None => names = vec![with_value],
    }
    let text = match Setting::by_name(arg.get_id().as_str()) {
        Some(setting) => format!("Sets [`{}`](configurations.md).", setting.name),
        None => description(arg),
    };
    format!("- {}: {text}\n", names.join(", "))
}

/// An argument's help text, with its possible values, its default and its variable.
fn description(arg: &Arg) -> String {
    let help = arg.get_help();
    let help = help.unwrap_or_else(|| panic!("{arg} has no help"));
    let help = help.to_string();
    let mut text = match help.split_once(" [default: ") {
        Some((text, default)) => format!("{text}. Default: {}.", default.trim_end_matches(']')),
        None => format!("{help}."),
    };
    let values = arg.get_possible_values();
    let values: Vec<_> = values.iter().map(|value| value.get_name()).collect();
    if !values.is_empty() {
        text += &format!(" Values: `{}`.", values.join("`, `"));
    }
    let default = arg.get_default_values().first();
    if let Some(default) = default.filter(|_| arg.get_action().takes_values()) {
        text += &format!(" Default: `{}`.", default.display());
    }
    if let Some(variable) = arg.get_env() {
        text += &format!(" Variable: `{}`.", variable.display());
    }
    text
}

#[test]
fn the_reference_page_lists_every_command_and_flag() {
    expect_test::expect_file!["../../../docs/cli.md"].assert_eq(&page());
}

#[test]
fn every_command_has_json_unless_it_prints_a_script_a_page_or_the_output_of_jobs() {
    let root = super::command(env!("CARGO_PKG_VERSION"));
    let mut commands = leaves(&root, "chronik");
    commands.retain(|(_, command)| command.get_arguments().all(|arg| arg.get_id() != "json"));
    let names: Vec<_> = commands.iter().map(|(path, _)| path.as_str()).collect();
    assert_eq!(
        names,
        [
            "chronik work",
            "chronik docs",
            "chronik completions",
            "chronik man"
        ]
    );
}
