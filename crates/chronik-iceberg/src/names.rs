//! The object keys of a table's files, relative to the table's location.
//!
//! The name of a manifest or data file begins with the number of the version that first uses it. A sweep, which deletes
//! unreferenced files, can therefore leave the files of a commit in progress alone: their number is higher than that of
//! the newest version.

pub const METADATA: &str = "metadata";
pub const MANIFESTS: &str = "manifests";
pub const DATA: &str = "data";
/// Holds the number of the newest version, for readers without a catalog.
pub const HINT: &str = "metadata/version-hint.text";

pub(crate) const DATA_FILE: &str = ".parquet";
pub(crate) const MANIFEST_LIST: &str = "-list.avro";
pub(crate) const SMALL_MANIFEST: &str = "-small.avro";
pub(crate) const FULL_MANIFEST: &str = "-full.avro";

const PROBE: &str = ".probe";
const RANDOM_DIGITS: usize = 16;

/// The key of a version's metadata.
pub fn metadata(version: u64) -> String {
    format!("{METADATA}/v{version}.metadata.json")
}

/// The version whose metadata has this name in [`METADATA`].
pub fn version_of_metadata(name: &str) -> Option<u64> {
    number(name.strip_prefix('v')?.strip_suffix(".metadata.json")?)
}

/// The version in the name of a manifest or data file. Returns `None` for a file that Chronik did not write.
pub fn version_of_file(name: &str) -> Option<u64> {
    let (version, rest) = name.split_once('-')?;
    let (random, ending) = rest.split_at_checked(RANDOM_DIGITS)?;
    let is_ours = random.bytes().all(|byte| byte.is_ascii_hexdigit())
        && [
            DATA_FILE,
            MANIFEST_LIST,
            SMALL_MANIFEST,
            FULL_MANIFEST,
            PROBE,
        ]
        .contains(&ending);
    number(version).filter(|_| is_ours)
}

/// The key of a temporary object that tests the store's conditional writes. Its name has version 0, so any sweep
/// deletes it.
pub fn probe(random: u64) -> String {
    file(MANIFESTS, 0, random, PROBE)
}

/// The last part of a path.
pub fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

pub(crate) fn file(folder: &str, version: u64, random: u64, ending: &str) -> String {
    format!("{folder}/{version}-{random:0RANDOM_DIGITS$x}{ending}")
}

/// Parses a number, but only in the form that this module writes, and only if it fits Iceberg's signed numbers.
fn number(text: &str) -> Option<u64> {
    let number = text.parse::<u64>().ok()?;
    (number.to_string() == text && number < i64::MAX.unsigned_abs()).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_names_have_a_version() {
        assert_eq!(version_of_metadata(file_name(&metadata(12))), Some(12));
        let ours = file(DATA, 7, 255, DATA_FILE);
        assert_eq!(ours, "data/7-00000000000000ff.parquet");
        assert_eq!(version_of_file(file_name(&ours)), Some(7));
        for name in [
            "v012.metadata.json",
            "v+1.metadata.json",
            "v1.gz.metadata.json",
        ] {
            assert_eq!(version_of_metadata(name), None, "{name}");
        }
        for name in [
            "00000-0-6f1c2d9e-aaaa.parquet",
            "7-00000000000000ff.parquet.bak",
            "7-notes-of-a-reader.parquet",
            "7-ü",
        ] {
            assert_eq!(version_of_file(name), None, "{name}");
        }
    }
}
