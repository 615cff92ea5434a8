//! Runs random operations and a crash, and compares the result with a naive model of what may survive.
//!
//! The model does not share the simulated disk's rules about which sectors and changes survive. For each file it keeps
//! every content since the last sync, and for each directory every set of names since the last sync. The state after a
//! crash must be composed of these versions. The model is deliberately lenient: it may allow states that the disk never
//! produces.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::Rng;
use chronik_io::fs::{Disk, File, OpenMode, SimDisk, read_up_to};
use proptest::prelude::*;

const FILES: u8 = 4;
const LEN_MAX: u16 = 4000;

#[derive(Clone, Debug)]
enum Op {
    Write {
        file: u8,
        offset: u16,
        len: u16,
    },
    SetLen {
        file: u8,
        len: u16,
    },
    Sync {
        file: u8,
    },
    /// A write between the start of a sync and its completion.
    SyncAround {
        file: u8,
        offset: u16,
        len: u16,
    },
    Remove {
        file: u8,
    },
    Rename {
        from: u8,
        to: u8,
    },
    SyncDir,
    Kill,
}

fn ops(with_lengths: bool) -> impl Strategy<Value = Vec<Op>> {
    let file = 0..FILES;
    let len = 0..LEN_MAX;
    let lengths = if with_lengths { 2 } else { 0 };
    let op = prop_oneof![
        8 => (file.clone(), len.clone(), 1..1500u16)
            .prop_map(|(file, offset, len)| Op::Write { file, offset, len }),
        lengths => (file.clone(), len.clone()).prop_map(|(file, len)| Op::SetLen { file, len }),
        3 => file.clone().prop_map(|file| Op::Sync { file }),
        2 => (file.clone(), len, 1..1500u16)
            .prop_map(|(file, offset, len)| Op::SyncAround { file, offset, len }),
        1 => file.clone().prop_map(|file| Op::Remove { file }),
        2 => (file.clone(), file).prop_map(|(from, to)| Op::Rename { from, to }),
        2 => Just(Op::SyncDir),
        1 => Just(Op::Kill),
    ];
    proptest::collection::vec(op, 1..60)
}

/// The model of the disk. Files are numbered in order of creation, and names map to these numbers.
#[derive(Default)]
struct Model {
    /// For each file, every content since its last sync, starting with the synced one.
    contents: Vec<Vec<Vec<u8>>>,
    /// Every set of names since the directory's last sync, starting with the synced one.
    names: Vec<BTreeMap<u8, usize>>,
}

impl Model {
    fn new() -> Self {
        Self {
            contents: Vec::new(),
            names: vec![BTreeMap::new()],
        }
    }

    fn present(&self) -> &BTreeMap<u8, usize> {
        self.names.last().unwrap()
    }

    fn rename_all(&mut self, change: impl FnOnce(&mut BTreeMap<u8, usize>)) {
        let mut names = self.present().clone();
        change(&mut names);
        self.names.push(names);
    }

    fn find_or_create(&mut self, name: u8) -> usize {
        if let Some(id) = self.present().get(&name) {
            return *id;
        }
        let id = self.contents.len();
        self.contents.push(vec![Vec::new()]);
        self.rename_all(|names| {
            names.insert(name, id);
        });
        id
    }

    fn edit(&mut self, id: usize, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut content = self.contents[id].last().unwrap().clone();
        edit(&mut content);
        self.contents[id].push(content);
    }

    /// Checks that a crash may leave file `id` with the content `found`.
    fn allows(&self, id: usize, found: &[u8], exact_sectors: bool) -> Result<(), String> {
        let versions = &self.contents[id];
        let longest = versions.iter().map(Vec::len).max().unwrap();
        let shortest = versions.iter().map(Vec::len).min().unwrap();
        if found.len() > longest || found.len() < shortest {
            let len = found.len();
            return Err(format!("{len} bytes, not {shortest} to {longest}"));
        }
        let unit = if exact_sectors { 512 } else { 1 };
        for (i, part) in found.chunks(unit).enumerate() {
            let was = |version: &Vec<u8>| {
                let at = |j| version.get(i * unit + j).copied().unwrap_or(0);
                part.iter().enumerate().all(|(j, byte)| at(j) == *byte)
            };
            let hole = !exact_sectors && part == [0];
            if !hole && !versions.iter().any(was) {
                return Err(format!("no version has this at {}", i * unit));
            }
        }
        Ok(())
    }
}

fn path(name: u8) -> PathBuf {
    Path::new("/").join(name.to_string())
}

fn read(file: &dyn File) -> Vec<u8> {
    read_up_to(file, 0, 1 << 16).unwrap().to_vec()
}

/// Returns the data for a write. Its byte value identifies the write.
fn bytes_of(stamp: &mut u8, len: u16) -> Bytes {
    *stamp = stamp.wrapping_add(1).max(1);
    Bytes::from(vec![*stamp; usize::from(len)])
}

fn put(content: &mut Vec<u8>, offset: u16, data: &[u8]) {
    let from = usize::from(offset);
    if content.len() < from + data.len() {
        content.resize(from + data.len(), 0);
    }
    content[from..from + data.len()].copy_from_slice(data);
}

async fn run(ops: Vec<Op>, seed: u64, exact_sectors: bool) -> Result<(), TestCaseError> {
    let disk = SimDisk::new();
    let mut model = Model::new();
    let mut stamp = 0;
    let open = |name| -> Arc<dyn File> { disk.open(&path(name), OpenMode::CreateOrOpen).unwrap() };
    for op in ops {
        match op {
            Op::Write { file, offset, len } => {
                let id = model.find_or_create(file);
                let data = bytes_of(&mut stamp, len);
                let slice = [data.clone()];
                open(file).write_at(&slice, u64::from(offset)).unwrap();
                model.edit(id, |content| put(content, offset, &data));
            }
            Op::SetLen { file, len } => {
                let id = model.find_or_create(file);
                open(file).set_len(u64::from(len)).unwrap();
                model.edit(id, |content| content.resize(usize::from(len), 0));
            }
            Op::Sync { file } => {
                let id = model.find_or_create(file);
                open(file).sync().await.unwrap();
                let last = model.contents[id].pop().unwrap();
                model.contents[id] = vec![last];
            }
            Op::SyncAround { file, offset, len } => {
                let id = model.find_or_create(file);
                let handle = open(file);
                let sync = handle.sync();
                let data = bytes_of(&mut stamp, len);
                let slice = [data.clone()];
                handle.write_at(&slice, u64::from(offset)).unwrap();
                sync.await.unwrap();
                let covered = model.contents[id].pop().unwrap();
                model.contents[id] = vec![covered];
                model.edit(id, |content| put(content, offset, &data));
            }
            Op::Remove { file } => {
                let there = model.present().contains_key(&file);
                prop_assert_eq!(disk.remove_file(&path(file)).is_ok(), there);
                model.rename_all(|names| {
                    names.remove(&file);
                });
            }
            Op::Rename { from, to } => {
                let there = model.present().contains_key(&from);
                prop_assert_eq!(disk.rename(&path(from), &path(to)).is_ok(), there);
                model.rename_all(|names| {
                    if let Some(id) = names.remove(&from) {
                        names.insert(to, id);
                    }
                });
            }
            Op::SyncDir => {
                disk.sync_dir(Path::new("/")).await.unwrap();
                let last = model.names.pop().unwrap();
                model.names = vec![last];
            }
            Op::Kill => disk.kill(),
        }
    }
    // Before the crash, every file has its latest content.
    for (name, id) in model.present() {
        let file = disk.open(&path(*name), OpenMode::Read).unwrap();
        prop_assert_eq!(&read(&*file), model.contents[*id].last().unwrap());
    }

    disk.crash(&Rng::seeded(seed));
    let found: BTreeMap<u8, Vec<u8>> = disk
        .list(Path::new("/"))
        .unwrap()
        .into_iter()
        .map(|entry| {
            let name = entry.name.parse().unwrap();
            let file = disk.open(&path(name), OpenMode::Read).unwrap();
            (name, read(&*file))
        })
        .collect();
    let mut why = Vec::new();
    let explained = model.names.iter().any(|names| {
        names.keys().eq(found.keys())
            && names.iter().all(
                |(name, id)| match model.allows(*id, &found[name], exact_sectors) {
                    Ok(()) => true,
                    Err(reason) => {
                        why.push(format!("file {name}: {reason}"));
                        false
                    }
                },
            )
    });
    let names: Vec<_> = found.keys().collect();
    prop_assert!(
        explained,
        "left {:?}, allowed {:?}: {:?}",
        names,
        model.names,
        why
    );

    // The state after a crash is durable, so a second crash changes nothing.
    disk.crash_losing_unsynced();
    for (name, content) in found {
        let file = disk.open(&path(name), OpenMode::Read).unwrap();
        prop_assert_eq!(read(&*file), content);
    }
    Ok(())
}

fn block_on(test: impl Future<Output = Result<(), TestCaseError>>) -> Result<(), TestCaseError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(test)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1000) })]

    #[test]
    fn every_sector_after_a_crash_is_a_version_that_was_written(ops in ops(false), seed in any::<u64>()) {
        block_on(run(ops, seed, true))?;
    }

    #[test]
    fn with_length_changes_every_byte_after_a_crash_was_written_or_is_zero(
        ops in ops(true), seed in any::<u64>(),
    ) {
        block_on(run(ops, seed, false))?;
    }
}
