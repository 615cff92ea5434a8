//! Reads the repository's documentation, for tests that check it.

use std::path::Path;

/// The text of a file, by its path from the repository's root. It is read when the test runs,
/// because `include_str!` would compile the test again after every edit to the page.
///
/// # Panics
/// If the file cannot be read.
#[must_use]
pub fn repository_file(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    std::fs::read_to_string(root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}
