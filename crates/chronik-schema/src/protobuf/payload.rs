//! Records of a Protobuf schema: message indexes, then one message.
//!
//! ```text
//! count, then as many indexes   zigzag varints; a count of 0 stands for the one index 0
//! the message                   to the end of the payload
//! ```
//!
//! The first index selects a message of the file, and each further one a message nested in it.

mod columns;
mod fault;
mod from_json;
mod layout;
mod raw;
mod scalar;
#[cfg(test)]
mod tests;
mod to_json;
mod validate;
mod well_known;

pub(super) use self::layout::Layout;
use super::model::{File, Message, Type};
use crate::columns::Walk;
use crate::json::Json;
use crate::{ColumnType, Invalid};

/// How deep messages may be nested in a record, as in Google's libraries.
const NESTING_MAX: usize = 100;
/// How many names of messages or fields an error lists.
const LISTED_MAX: usize = 20;

pub(super) struct Codec<'a> {
    pub file: &'a File,
    pub layout: &'a Layout,
}

impl Codec<'_> {
    pub(super) fn validate(&self, payload: &[u8]) -> Result<(), Invalid> {
        let checked = self.validated(payload).map(drop);
        checked.map_err(|cause| match self.validated_without_indexes(payload) {
            Some(_) => Invalid::new(
                "the Protobuf message indexes are missing between the schema id and the message",
            ),
            None => cause,
        })
    }

    /// Validates a payload for decoding, and returns the position of its message in the layout and the message's bytes.
    /// Unlike [`Self::validated`], it also accepts a payload without message indexes. [`Self::decode`] uses it.
    pub(super) fn shown<'p>(&self, payload: &'p [u8]) -> Result<(usize, &'p [u8]), Invalid> {
        let validated = self.validated(payload);
        validated.or_else(|cause| self.validated_without_indexes(payload).ok_or(cause))
    }

    pub(super) fn column_type(
        &self,
        message: usize,
        walk: &mut Walk,
    ) -> Result<ColumnType, Invalid> {
        if message < self.layout.messages.len() {
            Ok(columns::of_message(self.layout, message, walk))
        } else {
            Err(Invalid::new("the schema has no such message"))
        }
    }

    pub(super) fn decode(&self, payload: &[u8]) -> Result<(String, Option<String>), Invalid> {
        let (message, body) = self.shown(payload)?;
        let json = to_json::write(self.layout, message, body);
        json.map_err(|fault| fault.in_message(&self.layout.messages[message].name))
    }

    pub(super) fn encode(&self, json: &Json, name: Option<&str>) -> Result<Vec<u8>, Invalid> {
        let (indexes, message) = self.find_by_name(name)?;
        let mut payload = Vec::new();
        if indexes == [0] {
            payload.push(0);
        } else {
            for number in std::iter::once(indexes.len()).chain(indexes) {
                raw::put_varint(&mut payload, raw::zigzag(number as i64));
            }
        }
        let message = self.layout.position(message)?;
        let in_message =
            |fault: fault::Fault| fault.in_message(&self.layout.messages[message].name);
        payload.extend(from_json::read(self.layout, message, json).map_err(in_message)?);
        Ok(payload)
    }

    /// Validates a payload. Returns the position of its message in the layout, and the message's bytes.
    fn validated<'p>(&self, mut payload: &'p [u8]) -> Result<(usize, &'p [u8]), Invalid> {
        let message = self.layout.position(self.find_by_indexes(&mut payload)?)?;
        let checked = validate::check(self.layout, message, payload, 0);
        checked.map_err(|fault| fault.in_message(&self.layout.messages[message].name))?;
        Ok((message, payload))
    }

    /// Validates the payload as the file's first message with no message indexes before it, which is how
    /// `@kafkajs/confluent-schema-registry` writes it. A payload with up to three indexes is never mistaken for this
    /// form: its first byte, the index count, is below 8, and no valid message begins with such a byte.
    fn validated_without_indexes<'p>(&self, payload: &'p [u8]) -> Option<(usize, &'p [u8])> {
        let first = self.file.types.messages.first()?;
        let message = self.layout.position(first).ok()?;
        validate::check(self.layout, message, payload, 0).ok()?;
        Some((message, payload))
    }

    fn find_by_indexes(&self, payload: &mut &[u8]) -> Result<&Message, Invalid> {
        let mut next = || {
            let number = raw::varint(payload).ok().map(raw::unzigzag);
            number.and_then(|n| usize::try_from(n).ok()).ok_or_else(|| {
                Invalid::new("the payload does not begin with valid Protobuf message indexes")
            })
        };
        let count = next()?;
        let first = if count == 0 { 0 } else { next()? };
        let messages = &self.file.types.messages;
        let mut message = messages.get(first).ok_or_else(|| {
            Invalid::new(format!(
                "the message index is {first}, but the schema has {} messages",
                messages.len()
            ))
        })?;
        for _ in 1..count {
            let index = next()?;
            message = nested(message, index).ok_or_else(|| {
                let name = &message.full_name[1..];
                Invalid::new(format!("'{name}' has no nested message of index {index}"))
            })?;
        }
        Ok(message)
    }

    /// Finds a message by name. The name may omit the package and the outer messages if only one full name ends with
    /// it.
    fn find_by_name(&self, name: Option<&str>) -> Result<(Vec<usize>, &Message), Invalid> {
        let Some(name) = name else {
            let first = self.file.types.messages.first().map(|m| (vec![0], m));
            return first.ok_or_else(|| Invalid::new("the schema has no message"));
        };
        let mut all = Vec::new();
        list_messages(&self.file.types.messages, &[], &mut all);
        let suffix = format!(".{}", name.trim_start_matches('.'));
        if let Some(exact) = all.iter().find(|(_, m)| m.full_name == suffix) {
            return Ok(exact.clone());
        }
        let candidates = all.iter().filter(|(_, m)| m.full_name.ends_with(&suffix));
        let (problem, choices) = match candidates.collect::<Vec<_>>() {
            only if only.len() == 1 => return Ok(only[0].clone()),
            none if none.is_empty() => ("no message", all.iter().collect()),
            several => ("several messages", several),
        };
        let choices = listed(choices.iter().map(|(_, m)| &m.full_name[1..]));
        Err(Invalid::new(format!(
            "the schema has {problem} named '{name:.100}'; choose from: {choices}"
        )))
    }
}

/// Returns the nested message with this index. Serializers that take indexes from a compiled descriptor also count the
/// messages generated for maps and groups, which the schema text does not list. An index past the listed messages must
/// come from such a serializer, so the number of generated messages is subtracted from it.
fn nested(outer: &Message, index: usize) -> Option<&Message> {
    let messages = &outer.types.messages;
    messages.get(index).or_else(|| {
        let types = outer.all_fields().map(|(field, _)| &field.ty);
        let unlisted = types.filter(|ty| matches!(ty, Type::Map(..) | Type::Group(_)));
        messages.get(index.checked_sub(unlisted.count())?)
    })
}

/// Adds each message with its indexes to `all`, before its nested messages.
fn list_messages<'a>(
    messages: &'a [Message],
    outer: &[usize],
    all: &mut Vec<(Vec<usize>, &'a Message)>,
) {
    for (index, message) in messages.iter().enumerate() {
        let indexes = [outer, &[index]].concat();
        all.push((indexes.clone(), message));
        list_messages(&message.types.messages, &indexes, all);
    }
}

fn listed<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let mut shown: Vec<_> = names.by_ref().take(LISTED_MAX).collect();
    shown.extend(names.next().map(|_| "..."));
    if shown.is_empty() {
        return "(none)".to_owned();
    }
    shown.join(", ")
}
