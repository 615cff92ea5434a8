//! Encodes JSON as an Avro payload. The recursion is bounded, because the JSON parser limits nesting.

use indexmap::IndexMap;

use super::binary::{self, Fault};
use super::java_json::excerpt;
use super::model::{Field, Id, Kind, Record, Type, Types};
use super::union::{self, Choice, Shape};
use super::{default, scalar};
use crate::json::Json;
use crate::{Budget, Invalid};

pub(super) fn encode(types: &Types, root: Id, json: &Json) -> Result<Vec<u8>, Invalid> {
    // Confluent's serializers write a top-level `bytes` value without its length.
    if matches!(types[root].kind, Kind::Bytes) {
        let bytes = scalar::bytes(&types[root], json).map(|(bytes, _)| bytes);
        return bytes.ok_or_else(|| scalar::mismatch(&types[root], json).into());
    }
    let mut writer = Writer {
        types,
        out: Vec::new(),
        budget: Budget::for_payload(json.to_string().len()),
    };
    writer.value(root, json)?;
    Ok(writer.out)
}

struct Writer<'a> {
    types: &'a Types,
    out: Vec<u8>,
    /// Limits the output and work that can exceed the size of the JSON: defaults, padding, and the choice of branches.
    budget: Budget,
}

impl Writer<'_> {
    fn value(&mut self, id: Id, json: &Json) -> Result<(), Fault> {
        let types = self.types;
        let of = &types[id];
        match (&of.kind, json) {
            (Kind::Union(branches), _) => self.union(branches, json)?,
            (Kind::Record(record), Json::Object(members)) => self.record(of, record, members)?,
            (Kind::Array(id), Json::Array(items)) => {
                binary::begin_block(&mut self.out, items.len());
                for (index, item) in items.iter().enumerate() {
                    let item = self.value(*id, item);
                    item.map_err(|fault| fault.in_item(index))?;
                }
                self.out.push(0);
            }
            (Kind::Map(id), Json::Object(members)) => {
                binary::begin_block(&mut self.out, members.len());
                for (key, value) in members {
                    binary::write_bytes(&mut self.out, key.as_bytes());
                    let value = self.value(*id, value);
                    value.map_err(|fault| fault.in_field(key))?;
                }
                self.out.push(0);
            }
            _ => {
                let start = self.out.len();
                scalar::write(of, json, &mut self.out).ok_or_else(|| scalar::mismatch(of, json))?;
                union::spend(&mut self.budget, self.out.len() - start)?;
            }
        }
        Ok(())
    }

    fn record(
        &mut self,
        of: &Type,
        record: &Record,
        members: &IndexMap<String, Json>,
    ) -> Result<(), Fault> {
        if let Some(key) = members.keys().find(|key| !record.fields.contains_key(*key)) {
            let fields = union::list(record.fields.keys().map(String::as_str));
            let cause = format!("the {of} has no such field; its fields are {fields}");
            return Err(Fault::new(cause).in_field(key));
        }
        for (name, field) in &record.fields {
            union::spend(&mut self.budget, name.len() / 32)?;
            let written = match members.get(name) {
                Some(value) => self.value(field.type_id, value),
                None => self.omitted(field),
            };
            written.map_err(|fault| fault.in_field(name))?;
        }
        Ok(())
    }

    fn omitted(&mut self, field: &Field) -> Result<(), Fault> {
        let types = self.types;
        let missing = |default: &str| {
            let expected = union::describe_type(types, field.type_id);
            Fault::new(format!(
                "the field is missing and {default}; expected a value of the type {expected}"
            ))
        };
        let default = field.default.as_ref();
        let value = (
            field.type_id,
            default.ok_or_else(|| missing("has no default"))?,
        );
        default::write(types, value, 0, &mut self.budget, &mut self.out)
            .ok_or_else(|| missing("its default is invalid or too large"))
    }

    fn union(&mut self, branches: &[Id], json: &Json) -> Result<(), Fault> {
        let choice = union::choose(self.types, branches, &Shape::of(json), &mut self.budget)?;
        let (index, value) = match (choice, json) {
            (Some(Choice::Wrapped(index)), Json::Object(members)) => (index, &members[0]),
            (Some(Choice::Bare(index)), _) => (index, json),
            _ => {
                return Err(Fault::new(format!(
                    "expected a value of the union {}, but found {}; write {{\"BRANCH\": value}} \
                     to see why a branch refuses it",
                    union::describe(self.types, branches),
                    excerpt(json)
                )));
            }
        };
        binary::write_count(&mut self.out, index);
        self.value(branches[index], value)
    }
}
