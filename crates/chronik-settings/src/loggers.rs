//! The logger names that `chronik.log.level` accepts. A logger name is a module path.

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
