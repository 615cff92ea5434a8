//! Checks a message's bytes against its layout in one pass, without copying them.
//!
//! A field with an unknown number is accepted. A field with a known number but the wrong wire type is rejected, because
//! the mismatch shows that the record was written with another schema. Google's libraries skip such a field instead.

use prost_types::field_descriptor_proto::Type as Scalar;

use super::NESTING_MAX;
use super::fault::Fault;
use super::layout::{Field, Kind, Layout, Shape};
use super::raw::{self, WireType};

pub(super) fn check(
    layout: &Layout,
    message: usize,
    mut bytes: &[u8],
    depth: usize,
) -> Result<(), Fault> {
    let mut validator = Validator {
        layout,
        seen: Vec::new(),
    };
    validator.message(message, &mut bytes, None, depth)
}

struct Validator<'a> {
    layout: &'a Layout,
    /// Whether each required field of the messages being validated has occurred so far.
    seen: Vec<bool>,
}

impl Validator<'_> {
    fn message(
        &mut self,
        position: usize,
        input: &mut &[u8],
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), Fault> {
        if depth > NESTING_MAX {
            return Err(Fault::too_deep());
        }
        let message = &self.layout.messages[position];
        let first = self.seen.len();
        self.seen.resize(first + message.required.len(), false);
        while let Some(key @ (number, wire_type)) = raw::key(input, group)? {
            let Some(index) = message.find(number) else {
                raw::value(input, key, depth)?;
                continue;
            };
            let field = &message.fields[index];
            let checked = self.field(field, wire_type, input, depth);
            checked.map_err(|fault| fault.in_field(&field.name))?;
            if let Ok(required) = message.required.binary_search(&index) {
                self.seen[first + required] = true;
            }
        }
        if let Some(missing) = self.seen[first..].iter().position(|is_seen| !is_seen) {
            let name = &message.fields[message.required[missing]].name;
            return Err(Fault::new("the required field is missing").in_field(name));
        }
        self.seen.truncate(first);
        Ok(())
    }

    fn field(
        &mut self,
        field: &Field,
        wire_type: WireType,
        input: &mut &[u8],
        depth: usize,
    ) -> Result<(), Fault> {
        let key = (field.number, wire_type);
        if wire_type != field.kind.wire_type() {
            let is_list = matches!(field.shape, Shape::List { .. });
            if !(is_list && field.kind.is_packable() && wire_type == WireType::LengthDelimited) {
                return Err(self.mismatch(field, wire_type));
            }
            let mut items = raw::value(input, key, depth)?.bytes();
            while !items.is_empty() {
                raw::value(&mut items, (field.number, field.kind.wire_type()), depth)?;
            }
            return Ok(());
        }
        match field.kind {
            Kind::Group(body) => self.message(body, input, Some(field.number), depth + 1),
            Kind::Message(body) => {
                let mut bytes = raw::value(input, key, depth)?.bytes();
                self.message(body, &mut bytes, None, depth + 1)
            }
            Kind::Scalar(Scalar::String) => {
                let text = str::from_utf8(raw::value(input, key, depth)?.bytes());
                text.map(drop)
                    .map_err(|_| Fault::new("the string is not valid UTF-8"))
            }
            Kind::Scalar(_) | Kind::Enum(_) => raw::value(input, key, depth).map(drop),
        }
    }

    #[cold]
    fn mismatch(&self, field: &Field, found: WireType) -> Fault {
        let found = match found {
            WireType::Varint => "a varint",
            WireType::ThirtyTwoBit => "a 32-bit number",
            WireType::SixtyFourBit => "a 64-bit number",
            WireType::LengthDelimited => "a string, bytes, a message or a packed list",
            WireType::StartGroup | WireType::EndGroup => "a group",
        };
        Fault::new(format!(
            "field {} has the type {}, but the record has {found} there",
            field.number,
            self.layout.type_name(field.kind)
        ))
    }
}
