//! Tries every flag of every command, to check that only the flags that name a cluster override the profile's cluster.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use super::{BOOTSTRAP, COMMAND_CONFIG, layered_on};

const PROFILES: &str = r#"
default = "main"
profiles.main.bootstrap = "main.example:9092"
profiles.named.bootstrap = "named.example:9092"
"#;

/// Candidate values for flags. Every flag accepts at least one of them, or else one of the possible values that it
/// declares.
const VALUES: [&str; 11] = [
    "1",
    "100",
    "4096",
    "127.0.0.1",
    "a=1",
    "1s",
    "now",
    "a",
    "1MiB",
    "read",
    "producer_byte_rate=1",
];

/// Lists each command that connects to a cluster, with its path of subcommand names.
fn commands(command: &Command) -> Vec<(Vec<&str>, &Command)> {
    if command.get_arguments().any(|arg| arg.get_id() == BOOTSTRAP) {
        return vec![(Vec::new(), command)];
    }
    let below = command.get_subcommands().flat_map(|child| {
        let found = commands(child).into_iter();
        found.map(|(words, leaf)| ([&[child.get_name()], &words[..]].concat(), leaf))
    });
    below.collect()
}

/// Parses a command with one flag. Its other arguments may be missing.
fn parse(command: &Command, flag: &Arg, more: &[&str]) -> ArgMatches {
    let name = format!("--{}", flag.get_long().unwrap());
    let possible = flag.get_possible_values();
    // These two flags need a real value, because clap accepts any text for them and they are validated only later.
    let own = match name.as_str() {
        "--security-protocol" => Some("SSL"),
        "--sasl-mechanism" => Some("PLAIN"),
        _ => None,
    };
    let values = own
        .into_iter()
        .chain(possible.iter().map(|value| value.get_name()))
        .chain(VALUES);
    let forms = values.map(|value| format!("{name}={value}"));
    let mut parsed = [name.clone()].into_iter().chain(forms).filter_map(|form| {
        let words = [&["chronik"], more, &[&form]].concat();
        let command = command.clone().ignore_errors(true);
        command.try_get_matches_from(words).ok()
    });
    let id = flag.get_id().as_str();
    let has_value = |args: &ArgMatches| {
        let values = args.get_raw(id).map_or(0, Iterator::count);
        args.value_source(id) == Some(ValueSource::CommandLine) && values > 0
    };
    let found = parsed.find(has_value);
    found.unwrap_or_else(|| panic!("no value for {name} of {}", command.get_name()))
}

#[test]
fn no_unrelated_flag_overrides_the_cluster_of_the_default_or_named_profile() {
    let root = crate::command("0");
    let mut walked = 0;
    for (words, command) in commands(&root) {
        // Ignore environment variables, so that the environment in which the test runs cannot select a cluster.
        let command = command.clone().mut_args(|arg| arg.env(None::<&str>));
        for flag in command
            .get_arguments()
            .filter(|arg| arg.get_long().is_some())
        {
            let is_node_file = words[0] == "cluster" && flag.get_long() == Some("config");
            let choosing = [BOOTSTRAP, COMMAND_CONFIG, "profile"];
            // Skip the flags that do select a cluster. Also skip the `profile` commands, because `profile set` stores
            // its options instead of connecting with them.
            if choosing.contains(&flag.get_id().as_str()) || words[0] == "profile" {
                continue;
            }
            let default: &[&str] = if is_node_file {
                &[]
            } else {
                &["main.example:9092"]
            };
            for (more, expected) in [
                (&[][..], default),
                (&["--profile=named"], &["named.example:9092"]),
            ] {
                let args = parse(&command, flag, more);
                let settings = layered_on(&args, || Ok(toml::from_str(PROFILES).unwrap()));
                let flag = flag.get_long().unwrap();
                let addresses = settings.unwrap().addresses();
                assert_eq!(addresses, expected, "{words:?} --{flag} {more:?}");
            }
            walked += 1;
        }
    }
    assert!(walked > 1000, "only {walked} flags were found");
}
