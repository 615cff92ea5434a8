//! The rows of the settings table for the web console.

use crate::setting::{Kind, Setting, plain};

pub(crate) const URL: &str = "chronik.console.registry.url";
pub(crate) const USER: &str = "chronik.console.registry.user";
pub(crate) const PASSWORD: &str = "chronik.console.registry.password";
pub(crate) const PASSWORD_FILE: &str = "chronik.console.registry.password.file";
pub(crate) const TRUSTSTORE: &str = "chronik.console.registry.truststore.location";

pub(crate) const SETTINGS: &[Setting] = &[
    plain(
        URL,
        "",
        Kind::Text,
        "http or https URL of an external schema registry, which the console and the tables then use instead of the \
         built-in one.",
    ),
    plain(
        USER,
        "",
        Kind::Text,
        "User name or API key with which the console and the tables log in to the external schema registry.",
    ),
    plain(
        PASSWORD,
        "",
        Kind::Password,
        "Password of chronik.console.registry.user.",
    ),
    plain(
        PASSWORD_FILE,
        "",
        Kind::Path,
        "File that contains chronik.console.registry.password; a change applies without a restart.",
    ),
    plain(
        TRUSTSTORE,
        "",
        Kind::Path,
        "PEM file with the CA certificates that verify the external schema registry. Default: the system's.",
    ),
];
