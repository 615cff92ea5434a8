//! The rules for open, closed and partly open objects, required properties and dependencies.

use super::{Comparison, Policy, Unlisted, accepts_anything, scalars};
use crate::Invalid;
use crate::json_schema::model::{Graph, Id, Objects, Shape};
use crate::json_schema::text::{quote, segment};

impl<'a> Comparison<'a> {
    pub(super) fn objects(
        &mut self,
        reader: &'a Objects,
        writer: &'a Objects,
    ) -> Result<(), Invalid> {
        for (name, &read) in &reader.properties {
            let needs_value = reader.required.contains(name)
                && (self.is_reversed || !self.reader.nodes[read].has_default)
                && !writer.required.contains(name);
            let Some(&written) = writer.properties.get(name) else {
                self.added_property(name, read, needs_value, writer)?;
                continue;
            };
            self.nested(|| path(name), read, written)?;
            if needs_value {
                let message = format!(
                    "the reader requires {} and has no default for it, and the writer may omit it",
                    quote(name)
                );
                self.broken(
                    "REQUIRED_ATTRIBUTE_ADDED",
                    format!("/required/{}", segment(name)),
                    message,
                );
            }
        }
        for (name, &written) in &writer.properties {
            if !reader.properties.contains_key(name) {
                self.removed_property(name, reader, written)?;
            }
        }
        for name in reader.required.difference(&writer.required) {
            if !reader.properties.contains_key(name) {
                let message = format!(
                    "the reader requires {}, and the writer may omit it",
                    quote(name)
                );
                self.broken(
                    "REQUIRED_ATTRIBUTE_ADDED",
                    format!("/required/{}", segment(name)),
                    message,
                );
            }
        }
        let is_any_name =
            |shape: &Shape| matches!(shape, Shape::String(_)) && shape.checks_only_type();
        let names = reader
            .names
            .filter(|id| !is_any_name(self.reader.shape(*id)));
        self.optional(
            ("propertyNames", "PROPERTY_NAMES_ADDED"),
            names,
            writer.names,
        )?;
        self.pattern_properties(reader, writer)?;
        self.range(scalars::PROPERTIES, &reader.size, &writer.size);
        self.dependencies(reader, writer)?;
        let keyword = match reader.additional {
            Some(_) => "additionalProperties",
            None => "unevaluatedProperties",
        };
        let rules = [
            "ADDITIONAL_PROPERTIES_REMOVED",
            "ADDITIONAL_PROPERTIES_NARROWED",
        ];
        match (rest(self.reader, reader), rest(self.writer, writer)) {
            (Unlisted::Forbidden, _) | (_, Unlisted::Allowed) if self.policy == Policy::Lenient => {
                Ok(())
            }
            (reader, writer) => self.unlisted(keyword, rules, reader, writer),
        }
    }

    fn added_property(
        &mut self,
        name: &str,
        reader: Id,
        needs_value: bool,
        writer: &'a Objects,
    ) -> Result<(), Invalid> {
        let only = || format!("only the reader has the property {}", quote(name));
        let mut required_rule = "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL";
        match self.unlisted_constraint(self.writer, writer, name)? {
            Unlisted::Allowed if accepts_anything(self.reader.shape(reader)) => {
                required_rule = "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL";
            }
            Unlisted::Allowed if self.policy == Policy::Lenient => {
                required_rule = "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL";
            }
            Unlisted::Allowed => {
                let message = format!(
                    "{}, and the writer's object is open, so it allows any value under that name; an object can gain \
                     optional properties if it has \"additionalProperties\": false, or under the compatibilityPolicy \
                     LENIENT",
                    only()
                );
                self.broken("PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", path(name), message);
                return Ok(());
            }
            Unlisted::Constrained(writer) if !self.nested(|| path(name), reader, writer)? => {
                let message = format!(
                    "{}, and it refuses values that the writer's 'patternProperties' or 'additionalProperties' allow \
                     under that name",
                    only()
                );
                self.broken(
                    "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    path(name),
                    message,
                );
            }
            Unlisted::Constrained(_) | Unlisted::Forbidden => {}
        }
        if needs_value {
            let message = format!("{}, which is required and has no default", only());
            self.broken(required_rule, path(name), message);
        }
        Ok(())
    }

    fn removed_property(
        &mut self,
        name: &str,
        reader: &'a Objects,
        writer: Id,
    ) -> Result<(), Invalid> {
        let only = || format!("only the writer has the property {}", quote(name));
        match self.unlisted_constraint(self.reader, reader, name)? {
            Unlisted::Forbidden if self.policy == Policy::Lenient => {}
            Unlisted::Forbidden if !matches!(self.writer.shape(writer), Shape::Literal(false)) => {
                let cause = if reader.patterns.is_empty() {
                    "the reader's object is closed"
                } else {
                    "none of the reader's 'patternProperties' matches that name"
                };
                let message = format!("{}, and {cause}", only());
                self.broken(
                    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    path(name),
                    message,
                );
            }
            Unlisted::Constrained(reader) if !self.nested(|| path(name), reader, writer)? => {
                let message = format!(
                    "{}, and the reader's 'patternProperties' or 'additionalProperties' refuse some of its values",
                    only()
                );
                self.broken(
                    "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    path(name),
                    message,
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the constraint on a property that is not listed in `properties`. An object with patterns is never
    /// treated as open.
    fn unlisted_constraint(
        &mut self,
        graph: &Graph,
        objects: &'a Objects,
        name: &str,
    ) -> Result<Unlisted, Invalid> {
        for (pattern, schema) in &objects.patterns {
            if self.is_match(pattern, name)? {
                return Ok(Unlisted::Constrained(*schema));
            }
        }
        Ok(match rest(graph, objects) {
            Unlisted::Allowed if !objects.patterns.is_empty() => Unlisted::Forbidden,
            rest => rest,
        })
    }

    fn dependencies(&mut self, reader: &Objects, writer: &Objects) -> Result<(), Invalid> {
        let path = |name| format!("/dependencies/{}", segment(name));
        for (name, reads) in &reader.dependent_required {
            let writes = writer.dependent_required.get(name);
            let is_missing = |other: &&String| writes.is_none_or(|writes| !writes.contains(*other));
            let Some(missing) = reads.iter().find(is_missing) else {
                continue;
            };
            let rule = match writes {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(writes) if writes.is_subset(reads) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            let message = format!(
                "the reader requires {} wherever {} is present, and the writer does not",
                quote(missing),
                quote(name)
            );
            self.broken(rule, path(name), message);
        }
        for (name, &read) in &reader.dependent_schemas {
            if let Some(&written) = writer.dependent_schemas.get(name) {
                self.nested(|| path(name), read, written)?;
            } else {
                let message = format!(
                    "the reader applies a further schema wherever {} is present, and the writer does not",
                    quote(name)
                );
                self.broken("DEPENDENCY_SCHEMA_ADDED", path(name), message);
            }
        }
        Ok(())
    }
}

pub(super) fn rest(graph: &Graph, objects: &Objects) -> Unlisted {
    Unlisted::new(graph, objects.additional.or(objects.unevaluated))
}

fn path(name: &str) -> String {
    format!("/properties/{}", segment(name))
}
