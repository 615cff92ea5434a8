//! Shrinks the alphabet of a pattern to one byte per character.
//!
//! When matched against UTF-8, `\p{L}` alone compiles to 40 KiB, and a counted repetition multiplies that size. But a
//! pattern distinguishes only a few kinds of characters, where a kind is a set of characters that the pattern treats
//! alike. Each non-ASCII kind is therefore mapped to one byte value from 128 up.

use std::collections::{BTreeMap, BTreeSet};

use regex_syntax::hir::{
    Class, ClassBytes, ClassBytesRange, ClassUnicode, Hir, HirKind, Repetition,
};

const ASCII_END: u32 = 128;

pub(super) struct Alphabet {
    /// The first code point of each range outside ASCII, with the byte of its kind.
    ranges: Vec<(u32, u8)>,
    /// One code point of each kind.
    samples: Vec<u32>,
}

/// Inclusive ranges of code points.
type Ranges = Vec<(u32, u32)>;

impl Alphabet {
    /// Builds the reduced alphabet of a pattern. Returns `None` if the pattern distinguishes more than 128 kinds of
    /// characters.
    pub(super) fn of(hir: &Hir) -> Option<Self> {
        let mut sets = BTreeSet::new();
        collect(hir, &mut sets);
        // Maps each code point to a bit mask of the sets that have a range beginning or ending there.
        let mut changes = BTreeMap::from([(ASCII_END, 0_u128)]);
        for (bit, set) in (0..).zip(sets) {
            for point in set.into_iter().flat_map(|(first, last)| [first, last + 1]) {
                *changes.entry(point).or_default() ^= 1_u128.checked_shl(bit)?;
            }
        }
        let mut ranges = Vec::new();
        let mut samples = Vec::new();
        let mut kinds = BTreeMap::new();
        let mut members = 0;
        for (point, change) in changes {
            members ^= change;
            let kind = *kinds.entry(members).or_insert_with(|| {
                samples.push(point);
                samples.len() - 1
            });
            ranges.push((point, u8::try_from(128 + kind).ok()?));
        }
        Some(Self { ranges, samples })
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&self.ranges[..])
    }

    pub(super) fn encode(&self, text: &str) -> Vec<u8> {
        let byte = |c: char| match self.ranges.partition_point(|range| range.0 <= c.into()) {
            0 => c as u8,
            after => self.ranges[after - 1].1,
        };
        text.chars().map(byte).collect()
    }

    /// Rewrites a pattern so that it matches the output of `encode`. The parser's nesting limit bounds the recursion.
    pub(super) fn rewrite(&self, hir: &Hir) -> Hir {
        let all = |parts: &[Hir]| parts.iter().map(|part| self.rewrite(part)).collect();
        match hir.kind() {
            HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => hir.clone(),
            HirKind::Literal(text) => Hir::literal(self.encode(&String::from_utf8_lossy(&text.0))),
            HirKind::Class(Class::Unicode(class)) => Hir::class(Class::Bytes(self.class(class))),
            HirKind::Repetition(repetition) => Hir::repetition(Repetition {
                sub: self.rewrite(&repetition.sub).into(),
                ..*repetition
            }),
            HirKind::Capture(capture) => self.rewrite(&capture.sub),
            HirKind::Concat(parts) => Hir::concat(all(parts)),
            HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        }
    }

    fn class(&self, class: &ClassUnicode) -> ClassBytes {
        let ranges = class.ranges();
        let contains = |point: u32| {
            let after = ranges.partition_point(|range| u32::from(range.start()) <= point);
            after > 0 && point <= ranges[after - 1].end().into()
        };
        let points = (0..ASCII_END).chain(self.samples.iter().copied());
        let members = (0..=u8::MAX)
            .zip(points)
            .filter(|(_, point)| contains(*point));
        ClassBytes::new(members.map(|(byte, _)| ClassBytesRange::new(byte, byte)))
    }
}

/// Adds the non-ASCII ranges of each character class and each literal character to `sets`.
fn collect(hir: &Hir, sets: &mut BTreeSet<Ranges>) {
    match hir.kind() {
        HirKind::Literal(text) => {
            let text = String::from_utf8_lossy(&text.0);
            let points = text.chars().filter(|c| !c.is_ascii()).map(u32::from);
            sets.extend(points.map(|point| vec![(point, point)]));
        }
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => {
            let ranges = class.iter().filter(|range| !range.end().is_ascii());
            let ranges =
                ranges.map(|range| (ASCII_END.max(range.start().into()), range.end().into()));
            sets.insert(ranges.collect());
        }
        kind => kind.subs().iter().for_each(|part| collect(part, sets)),
    }
}
