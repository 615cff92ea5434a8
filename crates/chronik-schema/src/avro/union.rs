//! Decides which branch of a union a JSON value selects. The encoder writes that branch. The decoder wraps a value as
//! `{"branch": value}` if the bare value would select a different branch.
//!
//! Only the top level of a value is examined, so that the cost of nested unions is bounded by their size.

use indexmap::IndexSet;

use super::binary::Fault;
use super::model::{Id, Kind, Record, Types};
use super::scalar::{self, Fit};
use crate::Budget;
use crate::json::Json;

/// The top level of a JSON value, without the values nested in it.
pub(super) enum Shape<'a> {
    Scalar(&'a Json),
    Array,
    Object(IndexSet<&'a str>),
}

impl<'a> Shape<'a> {
    pub(super) fn of(json: &'a Json) -> Self {
        match json {
            Json::Array(_) => Self::Array,
            Json::Object(members) => Self::Object(members.keys().map(String::as_str).collect()),
            _ => Self::Scalar(json),
        }
    }

    /// The number of budget steps that comparing this shape with one branch costs.
    fn steps(&self) -> usize {
        match self {
            Self::Scalar(Json::String(text) | Json::Number(text)) => 1 + text.len() / 16,
            Self::Object(keys) => 1 + keys.iter().map(|key| 1 + key.len() / 16).sum::<usize>(),
            _ => 1,
        }
    }
}

/// The index of the selected union branch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    Bare(usize),
    /// The value is wrapped as `{"branch": value}`, so the key names the branch.
    Wrapped(usize),
}

/// Selects the branch for a value. If the value is wrapped as `{"branch": value}`, the key decides. Otherwise the first
/// branch that fits exactly is selected, or else the first that fits loosely.
pub(super) fn choose(
    types: &Types,
    branches: &[Id],
    shape: &Shape<'_>,
    budget: &mut Budget,
) -> Result<Option<Choice>, Fault> {
    if let Shape::Object(keys) = shape
        && keys.len() == 1
    {
        spend(budget, branches.len())?;
        let is_named = |id: &Id| types[*id].full_name() == keys[0];
        if let Some(index) = branches.iter().position(is_named) {
            return Ok(Some(Choice::Wrapped(index)));
        }
    }
    if let Some(index) = optional_branch(types, branches) {
        let is_null = matches!(shape, Shape::Scalar(Json::Null));
        return Ok(Some(Choice::Bare(if is_null { 1 - index } else { index })));
    }
    let steps = shape.steps();
    let mut loose = None;
    for (index, id) in branches.iter().enumerate() {
        spend(budget, steps)?;
        let fit = match (&types[*id].kind, shape) {
            (Kind::Array(_), Shape::Array) => Some(Fit::Exact),
            (Kind::Map(_), Shape::Object(_)) => Some(Fit::Loose),
            (Kind::Record(record), Shape::Object(keys)) => record_fit(record, keys, budget)?,
            (_, Shape::Scalar(json)) => {
                let mut written = Vec::new();
                let fit = scalar::write(&types[*id], json, &mut written);
                spend(budget, written.len() / 16)?;
                fit
            }
            _ => None,
        };
        match fit {
            Some(Fit::Exact) => return Ok(Some(Choice::Bare(index))),
            Some(Fit::Loose) => loose = loose.or(Some(index)),
            None => {}
        }
    }
    Ok(loose.map(Choice::Bare))
}

/// Checks how well an object's keys fit a record. The fit is loose if some fields are missing but have defaults.
fn record_fit(
    record: &Record,
    keys: &IndexSet<&str>,
    budget: &mut Budget,
) -> Result<Option<Fit>, Fault> {
    if !keys.iter().all(|key| record.fields.contains_key(*key)) {
        return Ok(None);
    }
    if keys.len() == record.fields.len() {
        return Ok(Some(Fit::Exact));
    }
    spend(budget, record.fields.len())?;
    let mut required = record.fields.iter().filter(|(_, f)| f.default.is_none());
    let is_complete = required.all(|(name, _)| keys.contains(name.as_str()));
    Ok(is_complete.then_some(Fit::Loose))
}

/// Returns the index of the non-null branch if the union consists of null and one other type.
fn optional_branch(types: &Types, branches: &[Id]) -> Option<usize> {
    let is_null = |id: &Id| matches!(types[*id].kind, Kind::Null);
    match branches {
        [first, _] if is_null(first) => Some(1),
        [_, second] if is_null(second) => Some(0),
        _ => None,
    }
}

/// Whether every value of `branch` selects that branch without being wrapped.
pub(super) fn is_always_bare(types: &Types, branches: &[Id], branch: Id) -> bool {
    let is_optional = optional_branch(types, branches).is_some();
    match &types[branch].kind {
        Kind::Null | Kind::Boolean | Kind::Array(_) => true,
        Kind::Map(_) => false,
        Kind::Record(record) if is_optional && record.fields.len() == 1 => {
            let is_key = |id: &Id| record.fields.contains_key(types[*id].full_name());
            !branches.iter().any(is_key)
        }
        _ => is_optional,
    }
}

pub(super) fn spend(budget: &mut Budget, steps: usize) -> Result<(), Fault> {
    let too_costly = |_| Fault::new("the value takes too many steps for its size with this schema");
    budget.spend_many(steps).map_err(too_costly)
}

/// Lists the names of the branches, for an error message.
pub(super) fn describe(types: &Types, branches: &[Id]) -> String {
    list(branches.iter().map(|id| types[*id].full_name()))
}

pub(super) fn describe_type(types: &Types, id: Id) -> String {
    match &types[id].kind {
        Kind::Union(branches) => format!("union {}", describe(types, branches)),
        _ => types[id].to_string(),
    }
}

/// Lists the first few names in brackets.
pub(super) fn list<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    const SHOWN_MAX: usize = 12;
    let rest = if names.len() > SHOWN_MAX { ", ..." } else { "" };
    let names = names.take(SHOWN_MAX).map(|name| format!("{name:.100}"));
    format!("[{}{rest}]", names.collect::<Vec<_>>().join(", "))
}
