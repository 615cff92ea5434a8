//! Runs a producer and a consumer group for each library, and measures how long each record takes to be acknowledged
//! and read.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use rand::rngs::SmallRng;
use rand::{RngCore, SeedableRng};

use crate::Failure;
use crate::chaos::Options;
use crate::chaos::client::Library;
use crate::chaos::processes::Program;

pub(super) const TOPIC: &str = "t";
/// This record size and `INTERVAL` together put 1.3 Mbit/s on each link.
const RECORD_BYTES: usize = 8192;
const INTERVAL: Duration = Duration::from_millis(50);
/// A record that takes longer than this counts as delayed.
const DELAY_THRESHOLD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Step {
    Write,
    Read,
}

/// The writes of one library to one partition.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) slowest: Duration,
    /// The longest time in which records were pending and none was acknowledged.
    pub(super) longest_outage: Duration,
    acknowledged_at: Option<Instant>,
}

pub(super) struct Traffic {
    programs: Vec<Program>,
    events: Receiver<(Library, Instant, String)>,
    partitions: u64,
    rounds: u64,
    rng: SmallRng,
    /// The send time of each record that a library has yet to acknowledge or read.
    pending: BTreeMap<(Library, Step, u64), Instant>,
    /// When each library last acknowledged or read a delayed record.
    pub(super) delayed_until: BTreeMap<Library, Instant>,
    /// The write statistics, by library and partition.
    pub(super) writes: BTreeMap<(Library, u64), Writes>,
}

impl Traffic {
    pub(super) fn start(
        options: &Options,
        bootstrap: &str,
        partitions: u64,
    ) -> Result<Self, Failure> {
        let (sender, events) = mpsc::channel();
        let start = |library: Library| {
            let sender = sender.clone();
            let on_event = move |line| drop(sender.send((library, Instant::now(), line)));
            let mut program = Program::start(
                library.to_string(),
                library.command(options).arg(bootstrap),
                options,
                on_event,
            )?;
            command(&mut program, &format!("join 1 classic {library} {TOPIC}"))?;
            Ok(program)
        };
        Ok(Self {
            programs: Library::ALL
                .into_iter()
                .map(start)
                .collect::<Result<_, Failure>>()?,
            events,
            partitions,
            rounds: 0,
            rng: SmallRng::seed_from_u64(1),
            pending: BTreeMap::new(),
            delayed_until: BTreeMap::new(),
            writes: BTreeMap::new(),
        })
    }

    /// Runs until every library has connected and joined its group, and then discards the delays measured so far.
    pub(super) fn warm_up(&mut self, limit: Duration) -> Result<(), Failure> {
        for _ in 0..2 {
            self.run_for(Duration::from_secs(1))?;
            self.drain(limit)?;
        }
        self.delayed_until.clear();
        self.writes.clear();
        Ok(())
    }

    /// How many records were sent.
    pub(super) const fn sent(&self) -> u64 {
        self.rounds * Library::ALL.len() as u64
    }

    pub(super) fn run_for(&mut self, time: Duration) -> Result<(), Failure> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            for ((id, library), program) in
                (self.sent()..).zip(Library::ALL).zip(&mut self.programs)
            {
                let mut value = [0; RECORD_BYTES];
                self.rng.fill_bytes(&mut value);
                value[..8].copy_from_slice(&id.to_be_bytes());
                self.pending
                    .insert((library, Step::Write, id), Instant::now());
                self.pending
                    .extend(Library::ALL.map(|reader| ((reader, Step::Read, id), Instant::now())));
                command(
                    program,
                    &format!(
                        "send {id} {TOPIC} {} {}",
                        self.rounds % self.partitions,
                        BASE64_STANDARD.encode(value)
                    ),
                )?;
            }
            self.rounds += 1;
            self.take_events()?;
        }
        Ok(())
    }

    /// Waits until every record is acknowledged, and read by every library.
    pub(super) fn drain(&mut self, limit: Duration) -> Result<(), Failure> {
        let end = Instant::now() + limit;
        while !self.pending.is_empty() && Instant::now() < end {
            self.take_events()?;
        }
        let mut missing = BTreeMap::<_, usize>::new();
        for (library, step, _) in self.pending.keys() {
            *missing.entry((library, step)).or_default() += 1;
        }
        if missing.is_empty() {
            Ok(())
        } else {
            Err(Failure::new(format!(
                "records are outstanding: {missing:?}"
            )))
        }
    }

    fn take_events(&mut self) -> Result<(), Failure> {
        std::thread::sleep(INTERVAL);
        for (library, at, line) in self.events.try_iter() {
            let (step, id) = match line.splitn(6, ' ').collect::<Vec<_>>()[..] {
                ["acked", id, _] => (Step::Write, id.parse().ok()),
                ["read", .., value] => (Step::Read, id_of(value)),
                ["assigned", ..] => continue,
                _ => (Step::Read, None),
            };
            let id = id.ok_or_else(|| Failure::new(format!("{library}: {line:.300}")))?;
            let Some(sent) = self.pending.remove(&(library, step, id)) else {
                continue;
            };
            if at > sent + DELAY_THRESHOLD {
                self.delayed_until.insert(library, at);
            }
            if step == Step::Write {
                let partition = id / Library::ALL.len() as u64 % self.partitions;
                let writes = self.writes.entry((library, partition)).or_default();
                let waiting_since = writes
                    .acknowledged_at
                    .replace(at)
                    .map_or(sent, |last| last.max(sent));
                writes.slowest = writes.slowest.max(at - sent);
                writes.longest_outage = writes.longest_outage.max(at - waiting_since);
            }
        }
        Ok(())
    }
}

fn id_of(value: &str) -> Option<u64> {
    let bytes = BASE64_STANDARD.decode(value.get(..12)?).ok()?;
    bytes.first_chunk().copied().map(u64::from_be_bytes)
}

fn command(program: &mut Program, line: &str) -> Result<(), Failure> {
    let input = program.child.stdin.as_mut().expect("it is piped");
    writeln!(input, "{line}").map_err(Failure::io("a client has ended"))
}
