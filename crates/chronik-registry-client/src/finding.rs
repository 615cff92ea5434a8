//! A message of a compatibility check, split into its parts.

/// A parsed message. The built-in registry writes `DIRECTION: RULE at PATH: TEXT`, where ` at PATH` may be absent.
#[derive(Clone, Copy, Debug)]
pub struct Finding<'a> {
    /// The direction of the failed check: which version cannot read data written with which other version.
    pub direction: &'a str,
    /// The name of the broken rule.
    pub rule: &'a str,
    /// The field or keyword that breaks the rule.
    pub path: Option<&'a str>,
    /// The explanation.
    pub text: &'a str,
}

impl<'a> Finding<'a> {
    /// Returns `None` if the message has another form.
    pub fn parse(message: &'a str) -> Option<Self> {
        let (direction, finding) = message.split_once(": ")?;
        let (cause, text) = finding.split_once(": ")?;
        let (rule, path) = match cause.split_once(" at ") {
            Some((rule, path)) => (rule, Some(path)),
            None => (cause, None),
        };
        let is_rule = !rule.is_empty() && rule.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        is_rule.then_some(Self {
            direction,
            rule,
            path,
            text,
        })
    }

    /// Whether the message is from the built-in registry, and so has the documented parts.
    pub fn is_built_in(&self) -> bool {
        self.direction.contains(chronik_schema::CANNOT_READ)
    }
}
