//! The limits that a seed draws for its nodes, machines and network.
//!
//! Each limit gets a restrictive value in a minority of the seeds, independently of the other limits. Every pair of
//! restrictive limits then occurs within a few hundred seeds, while most runs stay short.

use std::fmt;

use chronik_io::Rng;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The retention time of committed offsets. It exceeds the maximum clock skew between two nodes plus the length of a
/// run, so any offset that expires is a violation.
const OFFSETS_RETENTION_MINUTES: u64 = 10;

/// The limits of one run. `None` leaves a limit at the node's default, or unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    /// `max.message.bytes` of the writers' topic; each writer then sends one record of up to that size.
    pub(crate) batch_bytes_max: Option<u64>,
    journal_file_bytes: Option<u64>,
    journal_files_max: Option<u64>,
    journal_bypass_bytes: Option<u64>,
    /// If it is small, recovery syncs the logs instead of copying the journal.
    checkpoint_bytes: Option<u64>,
    pub(crate) disk_bytes: Option<u64>,
    /// The process's limit of file descriptors.
    pub(crate) open_files_max: usize,
    memory_budget_bytes: u64,
    pub(crate) producer_expiration_ms: Option<u64>,
    offsets_retention_minutes: Option<u64>,
    pub(crate) broker_session_ms: Option<u64>,
    connection_idle_ms: Option<u64>,
    fetch_sessions_max: Option<u64>,
    /// The bandwidth between two nodes, in each direction.
    pub(crate) link_bytes_per_second: Option<u64>,
    /// The virtual time of one step, which is also the minimum latency of a message.
    pub(crate) tick_ms: u64,
}

impl Settings {
    /// The limits for scripted scenarios. None depends on the machine that runs the simulation.
    pub(crate) const FIXED: Self = Self {
        batch_bytes_max: None,
        // The journal files are small, so that they fill, roll and are checkpointed within seconds.
        journal_file_bytes: Some(MIB),
        journal_files_max: None,
        journal_bypass_bytes: None,
        checkpoint_bytes: None,
        disk_bytes: None,
        open_files_max: 8192,
        memory_budget_bytes: 64 * MIB,
        producer_expiration_ms: None,
        offsets_retention_minutes: None,
        broker_session_ms: None,
        connection_idle_ms: None,
        fetch_sessions_max: None,
        link_bytes_per_second: None,
        tick_ms: 1,
    };

    pub(crate) fn draw(seed: u64) -> Self {
        let rng = Rng::seeded(seed ^ 0x5e77_1265);
        let disk_bytes = sometimes(&rng, 3, &[64 * MIB, 128 * MIB]);
        // Half of the runs with a small disk keep the default journal size, which the node must adapt to the disk's
        // size.
        let has_default_journal = rng.below(2) == 0 && disk_bytes.is_some();
        // The largest of these sizes exceeds both a journal file and a replica fetch.
        let batch_bytes_max = sometimes(&rng, 3, &[128 * KIB, MIB + 12, MIB + 12, 5 * MIB]);
        // Requests get only a part of the memory budget, and the largest batch must fit into that part.
        let budget_min = batch_bytes_max.unwrap_or(0) * 3;
        Self {
            batch_bytes_max,
            tick_ms: 1,
            journal_file_bytes: (!has_default_journal).then_some(MIB),
            journal_files_max: sometimes(&rng, 3, &[2]),
            disk_bytes,
            open_files_max: sometimes(&rng, 3, &[24, 64]).unwrap_or(Self::FIXED.open_files_max),
            memory_budget_bytes: sometimes(&rng, 3, &[4 * MIB, 16 * MIB])
                .map_or(Self::FIXED.memory_budget_bytes, |bytes| {
                    bytes.max(budget_min)
                }),
            producer_expiration_ms: sometimes(&rng, 5, &[50, 500]),
            offsets_retention_minutes: sometimes(&rng, 4, &[OFFSETS_RETENTION_MINUTES]),
            broker_session_ms: sometimes(&rng, 3, &[1000]),
            connection_idle_ms: sometimes(&rng, 4, &[2000]),
            fetch_sessions_max: sometimes(&rng, 4, &[0, 1]),
            // 4, 16 and 32 Mbit/s.
            link_bytes_per_second: sometimes(&rng, 5, &[500_000, 2_000_000, 4_000_000]),
            journal_bypass_bytes: sometimes(&rng, 3, &[1, 4 * KIB]),
            checkpoint_bytes: sometimes(&rng, 3, &[64 * KIB]),
        }
    }

    pub(crate) const fn with_journal_file_bytes(mut self, bytes: u64) -> Self {
        self.journal_file_bytes = Some(bytes);
        self
    }

    /// The limits that are node settings, with the names of those settings.
    pub(crate) fn of_node(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let retention = self.offsets_retention_minutes;
        let checkpoint = self.checkpoint_bytes.or(self.journal_file_bytes);
        present([
            ("chronik.journal.file.bytes", self.journal_file_bytes),
            ("chronik.checkpoint.max.bytes", checkpoint),
            ("chronik.journal.files.max", self.journal_files_max),
            ("chronik.journal.bypass.bytes", self.journal_bypass_bytes),
            (
                "chronik.memory.budget.bytes",
                Some(self.memory_budget_bytes),
            ),
            ("producer.id.expiration.ms", self.producer_expiration_ms),
            ("offsets.retention.minutes", retention),
            (
                "offsets.retention.check.interval.ms",
                retention.map(|_| 200),
            ),
            ("connections.max.idle.ms", self.connection_idle_ms),
            (
                "max.incremental.fetch.session.cache.slots",
                self.fetch_sessions_max,
            ),
        ])
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "open_files={}", self.open_files_max)?;
        let others = present([
            ("disk_bytes", self.disk_bytes),
            ("link_bytes_per_second", self.link_bytes_per_second),
            ("max.message.bytes", self.batch_bytes_max),
            ("broker.session.timeout.ms", self.broker_session_ms),
        ]);
        let mut all = others.chain(self.of_node());
        all.try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

fn present<const N: usize>(
    values: [(&'static str, Option<u64>); N],
) -> impl Iterator<Item = (&'static str, u64)> {
    let values = values.into_iter();
    values.filter_map(|(name, value)| Some((name, value?)))
}

/// Returns a random one of `values` with a probability of 1 in `seeds`, and otherwise `None`.
fn sometimes<T: Copy>(rng: &Rng, seeds: u64, values: &[T]) -> Option<T> {
    let index = usize::try_from(rng.below(seeds * values.len() as u64)).ok()?;
    values.get(index).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_of_the_gate_draw_every_tightest_limit() {
        let drawn: Vec<_> = (1..=60)
            .map(|seed| format!("{} ", Settings::draw(seed)))
            .collect();
        for limit in [
            "max.message.bytes=5242880 ",
            "chronik.journal.files.max=2 ",
            "chronik.journal.bypass.bytes=1 ",
            "disk_bytes=67108864 ",
            "open_files=24 ",
            "chronik.memory.budget.bytes=4194304 ",
            "producer.id.expiration.ms=50 ",
            "offsets.retention.minutes=10 ",
            "broker.session.timeout.ms=1000 ",
            "connections.max.idle.ms=2000 ",
            "cache.slots=0 ",
            "link_bytes_per_second=500000 ",
        ] {
            let seeds = drawn.iter().filter(|text| text.contains(limit)).count();
            assert!((1..30).contains(&seeds), "{seeds} seeds have {limit}");
        }
    }
}
