//! Limits the time and the stack of one validation, for which the jsonschema crate has no setting.
//!
//! The schema is translated so that a custom keyword runs before each subschema and charges the cost of that subschema
//! to a meter. Once a limit is reached, no further subschema is entered, and the validation result is discarded. The
//! meter is thread-local, because the crate passes no context to a custom keyword.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Write;

use jsonschema::{Keyword, ValidationError};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Invalid;

/// The name of the custom keyword, whose value is a [`Check`].
pub(super) const KEYWORD: &str = "x-check";

/// The allowance of steps for one payload. A step is roughly the work of applying one subschema to one value.
const STEPS: Allowance = Allowance {
    fixed: 50_000,
    per_byte: 64,
};

/// The allowance for pattern matching, counted as pattern states times bytes matched. That product is the worst case,
/// because the regex engine rarely visits all states.
const PATTERN_STATES: Allowance = Allowance {
    fixed: 16_000_000,
    per_byte: 512,
};

/// The stack space that one validation may use, which is half of a thread's stack.
const STACK_BYTES_MAX: usize = 1 << 20;

/// How many bytes of a string are read in one step.
pub(super) const STEP_BYTES: usize = 64;

/// The amount of work that one payload may use: a fixed part plus a part per payload byte.
struct Allowance {
    fixed: usize,
    per_byte: usize,
}

thread_local! {
    static METER: RefCell<Meter> = RefCell::default();
}

#[derive(Default)]
struct Meter {
    steps_left: usize,
    states_left: usize,
    stack_start: usize,
    /// Why the validation was stopped.
    refusal: Option<String>,
}

/// Runs one validation of a payload of this size.
pub(super) fn run<T>(payload_bytes: usize, validate: impl FnOnce() -> T) -> Result<T, Invalid> {
    let total = |Allowance { fixed, per_byte }| {
        payload_bytes.saturating_mul(per_byte).saturating_add(fixed)
    };
    METER.set(Meter {
        steps_left: total(STEPS),
        states_left: total(PATTERN_STATES),
        stack_start: stack_position(),
        refusal: None,
    });
    let result = validate();
    match METER.take().refusal {
        None => Ok(result),
        Some(cause) => Err(Invalid::new(format!(
            "the payload cannot be validated: {cause}"
        ))),
    }
}

/// Charges the meter, and returns whether the validation may continue.
fn charge(steps: usize, states: usize) -> bool {
    METER.with_borrow_mut(|meter| {
        let cause = if meter.refusal.is_some() {
            return false;
        } else if steps > meter.steps_left {
            "the schema takes too many steps for a payload of this size"
        } else if states > meter.states_left {
            "the schema's patterns take too many steps for strings of this length"
        } else if is_too_deep(meter.stack_start) {
            "it is nested too deeply for the subschemas that apply at each level"
        } else {
            meter.steps_left -= steps;
            meter.states_left -= states;
            return true;
        };
        meter.refusal = Some(cause.to_owned());
        false
    })
}

/// Whether the stack has grown beyond its limit since it was at `start`.
pub(super) fn is_too_deep(start: usize) -> bool {
    start.abs_diff(stack_position()) > STACK_BYTES_MAX
}

pub(super) fn stack_position() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}

#[derive(Serialize, Deserialize)]
pub(super) enum Check {
    /// Passes if the cost of a subschema is within the limits.
    Charge(Cost),
    /// Fails with this message.
    Fail(String),
    /// Stops the validation with this reason.
    Refuse(String),
    /// Implements `uniqueItems`. The crate's own implementation is quadratic for arrays that hold only arrays.
    Unique,
    /// Passes if the key of the value (see `key_of`) is in this set.
    Among(BTreeSet<String>),
}

/// The cost of a subschema, excluding the nested subschemas that charge their own cost.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Cost {
    pub(super) steps: usize,
    pub(super) item_steps: usize,
    pub(super) member_steps: usize,
    /// The number of regex states in the patterns that apply to a string value. `name_states` counts the states in the
    /// patterns that apply to an object's member names.
    pub(super) string_states: usize,
    pub(super) name_states: usize,
}

impl Cost {
    fn charge(&self, instance: &Value) -> bool {
        let (steps, states) = match instance {
            Value::String(text) => (
                text.len() / STEP_BYTES,
                text.len().saturating_mul(self.string_states),
            ),
            Value::Array(items) => (items.len() * self.item_steps, 0),
            Value::Object(members) if self.member_steps > 0 => {
                let bytes: usize = members.keys().map(String::len).sum();
                let steps = (members.len() + bytes / STEP_BYTES) * self.member_steps;
                (steps, bytes.saturating_mul(self.name_states))
            }
            _ => (0, 0),
        };
        charge(1 + self.steps + steps, states)
    }
}

impl<'i> Keyword<'i> for Check {
    fn is_valid(&self, instance: &'i Value) -> bool {
        match self {
            Self::Charge(cost) => cost.charge(instance),
            Self::Fail(_) => false,
            Self::Refuse(cause) => {
                METER.with_borrow_mut(|meter| {
                    _ = meter.refusal.get_or_insert_with(|| cause.clone())
                });
                false
            }
            Self::Among(keys) => {
                let key = key_of(instance);
                charge(1 + key.len() / 16, 0) && keys.contains(&key)
            }
            Self::Unique => instance.as_array().is_none_or(|items| are_unique(items)),
        }
    }

    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        match self {
            _ if self.is_valid(instance) => Ok(()),
            Self::Fail(message) | Self::Refuse(message) => Err(ValidationError::custom(message)),
            Self::Unique => Err(ValidationError::custom("the array has two equal items")),
            Self::Among(keys) => Err(ValidationError::custom(format!(
                "the value is not one of the {} listed values",
                keys.len()
            ))),
            Self::Charge(_) => Err(ValidationError::custom("the validation was stopped")),
        }
    }
}

fn are_unique(items: &[Value]) -> bool {
    let mut seen = BTreeSet::new();
    items.iter().all(|item| {
        let key = key_of(item);
        charge(4 + key.len() / 4, 0) && seen.insert(key)
    })
}

/// Returns a lookup key that two values share only if they are equal.
pub(super) fn key_of(value: &Value) -> String {
    let mut key = String::new();
    write_key(&mut key, value);
    key
}

fn write_key(key: &mut String, value: &Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            _ = match number.as_f64().unwrap_or_default() {
                float if float.fract() == 0.0 && float.abs() < 1e30 => {
                    write!(key, "{}", float as i128)
                }
                float => write!(key, "{float:e}"),
            };
        }
        Value::Array(items) => {
            key.push('[');
            items.iter().for_each(|item| write_key(key, item));
        }
        Value::Object(members) => {
            key.push('{');
            for (name, value) in members {
                _ = write!(key, "{}:{name}", name.len());
                write_key(key, value);
            }
        }
        scalar => _ = write!(key, "{scalar}"),
    }
    key.push(';');
}
