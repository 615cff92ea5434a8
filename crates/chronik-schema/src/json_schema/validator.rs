//! Validates payloads with the jsonschema crate, with bounded time and stack use for any schema.
//!
//! The `meter` module limits the work of each validation. This module rejects a schema in advance if it is meaningless,
//! or if the crate would need too much time or stack to compile it or to drop the compiled validator.

use std::sync::Arc;

use jsonschema::{Keyword, ValidationError};
use serde::Deserialize;
use serde_json::Value;

use super::instance;
use super::meter::{self, Check, KEYWORD};
use super::model::Graph;
use super::pattern::Pattern;
use super::text::{excerpt, quote};
use super::translate::{Definition, PATTERN_KEYWORD, Translation, translate};
use crate::{Budget, DEPTH_MAX, Invalid};

/// The maximum length of a chain of subschemas and references. The crate drops a compiled validator recursively, so a
/// longer chain could overflow the stack.
const CHAIN_MAX: usize = 500;

/// The maximum depth of the subschemas that an `unevaluatedProperties` or `unevaluatedItems` keyword depends on. It is
/// low because the crate compiles these keywords with large stack frames.
const UNEVALUATED_DEPTH_MAX: usize = 12;

/// The estimated memory of one subschema after the crate has compiled it.
const DEFINITION_BYTES: usize = 2 << 10;

pub(super) struct Validator {
    compiled: jsonschema::Validator,
    /// The estimated memory of the validator.
    pub(super) bytes: usize,
    /// The error for an unsupported pattern, if the schema has one. Every payload that needs that pattern is rejected.
    pub(super) unsupported: Option<String>,
}

/// Implements the keyword `pattern`. Holds the compiled pattern and its text.
struct Matches(Arc<Pattern>, String);

impl<'i> Keyword<'i> for Matches {
    fn is_valid(&self, instance: &'i Value) -> bool {
        instance.as_str().is_none_or(|text| self.0.is_match(text))
    }

    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(instance) {
            Ok(())
        } else {
            Err(ValidationError::custom(format!(
                "the value does not match {}",
                quote(&self.1)
            )))
        }
    }
}

impl Validator {
    pub(super) fn new(graph: &Graph) -> Result<Self, Invalid> {
        compile(graph)
            .map_err(|cause| Invalid::new(format!("the schema cannot validate payloads: {cause}")))
    }

    /// Validates a payload. An error names the path in the payload, but never includes a value from the payload.
    pub(super) fn validate(&self, payload: &[u8]) -> Result<(), Invalid> {
        let instance = instance::parse(payload)?;
        if meter::run(payload.len(), || self.compiled.is_valid(&instance))? {
            return Ok(());
        }
        let Ok(Err(error)) = meter::run(payload.len(), || self.compiled.validate(&instance)) else {
            return Err(Invalid::new("the payload does not match the schema"));
        };
        let cause = excerpt(&error.masked_with("the value").to_string());
        Err(Invalid::new(match error.instance_path().as_str() {
            "" => cause,
            path => format!("at {}: {cause}", excerpt(path)),
        }))
    }
}

fn compile(graph: &Graph) -> Result<Validator, Invalid> {
    let Translation {
        document,
        patterns,
        definitions,
    } = translate(graph)?;
    check_in_place(&definitions)?;
    check_chains(&definitions)?;
    let stack_start = meter::stack_position();
    let options =
        patterns.engine.options().with_keyword(
            KEYWORD,
            move |_, value, _| match Check::deserialize(value) {
                _ if meter::is_too_deep(stack_start) => {
                    Err(ValidationError::schema("it is nested too deeply"))
                }
                Ok(check) => Ok(Box::new(check)),
                Err(cause) => Err(ValidationError::schema(cause.to_string())),
            },
        );
    let of_strings = patterns.of_strings;
    let options = options.with_keyword(PATTERN_KEYWORD, move |_, value, _| {
        let found = value
            .as_str()
            .and_then(|text| of_strings.get_key_value(text));
        let (text, pattern) =
            found.ok_or_else(|| ValidationError::schema("a pattern was not compiled"))?;
        Ok(Box::new(Matches(Arc::clone(pattern), excerpt(text))))
    });
    let compiled = options.build(&document);
    Ok(Validator {
        compiled: compiled.map_err(|cause| Invalid::new(excerpt(&cause.to_string())))?,
        bytes: patterns.engine.bytes + definitions.len() * DEFINITION_BYTES,
        unsupported: patterns.unsupported,
    })
}

/// Checks the subschemas that apply to the same value for cycles and excessive nesting.
fn check_in_place(definitions: &[Definition]) -> Result<(), Invalid> {
    let order = post_order(definitions.len(), |index| {
        definitions[index].in_place.iter()
    });
    let mut budget = Budget::default();
    // The depth of each definition, and its size with the references expanded.
    let mut measures: Vec<Option<(usize, usize)>> = vec![None; definitions.len()];
    for index in order {
        let definition = &definitions[index];
        let mut depth = 1;
        let mut size = 1 + definition.width;
        for target in &definition.in_place {
            let (target_depth, target_size) = measures[*target].ok_or_else(|| {
                Invalid::new(
                    "a $ref leads back to its own schema without entering a property or an item",
                )
            })?;
            depth = depth.max(target_depth + 1);
            size = size.saturating_add(target_size);
        }
        if depth > DEPTH_MAX {
            return Err(Invalid::new(format!(
                "it nests more than {DEPTH_MAX} subschemas that apply to the same value"
            )));
        }
        // Charge the budget for compiling an `unevaluated` keyword. The crate walks all nested subschemas that apply to
        // the same value, and collects the properties and items that they evaluate.
        if definition.has_unevaluated {
            if depth > UNEVALUATED_DEPTH_MAX {
                return Err(Invalid::new(format!(
                    "an 'unevaluated' keyword depends on more than {UNEVALUATED_DEPTH_MAX} nested subschemas"
                )));
            }
            budget.spend_many(size.saturating_mul(depth))?;
        }
        measures[index] = Some((depth, size));
    }
    Ok(())
}

fn check_chains(definitions: &[Definition]) -> Result<(), Invalid> {
    let targets = |index: usize| {
        definitions[index]
            .in_place
            .iter()
            .chain(&definitions[index].below)
    };
    let mut lengths = vec![0; definitions.len()];
    for index in post_order(definitions.len(), targets) {
        lengths[index] = 1 + targets(index)
            .map(|target| lengths[*target])
            .max()
            .unwrap_or(0);
        if lengths[index] > CHAIN_MAX {
            return Err(Invalid::new(format!(
                "it has a chain of more than {CHAIN_MAX} subschemas and references"
            )));
        }
    }
    Ok(())
}

/// Orders the indexes so that each comes after its targets, except for a target that closes a cycle.
fn post_order<'a, I: Iterator<Item = &'a usize>>(
    count: usize,
    targets: impl Fn(usize) -> I,
) -> Vec<usize> {
    let mut order = Vec::new();
    let mut is_seen = vec![false; count];
    let mut stack = Vec::new();
    for start in 0..count {
        let mut next = Some(start);
        while let Some(index) = next.take() {
            if !std::mem::replace(&mut is_seen[index], true) {
                stack.push((index, targets(index)));
            }
            while let (None, Some((index, pending))) = (next, stack.last_mut()) {
                next = pending.next().copied();
                if next.is_none() {
                    order.push(*index);
                    stack.pop();
                }
            }
        }
    }
    order
}
