//! The rules for arrays and for open, closed and partly open tuples.

use std::cmp::Ordering;

use super::{Comparison, Unlisted, accepts_anything, scalars};
use crate::Invalid;
use crate::json_schema::model::{Arrays, Id, Shape};

impl Comparison<'_> {
    pub(super) fn arrays(&mut self, reader: &Arrays, writer: &Arrays) -> Result<(), Invalid> {
        self.range(scalars::ITEMS, &reader.size, &writer.size);
        if reader.is_unique && !writer.is_unique {
            let message = "the reader requires unique items, and the writer allows duplicates";
            self.broken("UNIQUE_ITEMS_ADDED", "/uniqueItems", message);
        }
        self.contains(reader, writer)?;
        match (reader.items, writer.items) {
            (Some(reader), Some(writer)) => {
                _ = self.nested(|| "/items".to_owned(), reader, writer)?
            }
            (Some(_), None) => {
                let message = "the reader has one schema for all items, and the writer has none";
                self.broken("SCHEMA_ADDED", "/items", message);
            }
            (None, _) => {}
        }

        let reader_rest = Unlisted::new(self.reader, rest(reader));
        // `unevaluatedItems` does not apply to the items that match `contains`.
        let is_exempt = writer.contains.is_some() && rest(writer) == writer.unevaluated;
        let writer_rest = Unlisted::new(self.writer, rest(writer));
        let writer_rest = if is_exempt && !self.exempts_as_much(reader, writer)? {
            Unlisted::Allowed
        } else {
            writer_rest
        };
        let [reads, writes] =
            [reader, writer].map(|side| side.tuple.as_deref().unwrap_or_default());
        for index in 0..reads.len().max(writes.len()) {
            let path = |side: &Arrays| format!("/{}/{index}", side.keywords[0]);
            match (reads.get(index), writes.get(index)) {
                (Some(read), Some(written)) => _ = self.nested(|| path(reader), *read, *written)?,
                (Some(read), None) => self.added_item(path(reader), *read, writer_rest)?,
                (None, Some(written)) => self.removed_item(path(writer), reader_rest, *written)?,
                (None, None) => {}
            }
        }
        let keyword = match reader.additional {
            Some(_) => reader.keywords[1],
            None => "unevaluatedItems",
        };
        let rules = ["ADDITIONAL_ITEMS_REMOVED", "ADDITIONAL_ITEMS_NARROWED"];
        self.unlisted(keyword, rules, reader_rest, writer_rest)
    }

    /// Whether every item that the writer exempts from `unevaluatedItems` is also exempt for the reader. An item is
    /// exempt if it matches the `contains` keyword.
    fn exempts_as_much(&mut self, reader: &Arrays, writer: &Arrays) -> Result<bool, Invalid> {
        let length = |of: &Arrays| of.tuple.as_ref().map_or(0, Vec::len);
        let is_alike = rest(reader) == reader.unevaluated && length(reader) <= length(writer);
        match reader.contains.zip(writer.contains).filter(|_| is_alike) {
            Some((reads, writes)) => self.accepts(reads, writes),
            None => Ok(false),
        }
    }

    fn contains(&mut self, reader: &Arrays, writer: &Arrays) -> Result<(), Invalid> {
        let Some(reads) = reader.contains else {
            return Ok(());
        };
        let least = |of: &Arrays| {
            of.contains_count
                .min
                .as_ref()
                .map_or(1.0, |bound| bound.value)
        };
        let most = reader.contains_count.max.as_ref();
        let Some(writes) = writer.contains else {
            if least(reader) > 0.0 || most.is_some() {
                self.broken(
                    "CONTAINS_ADDED",
                    "/contains",
                    "only the reader has 'contains'",
                );
            }
            return Ok(());
        };
        if least(reader) > least(writer) {
            let reader = least(reader);
            let writer = least(writer);
            let message =
                format!("the reader's 'minContains' is {reader}, and the writer's is {writer}");
            self.broken("MIN_CONTAINS_INCREASED", "/minContains", message);
        }
        if least(reader) > 0.0 {
            self.nested(|| "/contains".to_owned(), reads, writes)?;
        }
        self.limit(
            scalars::MAX_CONTAINS,
            most,
            writer.contains_count.max.as_ref(),
            Ordering::Less,
        );
        if most.is_some() && !self.is_within(reads, writes)? {
            let message =
                "more items count towards the reader's 'maxContains' than towards the writer's";
            self.broken("CONTAINS_EXTENDED", "/contains", message);
        }
        Ok(())
    }

    fn added_item(&mut self, path: String, reader: Id, writer: Unlisted) -> Result<(), Invalid> {
        match writer {
            Unlisted::Allowed if !accepts_anything(self.reader.shape(reader)) => {
                let message = "only the reader's tuple has this item, and the writer's tuple is open, so it allows \
                               any value here";
                self.broken("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", path, message);
            }
            Unlisted::Constrained(writer) if !self.nested(|| path.clone(), reader, writer)? => {
                let message = "only the reader's tuple has this item, and it refuses values that the writer allows \
                               for further items";
                self.broken(
                    "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    path,
                    message,
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn removed_item(&mut self, path: String, reader: Unlisted, writer: Id) -> Result<(), Invalid> {
        match reader {
            Unlisted::Forbidden if !matches!(self.writer.shape(writer), Shape::Literal(false)) => {
                let message =
                    "only the writer's tuple has this item, and the reader allows no further items";
                self.broken("ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL", path, message);
            }
            Unlisted::Constrained(reader) if !self.nested(|| path.clone(), reader, writer)? => {
                let message = "only the writer's tuple has this item, and the reader's schema for further items \
                               refuses some of its values";
                self.broken(
                    "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    path,
                    message,
                );
            }
            _ => {}
        }
        Ok(())
    }
}

/// The schema of the items after the tuple.
fn rest(arrays: &Arrays) -> Option<Id> {
    let unevaluated = arrays.unevaluated.filter(|_| arrays.items.is_none());
    let additional = arrays.additional.filter(|_| arrays.tuple.is_some());
    additional.or(unevaluated)
}
