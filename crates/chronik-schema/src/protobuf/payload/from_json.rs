//! Encodes JSON as a message, with the fields in the order of their numbers as Google's libraries
//! write them.

use std::collections::BTreeMap;

use prost_types::field_descriptor_proto::Type as Scalar;

use super::fault::Fault;
use super::layout::{Field, Kind, Layout, Message, Shape};
use super::raw::{self, Raw, WireType};
use super::well_known::{self, Form};
use super::{NESTING_MAX, listed, scalar};
use crate::json::Json;

pub(super) fn read(layout: &Layout, message: usize, json: &Json) -> Result<Vec<u8>, Fault> {
    Reader { layout }.message(message, json, 0)
}

struct Reader<'a> {
    layout: &'a Layout,
}

impl Reader<'_> {
    fn message(&self, position: usize, json: &Json, depth: usize) -> Result<Vec<u8>, Fault> {
        if depth > NESTING_MAX {
            return Err(Fault::too_deep());
        }
        let message = &self.layout.messages[position];
        let is_map = |field: &Field| matches!(field.shape, Shape::Map(_));
        let only_field = match (message.form, json) {
            (Form::Value, _) => well_known::field_of_value(json),
            (Form::Wrapper, _) if is_map(&message.fields[0]) => 0,
            (Form::Any, Json::Object(members)) if members.contains_key("@type") => {
                return self.any(json, depth + 1);
            }
            (_, Json::Object(members)) => return self.members(message, members.iter(), depth),
            (Form::Wrapper, _) => 0,
            (Form::Text(text), _) => return text.read(json),
            (Form::Object | Form::Any, _) => return Err(Fault::expected("an object", json)),
        };
        let mut out = Vec::new();
        self.field(&mut out, &message.fields[only_field], json, depth)?;
        Ok(out)
    }

    fn members<'j>(
        &self,
        message: &Message,
        members: impl Iterator<Item = (&'j String, &'j Json)>,
        depth: usize,
    ) -> Result<Vec<u8>, Fault> {
        let mut out = Vec::new();
        for (field, json) in self.given_fields(message, members)?.into_values() {
            let written = self.field(&mut out, field, json, depth);
            written.map_err(|fault| fault.in_field(&field.name))?;
        }
        Ok(out)
    }

    /// Returns the fields that the JSON gives a value, keyed by field number.
    fn given_fields<'m, 'j>(
        &self,
        message: &'m Message,
        members: impl Iterator<Item = (&'j String, &'j Json)>,
    ) -> Result<BTreeMap<u32, (&'m Field, &'j Json)>, Fault> {
        let mut given = BTreeMap::new();
        let mut oneofs = BTreeMap::new();
        for (name, json) in members {
            let Some(field) = message.by_name.get(name).map(|i| &message.fields[*i]) else {
                let names = listed(message.fields.iter().map(|field| field.name.as_str()));
                let cause = format!("unknown field {:.100}", format!("{name:?}"));
                return Err(Fault::new(format!("{cause}; the fields are: {names}")));
            };
            if *json == Json::Null && !self.can_hold_null(field) {
                continue;
            }
            if given.insert(field.number, (field, json)).is_some() {
                let cause = "the field is given under both its name and its JSON name";
                return Err(Fault::new(cause).in_field(&field.name));
            }
            if let Shape::InOneof(oneof) = field.shape
                && let Some(other) = oneofs.insert(oneof, name)
            {
                let cause = format!("'{other}' is in the same oneof, and only one can be set");
                return Err(Fault::new(cause).in_field(&field.name));
            }
        }
        let mut required = message.required.iter().map(|index| &message.fields[*index]);
        match required.find(|field| !given.contains_key(&field.number)) {
            Some(field) => Err(Fault::new("the required field is missing").in_field(&field.name)),
            None => Ok(given),
        }
    }

    /// Whether JSON `null` is a real value of this field. For other fields, `null` means that the field is not set.
    fn can_hold_null(&self, field: &Field) -> bool {
        match (field.shape, field.kind) {
            (Shape::List { .. }, _) | (_, Kind::Scalar(_) | Kind::Group(_)) => false,
            (_, Kind::Enum(index)) => self.layout.enums[index].is_null,
            (_, Kind::Message(index)) => self.layout.messages[index].form == Form::Value,
        }
    }

    fn field(
        &self,
        out: &mut Vec<u8>,
        field: &Field,
        json: &Json,
        depth: usize,
    ) -> Result<(), Fault> {
        match field.shape {
            Shape::List { is_packed } => self.list(out, field, is_packed, json, depth),
            Shape::Map(entry) => self.map(out, field.number, entry, json, depth + 1),
            shape => {
                let mut buffer = Vec::new();
                let value = self.value(field.kind, json, &mut buffer, depth)?;
                if shape != Shape::Implicit || !value.is_default() {
                    raw::put_field(out, (field.number, field.kind.wire_type()), value);
                }
                Ok(())
            }
        }
    }

    fn list(
        &self,
        out: &mut Vec<u8>,
        field: &Field,
        is_packed: bool,
        json: &Json,
        depth: usize,
    ) -> Result<(), Fault> {
        let Json::Array(items) = json else {
            return Err(Fault::expected("an array", json));
        };
        let mut packed = Vec::new();
        let mut buffer = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let value = self.value(field.kind, item, &mut buffer, depth);
            let value = value.map_err(|fault| fault.in_item(index))?;
            if is_packed {
                raw::put_value(&mut packed, field.kind.wire_type(), value);
            } else {
                raw::put_field(out, (field.number, field.kind.wire_type()), value);
            }
        }
        if !packed.is_empty() {
            put_bytes(out, field.number, &packed);
        }
        Ok(())
    }

    fn map(
        &self,
        out: &mut Vec<u8>,
        number: u32,
        entry: usize,
        json: &Json,
        depth: usize,
    ) -> Result<(), Fault> {
        let Json::Object(members) = json else {
            return Err(Fault::expected("an object", json));
        };
        if depth > NESTING_MAX && !members.is_empty() {
            return Err(Fault::too_deep());
        }
        let fields = &self.layout.messages[entry].fields;
        for (name, value) in members {
            let key = match name.parse() {
                Ok(key) if fields[0].kind == Kind::Scalar(Scalar::Bool) => Json::Bool(key),
                _ => Json::String(name.clone()),
            };
            let mut entry = Vec::new();
            let mut buffer = Vec::new();
            for (field, json) in fields.iter().zip([&key, value]) {
                let value = self.value(field.kind, json, &mut buffer, depth);
                let value = value.map_err(|fault| fault.in_item(name))?;
                raw::put_field(&mut entry, (field.number, field.kind.wire_type()), value);
            }
            put_bytes(out, number, &entry);
        }
        Ok(())
    }

    fn value<'j>(
        &self,
        kind: Kind,
        json: &'j Json,
        buffer: &'j mut Vec<u8>,
        depth: usize,
    ) -> Result<Raw<'j>, Fault> {
        match kind {
            Kind::Scalar(scalar) => scalar::read(scalar, json, buffer),
            Kind::Enum(index) => scalar::read_enum(&self.layout.enums[index], json),
            Kind::Message(body) | Kind::Group(body) => {
                *buffer = self.message(body, json, depth + 1)?;
                Ok(Raw::Bytes(buffer))
            }
        }
    }

    fn any(&self, json: &Json, depth: usize) -> Result<Vec<u8>, Fault> {
        let url = json.get("@type").unwrap_or(&Json::Null);
        let text = url.as_str().unwrap_or_default();
        let (Json::Object(members), Some(position)) =
            (json, well_known::type_of_any(self.layout, text))
        else {
            let expected = "the URL of a message that the schema or its references define";
            return Err(Fault::expected(expected, url).in_field("@type"));
        };
        let message = &self.layout.messages[position];
        let bytes = match (message.form, members.get("value")) {
            (Form::Object, _) => {
                let fields = members.iter().filter(|(name, _)| *name != "@type");
                self.members(message, fields, depth)?
            }
            (_, Some(value)) if members.len() == 2 => {
                let bytes = self.message(position, value, depth);
                bytes.map_err(|fault| fault.in_field("value"))?
            }
            _ => {
                let cause = "expected only \"@type\" and \"value\" for a";
                return Err(Fault::new(format!("{cause} {}", message.name)));
            }
        };
        let mut out = Vec::new();
        put_bytes(&mut out, 1, text.as_bytes());
        if !bytes.is_empty() {
            put_bytes(&mut out, 2, &bytes);
        }
        Ok(out)
    }
}

fn put_bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    raw::put_field(out, (number, WireType::LengthDelimited), Raw::Bytes(bytes));
}
