//! Reads a payload, to validate it or to write it as JSON. Both use the same traversal.
//!
//! A null or an empty record takes no bytes, so a small payload could hold any number of values. Their number therefore
//! has an explicit limit, which grows with the payload's size.

use indexmap::IndexSet;

use super::binary::{Fault, Input};
use super::java_json;
use super::model::{Id, Kind, Record, Type, Types};
use super::scalar::{self, Scalar};
use super::union::{self, Choice, Shape};
use crate::json::Json;
use crate::limits::decoded_bytes_max;
use crate::{Budget, Invalid};

/// The maximum JSON nesting of a decoded value. It is low enough that a caller can wrap the value in an envelope and
/// still parse it.
const NESTING_MAX: usize = 100;
const VALUES_BASE: usize = 2048;
const VALUES_PER_BYTE: usize = 16;

pub(super) fn validate(types: &Types, root: Id, payload: &[u8]) -> Result<(), Invalid> {
    Ok(Reader::new(types, payload, None).whole(root)?)
}

pub(super) fn decode(types: &Types, root: Id, payload: &[u8]) -> Result<String, Invalid> {
    let output = Output {
        json: String::new(),
        bytes_max: decoded_bytes_max(payload.len()),
        budget: Budget::for_payload(payload.len()),
    };
    let mut reader = Reader::new(types, payload, Some(output));
    reader.whole(root)?;
    Ok(reader.output.map(|output| output.json).unwrap_or_default())
}

struct Reader<'a> {
    types: &'a Types,
    input: Input<'a>,
    values_left: usize,
    /// The JSON being written. `None` during validation, which therefore allocates only for an error or for a decimal
    /// beyond 128 bits.
    output: Option<Output>,
}

struct Output {
    json: String,
    bytes_max: usize,
    /// Limits the work of choosing the branches of unions.
    budget: Budget,
}

impl<'a> Reader<'a> {
    fn new(types: &'a Types, payload: &'a [u8], output: Option<Output>) -> Self {
        Self {
            types,
            input: Input(payload),
            values_left: VALUES_BASE + VALUES_PER_BYTE * payload.len(),
            output,
        }
    }

    fn whole(&mut self, root: Id) -> Result<(), Fault> {
        let types = self.types;
        // Confluent's serializers write a top-level `bytes` value without its length.
        if matches!(types[root].kind, Kind::Bytes) {
            let bytes = Scalar::Bytes(self.input.0);
            return self.emit(&types[root], bytes).map(drop);
        }
        self.value(root, 0)?;
        match self.input.0.len() {
            0 => Ok(()),
            left => Err(Fault::new(format!(
                "the payload goes on after the value (bytes left: {left})"
            ))),
        }
    }

    /// Reads one value. `depth` counts the enclosing levels of JSON.
    fn value(&mut self, id: Id, depth: usize) -> Result<(), Fault> {
        self.enter(depth)?;
        let types = self.types;
        match &types[id].kind {
            Kind::Record(record) => self.record(record, depth),
            Kind::Array(items) => self.array(*items, depth),
            Kind::Map(values) => self.map(*values, depth, None),
            Kind::Union(branches) => self.union(branches, depth),
            _ => self.scalar(&types[id]).map(drop),
        }
    }

    fn enter(&mut self, depth: usize) -> Result<(), Fault> {
        if depth > NESTING_MAX {
            let cause = format!("the value is nested more than {NESTING_MAX} levels deep");
            return Err(Fault::new(cause));
        }
        self.values_left = self.values_left.checked_sub(1).ok_or_else(|| {
            Fault::new(format!(
                "the payload holds more than {VALUES_BASE} values and {VALUES_PER_BYTE} for each \
                 of its bytes"
            ))
        })?;
        match &self.output {
            Some(output) if output.json.len() > output.bytes_max => Err(Fault::new(format!(
                "the value has more than {} bytes as JSON",
                output.bytes_max
            ))),
            _ => Ok(()),
        }
    }

    fn record(&mut self, record: &Record, depth: usize) -> Result<(), Fault> {
        self.push("{");
        for (index, (name, field)) in record.fields.iter().enumerate() {
            self.push_key(index, name);
            let value = self.value(field.type_id, depth + 1);
            value.map_err(|fault| fault.in_field(name))?;
        }
        self.push("}");
        Ok(())
    }

    fn array(&mut self, items: Id, depth: usize) -> Result<(), Fault> {
        self.push("[");
        self.blocks(|reader, index| {
            reader.push(if index == 0 { "" } else { "," });
            let item = reader.value(items, depth + 1);
            item.map_err(|fault| fault.in_item(index))
        })?;
        self.push("]");
        Ok(())
    }

    fn map(
        &mut self,
        values: Id,
        depth: usize,
        mut keys: Option<&mut IndexSet<&'a str>>,
    ) -> Result<(), Fault> {
        self.push("{");
        self.blocks(|reader, index| {
            let key = reader.input.string()?;
            if let Some(keys) = &mut keys {
                keys.insert(key);
            }
            reader.push_key(index, key);
            let value = reader.value(values, depth + 1);
            value.map_err(|fault| fault.in_field(key))
        })?;
        self.push("}");
        Ok(())
    }

    fn blocks(
        &mut self,
        mut read_item: impl FnMut(&mut Self, usize) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut index = 0;
        loop {
            let count = self.input.long()?;
            let size = match count {
                0 => return Ok(()),
                1.. => None,
                _ => Some(self.input.length()?),
            };
            let left = self.input.0.len();
            for _ in 0..count.unsigned_abs() {
                read_item(self, index)?;
                index += 1;
            }
            let read = left - self.input.0.len();
            if let Some(size) = size.filter(|size| *size != read) {
                let cause = format!("a block declares {size} bytes, but its items have {read}");
                return Err(Fault::new(cause));
            }
        }
    }

    fn union(&mut self, branches: &[Id], depth: usize) -> Result<(), Fault> {
        let types = self.types;
        let index = self.input.index(branches.len(), "branches of the union")?;
        let id = branches[index];
        if union::is_always_bare(types, branches, id) {
            return self.value(id, depth);
        }
        let Some(start) = self.output.as_ref().map(|output| output.json.len()) else {
            return self.value(id, depth + 1);
        };
        self.enter(depth + 1)?;
        let json;
        let shape = match &types[id].kind {
            Kind::Record(record) => {
                self.record(record, depth + 1)?;
                Shape::Object(record.fields.keys().map(String::as_str).collect())
            }
            Kind::Map(values) => {
                let mut keys = IndexSet::new();
                self.map(*values, depth + 1, Some(&mut keys))?;
                Shape::Object(keys)
            }
            _ => {
                json = self.scalar(&types[id])?;
                Shape::Scalar(&json)
            }
        };
        if let Some(output) = &mut self.output {
            // Wrap the value in its branch's name, unless the bare value would select the same branch when it is
            // encoded again. Wrapping is always correct, so it is also the fallback when the budget is exhausted.
            let choice = union::choose(types, branches, &shape, &mut output.budget);
            if choice.ok().flatten() != Some(Choice::Bare(index)) {
                let name = Json::String(types[id].full_name().to_owned());
                output.json.insert_str(start, &format!("{{{name}:"));
                output.json.push('}');
            }
        }
        Ok(())
    }

    /// Reads a scalar, and returns the result of [`Self::emit`].
    fn scalar(&mut self, of: &'a Type) -> Result<Json, Fault> {
        let input = &mut self.input;
        let value = match &of.kind {
            Kind::Boolean => match input.array()? {
                [byte @ (0 | 1)] => Scalar::Boolean(byte == 1),
                [byte] => return Err(Fault::new(format!("the byte {byte} is not a boolean"))),
            },
            Kind::Int => Scalar::Integer(input.int()?.into()),
            Kind::Long => Scalar::Integer(input.long()?),
            Kind::Float => Scalar::Float(f32::from_le_bytes(input.array()?)),
            Kind::Double => Scalar::Double(f64::from_le_bytes(input.array()?)),
            Kind::Bytes => Scalar::Bytes(input.bytes()?),
            Kind::Fixed(size) => Scalar::Bytes(input.take(*size)?),
            Kind::String => Scalar::Text(input.string()?),
            Kind::Enum(enumeration) => {
                let symbols = &enumeration.symbols;
                Scalar::Text(&symbols[input.index(symbols.len(), "symbols of the enum")?])
            }
            // The callers handle the container types, so only null gets here.
            Kind::Null | Kind::Array(_) | Kind::Map(_) | Kind::Union(_) | Kind::Record(_) => {
                Scalar::Null
            }
        };
        self.emit(of, value)
    }

    /// When decoding, writes the value and returns it. When validating, checks the value and returns null. Decoding
    /// still shows a value that violates only its logical type, because the user needs to see it.
    fn emit(&mut self, of: &Type, value: Scalar<'_>) -> Result<Json, Fault> {
        let Some(output) = &mut self.output else {
            return scalar::check(of, value).map(|()| Json::Null);
        };
        let json = scalar::to_json(of, value)?;
        java_json::write(&mut output.json, &json);
        Ok(json)
    }

    fn push(&mut self, text: &str) {
        if let Some(output) = &mut self.output {
            output.json.push_str(text);
        }
    }

    fn push_key(&mut self, index: usize, key: &str) {
        if let Some(output) = &mut self.output {
            output.json.push_str(if index == 0 { "" } else { "," });
            java_json::write_string(&mut output.json, key);
            output.json.push(':');
        }
    }
}
