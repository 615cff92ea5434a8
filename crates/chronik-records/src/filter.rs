//! Filters on the fields of records, such as `status = "PAID" and total > 100`.
//!
//! A condition consists of a field and a test. It is true if any value of the field passes the test, so it is never
//! true for a missing field. The parser limits the number of conditions, and one walk over the record finds all their
//! fields, so the cost is linear in the record's size.

mod parser;

use std::cmp::Ordering;

use chronik_types::Decimal;

use crate::field::{self, Field};
use crate::{Record, Search, SyntaxError};

/// A parsed filter on the fields of records. The default matches every record.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Condition `i` consists of `fields[i]` and `tests[i]`.
    fields: Vec<Field>,
    tests: Vec<Test>,
    expression: Option<Expression>,
    /// A bit mask with one bit per field. A bit is set once its field has been found in any record.
    seen: u64,
}

#[derive(Clone, Debug)]
enum Expression {
    Condition(usize),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

#[derive(Clone, Debug)]
enum Test {
    Exists,
    OneOf(Vec<Literal>),
    Differs(Literal),
    /// Compares the value with the literal. The test passes if the function returns true for the resulting `Ordering`.
    Ordered(fn(Ordering) -> bool, Literal),
    Contains(Box<Search>),
}

#[derive(Clone, Debug)]
enum Literal {
    Null,
    Number(String),
    /// A string, or `true` or `false`.
    Text(String),
}

impl Filter {
    /// Parses a filter. The empty filter matches every record. Relative times are counted from `now`.
    pub fn parse(text: &str, now: i64) -> Result<Self, SyntaxError> {
        parser::parse(text, now)
    }

    /// Whether the filter has no condition, so that it matches every record.
    pub const fn is_empty(&self) -> bool {
        self.expression.is_none()
    }

    /// Whether a record matches the filter.
    pub fn matches(&mut self, record: &Record<'_>) -> bool {
        let Some(expression) = &self.expression else {
            return true;
        };
        let mut holding = 0_u64;
        field::visit(&self.fields, record, &mut |index, value| {
            let bit = 1 << index;
            self.seen |= bit;
            if holding & bit == 0 && self.tests[index].passes(value) {
                holding |= bit;
            }
        });
        expression.holds(holding)
    }

    /// Returns the fields that have not been found in any record so far. Their names may be misspelt.
    pub fn missing_fields(&self) -> Vec<&str> {
        let fields = self.fields.iter().enumerate();
        let missing = fields.filter(|(index, _)| self.seen & (1 << index) == 0);
        let mut names: Vec<_> = missing.map(|(_, field)| field.name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

impl Expression {
    fn holds(&self, conditions: u64) -> bool {
        match self {
            Self::Condition(index) => conditions & (1 << index) != 0,
            Self::Not(inner) => !inner.holds(conditions),
            Self::All(parts) => parts.iter().all(|part| part.holds(conditions)),
            Self::Any(parts) => parts.iter().any(|part| part.holds(conditions)),
        }
    }
}

impl Test {
    fn passes(&mut self, value: Option<&str>) -> bool {
        let number = value.and_then(Decimal::parse_json);
        let by_number =
            |literal: &str| Some(number.as_ref()?.compare(&Decimal::parse_json(literal)?));
        let equals = |literal: &Literal| match literal {
            Literal::Null => value.is_none(),
            Literal::Number(literal) => by_number(literal) == Some(Ordering::Equal),
            Literal::Text(literal) => value == Some(literal),
        };
        match self {
            Self::Exists => true,
            Self::OneOf(literals) => literals.iter().any(equals),
            Self::Differs(literal) => !equals(literal),
            Self::Ordered(passes, literal) => {
                let order = match literal {
                    Literal::Null => None,
                    Literal::Number(literal) => by_number(literal),
                    Literal::Text(literal) => by_number(literal)
                        .or_else(|| value.map(|value| value.cmp(literal.as_str()))),
                };
                order.is_some_and(*passes)
            }
            Self::Contains(search) => value.is_some_and(|value| search.finds(value)),
        }
    }
}

#[cfg(test)]
mod tests;
