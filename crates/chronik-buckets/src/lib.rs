//! Object stores in S3, Google Cloud Storage and Azure Blob Storage, accessed through the `object_store` crate.
//!
//! Invariant: no error contains a secret, and no request goes to the instance-metadata service unless that is allowed.
//! Hashing, TLS and the reading of credentials run on the store's own thread. Out of scope: SOCKS proxies and multipart
//! uploads.

mod connector;
mod credentials;
mod errors;
mod identity;
#[cfg(test)]
mod tests;
mod trust;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use bytes::Bytes;
use chronik_io::fs::IoFuture;
use chronik_io::store::{Bucket, Cloud, ObjectStore, Store, StoreUrl, Visitor};
use chronik_io::sync::Mutex;
use futures_util::TryStreamExt;
use md5::{Digest as _, Md5};
use object_store::path::Path;
use object_store::{Attribute, Attributes, GetOptions, ObjectStoreExt, PutMode};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

pub use self::errors::SetupError;
pub use self::identity::{AwsIdentity, AwsKeys};

/// Where the endpoint and the credentials of a bucket come from.
#[derive(Clone, Default)]
pub struct Access {
    /// The process's environment.
    pub variables: BTreeMap<String, String>,
    /// Whether the machine's own identity may be used if the variables and files configure no other credentials.
    pub allows_instance_credentials: bool,
}

/// Opens a store without making a request. If credentials are missing, each request fails, but this call does not.
#[must_use]
pub fn open(url: &StoreUrl, access: Access) -> Store {
    match url {
        StoreUrl::Directory(path) => Store::directory(path.clone()),
        StoreUrl::Bucket(bucket) => Store {
            url: url.clone(),
            objects: Arc::new(BucketStore {
                shared: Arc::new(Shared {
                    bucket: bucket.clone(),
                    access,
                    client: Mutex::default(),
                }),
                thread: OnceLock::new(),
            }),
        },
    }
}

/// Like [`open`], but for files that other programs read.
#[must_use]
pub fn open_shared(url: &StoreUrl, access: Access) -> Store {
    match url {
        StoreUrl::Directory(path) => Store::shared_directory(path.clone()),
        StoreUrl::Bucket(_) => open(url, access),
    }
}

type Client = Arc<dyn object_store::ObjectStore>;

struct BucketStore {
    shared: Arc<Shared>,
    /// A handle to the runtime on the store's thread. The thread exits when the `oneshot::Sender` is dropped.
    thread: OnceLock<Result<(Handle, oneshot::Sender<()>), String>>,
}

struct Shared {
    bucket: Bucket,
    access: Access,
    /// The client, which is rebuilt after a failure so that rotated credential files are read.
    client: Mutex<Option<Client>>,
}

impl fmt::Debug for BucketStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.bucket.fmt(f)
    }
}

fn start_thread() -> io::Result<(Handle, oneshot::Sender<()>)> {
    let (running, dropped) = oneshot::channel();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    let handle = runtime.handle().clone();
    // If the thread cannot start, the runtime is leaked, because dropping it in the caller's task would panic.
    let runtime = std::mem::ManuallyDrop::new(runtime);
    chronik_io::thread::spawn("remote-store", move || {
        let runtime = std::mem::ManuallyDrop::into_inner(runtime);
        let _ = runtime.block_on(dropped);
    })?;
    Ok((handle, running))
}

impl Shared {
    fn client(&self) -> io::Result<Client> {
        if let Some(client) = self.client.lock().clone() {
            return Ok(client);
        }
        let built = credentials::client(&self.bucket, &self.access);
        let client =
            built.map_err(|error| io::Error::other(error.without_secrets(&self.access)))?;
        *self.client.lock() = Some(Arc::clone(&client));
        Ok(client)
    }
}

/// The object metadata attribute that holds the MD5 of the uploaded bytes.
fn sent_md5() -> Attribute {
    Attribute::Metadata("chronikmd5".into())
}

fn failed<T>() -> io::Result<T> {
    Err(io::Error::other("the store's client has failed"))
}

impl BucketStore {
    fn run<T: Send + 'static, F: Future<Output = object_store::Result<T>> + Send>(
        &self,
        key: &str,
        request: impl FnOnce(Client, Path) -> F + Send + 'static,
    ) -> IoFuture<T> {
        let shared = Arc::clone(&self.shared);
        let path = Path::from(format!("{}/{key}", shared.bucket.prefix));
        let work = async move {
            let built = chronik_io::task::isolated(async { shared.client() }).await;
            let client = built.unwrap_or_else(failed)?;
            let attempt = async {
                let result = request(Arc::clone(&client), path).await;
                result.map_err(|error| errors::to_io_error(&error, &shared.access))
            };
            // The store's responses are untrusted input, so a panic in the response parser must fail only this request.
            let result = chronik_io::task::isolated(attempt)
                .await
                .unwrap_or_else(failed);
            let expected_errors = [io::ErrorKind::NotFound, io::ErrorKind::AlreadyExists];
            if result
                .as_ref()
                .is_err_and(|error| !expected_errors.contains(&error.kind()))
            {
                // Discards the client that failed, unless another request has already replaced it. Without this check,
                // every failed request would cause another run of `credential_process`.
                shared
                    .client
                    .lock()
                    .take_if(|current| Arc::ptr_eq(current, &client));
            }
            result
        };
        let thread = self
            .thread
            .get_or_init(|| start_thread().map_err(|error| error.to_string()));
        let spawned = thread
            .as_ref()
            .map(|(handle, _)| handle.spawn(work))
            .map_err(String::clone);
        Box::pin(async move { spawned.map_err(io::Error::other)?.await? })
    }
}

impl ObjectStore for BucketStore {
    fn url_for_readers(&self) -> Option<String> {
        let Shared { bucket, access, .. } = &*self.shared;
        let host = credentials::azure_dfs_host(access).filter(|_| bucket.cloud == Cloud::Azure)?;
        // Spark does not understand `az://` URLs, so tables name their files with `abfss://`.
        let url = format!("abfss://{}@{host}/{}", bucket.name, bucket.prefix);
        Some(url.trim_end_matches('/').to_owned())
    }

    fn put(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        self.run(key, async move |client, path| {
            client
                .put(&path, parts.into_iter().collect())
                .await
                .map(drop)
        })
    }

    fn put_with_checksum(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        if self.shared.bucket.cloud == Cloud::Azure {
            return self.put(key, parts);
        }
        self.run(key, async move |client, path| {
            let hashed = parts.clone();
            // Hashing runs on a blocking thread, because the store's single thread would otherwise limit upload
            // throughput.
            let digest = chronik_io::task::blocking(move || {
                hashed.iter().fold(Md5::new(), Md5::chain_update).finalize()
            })
            .await;
            let attributes = Attributes::from_iter([(sent_md5(), format!("{digest:x}"))]);
            client
                .put_opts(&path, parts.into_iter().collect(), attributes.into())
                .await
                .map(drop)
        })
    }

    /// Compares the object's ETag with the MD5 that was recorded at upload. In S3 and GCS, the ETag is the MD5 of the
    /// stored bytes, unless the object is encrypted with the customer's key.
    fn has_intact(&self, key: &str) -> IoFuture<bool> {
        self.run(key, async |client, path| {
            let found = client
                .get_opts(
                    &path,
                    GetOptions {
                        head: true,
                        ..GetOptions::default()
                    },
                )
                .await?;
            let checksums = found
                .meta
                .e_tag
                .as_ref()
                .zip(found.attributes.get(&sent_md5()));
            Ok(checksums
                .is_some_and(|(stored, sent)| stored.trim_matches('"').eq_ignore_ascii_case(sent)))
        })
    }

    fn create(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        self.run(key, async move |client, path| {
            let created =
                client.put_opts(&path, parts.into_iter().collect(), PutMode::Create.into());
            created.await.map(drop)
        })
    }

    fn get(&self, key: &str, range: Range<u64>) -> IoFuture<Bytes> {
        let options = GetOptions {
            range: (range != (0..u64::MAX)).then(|| range.into()),
            ..GetOptions::default()
        };
        self.run(key, async move |client, path| {
            match client.get_opts(&path, options).await {
                Err(error) if errors::is_beyond_end(&error) => Ok(Bytes::new()),
                found => found?.bytes().await,
            }
        })
    }

    fn list(&self, prefix: &str) -> IoFuture<Vec<String>> {
        self.run(prefix, async |client, path| {
            let listed = client.list_with_delimiter(Some(&path)).await?;
            let objects = listed.objects.iter().map(|object| &object.location);
            let names = objects
                .chain(&listed.common_prefixes)
                .filter(|listed_path| **listed_path != path);
            Ok(names
                .filter_map(Path::filename)
                .map(str::to_owned)
                .collect())
        })
    }

    fn scan(&self, prefix: &str, mut visit: Visitor) -> IoFuture<()> {
        self.run(prefix, async move |client, path| {
            let mut objects = client.list(Some(&path));
            let depth = path.parts().count() + 1;
            while let Some(object) = objects.try_next().await? {
                let is_direct = object.location.parts().count() == depth;
                let name = object.location.filename().filter(|_| is_direct);
                name.into_iter().for_each(&mut visit);
            }
            Ok(())
        })
    }

    fn delete(&self, key: &str) -> IoFuture<()> {
        let deleted = self.run(key, async |client, path| client.delete(&path).await);
        Box::pin(async move {
            match deleted.await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                deleted => deleted,
            }
        })
    }
}
