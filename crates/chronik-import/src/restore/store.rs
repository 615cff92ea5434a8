//! Wraps the store for a restore: a slow read is sent a second time, and a missing object is double-checked.
//!
//! The second attempt keeps a single hanging request from blocking its partition, or the planning, until it fails. The
//! double check keeps a directory whose volume is unmounted from looking like a backup that has lost every object.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_io::Clock;
use chronik_io::fs::IoFuture;
use chronik_io::store::{ObjectStore, Store, Visitor};
use chronik_io::sync::Mutex;
use futures_util::future::{Either, select};
use tokio::time::timeout;

const HEDGE_DELAY_MIN: Duration = Duration::from_secs(2);
/// A read is resent after `HEDGE_DELAY_MIN` plus this multiple of the last latency, so that requests on a slow link are
/// not all sent twice.
const HEDGE_DELAY_FACTOR: u32 = 4;

#[derive(Clone, Debug)]
struct HedgedStore {
    clock: Clock,
    store: Arc<dyn ObjectStore>,
    /// The latency of the last response.
    last_latency: Arc<Mutex<Duration>>,
}

pub(super) fn with_hedged_reads(store: &Store, clock: &Clock) -> Store {
    Store {
        url: store.url.clone(),
        objects: Arc::new(HedgedStore {
            store: Arc::clone(&store.objects),
            clock: clock.clone(),
            last_latency: Arc::default(),
        }),
    }
}

impl HedgedStore {
    fn read<T: Send + 'static>(
        &self,
        request: impl Fn(&dyn ObjectStore) -> IoFuture<T> + Send + 'static,
    ) -> IoFuture<T> {
        let Self {
            clock,
            store,
            last_latency,
        } = self.clone();
        let began = self.clock.now();
        let mut first = request(&*store);
        Box::pin(async move {
            let hedge_delay = HEDGE_DELAY_MIN + *last_latency.lock() * HEDGE_DELAY_FACTOR;
            if let Ok(response) = timeout(hedge_delay, &mut first).await {
                *last_latency.lock() = clock.now().since(began);
                return response;
            }
            let (response, other) = match select(first, request(&*store)).await {
                Either::Left(ended) => {
                    *last_latency.lock() = clock.now().since(began);
                    ended
                }
                Either::Right(ended) => ended,
            };
            match response {
                Err(error) if error.kind() != io::ErrorKind::NotFound => other.await,
                response => response,
            }
        })
    }
}

impl ObjectStore for HedgedStore {
    fn get(&self, key: &str, range: Range<u64>) -> IoFuture<Bytes> {
        let this = self.clone();
        let key = key.to_owned();
        let cluster = key.split('/').next().unwrap_or_default().to_owned();
        let get = move |store: &dyn ObjectStore| store.get(&key, range.clone());
        Box::pin(async move {
            match this.read(get.clone()).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                response => return response,
            }
            if this.list(&cluster).await?.is_empty() {
                Err(io::Error::other(
                    "the cluster's whole backup is gone; is the store still mounted?",
                ))
            } else {
                this.read(get).await
            }
        })
    }

    fn list(&self, prefix: &str) -> IoFuture<Vec<String>> {
        let prefix = prefix.to_owned();
        self.read(move |store| store.list(&prefix))
    }

    fn scan(&self, prefix: &str, visit: Visitor) -> IoFuture<()> {
        self.store.scan(prefix, visit)
    }

    fn put(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        self.store.put(key, parts)
    }

    fn delete(&self, key: &str) -> IoFuture<()> {
        self.store.delete(key)
    }
}
