//! Settings in `CHRONIK_*` variables, and in the `KAFKA_*` variables of Kafka's container image.
//!
//! Unknown variables are tolerated, because Kubernetes injects variables with these prefixes for a Service of the same
//! name. Startup fails only on an unknown variable that was meant to restrict access. Warnings name variables, but
//! never show their values.

mod image;

use std::ffi::OsString;

use chronik_config::name;
use chronik_settings::{
    SETTINGS, Setting, Source, broker_setting_effect, check_unknown_restriction, nearest,
};

pub(super) use self::image::add_image_stores;
use super::super::connection;
use super::{RawSettings, kafka};

/// The `CHRONIK_*` variables that are not node settings, without their prefix.
const OTHERS: [&str; 6] = [
    "CONFIG",
    "BOOTSTRAP",
    "PROFILE",
    "NEW_PASSWORD",
    "SOURCE_PASSWORD",
    "SOURCE_TOKEN",
];

/// Extracts the settings from these variables.
pub(super) fn read(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    warnings: &mut Vec<String>,
) -> Result<RawSettings, String> {
    let mut variables = image::rewrite(variables.into_iter().collect());
    variables.sort();
    let mut given = Vec::new();
    let mut unused = Vec::new();
    for (variable, value) in variables {
        let Some(variable) = variable.to_str().filter(|name| !is_service_link(name)) else {
            continue;
        };
        let check_unknown = |suffix: &str| {
            check_unknown_restriction(&kafka_name(suffix), &value.to_string_lossy())
                .map_err(|why| format!("{variable}: {why}"))
        };
        let (name, source) = if let Some(suffix) = variable.strip_prefix("CHRONIK_") {
            let plain = kafka::known_names().find(|name| suffix_of(name) == suffix);
            let prefixed =
                || Some(kafka_name(suffix)).filter(|name| Setting::split_prefixed(name).is_some());
            let Some(name) = plain.map(str::to_owned).or_else(prefixed) else {
                check_unknown(suffix)?;
                let advice = advice(suffix);
                warnings.extend(advice.map(|advice| format!("{variable} is ignored: {advice}")));
                continue;
            };
            (name, Source::Environment)
        } else if let Some(suffix) = variable.strip_prefix("KAFKA_") {
            let name = kafka_name(suffix);
            // An empty variable counts as not set. The exception is `ssl.endpoint.identification.algorithm`, where an
            // empty value turns host name verification off.
            let is_unset =
                value.is_empty() && !name.ends_with(name::SSL_ENDPOINT_IDENTIFICATION_ALGORITHM);
            if is_unset || !kafka::is_known(&name) {
                check_unknown(suffix)?;
                match kafka::warning(&name) {
                    Some(warning) => warnings.push(format!("{variable} is ignored: {warning}")),
                    None => unused.push(variable.to_owned()),
                }
                continue;
            }
            (name, Source::KafkaEnvironment)
        } else {
            continue;
        };
        let value = value.into_string();
        let value = value.map_err(|_| format!("the value of {variable} is not valid UTF-8"))?;
        given.push((name, value, source));
    }
    if !unused.is_empty() {
        warnings.push(format!(
            "these variables have no effect: {}",
            unused.join(", ")
        ));
    }
    Ok(given)
}

/// Whether a variable looks like a service link that Kubernetes or Docker injects. Such a variable ends in
/// `_SERVICE_HOST` or contains the word `PORT`. No setting has such a name, except through a listener's name in its
/// prefix.
fn is_service_link(variable: &str) -> bool {
    let has_port = variable.split('_').any(|word| word == "PORT");
    variable.ends_with("_SERVICE_HOST") || (has_port && !variable.contains("_LISTENER_NAME_"))
}

/// Returns the part of a setting's variable name that follows `CHRONIK_`.
pub(super) fn suffix_of(name: &str) -> String {
    let name = name.strip_prefix("chronik.").unwrap_or(name);
    name.replace(['.', '-'], "_").to_uppercase()
}

/// Converts the part of a variable name after `KAFKA_` to a setting name, as Kafka's image does.
fn kafka_name(suffix: &str) -> String {
    if suffix == "LOG4J_ROOT_LOGLEVEL" {
        return name::LOG_LEVEL.to_owned();
    }
    // Kafka's own image does not have this variable, but many compose files use it.
    if suffix == "CREATE_TOPICS" {
        return name::CREATE_TOPICS.to_owned();
    }
    let name = suffix.to_lowercase().replace('_', ".");
    name.replace("...", "-").replace("..", "_")
}

/// Returns advice for an unknown `CHRONIK_*` variable that was probably meant as a setting.
fn advice(suffix: &str) -> Option<String> {
    if OTHERS.contains(&suffix) || connection::has_variable(&format!("CHRONIK_{suffix}")) {
        return None;
    }
    let name = kafka_name(suffix);
    if let Some(effect) = broker_setting_effect(&name).filter(|_| !kafka::is_known(&name)) {
        return Some(kafka::warning(&name).unwrap_or_else(|| effect.to_owned()));
    }
    let written = suffix_of(&name);
    let mut settings = SETTINGS.iter();
    let of_flag = settings.find(|s| s.flag.is_some_and(|flag| suffix_of(flag) == written));
    let known: Vec<_> = kafka::known_names().chain(OTHERS).map(suffix_of).collect();
    let meant = match of_flag {
        Some(setting) => suffix_of(setting.name),
        None => nearest(&written, known.iter().map(String::as_str))?.to_owned(),
    };
    Some(format!("did you mean CHRONIK_{meant}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_read_from_its_documented_variable() {
        for setting in SETTINGS.iter() {
            let variables = [(setting.variable().into(), "x".into())];
            let given = read(variables, &mut Vec::new()).unwrap();
            assert_eq!(given[0].0, setting.name);
        }
    }

    #[test]
    fn a_variable_may_have_a_listeners_prefix() {
        for (variable, scope) in [
            ("KAFKA_LISTENER_NAME_SASL__SSL_SSL_CLIENT_AUTH", "sasl_ssl"),
            ("CHRONIK_LISTENER_NAME_TLS_PORT_SSL_CLIENT_AUTH", "tls.port"),
        ] {
            let given = read([(variable.into(), "x".into())], &mut Vec::new()).unwrap();
            assert_eq!(given[0].0, format!("listener.name.{scope}.ssl.client.auth"));
        }
    }

    #[test]
    fn likely_mistakes_get_a_warning_and_other_variables_none() {
        let variables = [
            "CHRONIK_PORT",
            "CHRONIK_PORT_9092_TCP_ADDR",
            "CHRONIK_SERVICE_HOST",
            "CHRONIK_HTTP_SERVICE_PORT_METRICS",
            "CHRONIK_VERSION",
            "CHRONIK_BOOTSTRAP",
            "KAFKA_PORT",
            "CHRONIK_NODEID",
            "CHRONIK_DATA_DIR",
            "CHRONIK_CHRONIK_VOTERS",
            "CHRONIK_NUM_IO_THREADS",
            "KAFKA_HEAP_OPTS",
            "KAFKA_NUM_IO_THREADS",
        ];
        let variables = variables.map(|name| (OsString::from(name), OsString::from("1")));
        let mut warnings = Vec::new();
        assert_eq!(read(variables, &mut warnings), Ok(Vec::new()));
        expect_test::expect![[r#"
            CHRONIK_CHRONIK_VOTERS is ignored: did you mean CHRONIK_VOTERS?
            CHRONIK_DATA_DIR is ignored: did you mean CHRONIK_LOG_DIRS?
            CHRONIK_NODEID is ignored: did you mean CHRONIK_NODE_ID?
            CHRONIK_NUM_IO_THREADS is ignored: all work shares one thread pool with a thread per CPU core
            these variables have no effect: KAFKA_HEAP_OPTS, KAFKA_NUM_IO_THREADS"#]]
        .assert_eq(&warnings.join("\n"));
    }
}
