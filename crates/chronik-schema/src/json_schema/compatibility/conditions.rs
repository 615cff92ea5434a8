//! The rules for `if`, `then` and `else`.

use super::Comparison;
use crate::Invalid;
use crate::json_schema::model::Id;

impl Comparison<'_> {
    /// Compares the `if`, `then` and `else` keywords. Comparing the `then` and `else` branches is meaningful only if
    /// both schemas have the same condition, so a changed `if` is reported as well.
    pub(super) fn conditions(
        &mut self,
        reader: [Option<Id>; 3],
        writer: [Option<Id>; 3],
    ) -> Result<(), Invalid> {
        let ([Some(reads), then, otherwise], [writes, ..]) = (reader, writer) else {
            return Ok(());
        };
        let Some(writes) = writes else {
            if then.or(otherwise).is_some() {
                self.broken("CONDITION_ADDED", "/if", "only the reader has 'if'");
            }
            return Ok(());
        };
        // A value must not reach the reader's `then` or `else` unless it reaches the same branch of the writer.
        let gains_then = then.is_some() && !self.is_within(reads, writes)?;
        if gains_then || (otherwise.is_some() && !self.accepts(reads, writes)?) {
            let message = "the reader's 'if' sends values to a branch that the writer's does not";
            self.broken("CONDITION_CHANGED", "/if", message);
        }
        self.optional(("then", "CONDITION_ADDED"), then, writer[1])?;
        self.optional(("else", "CONDITION_ADDED"), otherwise, writer[2])
    }
}
