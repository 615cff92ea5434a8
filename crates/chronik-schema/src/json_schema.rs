//! JSON Schema, drafts 4 to 2020-12.
//!
//! Parsing resolves every `$ref` and yields one graph that no longer depends on the draft. The compatibility rules and
//! the validator both start from that graph. Out of scope: meta-schemas and custom vocabularies. As on Confluent's
//! server, parsing checks only that a keyword's value has the right type.

mod columns;
mod compatibility;
mod constants;
mod instance;
mod load;
mod matching;
mod meter;
mod model;
mod pattern;
mod resolve;
#[cfg(test)]
mod tests;
mod text;
mod translate;
mod validator;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::columns::Walk;
use crate::json::Json;
use crate::{ColumnType, Import, Incompatibility, Invalid, Schema};
use compatibility::Policy;
use model::Graph;
use resolve::Resolver;
use text::Style;
use validator::Validator;

pub(crate) struct Parsed {
    canonical: String,
    /// The canonical text of each referenced schema, by its name.
    imports: BTreeMap<String, String>,
    graph: Graph,
    /// The payload validator, built when the first payload arrives. A schema can therefore be registered even if no
    /// validator can be built for it.
    validator: OnceLock<Result<Validator, Invalid>>,
}

impl Parsed {
    pub(crate) fn parse(text: &str, imports: &[Import]) -> Result<Self, Invalid> {
        let root = Json::parse(text)?;
        let mut documents = Vec::new();
        for Import { name, text } in imports {
            let json = Json::parse(text).map_err(|cause| {
                Invalid::new(format!("the reference {} is {cause}", text::quote(name)))
            })?;
            documents.push((name.as_str(), json));
        }
        let print = |json| text::print(json, Style::Canonical);
        let imports = documents.iter();
        let imports = imports.map(|(name, json)| ((*name).to_owned(), print(json)));
        Ok(Self {
            graph: load::load(&Resolver::new(&root, &documents))?,
            canonical: print(&root),
            imports: imports.collect(),
            validator: OnceLock::new(),
        })
    }

    pub(crate) fn canonical(&self) -> &str {
        &self.canonical
    }

    pub(crate) fn normalized(&self) -> String {
        match Json::parse(&self.canonical) {
            Ok(json) => text::print(&json, Style::Sorted),
            Err(_) => self.canonical.clone(),
        }
    }

    /// Decodes any JSON, even if it does not conform to the schema.
    pub(crate) fn decode(&self, payload: &[u8]) -> Result<(String, Option<String>), Invalid> {
        let (json, loss) = Json::parse_with_loss(instance::text(payload)?)?;
        Ok((json.to_string(), loss))
    }

    /// Returns the label (title or `$ref`) of the node that the root refers to, or else the label of the root.
    pub(crate) fn type_name(&self) -> Option<&str> {
        [self.graph.target(model::ROOT), model::ROOT]
            .into_iter()
            .find_map(|id| self.graph.nodes[id].label.as_deref())
    }

    pub(crate) fn column_type(&self, walk: &mut Walk) -> ColumnType {
        columns::column_type(&self.graph, model::ROOT, walk)
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), Invalid> {
        self.validator()?.validate(payload)
    }

    fn validator(&self) -> Result<&Validator, Invalid> {
        let validator = self.validator.get_or_init(|| Validator::new(&self.graph));
        validator.as_ref().map_err(Clone::clone)
    }

    pub(crate) fn compile(&self) -> usize {
        self.validator().map_or(0, |validator| validator.bytes)
    }

    pub(crate) fn check_validation(&self) -> Result<(), Invalid> {
        let cause = self.validator()?.unsupported.as_ref();
        cause.map_or(Ok(()), |cause| {
            Err(Invalid::new(format!(
                "the schema cannot validate payloads: {cause}"
            )))
        })
    }

    pub(crate) fn encode(&self, json: &Json) -> Result<Vec<u8>, Invalid> {
        let payload = json.to_string().into_bytes();
        self.validate(&payload).map(|()| payload)
    }

    /// Whether both schemas have the same canonical text and references. The order of keys matters, as it does in a
    /// schema lookup on Confluent's server.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        self.canonical == other.canonical && self.imports == other.imports
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Result<Vec<Incompatibility>, Invalid> {
        self.compare(writer, Policy::Strict)
    }

    fn compare(&self, writer: &Self, policy: Policy) -> Result<Vec<Incompatibility>, Invalid> {
        if self.is_equivalent(writer) {
            return Ok(Vec::new());
        }
        compatibility::compare(&self.graph, &writer.graph, policy)
    }
}

impl Schema {
    /// Like [`Schema::incompatibilities`], but under the compatibility policy `LENIENT`, which applies only to JSON
    /// Schema. The policy assumes that a writer sends only the properties in its schema, and that a reader ignores
    /// properties that are not in its own schema.
    pub fn lenient_incompatibilities(
        &self,
        writer: &Self,
    ) -> Result<Vec<Incompatibility>, Invalid> {
        match (&self.0, &writer.0) {
            (crate::Parsed::Json(reader), crate::Parsed::Json(writer)) => {
                reader.compare(writer, Policy::Lenient)
            }
            _ => self.incompatibilities(writer),
        }
    }
}
