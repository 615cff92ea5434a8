//! The slow tier: the end-to-end and client tests in `tests/slow-tests.txt`, which `verify` leaves out by default.

use std::collections::BTreeSet;

const LIST: &str = include_str!("../../tests/slow-tests.txt");

/// The tests that a run includes: those of a plain `verify`, the slow ones, or both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    Gate,
    Slow,
    Both,
}

/// Returns the end-to-end tests in the list. The other entries are client tests, which `tests/clients/run.py` reads
/// from the list itself.
pub(crate) fn end_to_end() -> impl Iterator<Item = &'static str> {
    LIST.lines()
        .filter(|line| !line.starts_with('#') && line.contains("::"))
}

/// Fails unless `listing`, the output of the test binary's `--list`, contains every test of [`end_to_end`].
pub(crate) fn check_names(listing: &str) -> Result<(), String> {
    let existing: BTreeSet<_> = listing
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .collect();
    let unknown: Vec<_> = end_to_end()
        .filter(|name| !existing.contains(name))
        .collect();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(format!(
        "tests/slow-tests.txt lists tests that do not exist: {}",
        unknown.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_test_that_was_renamed_is_reported() {
        let listing = |skipped| {
            String::from_iter(
                end_to_end()
                    .skip(skipped)
                    .map(|name| format!("{name}: test\n")),
            )
        };
        assert_eq!(check_names(&listing(0)), Ok(()));
        assert!(
            check_names(&listing(1))
                .unwrap_err()
                .ends_with(end_to_end().next().unwrap())
        );
    }
}
