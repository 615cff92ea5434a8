//! Whether two types are the same, regardless of where the types within them are defined.

use std::collections::BTreeSet;
use std::mem::discriminant;

use super::model::{Field, Id, Kind, Type, Types};
use crate::{Budget, Invalid};

/// Whether to compare docs, aliases and enum defaults. Two definitions of the same name may differ in these.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Annotations {
    Compared,
    Ignored,
}

pub(super) fn are_equal(
    (left_types, left): (&Types, Id),
    (right_types, right): (&Types, Id),
    annotations: Annotations,
    budget: &mut Budget,
) -> Result<bool, Invalid> {
    let mut pending = vec![(left, right)];
    let mut seen = BTreeSet::new();
    while let Some(pair) = pending.pop() {
        budget.spend()?;
        let is_identical = std::ptr::eq(left_types, right_types) && pair.0 == pair.1;
        if is_identical || !seen.insert(pair) {
            continue;
        }
        let left = &left_types[pair.0];
        let right = &right_types[pair.1];
        let is_equal = left.full_name() == right.full_name()
            && left.properties == right.properties
            && have_equal_structure(&left.kind, &right.kind, &mut pending)
            && (annotations == Annotations::Ignored || have_equal_annotations(left, right));
        if !is_equal {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Compares the outer structure of two types, and adds the pairs of inner types to `pending`.
fn have_equal_structure(left: &Kind, right: &Kind, pending: &mut Vec<(Id, Id)>) -> bool {
    match (left, right) {
        (Kind::Array(left), Kind::Array(right)) | (Kind::Map(left), Kind::Map(right)) => {
            pending.push((*left, *right));
            true
        }
        (Kind::Union(left), Kind::Union(right)) => {
            pending.extend(left.iter().copied().zip(right.iter().copied()));
            left.len() == right.len()
        }
        (Kind::Record(left), Kind::Record(right)) => {
            let pairs = || left.fields.values().zip(right.fields.values());
            pending.extend(pairs().map(|(left, right)| (left.type_id, right.type_id)));
            left.fields.keys().eq(right.fields.keys())
                && pairs().all(|(left, right)| are_fields_equal(left, right))
        }
        (Kind::Enum(left), Kind::Enum(right)) => left.symbols.iter().eq(&right.symbols),
        (Kind::Fixed(left), Kind::Fixed(right)) => left == right,
        _ => discriminant(left) == discriminant(right),
    }
}

fn are_fields_equal(left: &Field, right: &Field) -> bool {
    left.default == right.default
        && left.order == right.order
        && left.properties == right.properties
}

fn have_equal_annotations(left: &Type, right: &Type) -> bool {
    let (Some(left_named), Some(right_named)) = (&left.named, &right.named) else {
        return true;
    };
    let are_parts_equal = match (&left.kind, &right.kind) {
        (Kind::Enum(left), Kind::Enum(right)) => left.default == right.default,
        (Kind::Record(left), Kind::Record(right)) => {
            let mut pairs = left.fields.values().zip(right.fields.values());
            pairs.all(|(left, right)| left.doc == right.doc && left.aliases == right.aliases)
        }
        _ => true,
    };
    are_parts_equal
        && left_named.doc == right_named.doc
        && left_named.aliases == right_named.aliases
}
