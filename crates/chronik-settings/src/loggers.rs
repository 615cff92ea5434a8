//! The logger names that `chronik.log.level` accepts, and their former names.
//!
//! A logger name is a module path. When a module that logs is moved, add a row to `MOVED`, so that filters with its
//! former name keep working.

/// The logger whose level applies where no more specific one is set.
pub const ROOT_LOGGER: &str = "root";

/// The crates that log. A module within one of these crates is a valid logger name too.
pub const LOGGERS: &[&str] = &[
    "chronik",
    "chronik_io",
    "chronik_log",
    "chronik_raft",
    "chronik_server",
    "openraft",
];

const CRATE: &str = "chronik_server::";

/// Pairs of a former module and the module that now writes its log lines. Both paths are relative to [`CRATE`].
const MOVED: &[(&str, &str)] = &[
    ("api::fetch::read", "replica::partition::read"),
    ("api::produce", "listener::kafka"),
    ("broker::share", "share"),
    ("changes", "metadata::change_log"),
    ("controller_client", "metadata::controller_client"),
    ("controller_runtime", "metadata::controller_runtime"),
    ("disk_health", "health::disk"),
    ("disk_space", "resources::disk_space"),
    ("formation", "metadata::formation"),
    ("health", "telemetry::health"),
    ("high_watermarks", "replica::high_watermark_checkpoint"),
    ("http", "listener::http"),
    ("internal", "peer"),
    ("internal::listener", "listener::peer"),
    ("internal::probe", "tasks::liveness_probe"),
    ("lifecycle", "tasks::lifecycle"),
    ("membership", "metadata::membership"),
    ("net::connection", "listener::kafka"),
    ("net::listener", "listener::kafka"),
    ("partition", "replica::partition"),
    ("partition::following", "replica::partition::follower"),
    ("progress", "health"),
    ("publisher", "tasks::metadata_publisher"),
    ("quorum", "metadata::quorum"),
    ("replica::archive", "remote::reader"),
    ("replica_manager", "replica::manager"),
    ("replication", "replica::replication"),
    ("replication::proposals", "tasks::alter_partition"),
    ("retention", "tasks::retention"),
    ("shared", "broker"),
    ("tasks::backup", "remote"),
    ("upkeep", "tasks::partition_maintenance"),
];

/// Extends `filter` so that each directive with a former logger name also applies to the current loggers.
#[must_use]
pub fn with_logger_aliases(filter: &str) -> String {
    let mut named: Vec<(&str, &str)> = filter
        .split(',')
        .filter_map(|directive| directive.trim().strip_prefix(CRATE))
        .map(|directive| directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len())))
        .collect();
    // When several directives name the same logger, the last one wins. So put the aliases of more specific names later,
    // and put the original filter after all aliases, so that current names take precedence.
    named.sort_by_key(|(name, _)| name.len());
    let aliases = named.into_iter().flat_map(|(name, level)| {
        present_names(name).map(move |present| format!("{CRATE}{present}{level},"))
    });
    aliases.chain([filter.to_owned()]).collect()
}

/// Returns the current paths of the modules that the logger name `name` matched before they moved, but no longer
/// matches. A logger name matches every module path that starts with it.
fn present_names(name: &str) -> impl Iterator<Item = String> {
    MOVED.iter().filter_map(move |(former, present)| {
        if former.starts_with(name) {
            return (!present.starts_with(name)).then(|| (*present).to_owned());
        }
        let below = name.strip_prefix(former)?;
        below.starts_with("::").then(|| format!("{present}{below}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_name_reaches_the_modules_that_it_covered() {
        let filter = "warn,chronik_server::net::connection=error,chronik_server::net=debug";
        let expected = "chronik_server::listener::kafka=debug,chronik_server::listener::kafka=debug,\
                        chronik_server::listener::kafka=error,";
        assert_eq!(with_logger_aliases(filter), format!("{expected}{filter}"));
        let filter = "chronik_server::replication::fetcher";
        let expected = format!("chronik_server::replica::replication::fetcher,{filter}");
        assert_eq!(with_logger_aliases(filter), expected);
        let filter = "chronik_server::tasks=warn";
        let expected = format!("chronik_server::remote=warn,{filter}");
        assert_eq!(with_logger_aliases(filter), expected);
    }

    #[test]
    fn a_filter_without_former_names_is_unchanged() {
        let filter = "info,chronik_server=debug,chronik_server::remote=warn,openraft=error";
        assert_eq!(with_logger_aliases(filter), filter);
    }
}
