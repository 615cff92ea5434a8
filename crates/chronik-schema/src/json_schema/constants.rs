//! Finds the branches of an `anyOf` or `oneOf` that only list values, so that one lookup replaces them.

use std::collections::BTreeSet;

use serde_json::Value;

use super::instance;
use super::meter::key_of;
use super::model::{Combinator, Graph, Id, Shape};

/// With fewer branches, the errors of the branches are worth more than a lookup.
const BRANCHES_MIN: usize = 3;

/// The keys of the listed values, and the other branches.
pub(super) fn split(
    graph: &Graph,
    combinator: Combinator,
    branches: &[Id],
) -> (BTreeSet<String>, Vec<Id>) {
    let (mut keys, mut others) = (BTreeSet::new(), Vec::new());
    for &id in branches {
        // Many lists may refer to one long `enum`, which is a lookup already.
        let own = only_value(graph, id).filter(|_| branches.len() >= BRANCHES_MIN);
        let Some(key) = own.as_ref().map(key_of) else {
            others.push(id);
            continue;
        };
        // A value that two branches list fails a `oneOf`.
        if !keys.insert(key) && combinator == Combinator::OneOf {
            others.push(id);
        }
    }
    (keys, others)
}

/// The one short value that a subschema accepts, if it says so with `const` or `enum`, and perhaps a type.
fn only_value(graph: &Graph, id: Id) -> Option<Value> {
    match graph.shape(id) {
        Shape::Enum(values) | Shape::Const(values) if values.len() == 1 => {
            let (_, value) = values.iter().find(|(key, _)| key.len() <= 256)?;
            instance::parse(value.to_string().as_bytes()).ok()
        }
        Shape::Combined(Combinator::Keywords, parts) => {
            let [kind, values] = parts[..] else {
                return None;
            };
            let is_listed = matches!(graph.shape(values), Shape::Enum(_) | Shape::Const(_));
            let value = is_listed.then(|| only_value(graph, values))??;
            let shape = graph.shape(kind);
            let has_type = match shape {
                Shape::String(_) => value.is_string(),
                Shape::Number(numbers) if numbers.is_integer => value.is_i64() || value.is_u64(),
                Shape::Number(_) => value.is_number(),
                _ => false,
            };
            (has_type && shape.checks_only_type()).then_some(value)
        }
        _ => None,
    }
}
