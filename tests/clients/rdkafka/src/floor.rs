//! The floor: the least that a durable broker must do for a real producer.
//!
//! One thread receives requests, computes their checksums, writes them, syncs once for all requests that have arrived,
//! and acknowledges them. The ways differ in what is synced:
//! - `before`: a recycled journal. Segments are written back as they grow, and synced by a second thread every 64 MiB;
//! - `burst`: a journal that holds the whole run, and so is not in the page cache. Segments are never synced;
//! - `segments`: the segments, without a journal, so every byte is written once.
//!
//! Every topic has 16 partitions. Absent: reads, recovery, indexes, and any check of a request.

use crate::args::Args;
use rustix::event::{PollFd, PollFlags, poll};
use std::fs::File;
use std::io::{self, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

const PARTITIONS: usize = 16;
const JOURNAL_BYTES: u64 = 128 << 20;
const CHECKPOINT_BYTES: u64 = 64 << 20;
const WRITEBACK_BYTES: u64 = 1 << 20;
const RECEIVE_BYTES: usize = 8 << 20;
/// With the padding, the most that one `pwritev` takes.
const BATCHES_MAX: usize = 1023;
const PAGE: u64 = 4096;
static ZEROS: [u8; 1 << 16] = [0; 1 << 16];

const PRODUCE: i64 = 0;
const METADATA: i64 = 3;
const API_VERSIONS: i64 = 18;
const INIT_PRODUCER_ID: i64 = 22;
/// Keys with their versions. Without Fetch, librdkafka would send an old record format.
const APIS: [[i64; 3]; 5] = [
    [PRODUCE, 5, 7],
    [1, 4, 4],
    [METADATA, 1, 1],
    [INIT_PRODUCER_ID, 0, 1],
    [API_VERSIONS, 0, 0],
];
const UNSUPPORTED_VERSION: i64 = 35;
/// Where a batch has its number of records.
const RECORD_COUNT_AT: usize = 57;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Before,
    Burst { journal_bytes: u64 },
    Segments,
}

pub(crate) fn run(mut args: Args) -> Result<(), String> {
    let dir: PathBuf = args.need("dir")?;
    let way = match args.need::<String>("way")?.as_str() {
        "before" => Way::Before,
        "burst" => Way::Burst {
            journal_bytes: args.need("journal-bytes")?,
        },
        "segments" => Way::Segments,
        other => return Err(format!("--way {other}: before, burst or segments")),
    };
    args.end()?;
    let served = Store::create(&dir, way).and_then(serve);
    served.map_err(|error| format!("{}: {error}", dir.display()))
}

struct Connection {
    socket: TcpStream,
    input: Vec<u8>,
    /// The bytes of `input` that are received and not yet handled.
    unhandled: Range<usize>,
    output: Vec<u8>,
}

/// A batch: its connection, its place in that one's input, and its partition.
type Batch = (usize, Range<usize>, usize);

fn serve(mut store: Store) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut broker = Broker {
        address: listener.local_addr()?,
        next_offsets: [0; PARTITIONS],
        producers: 0,
    };
    println!("listening {}", broker.address);
    let mut connections: Vec<Connection> = Vec::new();
    loop {
        let sockets = connections
            .iter()
            .map(|it| PollFd::new(&it.socket, PollFlags::IN));
        let mut fds: Vec<_> = sockets
            .chain([PollFd::new(&listener, PollFlags::IN)])
            .collect();
        poll(&mut fds, None)?;
        let is_ready: Vec<_> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        let (mut batches, mut closed) = (Vec::new(), Vec::new());
        for (index, connection) in connections.iter_mut().enumerate() {
            if is_ready[index] && !connection.receive() {
                closed.push(index);
            }
            while let Some(request) = connection.next_request() {
                let (input, output) = (&connection.input, &mut connection.output);
                let found = broker.handle(Reader(input, request), output);
                batches.extend(
                    found
                        .into_iter()
                        .map(|(range, partition)| (index, range, partition)),
                );
            }
        }
        for some in batches.chunks(BATCHES_MAX) {
            store.commit(some, &connections)?;
        }
        connections.iter_mut().for_each(Connection::respond);
        closed
            .iter()
            .rev()
            .for_each(|index| drop(connections.remove(*index)));
        if is_ready.last() == Some(&true) {
            let (socket, _) = listener.accept()?;
            socket.set_nodelay(true)?;
            connections.push(Connection {
                socket,
                input: vec![0; RECEIVE_BYTES],
                unhandled: 0..0,
                output: Vec::new(),
            });
        }
    }
}

impl Connection {
    /// False at the end of the connection.
    fn receive(&mut self) -> bool {
        let read = self
            .socket
            .read(&mut self.input[self.unhandled.end..])
            .unwrap_or(0);
        self.unhandled.end += read;
        read > 0
    }

    /// Where the next complete request begins, after its size.
    fn next_request(&mut self) -> Option<usize> {
        let size = self.input[self.unhandled.clone()].first_chunk()?;
        let (start, size) = (self.unhandled.start + 4, u32::from_be_bytes(*size) as usize);
        (start + size <= self.unhandled.end).then(|| {
            self.unhandled.start = start + size;
            start
        })
    }

    fn respond(&mut self) {
        // The next read finds a connection that has ended.
        let _ = self.socket.write_all(&self.output);
        self.output.clear();
        if self.unhandled.start > 0 {
            self.input.copy_within(self.unhandled.clone(), 0);
            self.unhandled = 0..self.unhandled.len();
        }
    }
}

/// Bytes, and the position in them.
struct Reader<'a>(&'a [u8], usize);

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> &'a [u8] {
        self.1 += bytes;
        &self.0[self.1 - bytes..self.1]
    }

    fn int(&mut self, bytes: usize) -> i64 {
        let (first, rest) = self
            .take(bytes)
            .split_first()
            .expect("an integer has a byte");
        let sign = i64::from(first.cast_signed());
        rest.iter()
            .fold(sign, |value, byte| value << 8 | i64::from(*byte))
    }

    /// A null string is empty.
    fn string(&mut self) -> &'a [u8] {
        let length = self.int(2).max(0);
        self.take(length as usize)
    }
}

/// Appends integers, each with its size in bytes.
fn put(output: &mut Vec<u8>, values: &[(i64, usize)]) {
    for (value, bytes) in values {
        output.extend_from_slice(&value.to_be_bytes()[8 - bytes..]);
    }
}

fn put_string(output: &mut Vec<u8>, text: &[u8]) {
    put(output, &[(text.len() as i64, 2)]);
    output.extend_from_slice(text);
}

struct Broker {
    address: SocketAddr,
    next_offsets: [i64; PARTITIONS],
    producers: i64,
}

impl Broker {
    /// Appends the response, and returns the places and the partitions of the request's batches.
    fn handle(&mut self, mut request: Reader, output: &mut Vec<u8>) -> Vec<(Range<usize>, usize)> {
        let (key, version, correlation) = (request.int(2), request.int(2), request.int(4));
        let (_client, start, mut batches) = (request.string(), output.len(), Vec::new());
        put(output, &[(0, 4), (correlation, 4)]);
        match key {
            API_VERSIONS => {
                let error = if version == 0 { 0 } else { UNSUPPORTED_VERSION };
                put(output, &[(error, 2), (APIS.len() as i64, 4)]);
                APIS.iter()
                    .for_each(|api| put(output, &api.map(|value| (value, 2))));
            }
            METADATA => self.metadata(request, output),
            INIT_PRODUCER_ID => {
                self.producers += 1;
                put(output, &[(0, 4), (0, 2), (self.producers, 8), (0, 2)]);
            }
            _ => batches = self.produce(request, output),
        }
        let size = (output.len() - start - 4) as u32;
        output[start..start + 4].copy_from_slice(&size.to_be_bytes());
        batches
    }

    fn metadata(&self, mut request: Reader, output: &mut Vec<u8>) {
        put(output, &[(1, 4), (1, 4)]);
        put_string(output, self.address.ip().to_string().as_bytes());
        let topics = request.int(4).max(0);
        put(
            output,
            &[
                (self.address.port().into(), 4),
                (-1, 2),
                (1, 4),
                (topics, 4),
            ],
        );
        for _ in 0..topics {
            put(output, &[(0, 2)]);
            put_string(output, request.string());
            put(output, &[(0, 1), (PARTITIONS as i64, 4)]);
            for partition in 0..PARTITIONS as i64 {
                // Node 1 is the leader, the only replica and the ISR.
                put(output, &[(0, 2), (partition, 4)]);
                put(output, &[(1, 4); 5]);
            }
        }
    }

    fn produce(&mut self, mut request: Reader, output: &mut Vec<u8>) -> Vec<(Range<usize>, usize)> {
        let (_transaction, _acks_and_timeout) = (request.string(), request.take(6));
        let (topics, mut batches) = (request.int(4), Vec::new());
        put(output, &[(topics, 4)]);
        for _ in 0..topics {
            put_string(output, request.string());
            let partitions = request.int(4);
            put(output, &[(partitions, 4)]);
            for _ in 0..partitions {
                let (partition, size) = (request.int(4), request.int(4) as usize);
                let batch = request.take(size);
                std::hint::black_box(crc_fast::checksum(
                    crc_fast::CrcAlgorithm::Crc32Iscsi,
                    batch,
                ));
                let next = &mut self.next_offsets[partition as usize];
                put(
                    output,
                    &[(partition, 4), (0, 2), (*next, 8), (-1, 8), (0, 8)],
                );
                *next += Reader(batch, RECORD_COUNT_AT).int(4);
                batches.push((request.1 - size..request.1, partition as usize));
            }
        }
        put(output, &[(0, 4)]);
        batches
    }
}

struct Segment {
    file: File,
    size: u64,
    written_back: u64,
}

struct Store {
    way: Way,
    journal: File,
    journal_bytes: u64,
    journal_at: u64,
    segments: Vec<Segment>,
    /// Wakes the thread that syncs the segments; only in the way `before`.
    checkpoints: Option<SyncSender<()>>,
    since_checkpoint: u64,
}

impl Store {
    fn create(dir: &Path, way: Way) -> io::Result<Self> {
        let journal_bytes = match way {
            Way::Before => JOURNAL_BYTES,
            Way::Burst { journal_bytes } => journal_bytes.max(JOURNAL_BYTES),
            Way::Segments => 0,
        };
        let mut journal = File::create(dir.join("journal"))?;
        for _ in 0..journal_bytes.div_ceil(ZEROS.len() as u64) {
            journal.write_all(&ZEROS)?;
        }
        journal.sync_all()?;
        if way != Way::Before {
            rustix::fs::fadvise(&journal, 0, None, rustix::fs::Advice::DontNeed)?;
        }
        let (mut segments, mut copies) = (Vec::new(), Vec::new());
        for number in 0..PARTITIONS {
            let file = File::create(dir.join(format!("segment-{number}")))?;
            copies.push(file.try_clone()?);
            segments.push(Segment {
                file,
                size: 0,
                written_back: 0,
            });
        }
        let (checkpoints, requests) = sync_channel(1);
        std::thread::spawn(move || {
            for () in requests {
                copies
                    .iter()
                    .try_for_each(File::sync_data)
                    .expect("the segments are synced");
            }
        });
        Ok(Self {
            way,
            journal,
            journal_bytes,
            journal_at: 0,
            segments,
            checkpoints: (way == Way::Before).then_some(checkpoints),
            since_checkpoint: 0,
        })
    }

    fn commit(&mut self, batches: &[Batch], connections: &[Connection]) -> io::Result<()> {
        let bytes_of =
            |(index, range, _): &Batch| IoSlice::new(&connections[*index].input[range.clone()]);
        let mut pieces: Vec<_> = batches.iter().map(bytes_of).collect();
        self.write_segments(batches, &pieces)?;
        if self.way == Way::Segments {
            return self.sync_segments();
        }
        let bytes: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
        let padded = bytes.next_multiple_of(PAGE);
        pieces.push(IoSlice::new(&ZEROS[..(padded - bytes) as usize]));
        if self.journal_at + padded > self.journal_bytes {
            self.journal_at = 0;
        }
        if rustix::io::pwritev(&self.journal, &pieces, self.journal_at)? as u64 != padded {
            return Err(io::ErrorKind::WriteZero.into());
        }
        self.journal_at += padded;
        self.journal.sync_data()
    }

    /// All data is on the device before the first sync, so the filesystem commits its own journal once.
    fn sync_segments(&mut self) -> io::Result<()> {
        let segments = self.segments.iter_mut();
        let mut grown: Vec<_> = segments.filter(|it| it.size > it.written_back).collect();
        for flag in [
            libc::SYNC_FILE_RANGE_WRITE,
            libc::SYNC_FILE_RANGE_WAIT_BEFORE,
        ] {
            for segment in &grown {
                sync_range(&segment.file, segment.written_back..segment.size, flag);
            }
        }
        grown.iter_mut().try_for_each(|segment| {
            segment.written_back = segment.size;
            segment.file.sync_data()
        })
    }

    fn write_segments(&mut self, batches: &[Batch], pieces: &[IoSlice]) -> io::Result<()> {
        for ((_, _, partition), piece) in batches.iter().zip(pieces) {
            let segment = &mut self.segments[*partition];
            segment.file.write_all_at(piece, segment.size)?;
            segment.size += piece.len() as u64;
            let Some(checkpoints) = &self.checkpoints else {
                continue;
            };
            let whole = segment.size / PAGE * PAGE;
            if whole - segment.written_back >= WRITEBACK_BYTES {
                let range = segment.written_back..whole;
                sync_range(&segment.file, range, libc::SYNC_FILE_RANGE_WRITE);
                segment.written_back = whole;
            }
            self.since_checkpoint += piece.len() as u64;
            if self.since_checkpoint > CHECKPOINT_BYTES {
                self.since_checkpoint = 0;
                // A checkpoint that is already waiting covers these bytes too.
                let _ = checkpoints.try_send(());
            }
        }
        Ok(())
    }
}

fn sync_range(file: &File, range: Range<u64>, flag: u32) {
    let (offset, bytes) = (range.start as i64, (range.end - range.start) as i64);
    // SAFETY: the descriptor is open while the file is borrowed, and the call takes no memory.
    unsafe { libc::sync_file_range(file.as_raw_fd(), offset, bytes, flag) };
}
