//! The rules for `unevaluatedProperties` and `unevaluatedItems` beside `allOf`, `$ref` and the like.
//!
//! The other rules read these keywords as `additionalProperties` and `additionalItems`, but they also leave
//! out what the subschemas for the same value list. So those must keep listing it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Comparison, accepts_anything};
use crate::json_schema::model::{Combinator, Graph, Id, Shape};
use crate::json_schema::text::quote;
use crate::{Budget, Invalid};

/// A keyword that evaluates a part of a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place<'a> {
    Property(&'a str),
    Pattern(&'a str),
    OtherProperties,
    Item(usize),
    Contained,
    OtherItems,
}

impl Place<'_> {
    const fn is_of_array(self) -> bool {
        matches!(self, Self::Item(_) | Self::Contained | Self::OtherItems)
    }
}

/// What a subschema evaluates, each place with its schemas.
#[derive(Default)]
struct Evaluated<'a> {
    own: BTreeMap<Place<'a>, Vec<Id>>,
    /// By the subschemas for the same value.
    below: BTreeMap<Place<'a>, Vec<Id>>,
}

impl Comparison<'_> {
    pub(super) fn unevaluated(&mut self, reader: Id, writer: Id) -> Result<(), Invalid> {
        let [in_reader, in_writer] =
            [(self.reader, reader), (self.writer, writer)].map(|(graph, id)| keywords(graph, id));
        if in_reader == [false; 2] && in_writer == [false; 2] {
            return Ok(());
        }
        let reads = Evaluated::of(self.reader, reader, &mut self.budget)?;
        let writes = Evaluated::of(self.writer, writer, &mut self.budget)?;
        for (place, written) in &writes.below {
            let kind = usize::from(place.is_of_array());
            let others = [Place::OtherProperties, Place::OtherItems][kind];
            let is_listed = |it| reads.own.contains_key(it) || reads.below.contains_key(it);
            let mut is_kept = !in_reader[kind] || is_listed(place) || is_listed(&others);
            // The writer seemed closed to the other rules, so they have not compared what the reader adds.
            if in_writer[kind] && !writes.own.contains_key(place) {
                let is_open_ended =
                    |it: &Place<'_>| !matches!(it, Place::Property(_) | Place::Item(_));
                let added = reads.own.iter().filter(|(it, _)| {
                    it.is_of_array() == place.is_of_array()
                        && !writes.own.contains_key(it)
                        && (*it == place || is_open_ended(it) || is_open_ended(place))
                });
                self.budget.spend_many(reads.own.len() / 16)?;
                for read in added.flat_map(|(_, schemas)| schemas) {
                    for written in written {
                        is_kept &= self.accepts(*read, *written)?;
                    }
                }
            }
            if !is_kept {
                let what = match place {
                    Place::Property(name) | Place::Pattern(name) => quote(name),
                    Place::OtherProperties => "further properties".to_owned(),
                    Place::Item(_) | Place::Contained | Place::OtherItems => "items".to_owned(),
                };
                let keyword = ["unevaluatedProperties", "unevaluatedItems"][kind];
                let message = format!(
                    "a subschema exempts {what} from the writer's '{keyword}', and the reader refuses some values there"
                );
                self.broken("UNEVALUATED_NARROWED", format!("/{keyword}"), message);
            }
        }
        Ok(())
    }
}

/// The nodes for the keywords of one subschema.
fn parts(graph: &Graph, id: Id) -> Vec<Id> {
    let of = |id: Id| match &graph.nodes[id].shape {
        Shape::Combined(Combinator::Keywords | Combinator::Types, parts) => parts.clone(),
        _ => vec![id],
    };
    of(graph.target(id)).into_iter().flat_map(of).collect()
}

/// Whether a subschema constrains unevaluated properties, and unevaluated items.
fn keywords(graph: &Graph, id: Id) -> [bool; 2] {
    let constrains =
        |schema: Option<Id>| schema.is_some_and(|it| !accepts_anything(graph.shape(it)));
    let mut found = [false; 2];
    for part in parts(graph, id) {
        match &graph.nodes[part].shape {
            Shape::Object(objects) => found[0] |= constrains(objects.unevaluated),
            Shape::Array(arrays) => found[1] |= constrains(arrays.unevaluated),
            _ => {}
        }
    }
    found
}

impl<'a> Evaluated<'a> {
    fn of(graph: &'a Graph, id: Id, budget: &mut Budget) -> Result<Self, Invalid> {
        let mut found = Self::default();
        let mut pending: Vec<_> = parts(graph, id).into_iter().map(|it| (it, true)).collect();
        let mut seen = BTreeSet::new();
        while let Some((id, is_own)) = pending.pop() {
            budget.spend()?;
            if !seen.insert(id) {
                continue;
            }
            let (mut places, mut below) = (Vec::new(), Vec::new());
            match &graph.nodes[id].shape {
                Shape::Object(objects) => {
                    places.extend(
                        objects
                            .properties
                            .iter()
                            .map(|(name, id)| (Place::Property(name), *id)),
                    );
                    places.extend(
                        objects
                            .patterns
                            .iter()
                            .map(|(text, id)| (Place::Pattern(text), *id)),
                    );
                    let rest = objects
                        .additional
                        .or_else(|| objects.unevaluated.filter(|_| !is_own));
                    places.extend(rest.map(|id| (Place::OtherProperties, id)));
                    below.extend(objects.dependent_schemas.values());
                }
                Shape::Array(arrays) => {
                    let tuple = arrays.tuple.iter().flatten().enumerate();
                    places.extend(tuple.map(|(index, id)| (Place::Item(index), *id)));
                    places.extend(arrays.contains.map(|id| (Place::Contained, id)));
                    let rest = arrays
                        .items
                        .or_else(|| arrays.additional.filter(|_| arrays.tuple.is_some()));
                    let rest = rest.or_else(|| arrays.unevaluated.filter(|_| !is_own));
                    places.extend(rest.map(|id| (Place::OtherItems, id)));
                }
                Shape::Reference(target) => below.push(*target),
                Shape::Combined(_, branches) => below.extend(branches),
                Shape::Conditional(branches) if branches[0].is_some() => {
                    below.extend(branches.iter().flatten())
                }
                _ => {}
            }
            budget.spend_many(places.len())?;
            pending.extend(below.into_iter().map(|id| (id, false)));
            let into = if is_own {
                &mut found.own
            } else {
                &mut found.below
            };
            for (place, id) in places {
                into.entry(place).or_default().push(id);
            }
        }
        Ok(found)
    }
}
