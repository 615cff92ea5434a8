//! The failed jobs of a share group in one partition.
//!
//! They are kept in pages, so that a change rewrites only a few bytes. Each page has the jobs from its name up to the
//! name of the next page.

use std::collections::BTreeMap;
use std::ops::Range;

use chronik_protocol::{FailedCounts, FailedPage, FailedRange, Failure};

/// A page with more ranges is split.
const PAGE_RANGES_MAX: usize = 64;

/// The failed jobs of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FailedJobs {
    pages: BTreeMap<i64, FailedPage>,
    counts: FailedCounts,
    weight: usize,
}

impl FailedJobs {
    /// The numbers of all jobs.
    pub const fn counts(&self) -> FailedCounts {
        self.counts
    }

    /// The numbers of the jobs whose records are still in a log that starts at `log_start`.
    pub fn counts_from(&self, log_start: i64) -> FailedCounts {
        let mut counts = self.counts;
        for page in self.pages.range(..log_start).map(|(_, page)| page) {
            let deleted = if page.end() <= log_start {
                page.counts()
            } else {
                FailedCounts::of(within(page.ranges(), 0..log_start))
            };
            counts.add(deleted, -1);
        }
        counts
    }

    /// The pages in ascending order.
    pub fn pages(&self) -> impl Iterator<Item = &FailedPage> {
        self.pages.values()
    }

    /// The jobs at these offsets, in ascending order.
    pub fn ranges(&self, offsets: Range<i64>) -> impl Iterator<Item = FailedRange> {
        within(
            self.pages_in(offsets.clone()).flat_map(FailedPage::ranges),
            offsets,
        )
    }

    /// The jobs that are being retried, in ascending order.
    pub(crate) fn retrying(&self) -> impl Iterator<Item = FailedRange> {
        self.counted(|counts| counts.retrying)
            .filter(|(_, failure)| failure.is_retrying)
    }

    /// The jobs that need a dead letter, in ascending order.
    pub(crate) fn letters(&self) -> impl Iterator<Item = FailedRange> {
        self.counted(|counts| counts.letters)
            .filter(|(_, failure)| failure.needs_letter)
    }

    /// The jobs of the pages in which `count` is not zero.
    fn counted(&self, count: fn(&FailedCounts) -> i64) -> impl Iterator<Item = FailedRange> {
        let pages = self.pages().take_while(move |_| count(&self.counts) > 0);
        pages
            .filter(move |page| count(&page.counts()) > 0)
            .flat_map(FailedPage::ranges)
    }

    /// An estimate of the memory that the pages use, in bytes.
    pub const fn weight(&self) -> usize {
        self.weight
    }

    /// Returns a page, which is empty if there is none with this name.
    pub(crate) fn page(&self, name: i64) -> FailedPage {
        self.pages
            .get(&name)
            .cloned()
            .unwrap_or_else(|| FailedPage::of(name, &[]))
    }

    /// Adds, replaces or removes a page.
    pub fn put(&mut self, page: FailedPage) {
        self.counts.add(page.counts(), 1);
        self.weight += page.weight();
        let old = if page.bytes().is_empty() {
            self.pages.remove(&page.name())
        } else {
            self.pages.insert(page.name(), page)
        };
        if let Some(old) = old {
            self.counts.add(old.counts(), -1);
            self.weight -= old.weight();
        }
    }

    /// Adds jobs, or replaces them. Returns the names of the changed pages.
    pub(crate) fn insert(&mut self, (offsets, failure): FailedRange) -> Vec<i64> {
        let mut changed = Vec::new();
        let mut end = offsets.end;
        while end > offsets.start {
            let name = self
                .pages
                .range(..end)
                .next_back()
                .map_or(0, |(name, _)| *name);
            let added = offsets.start.max(name)..end;
            let old = self.page(name).ranges();
            let ranges = within(old.clone(), 0..added.start).chain([(added.clone(), failure)]);
            changed.extend(self.rewrite(name, ranges.chain(within(old, added.end..i64::MAX))));
            end = added.start;
        }
        changed
    }

    /// Changes or removes the jobs at these offsets, in at most `pages_max` pages. Returns the names of the changed
    /// pages, and the offset up to which the jobs are changed.
    pub(crate) fn update(
        &mut self,
        offsets: Range<i64>,
        pages_max: usize,
        change: impl Fn(Failure) -> Option<Failure>,
    ) -> (Vec<i64>, i64) {
        let mut changed = Vec::new();
        let mut at = offsets.start;
        while changed.len() < pages_max {
            let Some(page) = self.pages_in(at..offsets.end).next() else {
                return (changed, offsets.end);
            };
            at = page.end().min(offsets.end);
            let old = page.ranges();
            let inside = within(old.clone(), offsets.clone());
            let inside = inside.filter_map(|(offsets, failure)| Some((offsets, change(failure)?)));
            let ranges = within(old.clone(), 0..offsets.start).chain(inside);
            changed.extend(self.rewrite(
                page.name(),
                ranges.chain(within(old, offsets.end..i64::MAX)),
            ));
        }
        (changed, at)
    }

    fn pages_in(&self, Range { start, end }: Range<i64>) -> impl Iterator<Item = &FailedPage> {
        let first = self
            .pages
            .range(..=start)
            .next_back()
            .map_or(start, |(name, _)| *name);
        let pages = self.pages.range(first..).map(|(_, page)| page);
        pages
            .take_while(move |page| page.name().max(start) < end)
            .filter(move |page| page.end() > start)
    }

    /// Stores the ranges of a page, and splits the page if they are too many. Returns the names of the changed pages.
    fn rewrite(&mut self, name: i64, ranges: impl Iterator<Item = FailedRange>) -> Vec<i64> {
        let mut merged: Vec<FailedRange> = Vec::new();
        for (offsets, failure) in ranges {
            match merged.last_mut() {
                Some((last, same)) if last.end == offsets.start && *same == failure => {
                    last.end = offsets.end
                }
                _ => merged.push((offsets, failure)),
            }
        }
        let upper = (merged.len() > PAGE_RANGES_MAX).then(|| merged.split_off(merged.len() / 2));
        let upper = upper.map(|ranges| FailedPage::of(ranges[0].0.start, &ranges));
        let mut changed = Vec::new();
        for page in [FailedPage::of(name, &merged)].into_iter().chain(upper) {
            if page != self.page(page.name()) {
                changed.push(page.name());
                self.put(page);
            }
        }
        changed
    }
}

/// The parts of the ranges that lie within `limits`.
fn within(
    ranges: impl IntoIterator<Item = FailedRange>,
    limits: Range<i64>,
) -> impl Iterator<Item = FailedRange> {
    let ranges = ranges.into_iter().map(move |(offsets, failure)| {
        (
            offsets.start.max(limits.start)..offsets.end.min(limits.end),
            failure,
        )
    });
    ranges.filter(|(offsets, _)| !offsets.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_changed_pages_alone_keep_a_copy_equal_to_a_map_of_offsets(
            steps in prop::collection::vec(
                (0..4_u8, 0..600_i64, prop_oneof![9 => 1..3_i64, 1 => 1..200_i64], 0..9_i16),
                0..400,
            ),
        ) {
            let mut jobs = FailedJobs::default();
            let mut copy = FailedJobs::default();
            let mut model = BTreeMap::new();
            for (action, first, length, count) in steps {
                let offsets = first..first + length;
                let changed = if action > 0 {
                    let failure = Failure {
                        count,
                        at_seconds: first,
                        is_rejected: count > 4,
                        reason: chronik_protocol::FailureReason::from_code(count),
                        is_retrying: action == 1,
                        needs_letter: action == 2,
                    };
                    model.extend(offsets.clone().map(|offset| (offset, failure)));
                    jobs.insert((offsets, failure))
                } else {
                    let keep = |failure: Failure| Some(failure).filter(|_| failure.count > count);
                    let (changed, end) = jobs.update(offsets, 2, keep);
                    model.retain(|offset, failure| !(first..end).contains(offset) || failure.count > count);
                    changed
                };
                for name in changed {
                    copy.put(FailedPage::parse(name, jobs.page(name).bytes()).unwrap());
                }
            }
            prop_assert_eq!(&copy, &jobs);
            let found = jobs.ranges(0..i64::MAX);
            let found = found.flat_map(|(offsets, failure)| offsets.map(move |offset| (offset, failure)));
            prop_assert!(found.eq(model.clone()));
            let kept = model.range(300..).map(|(offset, failure)| (*offset..offset + 1, *failure));
            prop_assert_eq!(jobs.counts_from(300), FailedCounts::of(kept));
        }

        #[test]
        fn no_bytes_make_the_parser_panic(name: i64, bytes: Vec<u8>) {
            prop_assert!(FailedPage::parse(name, &bytes).is_none_or(|page| page.end() >= name));
        }
    }
}
