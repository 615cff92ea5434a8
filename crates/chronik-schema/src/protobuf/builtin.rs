//! The files that a schema can import without a reference: `google/protobuf/*`, `google/type/*`
//! and Confluent's. They are parsed at their first use.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::model::File;
use super::{link, normalize, text};

/// Each file starts with a line `// file: NAME`.
const SOURCES: &str = include_str!("builtin.txt");

static FILES: LazyLock<BTreeMap<&str, File>> = LazyLock::new(|| {
    let sources = SOURCES.split("// file: ").skip(1);
    let sources = sources.filter_map(|source| source.split_once('\n'));
    let parse = |source| text::parse(source).expect("a test parses the built-in files");
    sources.map(|(name, text)| (name, parse(text))).collect()
});

static LINKED: LazyLock<Vec<(String, File)>> = LazyLock::new(|| {
    let files = files().map(|(name, file)| (name.to_owned(), file.clone()));
    let mut files: Vec<_> = files.collect();
    link::link(&mut File::default(), &mut files).expect("a test links the built-in files");
    files
        .iter_mut()
        .for_each(|(_, f)| normalize::resolve(f, normalize::Entries::All));
    files
});

/// The built-in files, linked and resolved like the references of a schema.
pub(super) fn linked() -> &'static [(String, File)] {
    &LINKED
}

/// The built-in files as parsed, before linking.
pub(super) fn files() -> impl Iterator<Item = (&'static str, &'static File)> {
    FILES.iter().map(|(name, file)| (*name, file))
}

pub(super) fn exists(name: &str) -> bool {
    FILES.contains_key(name)
}
