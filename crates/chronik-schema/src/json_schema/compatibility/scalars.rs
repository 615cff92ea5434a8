//! The rules for strings, numbers, `enum` and `const`, and for the limits of every type.

use std::cmp::Ordering;

use chronik_types::Decimal;

use super::Comparison;
use crate::json_schema::model::{Bound, Numbers, Range, Strings, Values};
use crate::json_schema::text::{excerpt, quote};

/// A limit keyword and the names of two compatibility rules. The first rule is reported if the reader adds the limit,
/// and the second if the reader tightens it.
pub(super) type Limit = (&'static str, &'static str, &'static str);

const LENGTH: [Limit; 2] = [
    ("minLength", "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    ("maxLength", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
];
const INCLUSIVE: [Limit; 2] = [
    ("minimum", "MINIMUM_ADDED", "MINIMUM_INCREASED"),
    ("maximum", "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
];
const EXCLUSIVE: [Limit; 2] = [
    (
        "exclusiveMinimum",
        "EXCLUSIVE_MINIMUM_ADDED",
        "EXCLUSIVE_MINIMUM_INCREASED",
    ),
    (
        "exclusiveMaximum",
        "EXCLUSIVE_MAXIMUM_ADDED",
        "EXCLUSIVE_MAXIMUM_DECREASED",
    ),
];
pub(super) const ITEMS: [Limit; 2] = [
    ("minItems", "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    ("maxItems", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
];
pub(super) const MAX_CONTAINS: Limit = (
    "maxContains",
    "MAX_CONTAINS_ADDED",
    "MAX_CONTAINS_DECREASED",
);
pub(super) const PROPERTIES: [Limit; 2] = [
    (
        "minProperties",
        "MIN_PROPERTIES_ADDED",
        "MIN_PROPERTIES_INCREASED",
    ),
    (
        "maxProperties",
        "MAX_PROPERTIES_ADDED",
        "MAX_PROPERTIES_DECREASED",
    ),
];

/// The maximum number of `enum` values that an error message lists.
const LISTED_MAX: usize = 5;

impl Comparison<'_> {
    pub(super) fn strings(&mut self, reader: &Strings, writer: &Strings) {
        self.range(LENGTH, &reader.length, &writer.length);
        match (&reader.pattern, &writer.pattern) {
            (Some(reader), None) => self.differs("PATTERN_ADDED", "pattern", &quote(reader), None),
            (Some(reader), Some(writer)) if reader != writer => {
                self.differs(
                    "PATTERN_CHANGED",
                    "pattern",
                    &quote(reader),
                    Some(&quote(writer)),
                );
            }
            _ => {}
        }
    }

    pub(super) fn numbers<'a>(&mut self, reader: &'a Numbers, writer: &'a Numbers) {
        if reader.is_integer && !writer.is_integer {
            let message = "the reader takes only integers, and the writer allows any number";
            self.broken("TYPE_NARROWED", "", message);
        }
        self.range(INCLUSIVE, &reader.inclusive, &writer.inclusive);
        self.range(EXCLUSIVE, &reader.exclusive, &writer.exclusive);
        let limits = |of: &'a Numbers| [&of.inclusive.min, &of.inclusive.max];
        for (at, (keyword, added, _)) in EXCLUSIVE.into_iter().enumerate() {
            let both = limits(reader)[at].as_ref().zip(limits(writer)[at].as_ref());
            let is_same = both.is_some_and(|(reader_limit, other)| {
                order(reader_limit, other) == Some(Ordering::Equal)
            });
            if is_same && reader.excludes_limits[at] && !writer.excludes_limits[at] {
                self.differs(added, keyword, "true", None);
            }
        }
        let Some(reader) = &reader.multiple_of else {
            return;
        };
        let is_multiple = |number: &Bound, divisor: &Bound| match (
            Decimal::parse_json(&number.text),
            Decimal::parse_json(&divisor.text),
        ) {
            (Some(number), Some(divisor)) => number.reduced().is_multiple_of(&divisor.reduced()),
            _ => number.text == divisor.text,
        };
        let rule = match &writer.multiple_of {
            None => "MULTIPLE_OF_ADDED",
            Some(writer) if is_multiple(writer, reader) => return,
            Some(writer) if is_multiple(reader, writer) => "MULTIPLE_OF_EXPANDED",
            Some(_) => "MULTIPLE_OF_CHANGED",
        };
        let writer = writer.multiple_of.as_ref().map(|bound| &*bound.text);
        self.differs(rule, "multipleOf", &reader.text, writer);
    }

    pub(super) fn values(&mut self, keyword: &str, reader: &Values, writer: &Values) {
        let missing = writer.iter().filter(|(key, _)| !reader.contains_key(*key));
        let listed = missing.clone().take(LISTED_MAX);
        let mut listed: Vec<_> = listed
            .map(|(_, value)| excerpt(&value.to_string()))
            .collect();
        match missing.count() {
            0 => return,
            1..=LISTED_MAX => {}
            count => listed.push(format!("and {} more", count - LISTED_MAX)),
        }
        let rule = if reader.keys().all(|key| writer.contains_key(key)) {
            "ENUM_ARRAY_NARROWED"
        } else {
            "ENUM_ARRAY_CHANGED"
        };
        let listed = listed.join(", ");
        let message =
            format!("the writer's '{keyword}' allows {listed}, and the reader's does not");
        self.broken(rule, format!("/{keyword}"), message);
    }

    pub(super) fn range(&mut self, [min, max]: [Limit; 2], reader: &Range, writer: &Range) {
        self.limit(
            min,
            reader.min.as_ref(),
            writer.min.as_ref(),
            Ordering::Greater,
        );
        self.limit(
            max,
            reader.max.as_ref(),
            writer.max.as_ref(),
            Ordering::Less,
        );
    }

    pub(super) fn limit(
        &mut self,
        (keyword, added, tightened): Limit,
        reader: Option<&Bound>,
        writer: Option<&Bound>,
        stricter: Ordering,
    ) {
        match (reader, writer) {
            (Some(reader), None) => self.differs(added, keyword, &reader.text, None),
            (Some(reader), Some(writer)) if order(reader, writer) == Some(stricter) => {
                self.differs(tightened, keyword, &reader.text, Some(&writer.text));
            }
            _ => {}
        }
    }

    fn differs(&mut self, rule: &'static str, keyword: &str, reader: &str, writer: Option<&str>) {
        let writer = match writer {
            Some(writer) => format!("the writer's is {}", excerpt(writer)),
            None => "the writer has none".to_owned(),
        };
        let message = format!(
            "the reader's '{keyword}' is {}, and {writer}",
            excerpt(reader)
        );
        self.broken(rule, format!("/{keyword}"), message);
    }
}

/// Compares two bounds. Integers are compared exactly, because doubles lose precision from 2^53 on.
fn order(one: &Bound, other: &Bound) -> Option<Ordering> {
    match (one.text.parse::<i128>(), other.text.parse::<i128>()) {
        (Ok(one), Ok(other)) => Some(one.cmp(&other)),
        _ => one.value.partial_cmp(&other.value),
    }
}
