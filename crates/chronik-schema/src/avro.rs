//! Avro schemas. Validity, compatibility and the printed text match Avro's Java library 1.12.
//!
//! Out of scope: reading a payload with a schema other than its writer's, and container files.

mod binary;
mod columns;
mod compatibility;
mod decode;
mod default;
mod encode;
mod equality;
mod java_json;
mod model;
mod parse;
mod print;
mod scalar;
#[cfg(test)]
mod tests;
mod time;
mod union;

use crate::columns::Walk;
use crate::json::Json;
use crate::{Budget, ColumnType, Import, Incompatibility, Invalid};
use equality::Annotations;
use model::{Id, Kind, Types};
use print::Style;

pub(crate) struct Parsed {
    types: Types,
    root: Id,
    /// The top-level types of the referenced schemas. This schema's text uses them by name without defining them.
    imported: Vec<Id>,
    canonical: String,
    /// The first invalid name or default. It does not fail parsing, because registries still hold such schemas, which
    /// were registered before these checks existed.
    flaw: Option<Invalid>,
}

impl Parsed {
    pub(crate) fn parse(text: &str, imports: &[Import]) -> Result<Self, Invalid> {
        let mut parser = parse::Parser::default();
        let mut imported = Vec::new();
        for Import { name, text } in imports {
            let in_import =
                |cause| Invalid::new(format!("in the reference '{name:.200}': {cause}"));
            imported.push(parser.parse(text).map_err(in_import)?);
        }
        let root = parser.parse(text)?;
        let (types, flaw) = parser.finish();
        let canonical = print::print(&types, root, &imported, Style::AsWritten)?;
        Ok(Self {
            types,
            root,
            imported,
            canonical,
            flaw,
        })
    }

    pub(crate) fn check_new(&self) -> Result<(), Invalid> {
        self.flaw.clone().map_or(Ok(()), Err)
    }

    pub(crate) fn canonical(&self) -> &str {
        &self.canonical
    }

    pub(crate) fn normalized(&self) -> String {
        // Printing can fail only on the depth limit, and the canonical text has already passed that check.
        print::print(&self.types, self.root, &self.imported, Style::Normalized)
            .unwrap_or_else(|_| self.canonical.clone())
    }

    pub(crate) fn resolved(&self) -> Result<String, Invalid> {
        print::print(&self.types, self.root, &[], Style::AsWritten)
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<String, Invalid> {
        decode::decode(&self.types, self.root, payload)
    }

    /// The branches of a top-level union of records, which lets a topic carry several event types. Empty for any other
    /// schema.
    fn event_types(&self) -> &[Id] {
        let is_record = |id: &Id| matches!(self.types[*id].kind, Kind::Record(_));
        match &self.types[self.root].kind {
            Kind::Union(branches) if branches.iter().any(is_record) => branches,
            _ => &[],
        }
    }

    /// Returns the index of the payload's event type plus one, or 0 if the schema has no event types.
    pub(crate) fn message_of(&self, payload: &[u8]) -> Result<usize, Invalid> {
        match self.event_types().len() {
            0 => Ok(0),
            count => Ok(1 + binary::Input(payload).index(count, "branches of the union")?),
        }
    }

    fn event_type(&self, message: usize) -> Option<Id> {
        self.event_types().get(message.checked_sub(1)?).copied()
    }

    pub(crate) fn type_name(&self, message: usize) -> &str {
        self.types[self.event_type(message).unwrap_or(self.root)].full_name()
    }

    pub(crate) fn column_type(&self, message: usize, walk: &mut Walk) -> ColumnType {
        match self.event_type(message) {
            Some(id) => ColumnType::Branch(
                self.type_name(message).to_owned(),
                columns::column_type(&self.types, id, walk).into(),
            ),
            None => columns::column_type(&self.types, self.root, walk),
        }
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), Invalid> {
        decode::validate(&self.types, self.root, payload)
    }

    pub(crate) fn encode(&self, json: &Json) -> Result<Vec<u8>, Invalid> {
        let payload = encode::encode(&self.types, self.root, json)?;
        // Validate the result, because the broker would reject a payload that exceeds the decoding limits.
        self.validate(&payload).map(|()| payload)
    }

    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let one = (&self.types, self.root);
        let other = (&other.types, other.root);
        equality::are_equal(one, other, Annotations::Compared, &mut Budget::default()) == Ok(true)
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Result<Vec<Incompatibility>, Invalid> {
        compatibility::check((&self.types, self.root), (&writer.types, writer.root))
    }
}
