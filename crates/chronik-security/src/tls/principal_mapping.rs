//! `ssl.principal.mapping.rules`: the user name for the subject of a client certificate.
//!
//! ```text
//! RULE:PATTERN/REPLACEMENT/[L|U], ..., DEFAULT
//! ```
//! The first rule whose pattern matches the whole subject applies. Out of scope: the look-around and
//! backreferences of Java's patterns, which are refused.

use chronik_regex::{Dialect, translate};
use regex::{Captures, Regex};

/// The rules, in order.
pub(super) struct PrincipalMapping(Vec<Rule>);

enum Rule {
    Default,
    Replace {
        /// The pattern, anchored at both ends.
        whole: Regex,
        pattern: Regex,
        replacement: String,
        case: Option<char>,
    },
}

impl PrincipalMapping {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let is_separator = |c: char| c == ',' || c.is_whitespace();
        let mut rules = Vec::new();
        let mut rest = text.trim_start_matches(is_separator);
        while !rest.is_empty() {
            let invalid =
                || format!("{rest:?} does not begin with DEFAULT or RULE:PATTERN/REPLACEMENT/");
            let (rule, after) = match rest.strip_prefix("DEFAULT") {
                Some(after) => (Rule::Default, after),
                None => {
                    let (pattern, after) = rest
                        .strip_prefix("RULE:")
                        .and_then(until_slash)
                        .ok_or_else(invalid)?;
                    let (replacement, after) = until_slash(after).ok_or_else(invalid)?;
                    let case = after.chars().next().filter(|c| matches!(c, 'L' | 'U'));
                    // Kafka ignores any other text before the next comma.
                    let end = after.find(',').unwrap_or(after.len());
                    (Rule::new(pattern, replacement, case)?, &after[end..])
                }
            };
            rules.push(rule);
            rest = after.trim_start_matches(is_separator);
        }
        if rules.is_empty() {
            Err("must have at least one rule, such as DEFAULT".to_owned())
        } else {
            Ok(Self(rules))
        }
    }

    /// `None` if no rule matches.
    pub(super) fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| rule.apply(subject))
    }
}

impl Rule {
    fn new(pattern: &str, replacement: &str, case: Option<char>) -> Result<Self, String> {
        let compile = |text: &str| {
            Regex::new(text).map_err(|error| {
                let error = error.to_string();
                let cause = error.lines().last().unwrap_or_default();
                format!("the pattern {pattern:?} is not supported ({cause})")
            })
        };
        let translated = translate(pattern, Dialect::Java);
        Ok(Self::Replace {
            pattern: compile(&translated)?,
            whole: compile(&format!("^(?:{translated})$"))?,
            replacement: replacement.to_owned(),
            case,
        })
    }

    fn apply(&self, subject: &str) -> Option<String> {
        let Self::Replace {
            whole,
            pattern,
            replacement,
            case,
        } = self
        else {
            return Some(subject.to_owned());
        };
        if !whole.is_match(subject) {
            return None;
        }
        let name =
            pattern.replace_all(subject, |groups: &Captures<'_>| expand(replacement, groups));
        Some(match case {
            Some('L') => name.to_lowercase(),
            Some(_) => name.to_uppercase(),
            None => name.into_owned(),
        })
    }
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (index, c) in text.char_indices() {
        if c == '/' && !is_escaped {
            return Some((&text[..index], &text[index + 1..]));
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    None
}

/// Expands a replacement in Java's syntax. `$` consumes the longest run of digits that is a group's number, and is
/// literal if there is none.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let mut name = String::new();
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        let numbered = (1..=rest.len()).map_while(|length| {
            let digits = rest.get(..length).filter(|text| !text.starts_with('+'))?;
            let number = digits
                .parse()
                .ok()
                .filter(|number| *number < groups.len())?;
            Some((groups.get(number), length))
        });
        let named = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let named = named.map(|(group, _)| (groups.name(group), group.len() + 2));
        match (c, numbered.last().or(named)) {
            ('$', Some((group, length))) => {
                name += group.map_or("", |group| group.as_str());
                chars = rest[length..].chars();
            }
            ('\\', _) => name.extend(chars.next()),
            _ => name.push(c),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_gives_the_name() {
        let rules = r"RULE:^CN=(.*?),OU=Services.*$/$1/L, RULE:^CN=(.*),OU=(.*),O=a\/b$/$1_x@$2\/$12$3/U ,
            RULE:CN=part/no/, RULE:^UID=(?<id>[\d-.]+)$/u${id}/";
        let mapping = PrincipalMapping::parse(rules).unwrap();
        for (subject, name) in [
            ("CN=Duke,OU=Services,O=Org", Some("duke")),
            ("CN=ada,OU=dev,O=a/b", Some("ADA_X@DEV/ADA2$3")),
            ("UID=7", Some("u7")),
            ("CN=partial", None),
        ] {
            assert_eq!(mapping.apply(subject).as_deref(), name, "{subject}");
        }
        let with_default = PrincipalMapping::parse(&format!("{rules},DEFAULT")).unwrap();
        assert_eq!(with_default.apply("CN=partial").unwrap(), "CN=partial");
    }

    #[test]
    fn a_rule_that_cannot_be_applied_as_kafka_does_is_refused() {
        for rules in [
            "",
            "default",
            "RULE:a/b",
            "RULE:(/b/",
            "RULE:(?=a)/b/",
            "RULE:a)|(b/c/",
        ] {
            assert!(PrincipalMapping::parse(rules).is_err(), "{rules}");
        }
    }
}
