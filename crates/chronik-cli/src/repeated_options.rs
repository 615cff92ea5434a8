//! Repeats the options of the running command in a command that it advises, so that the advised command reaches the
//! same cluster. No option holds a secret.

use chronik_types::words::shell_word;
use clap::ArgMatches;
use clap::parser::ValueSource;

use crate::{config_sources, connection};

/// The options that choose the cluster and the login, each with a leading space.
pub(crate) fn of_connection(args: &ArgMatches) -> String {
    let options: Vec<_> = connection::settings::options()
        .chain([config_sources::file_option()])
        .collect();
    let ids = options
        .iter()
        .filter_map(|option| Some((option.get_id().as_str(), option.get_long()?)));
    ids.chain([("profile", "profile"), ("bootstrap", "bootstrap")])
        .map(|(id, long)| repeat(args, id, long))
        .collect()
}

/// The options that choose the backup's store, each with a leading space.
pub(crate) fn of_store(args: &ArgMatches) -> String {
    [
        ("url", "url"),
        ("instance_credentials", "instance-credentials"),
    ]
    .map(|(id, long)| repeat(args, id, long))
    .concat()
}

/// An option that came from a variable is repeated too, because the variable may have been set for one command only.
fn repeat(args: &ArgMatches, id: &str, long: &str) -> String {
    let is_given = args.ids().any(|given| given == id)
        && args.value_source(id) != Some(ValueSource::DefaultValue);
    if !is_given {
        return String::new();
    }
    if let Ok(Some(is_on)) = args.try_get_one::<bool>(id) {
        return if *is_on {
            format!(" --{long}")
        } else {
            String::new()
        };
    }
    let values = args.get_raw(id).into_iter().flatten();
    values
        .map(|value| format!(" --{long} {}", shell_word(value.display())))
        .collect()
}
