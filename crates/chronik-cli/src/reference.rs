//! Generates `docs/cli.md` from the command tree, and fails when that page is out of date.

use chronik_settings::Setting;
use clap::{Arg, Command};

const INTRODUCTION: &str = "\
# Command-line reference

<!-- Generated from the command tree. Update with: UPDATE_EXPECT=1 cargo t -p chronik-cli reference -->

Every command prints its part of this page with `--help`. `chronik --version` prints the version, the commit,
the Kafka protocol version and the disk format. Errors go to standard error.

- A **duration** is an integer with a unit: `500ms`, `5s`, `2m`, `1h`, `7d`.
- A **time** is RFC 3339 (`2026-11-21T16:00:00Z`), a date (`2026-11-21`, meaning 00:00), `now`, or a duration before
  now (`-15m`). Without a time zone it is UTC. `--from`, `--to` of `consume`, and `--before` also take milliseconds \
  since 1970.
- A **name** may be given as an option, as for Kafka's tools: `consume --topic orders`, `group describe --group \
billing`.
  `chronik topic produce` and `chronik topic consume` are the same as `chronik produce` and `chronik consume`.
- `chronik backup` is the same as `chronik remote`, and `chronik cluster info` as `chronik cluster status`.
- A **text file** or standard input may be UTF-8, UTF-16 or UTF-32, with or without a byte order mark, and may have \
CRLF line ends.
  A configuration file may also be ISO 8859-1. Binary input, `produce --file`, PKCS#12 and JKS stores and cluster \
  secrets keep their bytes.
";

const ENVIRONMENT: &str = "
## Environment variables

A flag takes precedence over its variable.

| Variable | Description |
|---|---|
| `CHRONIK_BOOTSTRAP` | Default for `--bootstrap`. |
| `CHRONIK_WEBHOOK_SECRET` | The secrets with which `chronik work --post` signs its requests, separated by spaces. |
| `CHRONIK_SASL_PASSWORD`, `CHRONIK_SASL_TOKEN`, `CHRONIK_SASL_CLIENT_SECRET` | The password of `--sasl-username`, \
an OAuth access token, and the secret of `--sasl-client-id`. |
| `CHRONIK_TLS_KEY_PASSWORD`, `CHRONIK_TLS_CA_PASSWORD` | The passwords of `--tls-cert` or `--tls-key`, and of a \
PKCS#12 `--tls-ca`. |
| `CHRONIK_REGISTRY_PASSWORD`, `CHRONIK_REGISTRY_TOKEN`, `CHRONIK_REGISTRY_KEY_PASSWORD`, \
`CHRONIK_REGISTRY_CA_PASSWORD` | The same for the schema registry: the password of `--registry-username`, a Bearer \
token, and the passwords of its key and its PKCS#12 `--registry-ca`. |
| `CHRONIK_SOURCE_PASSWORD`, `CHRONIK_SOURCE_TOKEN` | The password or the Bearer token for the source of `chronik \
schema import`. |
| `CHRONIK_NEW_PASSWORD` | The password for `chronik user create` and `set-password`. |
| `CHRONIK_CONFIG` | Default for `--config FILE` of `chronik start` and `chronik cluster`. |
| other `CHRONIK_*` | One per node setting, listed in [configurations.md](configurations.md). Unknown ones are \
ignored, with a warning for a likely typo. |
| `KAFKA_*` | Node settings as in Kafka's container image, below `CHRONIK_*`; see \
[operations.md](operations.md#using-a-kafka-configuration). |
| `NOTIFY_SOCKET`, `WATCHDOG_USEC` | Set by systemd. `chronik start` reports readiness and sends watchdog pings. |
";

fn page() -> String {
    let mut root = super::command(env!("CARGO_PKG_VERSION"));
    root.build();
    let commands = leaves(&root, "chronik");
    let mut text = format!("{INTRODUCTION}\n| Command | Description |\n|---|---|\n");
    for (path, command) in &commands {
        let about = command.get_about().expect("every command has a summary");
        text += &format!("| [`{path}`](#{}) | {about} |\n", path.replace(' ', "-"));
    }
    let exit_codes = super::EXIT_CODES.trim_start_matches("Exit codes:\n");
    text += &format!("\n## Exit codes\n\n```text\n{exit_codes}\n```\n{ENVIRONMENT}");
    text += &connection_options(&commands);
    text += &registry_options(&commands);
    for (path, command) in &commands {
        text += &section(path, command);
    }
    text
}

fn is_connection_option(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(super::connection::HEADING)
}

fn is_registry_option(arg: &Arg) -> bool {
    arg.get_help_heading() == Some(super::connection::REGISTRY_HEADING)
}

fn connection_options(commands: &[(String, &Command)]) -> String {
    format!(
        "\n## Connection options\n\nEvery command with `--bootstrap` accepts these; see \
         [Connecting to a secured cluster](security/clients.md).\n\n{}",
        shared_options(commands, is_connection_option)
    )
}

fn registry_options(commands: &[(String, &Command)]) -> String {
    format!(
        "\n## Schema registry options\n\n`chronik schema`, `consume` and `produce` accept these; see \
         [Naming a registry](schema-registry.md#naming-a-registry).\n\n{}",
        shared_options(commands, is_registry_option)
    )
}

/// The table of options that several commands have.
fn shared_options(commands: &[(String, &Command)], is_listed: fn(&Arg) -> bool) -> String {
    let found = commands.iter().find(|(path, _)| path == "chronik produce");
    let args = found.unwrap().1.get_arguments();
    let rows: String = args.filter(|arg| is_listed(arg)).map(row).collect();
    format!("| Argument | Default | Variable | Description |\n|---|---|---|---|\n{rows}")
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

fn section(path: &str, command: &Command) -> String {
    let about = command.get_about().expect("every command has a summary");
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let mut text = format!("\n## {path}\n\n{about}.\n\n```text\n{usage}\n```\n");
    // Omit the node setting flags from the section on `config check`, because they are already listed under `chronik
    // start`.
    let args = command
        .get_arguments()
        .filter(|arg| arg.get_id() != "help" && !arg.is_hide_set());
    let args = args.filter(|arg| !is_connection_option(arg) && !is_registry_option(arg));
    let (repeated, listed): (Vec<_>, Vec<_>) =
        args.partition(|arg| setting(arg).is_some() && path == "chronik config check");
    if !listed.is_empty() {
        text += "\n| Argument | Default | Variable | Description |\n|---|---|---|---|\n";
        text.extend(listed.into_iter().map(row));
    }
    if !repeated.is_empty() {
        text +=
            "\nAlso accepts the flags of [`chronik start`](#chronik-start), except `--config`.\n";
    }
    if let Some(notes) = command.get_after_help() {
        text += &format!("\n```text\n{notes}\n```\n");
    }
    text
}

fn setting(arg: &Arg) -> Option<&'static Setting> {
    Setting::by_name(arg.get_id().as_str())
}

fn row(arg: &Arg) -> String {
    let code = |text: &str| match text {
        "" => String::new(),
        text => format!("`{text}`"),
    };
    let mut name = code(&arg.to_string());
    if let Some(short) = arg.get_short() {
        name = format!("`-{short}`, {name}");
    }
    for alias in arg.get_all_aliases().unwrap_or_default() {
        name += &format!(" (alias `--{alias}`)");
    }
    let cells = match setting(arg) {
        Some(setting) => [
            name,
            code(setting.default),
            code(&setting.variable()),
            format!("{} Sets `{}`.", setting.doc, setting.name),
        ],
        None => {
            let (description, described_default) = description(arg);
            let defaults = arg.get_default_values().iter();
            let mut defaults = defaults.filter(|_| arg.get_action().takes_values());
            let default = defaults.next().map(|value| code(&value.to_string_lossy()));
            let variable = arg.get_env().unwrap_or_default().to_string_lossy();
            let default = default.or(described_default).unwrap_or_default();
            [name, default, code(&variable), description]
        }
    };
    let cells = cells.map(|cell| cell.replace('|', "\\|"));
    format!("| {} |\n", cells.join(" | "))
}

/// Returns an argument's help text with its possible values appended. If the help text ends in `[default: ...]`, that
/// default is removed from it and returned separately.
fn description(arg: &Arg) -> (String, Option<String>) {
    let help = arg.get_help();
    let help = help.unwrap_or_else(|| panic!("{arg} has no help"));
    let help = help.to_string();
    let (mut text, default) = match help.split_once(" [default: ") {
        Some((text, default)) => (format!("{text}."), default.strip_suffix(']')),
        None => (format!("{help}."), None),
    };
    let values = arg.get_possible_values();
    let values: Vec<_> = values.iter().map(|value| value.get_name()).collect();
    if !values.is_empty() {
        text += &format!(" Values: `{}`.", values.join("`, `"));
    }
    (text, default.map(str::to_owned))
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
        ["chronik work", "chronik completions", "chronik man"]
    );
}
