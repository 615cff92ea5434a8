//! Handles command lines that are written in the style of other Kafka tools.
//!
//! Three foreign forms are accepted: options before the command, a name given as an option (`consume --topic orders`),
//! and `topic produce|consume`.
//! Other forms fail with an error that suggests the correct form. Command lines that are already valid are not
//! affected.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

const TOPIC: &[&str] = &["--topic", "--topics", "-t", "--name"];

/// A command, its positional argument, and the options that stand for that argument.
const NAME_OPTIONS: [(&str, &str, &[&str]); 9] = [
    ("schema", "SUBJECT", &["--subject"]),
    ("produce", "TOPIC", TOPIC),
    ("consume", "TOPIC", TOPIC),
    ("topic", "NAME", TOPIC),
    ("cluster", "TOPIC", TOPIC),
    ("cluster", "NODE", &["--node", "--node-id", "--broker"]),
    ("group", "NAME", &["--group", "-g", "--name"]),
    ("user", "NAME", &["--user", "--username", "--name"]),
    ("txn", "ID", &["--transactional-id"]),
];

/// Options of other tools, each with its replacement. A replacement is suggested only if the command has that option.
const OTHER_OPTIONS: [(&str, &str); 32] = [
    ("--registry", "--registry-url"),
    ("--schema-registry-url", "--registry-url"),
    ("--bootstrap-servers", "--bootstrap"),
    ("--broker-list", "--bootstrap"),
    ("--brokers", "--bootstrap"),
    ("--consumer.config", "--command-config"),
    ("--producer.config", "--command-config"),
    ("--max-messages", "--count"),
    ("--num", "--count"),
    ("--timeout-ms", "--timeout 5000ms"),
    ("--property", "--key-separator :"),
    ("--property", "--show-key"),
    ("--compression-codec", "--compression"),
    ("--replicas", "--replication-factor"),
    ("--add-config", "--config"),
    ("--to-earliest", "--to earliest"),
    ("--to-latest", "--to latest"),
    ("--to-offset", "--to OFFSET"),
    ("--to-datetime", "--to TIME"),
    ("--by-duration", "--to -15m"),
    ("--since", "--from"),
    ("--start", "--from"),
    ("--until", "--to"),
    ("--tail", "--last"),
    ("--from-file", "--file PATH"),
    ("--to-current", "--to current"),
    ("-X", "--bootstrap HOST:PORT, or --command-config FILE"),
    ("--format", "--json"),
    ("--output", "--json"),
    ("-o", "--json"),
    ("--output-format", "--json"),
    ("--partition-count", "--partitions"),
];

/// Commands of other tools whose equivalent cannot be guessed from their words.
const OTHER_COMMANDS: [(&[&str], &str); 8] = [
    (&["cluster", "health"], "cluster status"),
    (&["cluster", "info"], "cluster status"),
    (&["cluster", "config"], "config describe --cluster"),
    (&["config", "get"], "config describe"),
    (
        &["topic", "add-partitions"],
        "topic alter NAME --partitions TOTAL",
    ),
    (
        &["topic", "alter-config"],
        "topic alter NAME --config NAME=VALUE",
    ),
    (&["registry"], "schema"),
    (&["schema-registry"], "schema"),
];

/// Subcommand names of other tools, each with Chronik's equivalent.
const OTHER_WORDS: [(&str, &str); 14] = [
    ("consumer-group", "group"),
    ("transaction", "txn"),
    ("console-consumer", "consume"),
    ("consumer", "consume"),
    ("read", "consume"),
    ("tail", "consume"),
    ("console-producer", "produce"),
    ("producer", "produce"),
    ("write", "produce"),
    ("ls", "list"),
    ("rm", "delete"),
    ("show", "describe"),
    ("lag", "describe"),
    ("seek", "reset-offsets"),
];

/// Parses a command line, including the program's name.
pub(crate) fn parse(mut root: Command, mut args: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    move_leading_options(&root, &mut args);
    if matches!(&args[..], [_, topic, verb, ..] if topic == "topic" && (verb == "produce" || verb == "consume"))
    {
        args.remove(1);
    }
    move_names(&root, &mut args);
    let parsed = root.try_get_matches_from_mut(&args);
    parsed.map_err(|mut error| {
        if let Some(tip) = tip(&root, &args, &error) {
            let tips = ContextValue::StyledStrs(vec![tip.into()]);
            error.insert(ContextKind::Suggested, tips);
            error.remove(ContextKind::SuggestedArg);
            error.remove(ContextKind::SuggestedSubcommand);
        }
        error
    })
}

/// Returns the subcommand that the leading arguments select, and the index of the first argument after it.
fn selected<'a>(root: &'a Command, args: &[OsString]) -> (&'a Command, usize) {
    let mut command = root;
    let mut count = 1;
    while let Some(child) = args
        .get(count)
        .and_then(|word| command.find_subcommand(word))
    {
        command = child;
        count += 1;
    }
    (command, count)
}

fn has_option(command: &Command, option: &str) -> bool {
    command.get_arguments().any(|arg| {
        arg.get_long()
            .is_some_and(|long| option == format!("--{long}"))
            || arg
                .get_short()
                .is_some_and(|short| option == format!("-{short}"))
    })
}

/// Whether any command has this option, and if so, whether it takes a value.
fn takes_value(command: &Command, option: &str) -> Option<bool> {
    let is_option = |arg: &&clap::Arg| {
        let longs = arg
            .get_long()
            .into_iter()
            .chain(arg.get_all_aliases().unwrap_or_default());
        longs
            .map(|long| format!("--{long}"))
            .chain(arg.get_short().map(|short| format!("-{short}")))
            .any(|name| name == option)
    };
    let own = command
        .get_arguments()
        .find(is_option)
        .map(|arg| arg.get_action().takes_values());
    own.or_else(|| {
        command
            .get_subcommands()
            .find_map(|child| takes_value(child, option))
    })
}

/// Moves the options that precede the command, as in `chronik --profile prod topic list`, behind it.
fn move_leading_options(root: &Command, args: &mut Vec<OsString>) {
    let mut end = 1;
    while let Some(word) = args
        .get(end)
        .and_then(|word| word.to_str())
        .filter(|word| word.starts_with('-'))
    {
        let option = word.split('=').next().unwrap_or(word);
        let Some(takes_value) =
            takes_value(root, option).filter(|_| !["--version", "--help"].contains(&option))
        else {
            return;
        };
        end += if takes_value && option == word { 2 } else { 1 };
    }
    if end > 1
        && args
            .get(end)
            .is_some_and(|word| root.find_subcommand(word).is_some())
    {
        let options: Vec<_> = args.drain(1..end).collect();
        let (command, mut index) = selected(root, args);
        // In `topic consume`, the second word is the command.
        index += usize::from(command.has_subcommands() && index < args.len());
        args.splice(index..index, options);
    }
}

/// Turns `--topic NAME` and the like into the command's first positional arguments.
fn move_names(root: &Command, args: &mut Vec<OsString>) {
    let (command, mut end) = selected(root, args);
    let found = NAME_OPTIONS.iter().find(|(family, id, _)| {
        args.get(1).is_some_and(|first| first == family)
            && command
                .get_positionals()
                .any(|arg| arg.get_value_names().is_some_and(|names| names[0] == *id))
    });
    let Some((.., options)) = found else {
        return;
    };
    let mut at = end;
    while let Some(word) = args.get(at).filter(|word| *word != "--") {
        let word = word.to_str().unwrap_or_default();
        let (option, name, words) = match word.split_once('=') {
            Some((option, name)) => (option, Some(name.into()), 1),
            None => (word, args.get(at + 1).cloned(), 2),
        };
        // A name that starts with `-` is not moved, because it would be parsed as an option.
        let name = name.filter(|name: &OsString| !name.as_encoded_bytes().starts_with(b"-"));
        if let Some(name) = name
            && options.contains(&option)
            && !has_option(command, option)
        {
            args.drain(at..at + words);
            args.insert(end, name);
            end += 1;
        }
        at += 1;
    }
}

fn tip(root: &Command, args: &[OsString], error: &clap::Error) -> Option<String> {
    let (command, _) = selected(root, args);
    if !matches!(
        error.kind(),
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument
    ) {
        return None;
    }
    if command.has_subcommands() {
        let is_written = |words: &[&str]| {
            args.get(1..=words.len())
                .is_some_and(|written| written == words)
        };
        if let Some((_, own)) = OTHER_COMMANDS.iter().find(|(words, _)| is_written(words)) {
            return Some(format!("write `chronik {own}`, then its options"));
        }
        return Some(format!(
            "write `chronik {}`, then its options",
            guess_command(root, args)?
        ));
    }
    let unknown = error.get(ContextKind::InvalidArg)?.to_string();
    match (args.get(1)?.to_str()?, command.get_name(), unknown.as_str()) {
        ("group", "delete", "--topic") => {
            return Some(
                "`chronik group delete-offsets NAME --topic TOPIC` deletes the offsets of one \
                         topic"
                    .to_owned(),
            );
        }
        ("group", "reset-offsets", "--dry-run") => {
            return Some("without --execute, the command is a dry run".to_owned());
        }
        _ => {}
    }
    let (_, right) = OTHER_OPTIONS.iter().find(|(other, right)| {
        *other == unknown && has_option(command, right.split(' ').next().unwrap_or_default())
    })?;
    Some(format!("use `{}`", right.replace(", or ", "` or `")))
}

/// Guesses the intended command. A command matches if all its words appear among the arguments, in any order. A word
/// may be in singular or plural, or written as an option such as `--list`.
fn guess_command(root: &Command, args: &[OsString]) -> Option<String> {
    let mut words = Vec::new();
    for word in args.iter().skip(1).filter_map(|word| word.to_str()) {
        let word = word.trim_start_matches("--");
        let singular = word.strip_suffix('s').unwrap_or(word);
        let other = OTHER_WORDS
            .iter()
            .find(|(other, _)| [word, singular].contains(other));
        words.extend([word, singular, other.map_or(word, |(_, own)| *own)]);
    }
    let mut paths = Vec::new();
    for family in root.get_subcommands() {
        let children = family.get_subcommands();
        paths.extend(children.map(|child| vec![family.get_name(), child.get_name()]));
        paths.extend((!family.has_subcommands()).then(|| vec![family.get_name()]));
    }
    paths.retain(|path| !path.contains(&"help"));
    // If several commands match, choose the command whose words appear earliest, because later arguments are usually
    // names and options.
    let last_position = |path: &[&str]| -> Option<usize> {
        let positions = path.iter().map(|part| words.iter().position(|w| w == part));
        positions.collect::<Option<Vec<_>>>()?.into_iter().max()
    };
    let complete = paths
        .iter()
        .filter_map(|path| Some((last_position(path)?, path)));
    if let Some((_, path)) = complete.min() {
        return Some(path.join(" "));
    }
    if matches!(words[..], [_, _, "backup", ..]) && paths.iter().any(|path| path[0] == "backup") {
        return Some("backup".to_owned());
    }
    // Match the first argument against the last word of each command. For example, `chronik status` suggests `chronik
    // cluster status`.
    paths.retain(|path| path.last() == words.first());
    let of_cluster = paths.iter().find(|path| path[0] == "cluster");
    of_cluster
        .or_else(|| paths.first().filter(|_| paths.len() == 1))
        .map(|path| path.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Result<ArgMatches, clap::Error> {
        let words = std::iter::once("chronik").chain(line.split(' '));
        parse(crate::command("0"), words.map(Into::into).collect())
    }

    /// Parses a line, and returns the command's words followed by the values of its positional argument `id`.
    fn read(line: &str, id: &str) -> String {
        let mut words = Vec::new();
        let matches = parse_line(line).unwrap();
        let mut args = &matches;
        while let Some((name, inner)) = args.subcommand() {
            words.push(name);
            args = inner;
        }
        words.extend(
            args.get_raw(&id.to_lowercase())
                .unwrap()
                .map(|name| name.to_str().unwrap()),
        );
        words.join(" ")
    }

    #[test]
    fn a_name_may_be_given_as_an_option() {
        for (line, id, expected) in [
            (
                "consume -e --topic a -t b --topic=c",
                "TOPIC",
                "consume a b c",
            ),
            ("topic consume a --from-beginning", "TOPIC", "consume a"),
            ("topic produce -b h:1 --topic a", "TOPIC", "produce a"),
            ("topic create -p 3 --topic a", "NAME", "topic create a"),
            ("topic describe consume", "NAME", "topic describe consume"),
            ("consume -- --topic a", "TOPIC", "consume --topic a"),
            (
                "group reset-offsets --topic t --group g --to 0",
                "NAME",
                "group reset-offsets g",
            ),
            (
                "cluster maintenance on --node 2",
                "NODE",
                "cluster maintenance 2",
            ),
            ("txn describe --transactional-id x", "ID", "txn describe x"),
        ] {
            assert_eq!(read(line, id), expected, "{line}");
        }
        for line in ["topic delete a --topic=--force", "consume --topic"] {
            assert!(parse_line(line).is_err(), "{line}");
        }
    }

    #[test]
    fn the_error_for_another_tools_form_names_the_right_one() {
        for (line, tip) in [
            ("topics list", "`chronik topic list`"),
            ("topic --list -b h:1", "`chronik topic list`"),
            ("create topic consume", "`chronik topic create`"),
            (
                "consumer-groups --describe --group g",
                "`chronik group describe`",
            ),
            ("group ls", "`chronik group list`"),
            ("topic read a", "`chronik consume`"),
            ("restore a", "`chronik backup restore`"),
            ("status", "`chronik cluster status`"),
            ("consume a --max-messages 1", "use `--count`"),
            ("consume a --property print.key=true", "use `--show-key`"),
            ("group reset-offsets g --to-earliest", "use `--to earliest`"),
            ("group delete g --topic t", "group delete-offsets"),
        ] {
            let error = parse_line(line).unwrap_err().to_string();
            assert!(error.contains(tip), "{line}: {error}");
        }
    }
}
