//! Tests the sweep of a 15 TiB partition, against a store that generates its objects on demand.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use chronik_io::fs::IoFuture;
use chronik_io::store::{ObjectStore, Store, StoreUrl, Visitor};
use chronik_types::{ClusterId, LeaderEpoch, Uuid};

use super::*;
use crate::object::seal;

const PAGE_COUNT: i64 = 15_360;
const PAGE_CHUNKS: i64 = 64;
/// The log start offset. Retention has deleted the chunks below it.
const START: i64 = 1_000;
const MANIFESTS: u64 = 8;

fn chunk(number: i64) -> Entry {
    Entry {
        arrived: None,
        base: Offset::new(number),
        end: Offset::new(number + 1),
        bytes: 16 << 20,
        footer_bytes: 1,
        max_timestamp: time(0),
        last_epoch: LeaderEpoch::new(3),
        suffix: 7,
    }
}

fn page(first: i64) -> Page {
    Page((first..first + PAGE_CHUNKS).map(chunk).collect())
}

fn page_entries() -> impl Iterator<Item = Entry> {
    (0..PAGE_COUNT).filter_map(|number| page(number * PAGE_CHUNKS).entry(7))
}

#[derive(Debug, Default)]
struct Requests {
    running: AtomicUsize,
    running_max: AtomicUsize,
    deletes: AtomicUsize,
}

#[derive(Debug)]
struct SyntheticStore {
    manifest: Manifest,
    requests: Arc<Requests>,
}

impl SyntheticStore {
    fn respond<T: Send + 'static>(&self, response: T) -> IoFuture<T> {
        let requests = Arc::clone(&self.requests);
        Box::pin(async move {
            let running = requests.running.fetch_add(1, Relaxed) + 1;
            requests.running_max.fetch_max(running, Relaxed);
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            requests.running.fetch_sub(1, Relaxed);
            Ok(response)
        })
    }
}

impl ObjectStore for SyntheticStore {
    fn put(&self, _: &str, _: Vec<Bytes>) -> IoFuture<()> {
        unreachable!("a sweep stores nothing after its mark")
    }

    fn get(&self, key: &str, _: Range<u64>) -> IoFuture<Bytes> {
        self.respond(match key.rsplit_once("/pages/") {
            Some((_, name)) => seal(key, &page(name.parse::<Name>().unwrap().base.get())),
            None => seal(key, &self.manifest),
        })
    }

    fn list(&self, prefix: &str) -> IoFuture<Vec<String>> {
        assert!(
            prefix.ends_with("/manifests"),
            "{prefix} is listed as a whole"
        );
        let versions = (0..MANIFESTS).map(|sequence| version(sequence, 50).to_string());
        self.respond(versions.collect())
    }

    fn scan(&self, prefix: &str, mut visit: Visitor) -> IoFuture<()> {
        let step = if prefix.ends_with("/pages") {
            PAGE_CHUNKS
        } else {
            1
        };
        for number in 0..PAGE_COUNT * PAGE_CHUNKS / step {
            visit(&chunk(number * step).name().to_string());
        }
        self.respond(())
    }

    fn delete(&self, _: &str) -> IoFuture<()> {
        self.requests.deletes.fetch_add(1, Relaxed);
        self.respond(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_sweep_of_15_tib_keeps_16_bytes_per_chunk_and_reads_its_pages_side_by_side() {
    let manifest = Manifest {
        log_start: Offset::new(START),
        pages: page_entries()
            .filter(|page| page.end.get() > START)
            .collect(),
        ..Manifest::default()
    };
    let requests = Arc::<Requests>::default();
    let store = Store {
        url: StoreUrl::Directory("/store".into()),
        objects: Arc::new(SyntheticStore {
            manifest,
            requests: Arc::clone(&requests),
        }),
    };
    let archive = Archive::new(&store, ClusterId::new(Uuid::ZERO), Arc::default());
    let now = time(100);
    let time = time(10);
    let began = tokio::time::Instant::now();
    let sweep = Sweep::after_mark(&archive, Horizon { time, now });
    let pages = sweep.list_pages(PARTITION).await.unwrap();
    assert!(pages.is_large());
    let listing = sweep.list(pages).await.unwrap();
    assert!(listing.chunks.capacity() * size_of::<Name>() <= 17 << 20);
    let found = sweep.examine(listing, &Claim::default()).await.unwrap();
    sweep.delete(PARTITION, &found.garbage).await.unwrap();
    assert_eq!((found.damage, found.lost), (None, None));
    assert_eq!(requests.deletes.load(Relaxed), 1_015);
    assert_eq!(requests.running_max.load(Relaxed), REQUESTS_AT_ONCE);
    // The clock is simulated and advances only during requests, so this limits the number of sequential round trips.
    assert!(began.elapsed().as_secs() < 30, "{:?}", began.elapsed());
}
