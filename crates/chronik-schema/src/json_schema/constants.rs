//! Finds the branches of an `anyOf` or `oneOf` that each allow one constant value, so that a single set lookup can
//! replace them.

use std::collections::BTreeSet;

use serde_json::Value;

use super::instance;
use super::meter::key_of;
use super::model::{Combinator, Graph, Id, Shape};

/// The minimum number of branches for which a set lookup is used. With fewer branches, a detailed error for each branch
/// is more useful than the faster lookup.
const BRANCHES_MIN: usize = 3;

/// Returns the lookup keys of the constant branches, and the remaining branches.
pub(super) fn split(
    graph: &Graph,
    combinator: Combinator,
    branches: &[Id],
) -> (BTreeSet<String>, Vec<Id>) {
    let mut keys = BTreeSet::new();
    let mut others = Vec::new();
    for &id in branches {
        // Only branches with a single value are merged into the set. A long `enum` is already checked with a lookup,
        // and it could be copied many times, because many `anyOf` or `oneOf` lists may refer to it.
        let own = only_value(graph, id).filter(|_| branches.len() >= BRANCHES_MIN);
        let Some(key) = own.as_ref().map(key_of) else {
            others.push(id);
            continue;
        };
        // A value that matches two branches must fail a `oneOf`, so the duplicate stays a separate branch.
        if !keys.insert(key) && combinator == Combinator::OneOf {
            others.push(id);
        }
    }
    (keys, others)
}

/// Returns the single value that a subschema accepts, if the value is short and the subschema consists of a `const` or
/// `enum` and optionally a `type`.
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
