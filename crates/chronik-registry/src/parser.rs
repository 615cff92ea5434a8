//! Parses schemas together with their references, and limits the parsing work of one request. References are resolved
//! only from the registry's state.

use std::cell::Cell;
use std::collections::BTreeSet;

use chronik_schema::{Format, Import, Schema};

use crate::content::{AVRO, Content, JSON, PROTOBUF, Reference};
use crate::error::{Code, Error};
use crate::state::{State, Version};
use crate::subject::{Subject, VersionKey};
use crate::validation::Source;

/// The maximum number of direct and indirect references of one schema.
const REFERENCES_MAX: usize = 1000;

/// The maximum amount of text that is parsed for one request. A text counts each time that it is parsed.
const PARSED_BYTES_MAX: usize = 32 << 20;

/// The fixed cost of a text or a reference, which is charged in addition to its length.
const STEP_BYTES: usize = 64;

pub(crate) struct Parser<'a> {
    state: &'a State,
    parsed_bytes: Cell<usize>,
}

impl<'a> Parser<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self {
            state,
            parsed_bytes: Cell::new(0),
        }
    }

    pub(crate) fn parse_stored(&self, version: &Version) -> Result<Schema, Error> {
        let parsed = self.parse(&version.key.subject.context, &version.content);
        parsed.map_err(|error| error.about(format_args!("The stored {}", version.key)))
    }

    pub(crate) fn parse(&self, context: &str, content: &Content) -> Result<Schema, Error> {
        Ok(self.source(context, content)?.parse()?)
    }

    pub(crate) fn source(&self, context: &str, content: &Content) -> Result<Source, Error> {
        let name = &content.schema_type;
        let Some(format) = Format::from_name(name) else {
            return Err(invalid(format!(
                "the type '{name}' is none of {AVRO}, {JSON} and {PROTOBUF}"
            )));
        };
        self.charge(content.text.len())?;
        let imports = self.imports(context, &content.references)?.into_iter();
        let imports = imports.map(|(name, version)| Import {
            name: name.to_owned(),
            text: version.content.text.clone(),
        });
        Ok(Source {
            format,
            text: content.text.clone(),
            imports: imports.collect(),
        })
    }

    /// The versions that a version refers to, directly or transitively.
    pub(crate) fn targets<'v>(&'v self, version: &'v Version) -> Result<Vec<&'v Version>, Error> {
        let imports = self.imports(&version.key.subject.context, &version.content.references)?;
        Ok(imports.into_iter().map(|(_, target)| target).collect())
    }

    /// The version that a reference names, even if it is soft-deleted.
    pub(crate) fn target(
        &self,
        context: &str,
        reference: &Reference,
    ) -> Result<&'a Version, Error> {
        let subject = Subject::parse_in(context, &reference.subject);
        let target = match reference.version {
            -1 => self.state.latest(&subject),
            number => self.state.version(&subject.at(number)),
        };
        target.ok_or_else(|| {
            let name = &reference.name;
            let key = subject.at(reference.version);
            invalid(format!(
                "the reference '{name}' names {key}, which does not exist"
            ))
        })
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.parsed_bytes.get() > PARSED_BYTES_MAX
    }

    /// Resolves all transitive references, dependencies first. If several references have the same name, the first is
    /// used.
    fn imports<'r>(
        &'r self,
        context: &str,
        references: &'r [Reference],
    ) -> Result<Vec<(&'r str, &'r Version)>, Error> {
        let mut imports = Vec::new();
        let mut names = BTreeSet::new();
        let mut path: BTreeSet<&VersionKey> = BTreeSet::new();
        let mut stack: Vec<(Option<(&str, &Version)>, _)> = vec![(None, references.iter())];
        while let Some((parent, pending)) = stack.last_mut() {
            let Some(reference) = pending.next() else {
                if let Some((Some((name, version)), _)) = stack.pop() {
                    path.remove(&version.key);
                    imports.push((name, version));
                }
                continue;
            };
            self.charge(0)?;
            let context = parent.map_or(context, |(_, version)| &version.key.subject.context);
            let target = self.target(context, reference)?;
            if path.contains(&target.key) {
                return Err(invalid(format!("{} refers to itself", target.key)));
            }
            if !names.insert(&reference.name) {
                continue;
            }
            if names.len() > REFERENCES_MAX {
                return Err(invalid(format!(
                    "it has more than {REFERENCES_MAX} direct and indirect references"
                )));
            }
            self.charge(target.content.text.len())?;
            path.insert(&target.key);
            stack.push((
                Some((&reference.name, target)),
                target.content.references.iter(),
            ));
        }
        Ok(imports)
    }

    fn charge(&self, bytes: usize) -> Result<(), Error> {
        self.parsed_bytes
            .set(self.parsed_bytes.get() + bytes + STEP_BYTES);
        if self.is_exhausted() {
            return Err(Code::TooLarge.with(format!(
                "The request needs more than {} MiB of schemas and references parsed.",
                PARSED_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }
}

pub(crate) fn invalid(cause: impl std::fmt::Display) -> Error {
    Code::InvalidSchema.with(format!("Invalid schema: {cause}"))
}
