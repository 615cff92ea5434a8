//! The rules for arrays and for open, closed and partly open tuples.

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
        let writer_rest = Unlisted::new(self.writer, rest(writer));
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

    fn added_item(&mut self, path: String, reader: Id, writer: Unlisted) -> Result<(), Invalid> {
        match writer {
            Unlisted::Allowed if !accepts_anything(self.reader.shape(reader)) => {
                let message = "only the reader's tuple has this item, and the writer's tuple is open, so it allows any value here";
                self.broken("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", path, message);
            }
            Unlisted::Constrained(writer) if !self.nested(|| path.clone(), reader, writer)? => {
                let message = "only the reader's tuple has this item, and it refuses values that the writer allows for further items";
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
                let message = "only the writer's tuple has this item, and the reader's schema for further items refuses some of its values";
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
    arrays.additional.or(unevaluated)
}
