//! Adds the options of a `clap::Args` struct to a command, and reads them back.

use std::time::Duration;

use chronik_records::time::parse_duration;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

const DURATION_MAX: Duration = Duration::from_secs(7 * 86_400);

/// The options of the struct `T`.
pub(crate) fn args_of<T: Args>() -> Vec<Arg> {
    // Without an order of their own, the options are listed where the caller adds them.
    let command = T::augment_args(Command::new("").next_display_order(None));
    command.get_arguments().cloned().collect()
}

/// The only option of the struct `T`.
pub(crate) fn arg_of<T: Args>() -> Arg {
    let [arg] = args_of::<T>().try_into().expect("the struct has one field");
    arg
}

/// The options of the struct `T`, of which the first get these help texts.
pub(crate) fn with_help<T: Args>(texts: &[&'static str]) -> Vec<Arg> {
    let mut args = args_of::<T>();
    for (arg, text) in args.iter_mut().zip(texts) {
        *arg = std::mem::take(arg).help(*text);
    }
    args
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

/// Like [`parsed`], for a command that has either all options of `T` or none. Clap has already rejected bad values.
pub(crate) fn parsed_or_default<T: Args + Default>(args: &ArgMatches) -> T {
    // Only a debug build of clap knows which options a command has. Any other fails to read a missing flag.
    let is_known = |arg: &Arg| args.try_contains_id(arg.get_id().as_str()).is_ok();
    let known = args_of::<T>()
        .iter()
        .all(is_known)
        .then(|| T::from_arg_matches(args).ok());
    known.flatten().unwrap_or_default()
}

/// The values of a repeatable option, or `None` if it was not given.
pub(crate) fn given<T>(values: &[T]) -> Option<std::slice::Iter<'_, T>> {
    (!values.is_empty()).then(|| values.iter())
}
