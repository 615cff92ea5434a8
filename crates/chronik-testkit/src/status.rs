//! Reads the output of `chronik cluster status --json`.

use serde_json::Value;

/// The findings of one severity, as an array of texts. A finding that a node reported includes its remedy.
pub fn finding_texts(status: &Value, severity: &str) -> Value {
    let findings = status["findings"].as_array().into_iter().flatten();
    let text = |finding: &Value| {
        let field = |name| finding[name].as_str().unwrap_or_default();
        match finding["node"] {
            Value::Null => field("cause").to_owned(),
            _ => format!("{}; {}", field("cause"), field("remedy")),
        }
    };
    let findings = findings.filter(|finding| finding["severity"] == severity);
    findings.map(text).collect()
}
