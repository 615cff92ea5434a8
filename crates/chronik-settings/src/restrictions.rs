//! Identifies the settings that restrict access, and detects misspellings of their names, which would silently have no
//! effect.
//!
//! A Kafka configuration file, an environment variable or a dynamic configuration may contain names that a node does
//! not read. Such a name normally causes only a warning. It is rejected if ignoring it would allow more access than the
//! operator intended.

use chronik_config::{Effect, SETTINGS, Setting, broker_effect, name};

use super::access::CLIENT_AUTH;
use crate::node_config::listeners::PROTOCOLS;

/// The settings of Kafka's policy plug-ins, which reject requests.
const POLICIES: [&str; 2] = [
    "create.topic.policy.class.name",
    "alter.config.policy.class.name",
];
/// Words that are often put in front of a real setting's name by mistake. `cfg` is the prefix that Bitnami's images
/// use.
const PREFIXES: [&str; 5] = ["cfg", "chronik", "kafka", "listener", name::LISTENERS];
/// The maximum edit distance at which an unknown name counts as a misspelled setting. It is smaller than the limit for
/// ordinary suggestions, because a false match here keeps the node from starting.
const EDITS_MAX: usize = 2;

/// Whether the setting, with this value, denies access to some client or node.
pub(crate) fn restricts(name: &str, value: &str) -> bool {
    let value = value.trim().to_ascii_lowercase();
    match name {
        _ if value.is_empty() => false,
        CLIENT_AUTH => !matches!(&*value, "none" | "requested" | "false"),
        // An entry such as `SSL:SSL` restricts nothing, because Kafka's default map has one for every protocol.
        PROTOCOLS => value
            .split(',')
            .filter_map(|item| item.split_once(':'))
            .any(|(name, protocol)| {
                name.trim() != protocol.trim() && protocol.trim() != "plaintext"
            }),
        name::LISTENERS => value.contains("ssl") || value.contains("sasl"),
        name::ALLOW_EVERYONE_IF_NO_ACL_FOUND | name::HTTP_METRICS_OPEN => value == "false",
        name::INTERNAL_TLS | name::HTTP_TLS => !matches!(&*value, "off" | "false"),
        name::CONSOLE_MODE => value != "read-write",
        name::CONNECTIONS_MAX_REAUTH_MS => value != "0",
        name::SSL_PRINCIPAL_MAPPING_RULES => value != "default",
        name::AUTHORIZER_CLASS_NAME
        | name::CLUSTER_SECRET
        | name::CLUSTER_SECRET_FILE
        | name::MAX_CONNECTION_CREATION_RATE
        | name::MAX_CONNECTIONS
        | name::MAX_CONNECTIONS_PER_IP
        | name::MAX_CONNECTIONS_PER_IP_OVERRIDES
        | name::SASL_ENABLED_MECHANISMS
        | name::SASL_OAUTHBEARER_EXPECTED_AUDIENCE
        | name::SASL_OAUTHBEARER_EXPECTED_ISSUER
        | name::SASL_SERVER_CALLBACK_HANDLER_CLASS
        | name::SSL_CIPHER_SUITES
        | name::SSL_ENABLED_PROTOCOLS
        | name::SSL_TRUSTSTORE_CERTIFICATES
        | name::SSL_TRUSTSTORE_LOCATION => true,
        _ => false,
    }
}

/// Rejects a name that a node does not read, if it was meant to restrict access. The error never quotes the value.
pub fn check_unknown_restriction(name: &str, value: &str) -> Result<(), String> {
    if POLICIES.contains(&name) && !value.trim().is_empty() {
        return Err("this policy would not be enforced, because Chronik loads no Java classes; remove the setting, \
                    and restrict these requests with ACLs".to_owned());
    }
    if matches!(broker_effect(name), Some(Effect::None(_))) {
        return Ok(());
    }
    match intended_setting(name).filter(|meant| restricts(meant, value)) {
        Some(meant) => Err(format!(
            "unknown setting, and without it access would not be restricted; did you mean {meant}? Correct the name, \
             or remove the setting"
        )),
        None => Ok(()),
    }
}

/// Rejects a dynamic broker configuration that appears to secure a node, but would only be stored and have no effect.
/// Settings that also exist in Kafka pass this check, because the controller validates them.
pub fn check_dynamic_restriction(name: &str, value: &str) -> Result<(), String> {
    let is_static = |row: &Setting| {
        let starts = [
            "chronik.cluster.",
            "chronik.console.",
            "chronik.http.",
            "chronik.internal.",
        ];
        starts.iter().any(|start| row.name.starts_with(start))
            || (row.is_per_listener() && !row.name.starts_with("max.connection"))
    };
    match Setting::find(name) {
        _ if broker_effect(name) == Some(Effect::AtStart) => Ok(()),
        Some(row) if is_static(row) => {
            Err("a node reads it only at its start; set it in the node's configuration".to_owned())
        }
        Some(_) => Ok(()),
        None if broker_effect(name).is_some() => Ok(()),
        None => check_unknown_restriction(name, value),
    }
}

/// Returns the setting that `name` is a misspelling of, even if `name` has a wrong prefix or lacks `chronik.`.
fn intended_setting(name: &str) -> Option<&'static str> {
    let name = Setting::scope(name);
    let has_prefix = name
        .split_once('.')
        .is_some_and(|(first, _)| PREFIXES.contains(&first));
    let dots = name.match_indices('.').filter(|_| has_prefix);
    let mut spellings = std::iter::once(name.as_str()).chain(dots.map(|(at, _)| &name[at + 1..]));
    spellings.find_map(|spelling| {
        let forms = SETTINGS.iter().flat_map(|row| {
            [row.name, row.name.trim_start_matches("chronik.")].map(|form| (form, row.name))
        });
        // Filter by length before computing edit distances, because a client could send a very long name that is
        // expensive to compare.
        let near = forms.filter(|(form, _)| form.len().abs_diff(spelling.len()) <= EDITS_MAX);
        let distances = near.map(|(form, name)| (strsim::osa_distance(form, spelling), name));
        let (edits, nearest) = distances.min()?;
        (edits <= EDITS_MAX).then_some(nearest)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_is_refused_only_if_it_was_meant_to_restrict_access() {
        for (name, value, cause) in [
            ("ssl.client.auht", "required", "mean ssl.client.auth?"),
            ("SSL_CLIENT_AUTH", "required", "mean ssl.client.auth?"),
            (
                "listener.name.out.ssl.clientauth",
                "required",
                "mean ssl.client.auth?",
            ),
            (
                "listeners.name.out.ssl.client.auth",
                "required",
                "mean ssl.client.auth?",
            ),
            (
                "listener.name.out.max.connections.per.ip",
                "0",
                "mean max.connections.per.ip?",
            ),
            (
                "listener.security.protcol.map",
                "OUT:SSL",
                "mean listener.security.protocol.map?",
            ),
            (
                "listener.name.out.ssl.truststore.locaton",
                "admins.pem",
                "mean ssl.truststore.location?",
            ),
            (
                "max.connections.per.ip.override",
                "10.0.0.5:0",
                "mean max.connections.per.ip.overrides?",
            ),
            ("listener", "SSL://:1", "mean listeners?"),
            (
                "authoriser.class.name",
                "a.B",
                "mean authorizer.class.name?",
            ),
            (
                "cfg.authorizer.class.name",
                "a.B",
                "mean authorizer.class.name?",
            ),
            ("internal.tsl", "require", "mean chronik.internal.tls?"),
            (
                "chronik.chronik.cluster.secret",
                "hidden",
                "mean chronik.cluster.secret?",
            ),
            ("create.topic.policy.class.name", "a.B", "Java"),
        ] {
            let error = check_unknown_restriction(name, value).expect_err(name);
            assert!(
                error.contains(cause) && !error.contains("hidden"),
                "{error}"
            );
        }
        for (name, value) in [
            ("ssl.client.auht", "none"),
            ("cfg.listener.security.protocol.map", "IN:PLAINTEXT,SSL:SSL"),
            ("cfg.listeners", "PLAINTEXT://:1"),
            (
                "confluent.metrics.reporter.ssl.enabled.protocols",
                "TLSv1.3",
            ),
            ("http.url", "http://a"),
            ("num.partition", "3"),
            (&"listener.".repeat(3000), "required"),
            ("ssl.protocol", "TLSv1.3"),
            ("sasl.mechanism", "PLAIN"),
            ("create.topic.policy.class.name", ""),
        ] {
            assert_eq!(check_unknown_restriction(name, value), Ok(()), "{name}");
        }
    }

    #[test]
    fn a_dynamic_restriction_takes_effect_or_is_refused() {
        use chronik_controller::broker_config::validate_broker;
        for row in SETTINGS.iter() {
            let values = ["required", "false", "read-only", "A:SSL", "1"];
            let Some(value) = values.into_iter().find(|value| restricts(row.name, value)) else {
                continue;
            };
            for prefix in ["", "listener.name.a.", "listener.name.a.b.plain."] {
                let name = format!("{prefix}{}", row.name);
                let is_stored = check_dynamic_restriction(&name, value).is_ok()
                    && validate_broker([(name.as_str(), value)].into_iter(), true).is_ok();
                let is_live =
                    row.name.starts_with("max.connection") && Setting::find(&name).is_some();
                assert!(!is_stored || is_live, "{name}");
            }
        }
        for name in [
            "max.connections",
            "listener.name.a.max.connections",
            "a.plugin",
        ] {
            assert_eq!(check_dynamic_restriction(name, "1"), Ok(()), "{name}");
        }
    }
}
