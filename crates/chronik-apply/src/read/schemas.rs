//! Reads a subject in `schemas`.

use std::path::Path;

use chronik_registry_client::{
    COMPATIBILITY_LEVELS, Definition, Format, Reference, detect_format, qualify,
};

use super::{Reader, insert};
use crate::spec::{LATEST, REGISTRY, Subject};
use crate::yaml::{Fields, Node};

impl Reader {
    pub(super) fn subject(
        &mut self,
        name: &str,
        node: &Node,
        directory: &Path,
    ) -> Result<(), String> {
        let name = qualify(name, "");
        if name == REGISTRY {
            return node.error("the subject's name is empty");
        }
        let fields = node.fields(&["file", "schema", "type", "references", "compatibility"])?;
        let compatibility = fields.read("compatibility", level)?;
        let definition = match (fields.get("file"), fields.get("schema")) {
            (Some(file), None) => {
                let text = (self.read_schema)(&directory.join(file.name()?))
                    .or_else(|cause| file.error(cause))?;
                self.count_text(&text).or_else(|cause| file.error(cause))?;
                Some(definition(file.name()?, text, &fields)?)
            }
            (None, Some(schema)) => {
                let text = schema.name().or_else(|_| {
                    schema.error("write the schema as text, in quotes or after `schema: |`")
                })?;
                Some(definition("", text.to_owned(), &fields)?)
            }
            (None, None) if compatibility.is_some() && node.entries()?.len() == 1 => None,
            _ => return node.error("a subject needs either `file` or `schema`"),
        };
        let what = format!("subject {name}");
        insert(
            &mut self.spec.subjects,
            name,
            node.origin.with(Subject {
                definition,
                compatibility,
            }),
            &what,
        )
    }
}

pub(super) fn level(node: &Node) -> Result<&'static str, String> {
    node.choice(&COMPATIBILITY_LEVELS.map(|level| (level, level)))
}

fn definition(path: &str, text: String, fields: &Fields<'_>) -> Result<Definition, String> {
    let formats =
        [Format::Avro, Format::Protobuf, Format::Json].map(|format| (format.name(), format));
    let format = match detect_format(path, &text) {
        Some(format) if fields.get("type").is_none() => format,
        _ => fields.required("type")?.choice(&formats)?,
    };
    let mut definition = Definition::new(format, text);
    for node in fields.items("references") {
        let fields = node.fields(&["name", "subject", "version"])?;
        definition.references.push(Reference {
            name: fields.required("name")?.name()?.to_owned(),
            subject: fields.required("subject")?.name()?.to_owned(),
            version: fields.read("version", Node::count)?.unwrap_or(LATEST),
        });
    }
    Ok(definition)
}
