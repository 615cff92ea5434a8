//! The rules for `unevaluatedProperties` and `unevaluatedItems` in a schema that also has subschemas for the same
//! value, as with `allOf` or `$ref`.
//!
//! The other compatibility rules treat these two keywords like `additionalProperties` and `additionalItems`. But there
//! is a difference: a property or item that a subschema lists counts as evaluated, so the two keywords do not apply to
//! it. If the writer's subschemas list a property or item, the reader must therefore still list it.

use std::collections::{BTreeMap, BTreeSet};

use super::{Comparison, accepts_anything};
use crate::json_schema::model::{Combinator, Graph, Id, Shape};
use crate::json_schema::text::quote;
use crate::{Budget, Invalid};

/// A keyword that evaluates a part of a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evaluator<'a> {
    Property(&'a str),
    Pattern(&'a str),
    OtherProperties,
    Item(usize),
    Contained,
    OtherItems,
}

impl Evaluator<'_> {
    const fn is_of_array(self) -> bool {
        matches!(self, Self::Item(_) | Self::Contained | Self::OtherItems)
    }
}

/// A condition that a value must meet for a subschema to evaluate it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Guard<'a> {
    Matches(Id),
    Fails(Id),
    Has(&'a str),
}

/// The maximum number of nested guards that are followed.
const GUARDS_MAX: usize = 12;

/// The properties and items that a subschema evaluates, each with the schemas that apply to it.
#[derive(Default)]
struct Evaluated<'a> {
    own: BTreeMap<Evaluator<'a>, Vec<Id>>,
    /// The properties and items that are evaluated by nested subschemas for the same value, with their guards.
    below: BTreeMap<Evaluator<'a>, Vec<(Id, Vec<Guard<'a>>)>>,
}

impl<'a> Comparison<'a> {
    pub(super) fn unevaluated(&mut self, reader: Id, writer: Id) -> Result<(), Invalid> {
        let in_reader = keywords(self.reader, reader);
        let in_writer = keywords(self.writer, writer);
        if in_reader == [false; 2] && in_writer == [false; 2] {
            return Ok(());
        }
        let reads = Evaluated::of(self.reader, reader, &mut self.budget)?;
        let writes = Evaluated::of(self.writer, writer, &mut self.budget)?;
        for (&place, occurrences) in &writes.below {
            let kind = usize::from(place.is_of_array());
            let mut is_kept = true;
            for (written, guards) in occurrences {
                is_kept &= !in_reader[kind] || self.evaluates(&reads, (place, *written), guards)?;
                if !in_writer[kind] || writes.own.contains_key(&place) {
                    continue;
                }
                // The writer allows this property or item only through a subschema. The other rules do not see that:
                // they treat the writer as closed, and so accept any property or item that the reader adds. Compare the
                // reader's additions with the writer's subschema here.
                self.budget.spend_many(reads.own.len() / 16)?;
                for (added, schemas) in &reads.own {
                    if !writes.own.contains_key(added) && self.may_overlap(*added, place)? {
                        is_kept &= self.accepts(schemas[0], *written)?;
                    }
                }
            }
            if !is_kept {
                let what = match place {
                    Evaluator::Property(name) | Evaluator::Pattern(name) => quote(name),
                    Evaluator::OtherProperties => "further properties".to_owned(),
                    Evaluator::Item(_) | Evaluator::Contained | Evaluator::OtherItems => {
                        "items".to_owned()
                    }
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

    /// Whether the reader evaluates this property or item in every value that meets the writer's guards.
    fn evaluates(
        &mut self,
        reads: &Evaluated<'a>,
        (place, written): (Evaluator<'a>, Id),
        given: &[Guard<'a>],
    ) -> Result<bool, Invalid> {
        let others = if place.is_of_array() {
            Evaluator::OtherItems
        } else {
            Evaluator::OtherProperties
        };
        for place in [place, others] {
            let own = reads
                .own
                .get(&place)
                .into_iter()
                .flatten()
                .map(|id| (*id, &[][..]));
            let below = reads.below.get(&place).into_iter().flatten();
            for (read, needed) in own.chain(below.map(|(id, guards)| (*id, &guards[..]))) {
                // `contains` evaluates only the items that match it.
                let mut holds = place != Evaluator::Contained || self.accepts(read, written)?;
                for guard in needed {
                    holds = holds && self.follows(*guard, given)?;
                }
                if holds {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn follows(&mut self, needed: Guard<'a>, given: &[Guard<'a>]) -> Result<bool, Invalid> {
        for given in given {
            let follows = match (needed, *given) {
                (Guard::Matches(reader), Guard::Matches(writer)) => self.accepts(reader, writer)?,
                (Guard::Fails(reader), Guard::Fails(writer)) => self.is_within(reader, writer)?,
                (Guard::Has(reader), Guard::Has(writer)) => reader == writer,
                _ => false,
            };
            if follows {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn may_overlap(&mut self, one: Evaluator<'a>, other: Evaluator<'a>) -> Result<bool, Invalid> {
        use Evaluator::{Item, Pattern, Property};
        match (one, other) {
            (Property(name), Pattern(text)) | (Pattern(text), Property(name)) => {
                self.is_match(text, name)
            }
            (Property(_), Property(_)) | (Item(_), Item(_)) => Ok(one == other),
            _ => Ok(one.is_of_array() == other.is_of_array()),
        }
    }
}

/// Returns the nodes that represent the keywords of one subschema.
fn parts(graph: &Graph, id: Id) -> Vec<Id> {
    let of = |id: Id| match &graph.nodes[id].shape {
        Shape::Combined(Combinator::Keywords | Combinator::Types, parts) => parts.clone(),
        _ => vec![id],
    };
    of(graph.target(id)).into_iter().flat_map(of).collect()
}

/// Returns two flags: whether a subschema constrains unevaluated properties, and whether it constrains unevaluated
/// items.
fn keywords(graph: &Graph, id: Id) -> [bool; 2] {
    let constrains =
        |schema: Option<Id>| schema.is_some_and(|id| !accepts_anything(graph.shape(id)));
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
        let own = parts(graph, id);
        let mut pending: Vec<_> = own.iter().map(|part| (*part, Vec::new())).collect();
        let mut seen = BTreeSet::new();
        while let Some((id, guards)) = pending.pop() {
            if guards.len() > GUARDS_MAX || !seen.insert((id, guards.clone())) {
                continue;
            }
            let shape = &graph.nodes[id].shape;
            let is_own = own.contains(&id);
            let places = places(shape, is_own);
            let below = in_place(shape);
            budget.spend_many((1 + places.len() + below.len()) * (1 + guards.len()))?;
            pending.extend(
                below
                    .into_iter()
                    .map(|(id, guard)| (id, guards.iter().copied().chain(guard).collect())),
            );
            for (place, id) in places {
                if is_own {
                    found.own.entry(place).or_default().push(id)
                } else {
                    found
                        .below
                        .entry(place)
                        .or_default()
                        .push((id, guards.clone()))
                }
            }
        }
        Ok(found)
    }
}

/// Lists the properties and items that one node evaluates. `is_own` means that the node belongs to the subschema being
/// compared, rather than to a nested one. `unevaluatedProperties` and `unevaluatedItems` are included only for a nested
/// subschema.
fn places(shape: &Shape, is_own: bool) -> Vec<(Evaluator<'_>, Id)> {
    let mut places = Vec::new();
    match shape {
        Shape::Object(objects) => {
            places.extend(
                objects
                    .properties
                    .iter()
                    .map(|(name, id)| (Evaluator::Property(name), *id)),
            );
            places.extend(
                objects
                    .patterns
                    .iter()
                    .map(|(text, id)| (Evaluator::Pattern(text), *id)),
            );
            let unevaluated = objects.unevaluated.filter(|_| !is_own);
            places.extend(
                objects
                    .additional
                    .or(unevaluated)
                    .map(|id| (Evaluator::OtherProperties, id)),
            );
        }
        Shape::Array(arrays) => {
            let tuple = arrays.tuple.iter().flatten().enumerate();
            places.extend(tuple.map(|(index, id)| (Evaluator::Item(index), *id)));
            places.extend(arrays.contains.map(|id| (Evaluator::Contained, id)));
            let additional = arrays.additional.filter(|_| arrays.tuple.is_some());
            let unevaluated = arrays.unevaluated.filter(|_| !is_own);
            places.extend(
                arrays
                    .items
                    .or(additional)
                    .or(unevaluated)
                    .map(|id| (Evaluator::OtherItems, id)),
            );
        }
        _ => {}
    }
    places
}

/// Returns the subschemas that apply to the same value as this node, each with its guard.
fn in_place(shape: &Shape) -> Vec<(Id, Option<Guard<'_>>)> {
    match shape {
        Shape::Object(objects) => objects
            .dependent_schemas
            .iter()
            .map(|(name, id)| (*id, Some(Guard::Has(name))))
            .collect(),
        Shape::Reference(target) => vec![(*target, None)],
        Shape::Combined(kind, branches) => branches
            .iter()
            .map(|id| (*id, (!kind.needs_all()).then_some(Guard::Matches(*id))))
            .collect(),
        Shape::Conditional(branches) => {
            let Some(condition) = branches[0] else {
                return Vec::new();
            };
            let guards =
                [Guard::Matches, Guard::Matches, Guard::Fails].map(|guard| Some(guard(condition)));
            branches
                .iter()
                .zip(guards)
                .filter_map(|(id, guard)| Some(((*id)?, guard)))
                .collect()
        }
        _ => Vec::new(),
    }
}
