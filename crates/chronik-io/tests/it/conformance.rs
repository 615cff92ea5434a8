//! The test suite that every `Disk` implementation must pass. Crash behaviour is tested elsewhere.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{Disk, File, OpenMode, RealDisk, SimDisk, read_up_to};

/// A disk, and the test's own directory on it.
struct Fixture {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Fixture {
    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn create(&self, name: &str) -> Arc<dyn File> {
        let path = self.path(name);
        self.disk.open(&path, OpenMode::CreateNew).unwrap()
    }

    fn put(&self, name: &str, content: &'static [u8]) -> Arc<dyn File> {
        let file = self.create(name);
        file.write_at(&[Bytes::from_static(content)], 0).unwrap();
        file
    }

    fn content(&self, name: &str) -> Bytes {
        let file = self.disk.open(&self.path(name), OpenMode::Read).unwrap();
        content(&*file)
    }

    fn names(&self) -> Vec<String> {
        let entries = self.disk.list(&self.dir).unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }
}

fn content(file: &dyn File) -> Bytes {
    read_up_to(file, 0, usize::try_from(file.len().unwrap()).unwrap() + 10).unwrap()
}

fn kind<T>(result: std::io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

macro_rules! suite {
    ($($name:ident),* $(,)?) => {
        mod real {
            use super::*;
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    // Uses the disk of the build directory, because /tmp is often in memory.
                    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
                    let fixture = Fixture { disk: Arc::new(RealDisk::new()), dir: dir.path().to_owned() };
                    super::$name(fixture).await;
                }
            )*
        }
        mod sim {
            use super::*;
            $(
                #[tokio::test(start_paused = true)]
                async fn $name() {
                    let fixture = Fixture { disk: SimDisk::new().incarnation(), dir: "/data".into() };
                    fixture.disk.create_dir_all(&fixture.dir).unwrap();
                    super::$name(fixture).await;
                }
            )*
        }
    };
}

suite![
    what_was_written_is_read_back,
    many_buffers_land_one_after_the_other,
    empty_buffers_write_nothing,
    holes_read_as_zeros,
    set_len_truncates_or_extends_with_zeros,
    allocating_never_shortens,
    reading_stops_at_the_end_of_the_file,
    a_resident_read_returns_the_same_bytes_as_a_read,
    a_commit_is_a_write_and_a_sync,
    an_uncached_commit_replaces_cached_bytes_at_any_size_and_position,
    durable_writes_overlap_and_replace_cached_bytes,
    a_dropped_commit_still_writes,
    two_handles_see_one_file,
    a_handle_that_only_reads_cannot_write,
    create_new_fails_when_the_file_is_there,
    create_or_open_keeps_the_content,
    opening_a_directory_fails,
    a_missing_file_or_directory_is_not_found,
    a_file_is_not_a_directory,
    a_rename_replaces_the_target,
    a_rename_follows_rules_about_directories,
    a_rename_to_another_directory_moves,
    a_renamed_directory_keeps_its_files,
    a_handle_survives_unlink_and_rename,
    a_name_can_be_made_again_while_the_old_file_is_open,
    a_listing_is_sorted_and_has_the_type_and_size_of_each_entry,
    directories_are_made_with_their_parents_and_removed_when_empty,
    a_lock_excludes_until_it_is_dropped,
    space_is_within_the_total,
    many_syncs_at_once_all_end,
    any_number_of_files_and_directories_can_be_synced_together,
];

async fn what_was_written_is_read_back(fixture: Fixture) {
    let file = fixture.put("f", b"hello world");
    file.write_at(&[Bytes::from_static(b"W")], 6).unwrap();
    assert_eq!(content(&*file), "hello World");
    assert_eq!(file.len().unwrap(), 11);
    assert_eq!(fixture.content("f"), "hello World");
    let mut part = [0; 5];
    assert_eq!(file.read_at(&mut part, 6).unwrap(), 5);
    assert_eq!(&part, b"World");
}

async fn many_buffers_land_one_after_the_other(fixture: Fixture) {
    let file = fixture.create("f");
    // These are more buffers than the platform accepts in one call.
    let bufs: Vec<_> = (0..2500u32)
        .map(|i| Bytes::copy_from_slice(&i.to_le_bytes()))
        .collect();
    file.write_at(&bufs, 3).unwrap();
    let expected: Vec<u8> = [0; 3].into_iter().chain(bufs.concat()).collect();
    assert_eq!(content(&*file), expected);
}

async fn empty_buffers_write_nothing(fixture: Fixture) {
    let file = fixture.create("f");
    file.write_at(&[], 10).unwrap();
    file.write_at(&[Bytes::new(), Bytes::new()], 10).unwrap();
    assert!(file.is_empty().unwrap());
    let bufs = [Bytes::new(), Bytes::from_static(b"a"), Bytes::new()];
    file.write_at(&bufs, 0).unwrap();
    assert_eq!(content(&*file), "a");
    file.commit(vec![], 5).await.unwrap();
    assert_eq!(file.len().unwrap(), 1);
}

async fn holes_read_as_zeros(fixture: Fixture) {
    let file = fixture.create("f");
    file.write_at(&[Bytes::from_static(b"end")], 10_000)
        .unwrap();
    let read = content(&*file);
    assert_eq!(read.len(), 10_003);
    assert!(read[..10_000].iter().all(|byte| *byte == 0));
    assert_eq!(&read[10_000..], b"end");
}

async fn set_len_truncates_or_extends_with_zeros(fixture: Fixture) {
    let file = fixture.put("f", b"0123456789");
    file.set_len(4).unwrap();
    assert_eq!(content(&*file), "0123");
    file.set_len(6).unwrap();
    assert_eq!(content(&*file), "0123\0\0");
    file.set_len(0).unwrap();
    assert!(file.is_empty().unwrap());
}

async fn allocating_never_shortens(fixture: Fixture) {
    let file = fixture.put("f", b"01234");
    file.allocate(8192).unwrap();
    assert_eq!(file.len().unwrap(), 8192);
    assert_eq!(&content(&*file)[..6], b"01234\0");
    file.allocate(100).unwrap();
    file.allocate(0).unwrap();
    assert_eq!(file.len().unwrap(), 8192);
}

async fn reading_stops_at_the_end_of_the_file(fixture: Fixture) {
    let file = fixture.put("f", b"01234");
    let mut buf = [9; 10];
    assert_eq!(file.read_at(&mut buf, 3).unwrap(), 2);
    assert_eq!(&buf[..3], &[b'3', b'4', 9]);
    assert_eq!(file.read_at(&mut buf, 5).unwrap(), 0);
    assert_eq!(file.read_at(&mut buf, 1 << 30).unwrap(), 0);
    assert_eq!(file.read_at(&mut [], 0).unwrap(), 0);
    assert_eq!(read_up_to(&*file, 1, 3).unwrap(), "123");
    assert_eq!(read_up_to(&*file, 4, 3).unwrap(), "4");
}

async fn a_resident_read_returns_the_same_bytes_as_a_read(fixture: Fixture) {
    let file = fixture.put("f", b"0123456789");
    let mut buf = [0; 20];
    // The data was just written, so it is resident on every filesystem that can report residency.
    if let Some(read) = file.read_resident(&mut buf, 2).unwrap() {
        assert_eq!(&buf[..read], b"23456789");
    } else {
        assert!(
            fixture.disk.kind(&fixture.dir) != Some("ext4")
                && fixture.disk.kind(&fixture.dir) != Some("sim")
        );
    }
}

async fn a_commit_is_a_write_and_a_sync(fixture: Fixture) {
    let file = fixture.create("f");
    let bufs = vec![Bytes::from_static(b"ab"), Bytes::from_static(b"cd")];
    file.commit(bufs, 1).await.unwrap();
    assert_eq!(content(&*file), "\0abcd");
    file.start_writeback(0, 5);
    file.sync().await.unwrap();
    fixture.disk.sync_dir(&fixture.dir).await.unwrap();
}

async fn an_uncached_commit_replaces_cached_bytes_at_any_size_and_position(fixture: Fixture) {
    const FILE_BYTES: usize = 10 << 20;
    let file = fixture.create("f");
    let mut expected = vec![0xff; FILE_BYTES];
    file.write_at(&[expected.clone().into()], 0).unwrap();
    for (at, len) in [
        (4096, 4096),
        (8192, 9 << 20),
        (0, 8192),
        (5, 4096),
        (4096, 7),
    ] {
        let bytes: Bytes = (0..len).map(|n| ((n + at) % 251) as u8).collect();
        let bufs = vec![bytes.slice(..3), Bytes::new(), bytes.slice(3..)];
        file.commit_uncached(bufs, at as u64).await.unwrap();
        expected[at..at + len].copy_from_slice(&bytes);
        let found = read_up_to(&*file, 0, FILE_BYTES + 1).unwrap();
        assert!(found == expected, "{len} bytes at {at}");
    }
}

async fn durable_writes_overlap_and_replace_cached_bytes(fixture: Fixture) {
    let file = fixture.create("f");
    let block = |byte| vec![Bytes::from(vec![byte; 4000]), Bytes::from(vec![byte; 96])];
    file.write_at(&[vec![0; 4 * 4096].into()], 0).unwrap();
    file.commit_uncached(block(1), 0).await.unwrap();
    assert_eq!(content(&*file)[4096], 0);
    let is_supported = matches!(
        fixture.disk.kind(&fixture.dir),
        Some("ext4" | "xfs" | "sim")
    );
    let mut writes = Vec::new();
    for byte in [2, 3, 4] {
        let offset = u64::from(byte - 1) * 4096;
        // The disk declines for a moment after a submission that has blocked.
        let mut write = file.start_durable_write(&block(byte), offset);
        let mut pauses = 0..3_000;
        while is_supported && write.is_none() {
            pauses.next().expect("no write is accepted");
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            write = file.start_durable_write(&block(byte), offset);
        }
        writes.push(write.unwrap_or_else(|| file.commit_uncached(block(byte), offset)));
    }
    for write in writes.into_iter().rev() {
        write.await.unwrap();
    }
    assert!(content(&*file) == [1, 2, 3, 4].map(|byte| block(byte).concat()).concat());
}

async fn a_dropped_commit_still_writes(fixture: Fixture) {
    let file = fixture.create("f");
    drop(file.commit(vec![Bytes::from_static(b"kept")], 0));
    // A later sync does not wait for the dropped commit, so poll until the data is there.
    while file.len().unwrap() < 4 {
        file.sync().await.unwrap();
    }
    assert_eq!(content(&*file), "kept");
}

async fn two_handles_see_one_file(fixture: Fixture) {
    let one = fixture.create("f");
    let two = fixture
        .disk
        .open(&fixture.path("f"), OpenMode::ReadWrite)
        .unwrap();
    one.write_at(&[Bytes::from_static(b"one")], 0).unwrap();
    two.write_at(&[Bytes::from_static(b"two")], 3).unwrap();
    assert_eq!(content(&*one), "onetwo");
    assert_eq!(content(&*two), "onetwo");
}

async fn a_handle_that_only_reads_cannot_write(fixture: Fixture) {
    fixture.put("f", b"x");
    let file = fixture
        .disk
        .open(&fixture.path("f"), OpenMode::Read)
        .unwrap();
    assert!(file.write_at(&[Bytes::from_static(b"y")], 0).is_err());
    assert!(
        file.commit(vec![Bytes::from_static(b"y")], 0)
            .await
            .is_err()
    );
    assert_eq!(kind(file.set_len(0)), Some(ErrorKind::InvalidInput));
    assert!(file.allocate(10).is_err());
    assert_eq!(content(&*file), "x");
    file.sync().await.unwrap();
}

async fn create_new_fails_when_the_file_is_there(fixture: Fixture) {
    fixture.put("f", b"x");
    let again = fixture.disk.open(&fixture.path("f"), OpenMode::CreateNew);
    assert_eq!(kind(again), Some(ErrorKind::AlreadyExists));
    let directory = fixture.disk.open(&fixture.dir, OpenMode::CreateNew);
    assert_eq!(kind(directory), Some(ErrorKind::AlreadyExists));
}

async fn create_or_open_keeps_the_content(fixture: Fixture) {
    fixture.put("f", b"x");
    for (name, expected) in [("f", "x"), ("g", "")] {
        let file = fixture
            .disk
            .open(&fixture.path(name), OpenMode::CreateOrOpen)
            .unwrap();
        assert_eq!(content(&*file), expected);
    }
    assert_eq!(fixture.names(), ["f", "g"]);
}

async fn opening_a_directory_fails(fixture: Fixture) {
    for mode in [OpenMode::Read, OpenMode::ReadWrite, OpenMode::CreateOrOpen] {
        let opened = fixture.disk.open(&fixture.dir, mode);
        assert_eq!(kind(opened), Some(ErrorKind::IsADirectory), "{mode:?}");
    }
}

async fn a_missing_file_or_directory_is_not_found(fixture: Fixture) {
    let missing = Some(ErrorKind::NotFound);
    for path in [fixture.path("no"), fixture.path("no/no")] {
        assert_eq!(kind(fixture.disk.open(&path, OpenMode::Read)), missing);
        assert_eq!(kind(fixture.disk.open(&path, OpenMode::ReadWrite)), missing);
        assert_eq!(kind(fixture.disk.remove_file(&path)), missing);
        assert_eq!(kind(fixture.disk.remove_dir(&path)), missing);
        assert_eq!(
            kind(fixture.disk.rename(&path, &fixture.path("to"))),
            missing
        );
        assert_eq!(kind(fixture.disk.list(&path)), missing);
        assert_eq!(kind(fixture.disk.lock_dir(&path)), missing);
        assert_eq!(kind(fixture.disk.space(&path)), missing);
        assert_eq!(kind(fixture.disk.sync_dir(&path).await), missing);
        assert_eq!(fixture.disk.kind(&path), None);
        assert!(!fixture.disk.exists(&path).unwrap());
    }
    let below = fixture.path("no/f");
    assert_eq!(
        kind(fixture.disk.open(&below, OpenMode::CreateNew)),
        missing
    );
    fixture.put("f", b"");
    assert_eq!(
        kind(fixture.disk.rename(&fixture.path("f"), &below)),
        missing
    );
    assert_eq!(fixture.names(), ["f"]);
}

async fn a_file_is_not_a_directory(fixture: Fixture) {
    fixture.put("f", b"x");
    let file = fixture.path("f");
    let below = fixture.path("f/g");
    let wrong = Some(ErrorKind::NotADirectory);
    assert_eq!(kind(fixture.disk.open(&below, OpenMode::Read)), wrong);
    assert_eq!(kind(fixture.disk.open(&below, OpenMode::CreateNew)), wrong);
    assert_eq!(kind(fixture.disk.list(&file)), wrong);
    assert_eq!(kind(fixture.disk.lock_dir(&file)), wrong);
    assert_eq!(kind(fixture.disk.remove_dir(&file)), wrong);
    assert_eq!(kind(fixture.disk.sync_dir(&file).await), wrong);
    assert_eq!(kind(fixture.disk.create_dir_all(&below)), wrong);
    let there = Some(ErrorKind::AlreadyExists);
    assert_eq!(kind(fixture.disk.create_dir_all(&file)), there);
    assert!(!fixture.disk.exists(&below).unwrap());
}

async fn a_rename_replaces_the_target(fixture: Fixture) {
    fixture.put("from", b"new");
    let old = fixture.put("to", b"old");
    fixture
        .disk
        .rename(&fixture.path("from"), &fixture.path("to"))
        .unwrap();
    assert_eq!(fixture.names(), ["to"]);
    assert_eq!(fixture.content("to"), "new");
    assert_eq!(content(&*old), "old");
    fixture
        .disk
        .rename(&fixture.path("to"), &fixture.path("to"))
        .unwrap();
    assert_eq!(fixture.content("to"), "new");
}

async fn a_rename_follows_rules_about_directories(fixture: Fixture) {
    fixture.put("f", b"x");
    for dir in ["empty", "full/below"] {
        fixture.disk.create_dir_all(&fixture.path(dir)).unwrap();
    }
    let rename =
        |from: &str, to: &str| kind(fixture.disk.rename(&fixture.path(from), &fixture.path(to)));
    assert_eq!(rename("f", "empty"), Some(ErrorKind::IsADirectory));
    assert_eq!(rename("empty", "f"), Some(ErrorKind::NotADirectory));
    // rename(2) allows both errors: ext4 returns ENOTEMPTY, and XFS returns EEXIST.
    assert!(matches!(
        rename("empty", "full"),
        Some(ErrorKind::DirectoryNotEmpty | ErrorKind::AlreadyExists)
    ));
    assert_eq!(
        rename("full", "full/below/x"),
        Some(ErrorKind::InvalidInput)
    );
    assert_eq!(rename("full", "empty"), None);
    assert_eq!(fixture.names(), ["empty", "f"]);
    assert!(fixture.disk.exists(&fixture.path("empty/below")).unwrap());
}

async fn a_rename_to_another_directory_moves(fixture: Fixture) {
    fixture.disk.create_dir_all(&fixture.path("a")).unwrap();
    fixture.disk.create_dir_all(&fixture.path("b")).unwrap();
    let file = fixture.put("a/f", b"x");
    fixture
        .disk
        .rename(&fixture.path("a/f"), &fixture.path("b/g"))
        .unwrap();
    file.write_at(&[Bytes::from_static(b"y")], 1).unwrap();
    assert_eq!(fixture.content("b/g"), "xy");
    assert!(!fixture.disk.exists(&fixture.path("a/f")).unwrap());
    fixture.disk.sync_dir(&fixture.path("a")).await.unwrap();
    assert_eq!(fixture.content("b/g"), "xy");
}

async fn a_renamed_directory_keeps_its_files(fixture: Fixture) {
    fixture
        .disk
        .create_dir_all(&fixture.path("t-0/sub"))
        .unwrap();
    let file = fixture.put("t-0/sub/f", b"x");
    fixture
        .disk
        .rename(&fixture.path("t-0"), &fixture.path("t-0.deleted"))
        .unwrap();
    assert_eq!(fixture.content("t-0.deleted/sub/f"), "x");
    assert_eq!(content(&*file), "x");
    assert!(!fixture.disk.exists(&fixture.path("t-0")).unwrap());
}

async fn a_handle_survives_unlink_and_rename(fixture: Fixture) {
    let renamed = fixture.put("a", b"a");
    let unlinked = fixture.put("b", b"b");
    fixture
        .disk
        .rename(&fixture.path("a"), &fixture.path("c"))
        .unwrap();
    fixture.disk.remove_file(&fixture.path("b")).unwrap();
    fixture.disk.sync_dir(&fixture.dir).await.unwrap();
    for file in [&renamed, &unlinked] {
        file.write_at(&[Bytes::from_static(b"+")], 1).unwrap();
        file.sync().await.unwrap();
    }
    assert_eq!(content(&*unlinked), "b+");
    assert_eq!(fixture.content("c"), "a+");
    assert_eq!(fixture.names(), ["c"]);
}

async fn a_name_can_be_made_again_while_the_old_file_is_open(fixture: Fixture) {
    let old = fixture.put("f", b"old");
    fixture.disk.remove_file(&fixture.path("f")).unwrap();
    let new = fixture.put("f", b"new file");
    assert_eq!(content(&*old), "old");
    assert_eq!(content(&*new), "new file");
    drop(old);
    assert_eq!(fixture.content("f"), "new file");
}

async fn a_listing_is_sorted_and_has_the_type_and_size_of_each_entry(fixture: Fixture) {
    for name in ["b", "a", "C", "10", "9"] {
        fixture.put(name, b"xyz");
    }
    fixture
        .disk
        .create_dir_all(&fixture.path("aa/below"))
        .unwrap();
    let entries = fixture.disk.list(&fixture.dir).unwrap();
    let seen: Vec<_> = entries
        .iter()
        .map(|entry| (entry.name.as_str(), entry.is_dir, entry.len))
        .collect();
    let file = |name| (name, false, 3);
    assert_eq!(
        seen,
        [
            file("10"),
            file("9"),
            file("C"),
            file("a"),
            ("aa", true, 0),
            file("b")
        ]
    );
}

async fn directories_are_made_with_their_parents_and_removed_when_empty(fixture: Fixture) {
    let deep = fixture.path("a/b/c");
    fixture.disk.create_dir_all(&deep).unwrap();
    fixture.disk.create_dir_all(&deep).unwrap();
    let full = fixture.disk.remove_dir(&fixture.path("a"));
    assert_eq!(kind(full), Some(ErrorKind::DirectoryNotEmpty));
    let directory = fixture.disk.remove_file(&deep);
    assert_eq!(kind(directory), Some(ErrorKind::IsADirectory));
    for dir in ["a/b/c", "a/b", "a"] {
        fixture.disk.remove_dir(&fixture.path(dir)).unwrap();
    }
    assert!(fixture.names().is_empty());
}

async fn a_lock_excludes_until_it_is_dropped(fixture: Fixture) {
    let lock = fixture.disk.lock_dir(&fixture.dir).unwrap();
    let second = fixture.disk.lock_dir(&fixture.dir);
    assert_eq!(kind(second), Some(ErrorKind::WouldBlock));
    fixture.disk.create_dir_all(&fixture.path("other")).unwrap();
    let other = fixture.disk.lock_dir(&fixture.path("other")).unwrap();
    drop(lock);
    let again = fixture.disk.lock_dir(&fixture.dir).unwrap();
    assert_eq!(fixture.names(), [".lock", "other"]);
    drop((other, again));
}

async fn space_is_within_the_total(fixture: Fixture) {
    let space = fixture.disk.space(&fixture.dir).unwrap();
    assert!(
        space.available > 0 && space.available <= space.total,
        "{space:?}"
    );
}

async fn many_syncs_at_once_all_end(fixture: Fixture) {
    let files: Vec<_> = (0..20).map(|i| fixture.create(&format!("f{i}"))).collect();
    let mut waits = Vec::new();
    for round in 0..5 {
        for file in &files {
            waits.push(file.commit(vec![Bytes::from_static(b"x")], round));
            waits.push(file.sync());
            file.start_writeback(0, 1);
        }
        waits.push(fixture.disk.sync_dir(&fixture.dir));
    }
    for wait in waits {
        wait.await.unwrap();
    }
    for file in &files {
        assert_eq!(content(&**file), "xxxxx");
    }
}

async fn any_number_of_files_and_directories_can_be_synced_together(fixture: Fixture) {
    for count in [0, 3, 300] {
        let names: Vec<_> = (0..count).map(|i| format!("d{count}-{i}")).collect();
        let mut files = Vec::new();
        for name in &names {
            fixture.disk.create_dir_all(&fixture.path(name)).unwrap();
            files.push(fixture.put(&format!("{name}/f"), b"x"));
        }
        fixture.disk.sync_files(files).await.unwrap();
        let mut dirs: Vec<_> = names.iter().map(|name| fixture.path(name)).collect();
        let gone = fixture.path("gone");
        dirs.insert(0, gone.clone());
        dirs.push(fixture.dir.clone());
        assert_eq!(fixture.disk.sync_dirs(dirs).await.unwrap(), [gone]);
    }
}

/// Tests that apply only to the real disk.
mod real_only {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn files_and_directories_are_not_accessible_to_other_users() {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let disk = RealDisk::new();
        let deep = dir.path().join("a/b");
        disk.create_dir_all(&deep).unwrap();
        disk.open(&deep.join("f"), OpenMode::CreateOrOpen).unwrap();
        disk.open(&deep.join("g"), OpenMode::CreateNew).unwrap();
        let _lock = disk.lock_dir(&deep).unwrap();
        // The umask may clear permission bits, so the test only checks that no extra bits are set.
        for name in ["f", "g", ".lock"] {
            assert_eq!(mode(&deep.join(name)) & !0o640, 0, "{name}");
        }
        assert_eq!(mode(&deep) & !0o750, 0);
        assert_eq!(mode(&dir.path().join("a")) & !0o750, 0);
    }

    /// The number of bytes that this thread has read from the device.
    #[cfg(target_os = "linux")]
    fn device_bytes_read() -> u64 {
        let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        let of = counts.lines().find_map(|l| l.strip_prefix("read_bytes: "));
        of.unwrap().parse().unwrap()
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn sequential_reads_do_not_trigger_kernel_read_ahead() {
        const PART: usize = 64 << 10;
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let path = dir.path().join("f");
        std::fs::write(&path, vec![1; 16 << 20]).unwrap();
        let written = std::fs::File::open(&path).unwrap();
        written.sync_all().unwrap();
        rustix::fs::fadvise(&written, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let file = RealDisk::new().open(&path, OpenMode::Read).unwrap();
        let before = device_bytes_read();
        for part in 0..8 {
            let read = file.read_at(&mut vec![0; PART], (part * PART) as u64);
            assert_eq!(read.unwrap(), PART);
        }
        let requested = device_bytes_read() - before;
        assert!(requested <= 9 * PART as u64, "{requested} bytes");
    }

    #[test]
    fn a_commit_starts_without_a_runtime_and_completes_after_the_disk_is_dropped() {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let disk = RealDisk::new();
        let file = disk
            .open(&dir.path().join("f"), OpenMode::CreateNew)
            .unwrap();
        let wait = file.commit(vec![Bytes::from_static(b"x")], 0);
        drop((file, disk));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(wait).unwrap();
        assert_eq!(std::fs::read(dir.path().join("f")).unwrap(), b"x");
    }
}
