//! Converts the messages of a compatibility check to JSON. A message that does not parse as a [`Finding`] is returned
//! unsplit.

use chronik_registry_client::Finding;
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
    let Finding {
        direction,
        rule,
        path,
        text,
    } = Finding::parse(message).filter(Finding::is_built_in)?;
    Some(json!({ "rule": rule, "field": path, "direction": direction, "message": text }))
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
