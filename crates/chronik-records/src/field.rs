//! The syntax for naming a field of a record, and the search for the field's values.
//!
//! ```text
//! status   customer.id   items[0].sku   items.sku   tags[*]   "first name"      in a JSON value
//! $key   $key.id   $value   $headers.trace-id   $partition   $offset   $timestamp
//! ```
//! All fields are found in one walk over the JSON text, without building a tree. Each byte is read at most once for
//! each nesting level of the most deeply nested field. In malformed JSON, the walk finds the fields that precede the
//! syntax error.

use std::borrow::Cow;
use std::fmt;

use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::syntax::{Cursor, SyntaxError};
use crate::{Decoded, Encoding, Record};

const STEPS_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct Field {
    /// The field as the user wrote it.
    pub(crate) name: String,
    pub(crate) part: Part,
    /// The path into the part's JSON.
    steps: Vec<Step>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Key,
    Value,
    Header(String),
    Partition,
    Offset,
    Timestamp,
}

#[derive(Clone, Debug)]
enum Step {
    /// A member of an object, or of each object in an array.
    Name(String),
    Index(usize),
    Each,
}

/// Receives a field's index and one of its values: the content of a string, the text of any other JSON
/// value, or `None` for null.
pub(crate) type OnValue<'a> = dyn FnMut(usize, Option<&str>) + 'a;

/// A field's index, and the steps that are left.
type Path<'a> = (usize, &'a [Step]);

impl Field {
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Result<Self, SyntaxError> {
        let start = cursor.clone();
        let mut steps = Vec::new();
        let mut part = Part::Value;
        if let Some(name) = cursor.string()? {
            steps.push(Step::Name(name));
        } else {
            match cursor.name() {
                // Accepts a leading `.` or `[`, optionally after `$`, because jq and JSONPath expressions begin that
                // way.
                "" | "$" if cursor.rest().starts_with(['.', '[']) => {}
                "" => return Err(start.expected("a field, such as status or customer.id")),
                "$value" => {}
                "$key" => part = Part::Key,
                "$partition" => part = Part::Partition,
                "$offset" => part = Part::Offset,
                "$timestamp" => part = Part::Timestamp,
                "$headers" => part = Part::Header(header_name(cursor)?),
                name if name.starts_with('$') => {
                    return Err(start.expected(
                        "$key, $value, $headers.NAME, $partition, $offset, $timestamp or a name in quotes",
                    ));
                }
                name => steps.push(Step::Name(name.to_owned())),
            }
        }
        while let Some(step) = Step::parse(cursor)? {
            steps.push(step);
        }
        if steps.len() > STEPS_MAX {
            return Err(start.error(format!("a field has at most {STEPS_MAX} levels")));
        }
        let name = cursor.since(&start).to_owned();
        Ok(Self { name, part, steps })
    }
}

/// Parses a header's name. An unquoted name includes any dots, because many header names contain them.
fn header_name(cursor: &mut Cursor<'_>) -> Result<String, SyntaxError> {
    let start = cursor.clone();
    let Some(Step::Name(mut name)) = Step::parse(cursor)? else {
        return Err(start.expected("a header's name, as in $headers.trace-id"));
    };
    let is_quoted = cursor.since(&start).contains(['"', '\'']);
    while !is_quoted && cursor.symbol(".") {
        name.push('.');
        name += cursor.name();
    }
    Ok(name)
}

impl Step {
    fn parse(cursor: &mut Cursor<'_>) -> Result<Option<Self>, SyntaxError> {
        if cursor.symbol(".") && !cursor.rest().starts_with('[') {
            return match cursor.string()? {
                Some(name) => Ok(Some(Self::Name(name))),
                None => match cursor.name() {
                    "" => Err(cursor.expected("a name after the dot")),
                    name => Ok(Some(Self::Name(name.to_owned()))),
                },
            };
        }
        if !cursor.symbol("[") {
            return Ok(None);
        }
        let start = cursor.clone();
        let step = if let Some(name) = cursor.string()? {
            Self::Name(name)
        } else if cursor.symbol("*") || cursor.rest().starts_with(']') {
            Self::Each
        } else {
            let index = cursor.take_while(|c| c.is_ascii_digit()).parse();
            Self::Index(
                index.map_err(|_| start.expected("an index from 0, * or a name in quotes"))?,
            )
        };
        if cursor.symbol("]") {
            Ok(Some(step))
        } else {
            Err(cursor.expected("]"))
        }
    }
}

/// Calls `on_value` for every value that the fields have in a record. A missing field has no value.
pub(crate) fn visit(fields: &[Field], record: &Record<'_>, on_value: &mut OnValue<'_>) {
    let mut in_key = Vec::new();
    let mut in_value = Vec::new();
    for (index, field) in fields.iter().enumerate() {
        let path = (index, &field.steps[..]);
        let number = match &field.part {
            Part::Key => {
                in_key.push(path);
                continue;
            }
            Part::Value => {
                in_value.push(path);
                continue;
            }
            Part::Header(name) => {
                for header in record.headers.iter().filter(|h| h.key == name.as_bytes()) {
                    let value = header
                        .value
                        .as_deref()
                        .map(|bytes| Encoding::Auto.decode(bytes));
                    visit_part(value.as_ref(), &[path], on_value);
                }
                continue;
            }
            Part::Partition => record.partition.into(),
            Part::Offset => record.offset,
            Part::Timestamp => record.timestamp_ms,
        };
        visit_part(Some(&Decoded::Integer(number)), &[path], on_value);
    }
    if !in_key.is_empty() {
        visit_part(record.decoded_key().as_ref(), &in_key, on_value);
    }
    if !in_value.is_empty() {
        visit_part(record.decoded_value().as_ref(), &in_value, on_value);
    }
}

fn visit_part(part: Option<&Decoded<'_>>, paths: &[Path<'_>], on_value: &mut OnValue<'_>) {
    if let Some(Decoded::Json(json)) = part {
        return visit_json(json, paths, on_value);
    }
    let mut text = None;
    for (index, _) in paths.iter().filter(|(_, steps)| steps.is_empty()) {
        let text = text.get_or_insert_with(|| part.map(Decoded::text));
        on_value(*index, text.as_deref());
    }
    if let Some(Decoded::Text(json)) = part {
        descend(json.trim_start_matches('\u{feff}'), paths, on_value);
    }
}

fn visit_json(json: &str, paths: &[Path<'_>], on_value: &mut OnValue<'_>) {
    let mut text = None;
    for (index, _) in paths.iter().filter(|(_, steps)| steps.is_empty()) {
        let text = text.get_or_insert_with(|| content(json));
        on_value(*index, text.as_deref());
    }
    descend(json, paths, on_value);
}

/// The content of a string, the text of any other JSON value, or `None` for null.
pub(crate) fn content(json: &str) -> Option<Cow<'_, str>> {
    match json
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'))
    {
        // An unpaired surrogate is not valid text, so such a string keeps its escapes.
        Some(inner) if inner.contains('\\') => {
            Some(serde_json::from_str(json).map_or(Cow::Borrowed(inner), Cow::Owned))
        }
        Some(inner) => Some(inner.into()),
        None => (json != "null").then_some(Cow::Borrowed(json)),
    }
}

fn descend(json: &str, paths: &[Path<'_>], on_value: &mut OnValue<'_>) {
    if json.trim_start().starts_with(['{', '[']) && paths.iter().any(|(_, steps)| !steps.is_empty())
    {
        // A syntax error only ends the walk.
        let _ = serde_json::Deserializer::from_str(json).deserialize_any(Level { paths, on_value });
    }
}

/// Walks one object or array.
struct Level<'a, 'b> {
    paths: &'a [Path<'a>],
    on_value: &'a mut OnValue<'b>,
}

#[derive(Deserialize)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for Level<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut inner = Vec::new();
        while let Some(MemberName(name)) = map.next_key()? {
            inner.clear();
            inner.extend(self.paths.iter().filter_map(|(index, steps)| match steps {
                [Step::Name(wanted), rest @ ..] if *wanted == name => Some((*index, rest)),
                _ => None,
            }));
            if inner.is_empty() {
                map.next_value::<IgnoredAny>()?;
            } else {
                visit_json(map.next_value::<&RawValue>()?.get(), &inner, self.on_value);
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        let mut inner = Vec::new();
        let mut position = 0;
        while let Some(element) = seq.next_element::<&RawValue>()? {
            let json = element.get();
            inner.clear();
            inner.extend(self.paths.iter().filter_map(|(index, steps)| match steps {
                [Step::Index(wanted), rest @ ..] if *wanted == position => Some((*index, rest)),
                [Step::Each, rest @ ..] => Some((*index, rest)),
                // Within an array, a `Step::Name` is applied only to elements that are objects. Nested arrays are
                // skipped, so that the record's content cannot control the depth of the recursion.
                [Step::Name(_), ..] if json.starts_with('{') => Some((*index, *steps)),
                _ => None,
            }));
            visit_json(json, &inner, self.on_value);
            position += 1;
        }
        Ok(())
    }
}
