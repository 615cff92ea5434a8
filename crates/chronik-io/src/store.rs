//! Object stores: immutable objects under keys whose parts are separated by `/`.
//!
//! Absent: timeouts and retries. A request to a store that hangs never ends, and holds only its own thread.

mod directory;

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use percent_encoding::percent_decode_str;

use crate::fs::IoFuture;

/// Every listing has all objects whose [`ObjectStore::put`] has ended.
pub trait ObjectStore: fmt::Debug + Send + Sync {
    /// Stores the concatenated parts durably. A reader sees all of them, or no object.
    fn put(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()>;
    /// The bytes of `range` that the object has. A missing object is `NotFound`.
    fn get(&self, key: &str, range: Range<u64>) -> IoFuture<Bytes>;
    /// The next part of each key that begins with `prefix` and a `/`, in any order.
    fn list(&self, prefix: &str) -> IoFuture<Vec<String>>;
}

/// Where a store is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreUrl {
    directory: PathBuf,
}

impl StoreUrl {
    /// Makes no request yet.
    #[must_use]
    pub fn open(&self) -> Arc<dyn ObjectStore> {
        Arc::new(directory::Directory::new(self.directory.clone()))
    }

    /// Whether the store lies in this directory, judged by the paths alone.
    #[must_use]
    pub fn is_within(&self, directory: &Path) -> bool {
        std::path::absolute(directory).is_ok_and(|it| self.directory.starts_with(it))
    }
}

impl FromStr for StoreUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const EXAMPLE: &str = "such as file:///mnt/backup";
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        if !scheme.eq_ignore_ascii_case("file") {
            return Err(format!("must be the URL of a directory, {EXAMPLE}"));
        }
        let path = rest.strip_prefix("localhost").unwrap_or(rest);
        let path = percent_decode_str(path).decode_utf8();
        let path = path.map_err(|_| "has a percent-encoded path that is not UTF-8".to_owned())?;
        if !path.starts_with('/') {
            return Err(format!(
                "needs an absolute path, with three slashes, {EXAMPLE}"
            ));
        }
        let directory = Path::new(&*path).components().collect();
        Ok(Self { directory })
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.directory.to_string_lossy();
        write!(f, "file://{}", path.replace('%', "%25"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_an_absolute_directory() {
        let shown = |text: &str| text.parse::<StoreUrl>().map(|url| url.to_string());
        for text in [" FILE:///a b/c/\r", "file://localhost/a%20b//c"] {
            assert_eq!(shown(text).unwrap(), "file:///a b/c");
        }
        assert!(shown("file://mnt/x").unwrap_err().contains("three slashes"));
        for text in ["/mnt/x", "s3://key:secret@bucket"] {
            let refusal = shown(text).unwrap_err();
            assert!(refusal.contains("file:///") && !refusal.contains("secret"));
        }
    }
}
