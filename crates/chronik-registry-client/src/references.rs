//! Parses a schema with all the schemas that it refers to, directly or not.

use std::collections::BTreeSet;

use chronik_io::task::blocking;
use chronik_schema::wire::SchemaId;
use chronik_schema::{IMPORT_BYTES_MAX, IMPORTS_MAX, Import, Schema};

use crate::{Definition, Deleted, Registry, RegistryError, qualify};

impl Registry {
    /// Fetches the references of `definition`, a schema of `subject`, and parses the schema.
    pub async fn parse(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<Schema, RegistryError> {
        Ok(self.parse_sized(subject, definition).await?.0)
    }

    /// Fetches and parses the schema with the id found in a record. Returns the schema and the total size of its text
    /// and imported texts. `default_subject` is the subject of the topic's keys or values, and determines the schema
    /// context.
    pub async fn schema_of_record(
        &self,
        id: SchemaId,
        default_subject: &str,
    ) -> Result<(Schema, usize), RegistryError> {
        let (definition, mut subject) = self.schema(id, default_subject).await?;
        if matches!(id, SchemaId::Guid(_)) && !definition.references.is_empty() {
            let contexts = self.contexts_of(id).await?;
            subject = contexts.first().map(|context| format!(":{context}:"));
        }
        self.parse_sized(subject.as_deref().unwrap_or(default_subject), &definition)
            .await
    }

    /// Like `parse`, but also returns the total size of the schema's text and the imported texts.
    async fn parse_sized(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<(Schema, usize), RegistryError> {
        let format = definition.format()?;
        let text = definition.schema.clone();
        let imports = self.imports(subject, definition).await?;
        let bytes = text.len()
            + imports
                .iter()
                .map(|import| import.text.len())
                .sum::<usize>();
        match blocking(move || Schema::parse(format, &text, &imports)).await {
            Ok(schema) => Ok((schema, bytes)),
            Err(cause) => Err(RegistryError::Schema(format!(
                "the schema is invalid: {cause}"
            ))),
        }
    }

    /// Fetches all direct and indirect references, with dependencies first. Each name is fetched once, so a cycle
    /// cannot loop forever.
    async fn imports(
        &self,
        subject: &str,
        definition: &Definition,
    ) -> Result<Vec<Import>, RegistryError> {
        let mut imports = Vec::new();
        let mut names = BTreeSet::new();
        let mut bytes = 0;
        let pending = definition.references.clone().into_iter();
        let mut stack = vec![(None, subject.to_owned(), pending)];
        while let Some((_, referrer, pending)) = stack.last_mut() {
            let Some(reference) = pending.next() else {
                imports.extend(stack.pop().and_then(|(import, ..)| import));
                continue;
            };
            if !names.insert(reference.name.clone()) {
                continue;
            }
            let subject = qualify(&reference.subject, referrer);
            let number = Some(reference.version).filter(|number| *number != -1);
            let target = match self.version(&subject, number, Deleted::Included).await {
                Ok(target) => target,
                Err(error) if error.is_outage() || error.status() == Some(403) => {
                    return Err(error);
                }
                Err(error) => {
                    let name = reference.name;
                    return Err(RegistryError::Schema(format!(
                        "the reference {name} cannot be read: {error}"
                    )));
                }
            };
            let Definition {
                schema, references, ..
            } = target.definition;
            let names_bytes = references
                .iter()
                .map(|next| next.name.len() + next.subject.len() + 1);
            bytes += schema.len() + names_bytes.sum::<usize>();
            if names.len() > IMPORTS_MAX || bytes > IMPORT_BYTES_MAX {
                return Err(RegistryError::Schema(format!(
                    "the schema refers to more than {IMPORTS_MAX} schemas or {} MiB",
                    IMPORT_BYTES_MAX >> 20
                )));
            }
            let import = Import {
                name: reference.name,
                text: schema,
            };
            stack.push((Some(import), target.subject, references.into_iter()));
        }
        Ok(imports)
    }
}
