//! Chooses the small files to merge.
//!
//! The result of a merge has at least three times the rows of each input file, or is a full-size file. So a byte is
//! rewritten only a few times, and the number of small files grows with the logarithm of the number of commits.

use std::ops::Range;

use crate::manifest::{Entry, SMALL_FILE_BYTES};

const RUN_FILES_MIN: usize = 8;
/// Limits the number of requests and the duration of one merge.
const MERGE_FILES_MAX: usize = 64;

/// Returns the range of `small_files` to merge, or `None` if no merge is due. `small_files` is in order of arrival. The
/// range is the longest run of the newest files in which no file has more than a third of the rows. It ends early once
/// its files add up to a full-size file.
pub fn files_to_merge(small_files: &[Entry]) -> Option<Range<usize>> {
    let mut rows = 0_i64;
    let mut largest = 0;
    let mut start = None;
    for (index, entry) in small_files.iter().enumerate().rev().take(MERGE_FILES_MAX) {
        rows = rows.saturating_add(entry.statistics.rows);
        largest = entry.statistics.rows.max(largest);
        if small_files.len() - index >= RUN_FILES_MIN && largest <= rows / 3 {
            start = Some(index);
        }
    }
    let start = start?;
    let mut bytes = 0_i64;
    let run = small_files[start..].iter().take_while(|entry| {
        let is_still_small = bytes < SMALL_FILE_BYTES;
        bytes = bytes.saturating_add(entry.bytes);
        is_still_small
    });
    Some(start..start + run.count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Statistics, Status};

    fn file(rows: i64) -> Entry {
        Entry {
            status: Status::Existing,
            snapshot_id: 1,
            sequence_number: 1,
            path: String::new(),
            bytes: rows * 50,
            statistics: Statistics {
                rows,
                ..Statistics::default()
            },
        }
    }

    #[test]
    fn ten_thousand_commits_leave_few_small_files_and_write_each_byte_a_few_times() {
        let loads: [fn(i64) -> i64; 6] = [
            |_| 1,
            |_| 1_000,
            |_| 300_000,
            |commit| 1 + commit * 7_919 % 997,
            |commit| if commit % 60 == 0 { 50_000 } else { 2 },
            |commit| 10_000 - commit,
        ];
        for (index, load) in loads.into_iter().enumerate() {
            let mut small = Vec::new();
            let mut new = 0;
            let mut rewritten = 0;
            for commit in 0..10_000 {
                small.push(file(load(commit)));
                new += load(commit);
                if let Some(run) = files_to_merge(&small) {
                    assert!(run.len() > 1);
                    let rows = small[run.clone()].iter().map(|entry| entry.statistics.rows);
                    let merged = file(rows.sum());
                    assert!(merged.bytes < 2 * SMALL_FILE_BYTES);
                    rewritten += merged.statistics.rows;
                    small.splice(run, (merged.bytes < SMALL_FILE_BYTES).then_some(merged));
                }
                assert!(small.len() <= 40, "load {index}: {}", small.len());
            }
            assert!(
                new + rewritten <= 6 * new,
                "load {index}: {rewritten} of {new}"
            );
        }
    }
}
