//! One reason why a schema is incompatible, parsed from a message of the registry.

use chronik_registry_client::Finding;
use serde::Serialize;

/// An incompatibility message. `rule` and `path` are set only for messages from Chronik's registry, because other
/// registries' messages cannot be parsed.
#[derive(Serialize, Debug, PartialEq)]
pub(super) struct Problem<'a> {
    rule: Option<&'a str>,
    path: Option<&'a str>,
    message: &'a str,
}

impl<'a> Problem<'a> {
    pub(super) fn new(message: &'a str) -> Self {
        let finding = Finding::parse(message);
        Self {
            rule: finding.map(|finding| finding.rule),
            path: finding.and_then(|finding| finding.path),
            message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_and_the_path_are_found_only_in_messages_that_have_them() {
        for (message, rule, path) in [
            (
                "Version 1 cannot read: TYPE_MISMATCH at Order.id: a: b",
                Some("TYPE_MISMATCH"),
                Some("Order.id"),
            ),
            (
                "Version 1 cannot read: PACKAGE_CHANGED: a at b",
                Some("PACKAGE_CHANGED"),
                None,
            ),
            ("Invalid schema: expected a name at line 1: x", None, None),
        ] {
            assert_eq!(
                Problem::new(message),
                Problem {
                    rule,
                    path,
                    message
                }
            );
        }
    }
}
