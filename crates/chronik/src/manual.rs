//! Embeds the pages of the manual, which `build.rs` has compressed. They are here, in the last crate of the build, so
//! that an edit recompiles no other.

use std::sync::LazyLock;

use chronik_manual::Manual;
use flate2::read::DeflateDecoder;

/// The pages are decompressed when they are first read. Until then, they need no memory.
pub(crate) const MANUAL: Manual = Manual(|| &PAGES);

static PAGES: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let compressed: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/manual.deflate"));
    let text = std::io::read_to_string(DeflateDecoder::new(compressed));
    let mut parts = text
        .expect("the build has compressed this text")
        .leak()
        .split('\0');
    std::iter::from_fn(|| parts.next().zip(parts.next())).collect()
});
