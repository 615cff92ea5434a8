//! Three writers commit and sweep one table in a store whose requests are slow, fail, and take effect late.

mod erasure;
mod topic;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use chronik_controller::table::TableSettings;
use chronik_iceberg::data_file::{FileWriter, Value};
use chronik_iceberg::files_to_merge;
use chronik_io::fs::IoFuture;
use chronik_io::sync::Mutex;
use chronik_schema::{ColumnField, ColumnType};
use chronik_types::{Offset, PartitionId, TopicId, Uuid};
use parquet::file::reader::FileReader;
use parquet::file::serialized_reader::SerializedFileReader;
use parquet::record::RowAccessor;
use tokio::time::sleep;

use super::*;
use crate::progress::{Position, Progress};

const TOPIC: TopicId = TopicId::new(Uuid::from_bytes([1; 16]));
const PARTITION: PartitionId = PartitionId::new(0);
const RECORDS: i64 = 24;
const SEEDS: u64 = 40;

type Objects = BTreeMap<String, Bytes>;

/// A deliberate violation of the commit protocol, which the simulation must detect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Flaw {
    /// A version is written without the condition that it is absent.
    UnconditionalCreate,
    /// A writer deletes the files of a commit that has failed.
    DeleteAfterError,
    /// A sweep also deletes the files of the next version.
    SweepTooFar,
}

#[derive(Clone, Debug)]
struct Memory {
    objects: Arc<Mutex<Objects>>,
    /// `None` for a store without faults.
    rng: Option<Rng>,
    flaw: Option<Flaw>,
}

impl Memory {
    fn request<T: Send + 'static>(
        &self,
        apply: impl FnOnce(&mut Objects) -> io::Result<T> + Send + 'static,
    ) -> IoFuture<T> {
        let objects = Arc::clone(&self.objects);
        let Some(rng) = &self.rng else {
            return Box::pin(std::future::ready(apply(&mut objects.lock())));
        };
        // A long delay simulates a paused writer, or a request that arrives after it has timed out.
        let delay = || {
            let bound = if rng.below(40) == 0 { 1_500 } else { 10 };
            Duration::from_millis(rng.below(bound))
        };
        let before = delay();
        let after = delay();
        let fate = rng.below(60);
        let effect = tokio::spawn(async move {
            sleep(before).await;
            match fate {
                0 => Err(io::Error::other("refused")),
                _ => apply(&mut objects.lock()),
            }
        });
        Box::pin(async move {
            if fate == 1 {
                sleep(after).await;
                return Err(ErrorKind::TimedOut.into());
            }
            let outcome = effect.await?;
            sleep(after).await;
            outcome
        })
    }

    fn store(&self) -> Store {
        Store {
            url: "s3://lake".parse().unwrap(),
            objects: Arc::new(self.clone()),
        }
    }

    fn table(&self, seed: u64) -> Table {
        Table::new(&self.store(), "t", Rng::seeded(seed))
    }

    fn without_faults(&self) -> Table {
        let rng = None;
        Self {
            rng,
            ..self.clone()
        }
        .table(0)
    }
}

impl ObjectStore for Memory {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        let key = key.to_owned();
        self.request(move |objects| {
            objects.insert(key, parts.concat().into());
            Ok(())
        })
    }

    fn create(&self, key: &str, parts: Vec<Bytes>) -> IoFuture<()> {
        let key = key.to_owned();
        let flaw = self.flaw;
        let version = names::version_of_metadata(names::file_name(&key));
        // In the simulation, the flaw affects only version files, so that the store still passes the probe.
        let is_conditional =
            flaw != Some(Flaw::UnconditionalCreate) || (version.is_none() && self.rng.is_some());
        let created = self.request(move |objects| {
            if objects.contains_key(&key) && is_conditional {
                return Err(ErrorKind::AlreadyExists.into());
            }
            objects.insert(key, parts.concat().into());
            Ok(())
        });
        let objects = Arc::clone(&self.objects);
        Box::pin(async move {
            created.await.inspect_err(|error| {
                if let Some(version) = version
                    && flaw == Some(Flaw::DeleteAfterError)
                    && error.kind() == ErrorKind::TimedOut
                {
                    delete_data_files(&mut objects.lock(), version);
                }
            })
        })
    }

    fn get(&self, key: &str, _: Range<u64>) -> IoFuture<Bytes> {
        let key = key.to_owned();
        self.request(move |objects| Ok(objects.get(&key).ok_or(ErrorKind::NotFound)?.clone()))
    }

    fn list(&self, prefix: &str) -> IoFuture<Vec<String>> {
        let prefix = format!("{prefix}/");
        self.request(move |objects| {
            let names = objects.keys().filter_map(|key| key.strip_prefix(&prefix));
            Ok(names.map(str::to_owned).collect())
        })
    }

    fn delete(&self, key: &str) -> IoFuture<()> {
        let key = key.to_owned();
        let flaw = self.flaw;
        self.request(move |objects| {
            objects.remove(&key);
            if flaw == Some(Flaw::SweepTooFar) {
                let newest = objects
                    .keys()
                    .filter_map(|key| names::version_of_metadata(names::file_name(key)))
                    .max();
                delete_data_files(objects, newest.unwrap_or(0) + 1);
            }
            Ok(())
        })
    }
}

fn delete_data_files(objects: &mut Objects, version: u64) {
    objects.retain(|key, _| !key.starts_with(&format!("t/data/{version}-")));
}

fn position(metadata: &Metadata) -> i64 {
    let positions = Progress::of(metadata, TOPIC, None).unwrap().positions;
    positions.get(&PARTITION).map_or(0, |at| at.offset.get())
}

/// Builds a commit that appends the next records, or that merges files if a merge is due.
async fn next_commit(table: &Table, mut base: Metadata) -> Result<Commit, Error> {
    let current = table.current(&base).await?;
    let mut file = FileWriter::new(base.schema())?;
    let replaces = files_to_merge(&current.small_files).unwrap_or(0..0);
    for part in &current.small_files[replaces.clone()] {
        file.copy(table.data_file(part).await?)?;
    }
    if replaces.is_empty() {
        let start = position(&base);
        let end = RECORDS.min(start + 1 + table.rng.below(2).cast_signed());
        for offset in start..end {
            let headers = Value::List(Vec::new());
            file.push(&[Value::Int(0), Value::Long(offset), Value::Null, headers])?;
        }
        let reached = Position {
            offset: Offset::new(end),
            epoch: None,
        };
        let progress = Progress {
            topic_id: TOPIC,
            positions: [(PARTITION, reached)].into(),
        };
        progress.store(&mut base);
    }
    base.expire_snapshots(i64::MAX);
    let file = file.finish()?;
    let change = Change::replace(&current.small_files[replaces], Some(file));
    let random = table.rng.next_u64();
    Ok(Commit::with_change(base, current, change, 0, random))
}

const SETTINGS: TableSettings = TableSettings {
    topic_id: TOPIC,
    interval: Duration::from_secs(1),
    history: Duration::ZERO,
    retention: None,
    takeover: None,
    is_imported: false,
    erasures: chronik_controller::table::Erasures(std::collections::BTreeMap::new()),
};

/// Runs a node's writer until it reports every record.
async fn write(store: &Memory, seed: u64, began: tokio::time::Instant) {
    let (_sender, assignments) = tokio::sync::watch::channel([("t".to_owned(), SETTINGS)].into());
    let writer = crate::Writer::new(
        store.store(),
        chronik_io::Clock::real(),
        Rng::seeded(seed),
        1,
    );
    let complete = async {
        while writer
            .report("t")
            .is_none_or(|report| report.rows < RECORDS)
        {
            assert!(began.elapsed().as_secs() < 600, "{:?}", writer.report("t"));
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = writer.run(Arc::new(topic::GrowingTopic(began)), assignments) => {}
        () = complete => {}
    }
}

/// Checks that the newest version has each offset below its position exactly once, and has not changed since it was
/// first seen.
async fn check(table: &Table, seen: &mut BTreeMap<u64, Metadata>) -> Result<(), String> {
    let describe = |error: Error| error.to_string();
    let newest = table.load().await.map_err(describe)?;
    if newest.version() == 0 {
        return Ok(());
    }
    let files = table.current(&newest).await.map_err(describe)?.small_files;
    let mut stored = Vec::new();
    for entry in &files {
        stored.push(table.data_file(entry).await.map_err(describe)?);
    }
    if let Some(first) = seen.insert(newest.version(), newest.clone()) {
        let is_same = first == newest;
        return is_same
            .then_some(())
            .ok_or_else(|| "a version has changed".into());
    }
    let mut offsets = Vec::new();
    for bytes in stored {
        let reader = SerializedFileReader::new(bytes).unwrap();
        let rows = reader.get_row_iter(None).unwrap();
        offsets.extend(rows.map(|row| row.unwrap().get_long(1).unwrap()));
    }
    if offsets.iter().copied().eq(0..position(&newest)) && newest.rows() == position(&newest) {
        Ok(())
    } else {
        Err(format!("version {} has {offsets:?}", newest.version()))
    }
}

async fn simulate(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    let store = Memory {
        objects: Arc::default(),
        rng: Some(Rng::seeded(seed)),
        flaw,
    };
    let began = tokio::time::Instant::now();
    let writer = |index: u64| write(&store, seed * 4 + index, began);
    let reader = store.without_faults();
    let mut seen = BTreeMap::new();
    let watch = async {
        loop {
            check(&reader, &mut seen).await?;
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        biased;
        violation = watch => return violation,
        _ = async { tokio::join!(biased; writer(1), writer(2), writer(3)) } => {}
    }
    // Let the delayed requests arrive.
    sleep(Duration::from_secs(2)).await;
    check(&reader, &mut seen).await?;
    let mut newest = reader.load().await.unwrap();
    newest.expire_snapshots(i64::MAX);
    let newest = reader.commit(Commit::new(newest, 0)).await.unwrap();
    reader.sweep(&newest).await.unwrap();
    check(&reader, &mut seen).await?;
    let files = reader.current(&newest).await.unwrap().small_files.len();
    // The five other objects are two versions, the hint, the manifest list and the manifest.
    if (position(&newest), store.objects.lock().len()) == (RECORDS, files + 5) {
        Ok(())
    } else {
        Err(format!("left: {:?}", store.objects.lock().keys()))
    }
}

#[tokio::test(start_paused = true)]
async fn each_version_has_every_record_once_despite_store_faults_and_concurrent_writers() {
    for seed in 0..SEEDS {
        assert_eq!(simulate(seed, None).await, Ok(()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_simulation_finds_each_broken_variant() {
    use Flaw::{DeleteAfterError, SweepTooFar, UnconditionalCreate};
    'flaws: for flaw in [UnconditionalCreate, DeleteAfterError, SweepTooFar] {
        for seed in 0..SEEDS {
            if let Err(violation) = simulate(seed, Some(flaw)).await {
                println!("{flaw:?}, seed {seed}: {violation}");
                continue 'flaws;
            }
        }
        panic!("no seed finds {flaw:?}");
    }
}

fn faultless(flaw: Option<Flaw>) -> (Memory, Table) {
    let store = Memory {
        objects: Arc::default(),
        rng: None,
        flaw,
    };
    let table = store.table(1);
    (store, table)
}

async fn append(table: &Table) -> Metadata {
    let commit = next_commit(table, table.load().await.unwrap()).await;
    table.commit(commit.unwrap()).await.unwrap()
}

#[tokio::test]
async fn a_version_recreated_by_a_paused_writer_is_used_neither_for_a_sweep_nor_for_the_hint() {
    let (store, table) = faultless(None);
    let paused = next_commit(&table, append(&table).await).await.unwrap();
    for _ in 0..3 {
        append(&table).await;
    }
    let foreign = "t/data/00000-0-export.parquet";
    store.put(foreign, Vec::new()).await.unwrap();
    table.sweep(&table.load().await.unwrap()).await.unwrap();
    assert!(store.objects.lock().contains_key(foreign));

    let stale = paused.metadata.clone();
    assert!(matches!(table.commit(paused).await, Err(Error::Conflict)));
    assert_eq!(
        store.objects.lock()["t/metadata/v2.metadata.json"],
        stale.encode()
    );
    assert_eq!(table.get(names::HINT).await.unwrap(), "4");
    assert!(matches!(table.sweep(&stale).await, Err(Error::Conflict)));
    assert_eq!(check(&table, &mut BTreeMap::new()).await, Ok(()));
}

#[tokio::test]
async fn a_folder_whose_metadata_ends_before_its_files_or_its_hint_is_refused() {
    let (store, table) = faultless(None);
    for _ in 0..3 {
        append(&table).await;
    }
    // Without the hint, the files of the next version are indistinguishable from those of a failed commit.
    for (removed, is_refused) in [
        ("v3.", true),
        ("version-hint", false),
        ("v2.", true),
        ("v1.", true),
    ] {
        store
            .objects
            .lock()
            .retain(|key, _| !key.starts_with(&format!("t/metadata/{removed}")));
        let checked = table
            .check_complete(table.load().await.unwrap().version())
            .await;
        assert_eq!(
            matches!(checked, Err(Error::Incomplete(3))),
            is_refused,
            "{removed}"
        );
    }
}

#[tokio::test]
async fn a_store_that_creates_an_object_twice_is_refused() {
    let (store, table) = faultless(Some(Flaw::UnconditionalCreate));
    assert!(matches!(
        table.probe().await,
        Err(Error::NoConditionalWrites)
    ));
    assert!(store.objects.lock().is_empty());
    faultless(None).1.probe().await.unwrap();
}

/// Loads a stored sample table. Each sample was written by the release that introduced its format, and never changes.
fn stored_sample(sample: &str) -> (Memory, Table) {
    let (store, table) = faultless(None);
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("samples");
    for folder in [names::METADATA, names::MANIFESTS, names::DATA] {
        for file in std::fs::read_dir(root.join(sample).join(folder)).unwrap() {
            let file = file.unwrap();
            let key = format!("t/{folder}/{}", file.file_name().display());
            let bytes = std::fs::read(file.path()).unwrap();
            store.objects.lock().insert(key, bytes.into());
        }
    }
    (store, table)
}

#[tokio::test]
async fn a_stored_table_of_format_2_keeps_its_aliases_its_second_column_and_its_erasure() {
    let (store, _) = stored_sample("format-2");
    let url = "file:///proc/self/cwd/lake".parse().unwrap();
    let table = Table::new(
        &Store {
            url,
            ..store.store()
        },
        "t",
        Rng::seeded(1),
    );
    let stored = table.load().await.unwrap();
    let mut status = crate::status::Status::new(Default::default(), Duration::ZERO, Duration::ZERO);
    status.observe(&stored);
    let report = status.report("t", Default::default());
    assert_eq!(
        (
            report.rows,
            report.bad_rows,
            &*report.second_columns[0].name
        ),
        (3, 1, "total")
    );
    assert!(report.bad_row_ms > 0 && report.erased_until_ms > report.bad_row_ms);

    let mut columns = crate::typed::Columns::of(&stored).unwrap();
    let identity = chronik_schema::FieldIdentity::Aliases {
        record: "R".into(),
        aliases: Vec::new(),
    };
    columns.bind(&ColumnType::Record(vec![ColumnField {
        identity,
        ..ColumnField::named("cost", ColumnType::Long)
    }]));
    assert!(columns.schema() == stored.schema() && columns.needs_registry());
    let mut merged = FileWriter::new(stored.schema()).unwrap();
    for entry in table.current(&stored).await.unwrap().small_files {
        merged.copy(table.data_file(&entry).await.unwrap()).unwrap();
    }
    let merged = SerializedFileReader::new(merged.finish().unwrap().bytes).unwrap();
    let row = merged.get_row_iter(None).unwrap().next().unwrap().unwrap();
    assert!(
        row.to_string().ends_with(r#"kafka_schema_id: 2, kafka_schema_guid: null, kafka_type: "R", price: 2, total: null}"#),
        "{row}"
    );
}

#[tokio::test]
async fn a_stored_table_is_continued_merged_and_swept() {
    let (store, table) = stored_sample("format-1");
    let stored = table.load().await.unwrap();
    assert_eq!(
        (stored.version(), stored.rows(), position(&stored)),
        (2, 2, 2)
    );
    assert_eq!(crate::status::bad_rows(&stored), 1);
    let mut columns = crate::typed::Columns::of(&stored).unwrap();
    columns.bind(&sample_type());
    assert_eq!(
        columns.schema(),
        stored.schema(),
        "each field finds its column"
    );

    let mut newest = stored;
    while newest.snapshot().unwrap().summary["operation"] != "replace" {
        newest = append(&table).await;
    }
    newest.expire_snapshots(i64::MAX);
    let newest = table.commit(Commit::new(newest, 0)).await.unwrap();
    table.sweep(&newest).await.unwrap();
    assert_eq!(check(&table, &mut BTreeMap::new()).await, Ok(()));
    let files = table.current(&newest).await.unwrap().small_files;
    assert_eq!(store.list("t/data").await.unwrap().len(), 1);
    let merged = SerializedFileReader::new(table.data_file(&files[0]).await.unwrap()).unwrap();
    let row = merged.get_row_iter(None).unwrap().nth(1).unwrap().unwrap();
    let typed = r#"kafka_error: null, a_b: "[1]", price: -0.05, tags: {"k" -> [true]}}"#;
    assert!(row.to_string().ends_with(typed), "{row}");
}

/// The type of the record values in the sample's topic.
fn sample_type() -> ColumnType {
    let tags = ColumnType::Map(ColumnType::List(ColumnType::Boolean.into()).into());
    ColumnType::Record(vec![
        ColumnField::named("a.b", ColumnType::Json),
        ColumnField::named("price", ColumnType::Decimal { scale: 2 }),
        ColumnField::named("tags", tags),
    ])
}
