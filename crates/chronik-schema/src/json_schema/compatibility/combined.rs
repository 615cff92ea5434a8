//! The rules for `allOf`, `anyOf` and `oneOf`, and for a change of type.
//!
//! Each branch of the shorter list must be matched with a distinct compatible branch of the other list, in any order.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use super::{Comparison, describe};
use crate::Invalid;
use crate::json_schema::matching::match_branches;
use crate::json_schema::model::{Combinator, Graph, Id, Shape};

type Combined<'a> = (Combinator, &'a [Id]);

impl Comparison<'_> {
    /// Compares two nodes of different kinds. At most one of the nodes is a combination, such as `anyOf`. Where the
    /// combinator permits, it is enough that one of its branches is compatible with the other node.
    pub(super) fn different_kinds(&mut self, reader: Id, writer: Id) -> Result<(), Invalid> {
        let candidates: Vec<_> = match (self.reader.shape(reader), self.writer.shape(writer)) {
            (Shape::Combined(kind, branches), _) if branches.len() == 1 || !kind.needs_all() => {
                branches.iter().map(|branch| (*branch, writer)).collect()
            }
            (_, Shape::Combined(kind, branches)) if branches.len() == 1 || kind.needs_all() => {
                branches.iter().map(|branch| (reader, *branch)).collect()
            }
            _ => Vec::new(),
        };
        let mut accepts = false;
        for &(reader, writer) in &candidates {
            accepts |= self.accepts(reader, writer)?;
        }
        if accepts {
            return Ok(());
        }
        self.broken("TYPE_CHANGED", "", self.contrast(reader, writer));
        let mut alike = candidates
            .iter()
            .filter(|(reader, writer)| self.are_alike(*reader, *writer));
        if let (Some(&(reader, writer)), None) = (alike.next(), alike.next()) {
            self.nested(String::new, reader, writer)?;
        }
        Ok(())
    }

    pub(super) fn combined(&mut self, reader: Combined, writer: Combined) -> Result<(), Invalid> {
        let (reads, readers) = reader;
        let (writes, writers) = writer;
        let pair = &self.pairs[self.current];
        let reader_id = pair.reader;
        let writer_id = pair.writer;
        let is_extension = match (reads.keyword(), readers.len(), writers.len()) {
            ("anyOf", ..) | ("oneOf", _, 1) | (_, 1, 1) => true,
            (_, 1, _) if writes.needs_all() => true,
            (keyword, ..) => keyword == writes.keyword(),
        };
        if !is_extension {
            self.broken(
                "COMBINED_TYPE_CHANGED",
                "",
                self.contrast(reader_id, writer_id),
            );
            return Ok(());
        }
        let counts = |what| {
            let contrast = self.contrast(reader_id, writer_id);
            format!(
                "the reader has {what} than the writer ({} and {}): {contrast}",
                readers.len(),
                writers.len()
            )
        };
        if readers.len() > writers.len() && reads.needs_all() {
            self.broken("PRODUCT_TYPE_EXTENDED", "", counts("more constraints"));
        } else if readers.len() < writers.len() && !writes.needs_all() {
            self.broken("SUM_TYPE_NARROWED", "", counts("fewer alternatives"));
        }

        let guesses = self.guesses(readers, writers);
        let fits = |left: usize, right: usize| self.accepts(readers[right], writers[left]);
        let partners = match_branches(&guesses, readers.len(), fits)?;
        let mut taken: BTreeSet<_> = partners.iter().flatten().copied().collect();
        if taken.len() == readers.len().min(writers.len()) {
            return Ok(());
        }
        for (left, &written) in writers.iter().enumerate() {
            if partners[left].is_some() {
                continue;
            }
            let path = match writes {
                Combinator::Keywords | Combinator::Types => String::new(),
                _ => format!("/{}/{left}", writes.keyword()),
            };
            let label = self.writer.nodes[written].label.as_ref();
            let label = label.map_or_else(String::new, |label| format!(" '{label}'"));
            let message = format!(
                "the writer's subschema{label} ({}) has no compatible counterpart of its own in the reader",
                describe(self.writer, written)
            );
            self.broken("COMBINED_TYPE_SUBSCHEMAS_CHANGED", path.clone(), message);
            // Also compare the unmatched branch with its most likely counterpart in the reader, because those findings
            // show the user what has changed.
            self.budget.spend_many(readers.len())?;
            let mut candidates = std::iter::once(guesses[left]).chain(0..readers.len());
            let is_free = |right: &usize| *right < readers.len() && !taken.contains(right);
            if let Some(right) =
                candidates.find(|right| is_free(right) && self.are_alike(readers[*right], written))
            {
                taken.insert(right);
                self.nested(|| path, readers[right], written)?;
            }
        }
        Ok(())
    }

    /// Guesses the reader's branch that matches each of the writer's branches: the branch with the same label, or else
    /// the branch after the previous guess.
    fn guesses(&self, readers: &[Id], writers: &[Id]) -> Vec<usize> {
        fn label<'a>(graph: &'a Graph, id: &Id) -> Option<&'a str> {
            graph.nodes[*id].label.as_deref()
        }
        let mut by_label: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (right, id) in readers.iter().enumerate().rev() {
            by_label
                .entry(label(self.reader, id))
                .or_default()
                .push(right);
        }
        let mut next = 0;
        let guesses = writers.iter().map(|id| {
            let same = by_label.get_mut(&label(self.writer, id));
            let guess = same.and_then(Vec::pop).unwrap_or(next);
            next = guess + 1;
            guess
        });
        guesses.collect()
    }

    fn are_alike(&self, reader: Id, writer: Id) -> bool {
        discriminant(self.reader.shape(reader)) == discriminant(self.writer.shape(writer))
    }

    fn contrast(&self, reader: Id, writer: Id) -> String {
        let reader = describe(self.reader, reader);
        let writer = describe(self.writer, writer);
        format!("the reader expects {reader}, and the writer has {writer}")
    }
}
