//! Writes a validated message as JSON.
//!
//! A field can occur several times: the last scalar wins, messages are merged, lists are joined, and
//! the last field of a oneof clears the others. Out of scope: fields with an unknown number.

use std::collections::BTreeMap;

use indexmap::IndexMap;
use prost_types::field_descriptor_proto::Type as Scalar;

use super::fault::Fault;
use super::layout::{Field, Kind, Layout, Message, Shape};
use super::raw::{self, Raw};
use super::well_known::{self, Form};
use super::{scalar, validate};
use crate::limits::decoded_bytes_max;

/// Returns the JSON, and a description of the first unknown field if one was left out.
pub(super) fn write(
    layout: &Layout,
    message: usize,
    bytes: &[u8],
) -> Result<(String, Option<String>), Fault> {
    let mut writer = Writer {
        layout,
        out: String::new(),
        unknown: None,
        bytes_max: decoded_bytes_max(bytes.len()),
    };
    writer.message(message, &[(0, Raw::Bytes(bytes))], 0)?;
    Ok((writer.out, writer.unknown))
}

/// The index of a field in its message, and one of its values.
type Occurrence<'a> = (usize, Raw<'a>);

struct Writer<'a> {
    layout: &'a Layout,
    out: String,
    unknown: Option<String>,
    bytes_max: usize,
}

impl Writer<'_> {
    fn message(
        &mut self,
        position: usize,
        parts: &[Occurrence],
        depth: usize,
    ) -> Result<(), Fault> {
        let message = &self.layout.messages[position];
        let found = occurrences(message, parts, &mut self.unknown)?;
        match message.form {
            Form::Object => {}
            Form::Wrapper => return self.field(&message.fields[0], &found, depth),
            Form::Value => {
                let Some((index, _)) = found.first() else {
                    self.out.push_str("null");
                    return Ok(());
                };
                return self.field(&message.fields[*index], &found, depth);
            }
            Form::Any => {
                if let Some((url, position)) = self.content_of_any(&found, depth) {
                    return self.any(url, position, last(of_field(&found, 1)), depth + 1);
                }
            }
            Form::Text(text) => {
                let field = |index| last(of_field(&found, index));
                if let Some(json) = text.write(std::array::from_fn(field)) {
                    self.out.push_str(&json);
                    return Ok(());
                }
            }
        }
        self.out.push('{');
        self.members(message, &found, depth)?;
        self.out.push('}');
        Ok(())
    }

    fn members(
        &mut self,
        message: &Message,
        found: &[Occurrence],
        depth: usize,
    ) -> Result<(), Fault> {
        let mut shown: Vec<_> = found.chunk_by(|a, b| a.0 == b.0).map(|f| f[0].0).collect();
        shown.extend(&message.defaulted);
        shown.sort_unstable();
        shown.dedup();
        for index in shown {
            let field = &message.fields[index];
            self.separate()?;
            self.out.extend(["\"", &field.name, "\":"]);
            self.field(field, of_field(found, index), depth)?;
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, found: &[Occurrence], depth: usize) -> Result<(), Fault> {
        match field.shape {
            Shape::List { .. } => self.list(field, found, depth),
            Shape::Map(entry) => self.map(entry, found, depth + 1),
            _ => self.value(field.kind, found, depth),
        }
    }

    fn list(&mut self, field: &Field, found: &[Occurrence], depth: usize) -> Result<(), Fault> {
        self.out.push('[');
        for &(index, value) in found {
            match value {
                Raw::Bytes(mut packed) if field.kind.is_packable() => {
                    while !packed.is_empty() {
                        let item = raw::value(&mut packed, (0, field.kind.wire_type()), depth)?;
                        self.separate()?;
                        self.value(field.kind, &[(index, item)], depth)?;
                    }
                }
                _ => {
                    self.separate()?;
                    self.value(field.kind, &[(index, value)], depth)?;
                }
            }
        }
        self.out.push(']');
        Ok(())
    }

    fn map(&mut self, entry: usize, found: &[Occurrence], depth: usize) -> Result<(), Fault> {
        let entry = &self.layout.messages[entry];
        let mut entries = IndexMap::new();
        for part in found.chunks(1) {
            let fields = occurrences(entry, part, &mut self.unknown)?;
            let start = self.out.len();
            self.value(entry.fields[0].kind, of_field(&fields, 0), depth)?;
            entries.insert(self.out.split_off(start), fields);
        }
        self.out.push('{');
        for (key, fields) in entries {
            let quote = if key.starts_with('"') { "" } else { "\"" };
            self.separate()?;
            self.out.extend([quote, &key, quote, ":"]);
            self.value(entry.fields[1].kind, of_field(&fields, 1), depth)?;
        }
        self.out.push('}');
        Ok(())
    }

    fn value(&mut self, kind: Kind, found: &[Occurrence], depth: usize) -> Result<(), Fault> {
        match kind {
            Kind::Scalar(scalar) => scalar::write(&mut self.out, scalar, last(found)),
            Kind::Enum(index) => {
                scalar::write_enum(&mut self.out, &self.layout.enums[index], last(found));
            }
            Kind::Message(body) | Kind::Group(body) => self.message(body, found, depth + 1)?,
        }
        Ok(())
    }

    /// Returns the type URL and the layout position of the message in an `Any`. Returns `None` if the schema lacks that
    /// type or the bytes are not a valid message of it.
    fn content_of_any<'r>(
        &self,
        found: &[Occurrence<'r>],
        depth: usize,
    ) -> Option<(Raw<'r>, usize)> {
        let [url, bytes] = [0, 1].map(|index| last(of_field(found, index)));
        let position = well_known::type_of_any(self.layout, str::from_utf8(url.bytes()).ok()?)?;
        validate::check(self.layout, position, bytes.bytes(), depth + 1).ok()?;
        Some((url, position))
    }

    fn any(&mut self, url: Raw, position: usize, bytes: Raw, depth: usize) -> Result<(), Fault> {
        let message = &self.layout.messages[position];
        let parts = &[(0, bytes)];
        self.out.push_str("{\"@type\":");
        scalar::write(&mut self.out, Scalar::String, url);
        if message.form == Form::Object {
            let found = occurrences(message, parts, &mut self.unknown)?;
            self.members(message, &found, depth)?;
        } else {
            self.out.push_str(",\"value\":");
            self.message(position, parts, depth)?;
        }
        self.out.push('}');
        Ok(())
    }

    /// Writes a comma if one is needed. It is called before every item and member, so it also enforces the size limit
    /// of the JSON.
    fn separate(&mut self) -> Result<(), Fault> {
        if self.out.len() > self.bytes_max {
            return Err(Fault::new(format!(
                "the record has more than {} bytes as JSON",
                self.bytes_max
            )));
        }
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
        Ok(())
    }
}

/// Collects the known fields from all parts of one message, sorted by field and then in wire order.
fn occurrences<'a>(
    message: &Message,
    parts: &[Occurrence<'a>],
    unknown: &mut Option<String>,
) -> Result<Vec<Occurrence<'a>>, Fault> {
    let mut found = Vec::new();
    // For each oneof: the field that is currently set, and the index in `found` at which its occurrences start.
    let mut oneofs = BTreeMap::new();
    for (_, part) in parts {
        let mut input = part.bytes();
        while let Some(key) = raw::key(&mut input, None)? {
            let value = raw::value(&mut input, key, 0)?;
            let Some(index) = message.find(key.0) else {
                unknown.get_or_insert_with(|| {
                    format!(
                        "it has a field number {}, which {:.200} does not declare",
                        key.0, message.name
                    )
                });
                continue;
            };
            if let Shape::InOneof(oneof) = message.fields[index].shape
                && oneofs.get(&oneof).is_none_or(|(field, _)| *field != index)
            {
                oneofs.insert(oneof, (index, found.len()));
            }
            found.push((index, value));
        }
    }
    let mut place = 0;
    found.retain(|(index, _)| {
        place += 1;
        match message.fields[*index].shape {
            Shape::InOneof(oneof) => oneofs.get(&oneof).is_some_and(|(_, from)| place > *from),
            _ => true,
        }
    });
    found.sort_by_key(|(index, _)| *index);
    Ok(found)
}

fn of_field<'f, 'a>(found: &'f [Occurrence<'a>], index: usize) -> &'f [Occurrence<'a>] {
    &found[found.partition_point(|f| f.0 < index)..found.partition_point(|f| f.0 <= index)]
}

fn last<'a>(found: &[Occurrence<'a>]) -> Raw<'a> {
    found.last().map_or(Raw::DEFAULT, |(_, value)| *value)
}
