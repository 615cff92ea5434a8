//! The messages of a compatibility check, split into their parts.
//!
//! The built-in registry writes `DIRECTION: RULE at FIELD: TEXT`, where ` at FIELD` may be absent. Any
//! other message is returned whole.

use serde_json::{Value, json};

pub(super) fn json(messages: &[String]) -> Value {
    let whole =
        |message| json!({ "rule": null, "field": null, "direction": null, "message": message });
    let problems = messages
        .iter()
        .map(|message| split(message).unwrap_or_else(|| whole(message)));
    problems.collect()
}

fn split(message: &str) -> Option<Value> {
    let (direction, finding) = message.split_once(": ")?;
    let (cause, text) = finding.split_once(": ")?;
    let (rule, field) = match cause.split_once(" at ") {
        Some((rule, field)) => (rule, Some(field)),
        None => (cause, None),
    };
    let is_rule = rule.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    (is_rule && direction.contains(" cannot read "))
        .then(|| json!({ "rule": rule, "field": field, "direction": direction, "message": text }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_split_and_any_other_message_stays_whole() {
        let direction = "Version 1 cannot read data written with the new schema";
        let messages = [
            format!("{direction}: TYPE_MISMATCH at Order.id: expected: long"),
            format!("{direction}: PACKAGE_CHANGED: it moved"),
            "Invalid schema: JSON: cut".to_owned(),
        ];
        assert_eq!(
            json(&messages),
            json!([
                { "rule": "TYPE_MISMATCH", "field": "Order.id", "direction": direction, "message": "expected: long" },
                { "rule": "PACKAGE_CHANGED", "field": null, "direction": direction, "message": "it moved" },
                { "rule": null, "field": null, "direction": null, "message": messages[2] },
            ])
        );
    }
}
