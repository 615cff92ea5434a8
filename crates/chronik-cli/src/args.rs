//! Builds options, and reads their values.

use std::time::Duration;

use chronik_records::time::parse_duration;
use clap::{Arg, ArgAction, ArgMatches, FromArgMatches};

const DURATION_MAX: Duration = Duration::from_secs(7 * 86_400);

/// An option with a value.
pub(crate) fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

pub(crate) fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .help(help)
}

/// The value of an option that has a default.
pub(crate) fn value<T: Clone + Send + Sync + 'static>(args: &ArgMatches, name: &str) -> T {
    args.get_one::<T>(name)
        .cloned()
        .expect("clap has a default")
}

/// Parses a duration of at most a week. A plain `0` needs no unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match text {
        "0" => Ok(Duration::ZERO),
        _ => parse_duration(text).and_then(|duration| {
            if duration <= DURATION_MAX {
                Ok(duration)
            } else {
                Err("the limit is 7d".to_owned())
            }
        }),
    }
}

pub(crate) fn positive_duration(text: &str) -> Result<Duration, String> {
    let positive = Some(duration(text)?).filter(|duration| !duration.is_zero());
    positive.ok_or_else(|| "it must be longer than 0".to_owned())
}

/// Reads the options of a command whose options are derived from the struct `T`.
pub(crate) fn parsed<T: FromArgMatches>(args: &ArgMatches) -> T {
    T::from_arg_matches(args).expect("the command was built from this struct")
}
