//! Object stores: immutable objects under keys whose parts are separated by `/`.
//!
//! Out of scope: the clients of buckets (`chronik-buckets`), so that neither the server nor the simulator compiles
//! them.

mod directory;

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use percent_encoding::percent_decode_str;

use crate::fs::IoFuture;

/// A callback that receives the names of a listing one by one.
pub type Visitor = Box<dyn FnMut(&str) + Send>;

/// An object store. A listing includes all objects whose [`ObjectStore::put`] has completed. Errors never contain
/// secrets.
pub trait ObjectStore: fmt::Debug + Send + Sync {
    /// Stores the concatenated parts durably. A reader sees all of them, or no object. After an error the
    /// object may still appear.
    fn put(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()>;
    /// Like [`Self::put`], but fails with `AlreadyExists` if the object exists. That error is possible even if this
    /// same call wrote the object. At most one of several concurrent calls succeeds, unless the store ignores
    /// conditional writes.
    fn create(&self, _key: &str, _parts: Vec<Bytes>) -> IoFuture<()> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }
    /// As [`Self::put`], but also sends the checksum that [`Self::has_intact`] needs.
    fn put_with_checksum(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        self.put(key, parts)
    }

    /// Whether the store's own checksum proves that an object is intact. If not, the object can only be verified by
    /// reading it.
    fn has_intact(&self, _key: &str) -> IoFuture<bool> {
        Box::pin(async { Ok(false) })
    }

    /// Reads the part of `range` that lies within the object. Fails with `NotFound` if the object does not exist.
    fn get(&self, key: &str, range: Range<u64>) -> IoFuture<Bytes>;
    /// Lists the names directly below `prefix`, in any order: for each key that begins with `prefix` and a `/`, the
    /// path component that follows.
    fn list(&self, prefix: &str) -> IoFuture<Vec<String>>;
    /// Like [`Self::list`], but passes each name to `visit` instead of holding all names in memory. `prefix` must
    /// contain only objects, and no nested prefixes.
    fn scan(&self, prefix: &str, mut visit: Visitor) -> IoFuture<()> {
        let listed = self.list(prefix);
        Box::pin(async move {
            listed.await?.iter().for_each(|name| visit(name));
            Ok(())
        })
    }
    /// Deletes an object. Succeeds if the object does not exist.
    fn delete(&self, key: &str) -> IoFuture<()>;
    /// Removes the partial files that interrupted writes have left directly below `prefix`; listings do not show them.
    /// With `is_final`, also removes the prefix itself if it is empty. Buckets have no such leftovers.
    fn clean(&self, _prefix: &str, _is_final: bool) -> IoFuture<()> {
        Box::pin(async { Ok(()) })
    }
    /// The URL that other programs should use to access the store, if they would not understand its [`StoreUrl`].
    fn url_for_readers(&self) -> Option<String> {
        None
    }
}

/// A configured store. Constructing it sends no request.
#[derive(Clone, Debug)]
pub struct Store {
    /// The location of the store.
    pub url: StoreUrl,
    /// The client for the store's objects.
    pub objects: Arc<dyn ObjectStore>,
}

impl Store {
    /// A store in a directory, which is created when the first object is written. Only the process's user can read it.
    #[must_use]
    pub fn directory(path: PathBuf) -> Self {
        Self {
            objects: Arc::new(directory::Directory::new(path.clone())),
            url: StoreUrl::Directory(path),
        }
    }

    /// Like [`Self::directory`], but for files that other programs read, so their group may read them too.
    /// Several processes may write the same key.
    #[must_use]
    pub fn shared_directory(path: PathBuf) -> Self {
        Self {
            objects: Arc::new(directory::Directory::shared(path.clone())),
            url: StoreUrl::Directory(path),
        }
    }
}

/// The API of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cloud {
    /// Amazon S3, and stores that are compatible with it.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

impl Cloud {
    const fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }
}

/// A bucket or container, or a part of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bucket {
    /// The API through which the bucket is accessed.
    pub cloud: Cloud,
    /// The name of the bucket or container.
    pub name: String,
    /// The common prefix of all keys, without a `/` at either end. It may be empty.
    pub prefix: String,
}

/// The location of a store. It never contains a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreUrl {
    /// `file://`, with an absolute path.
    Directory(PathBuf),
    /// `s3://`, `gs://` or `az://`.
    Bucket(Bucket),
}

impl StoreUrl {
    /// Whether the store is inside this directory. Only the paths are compared.
    #[must_use]
    pub fn is_within(&self, directory: &Path) -> bool {
        let Self::Directory(path) = self else {
            return false;
        };
        std::path::absolute(directory).is_ok_and(|absolute| path.starts_with(absolute))
    }

    /// Whether one of the two stores is inside the other. Only the URLs are compared.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let nest = |a: &Path, b: &Path| a.starts_with(b) || b.starts_with(a);
        match (self, other) {
            (Self::Directory(a), Self::Directory(b)) => nest(a, b),
            (Self::Bucket(a), Self::Bucket(b)) => {
                (a.cloud, &a.name) == (b.cloud, &b.name)
                    && nest(a.prefix.as_ref(), b.prefix.as_ref())
            }
            (Self::Directory(_), Self::Bucket(_)) | (Self::Bucket(_), Self::Directory(_)) => false,
        }
    }
}

impl FromStr for StoreUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        if scheme.eq_ignore_ascii_case("file") {
            return directory(rest.strip_prefix("localhost").unwrap_or(rest)).map(Self::Directory);
        }
        let mut clouds = [Cloud::S3, Cloud::Google, Cloud::Azure].into_iter();
        let Some(cloud) = clouds.find(|candidate| scheme.eq_ignore_ascii_case(candidate.scheme()))
        else {
            let forms =
                "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH";
            return Err(format!("must be {forms}"));
        };
        let parts: Vec<_> = rest.split('/').filter(|part| !part.is_empty()).collect();
        let is_plain = |part: &&str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.=".contains(c);
            part.chars().all(is_allowed) && !part.chars().all(|c| c == '.')
        };
        match parts.split_first().filter(|_| parts.iter().all(is_plain)) {
            Some((name, prefix)) => Ok(Self::Bucket(Bucket {
                cloud,
                name: (*name).to_owned(),
                prefix: prefix.join("/"),
            })),
            None => Err("needs a bucket, and perhaps a prefix, of letters, digits and - _ . =; the endpoint and the \
                         credentials come from environment variables".to_owned()),
        }
    }
}

fn directory(path: &str) -> Result<PathBuf, String> {
    let path = percent_decode_str(path).decode_utf8();
    let path = path.map_err(|_| "has a percent-encoded path that is not UTF-8".to_owned())?;
    if path.starts_with('/') {
        Ok(Path::new(&*path).components().collect())
    } else {
        Err("needs an absolute path, with three slashes, such as file:///mnt/backup".to_owned())
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => {
                write!(f, "file://{}", path.to_string_lossy().replace('%', "%25"))
            }
            Self::Bucket(Bucket {
                cloud,
                name,
                prefix,
            }) => {
                let slash = if prefix.is_empty() { "" } else { "/" };
                write!(f, "{}://{name}{slash}{prefix}", cloud.scheme())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_overlap_only_by_whole_parts_of_their_paths() {
        for (a, b, overlaps) in [
            ("s3://lake", "s3://lake/backup", true),
            ("s3://lake/a", "s3://lake/a/", true),
            ("s3://lake/a", "s3://lake/ab", false),
            ("s3://lake", "gs://lake", false),
            ("file:///mnt", "file:///mnt/a", true),
            ("file:///mnt/a", "file:///mnt/ab", false),
        ] {
            let [a, b] = [a, b].map(|url| url.parse::<StoreUrl>().unwrap());
            assert_eq!([a.overlaps(&b), b.overlaps(&a)], [overlaps; 2], "{a} {b}");
        }
    }

    #[test]
    fn a_url_names_an_absolute_directory_or_a_bucket_and_no_secret() {
        let shown = |text: &str| text.parse::<StoreUrl>().map(|url| url.to_string());
        for text in [" FILE:///a b/c/\r", "file://localhost/a%20b//c"] {
            assert_eq!(shown(text).unwrap(), "file:///a b/c");
        }
        assert_eq!(shown("S3://logs/a//b/").unwrap(), "s3://logs/a/b");
        assert_eq!(shown("az://logs/").unwrap(), "az://logs");
        assert!(shown("file://mnt/x").unwrap_err().contains("three slashes"));
        for text in [
            "/secret",
            "s3://key:secret@logs",
            "az://logs?sig=secret",
            "gs://",
            "s3://logs/../x",
        ] {
            assert!(!shown(text).unwrap_err().contains("secret"), "{text}");
        }
    }
}
