//! Ends each round of a backfill at the same timestamp in all partitions, so that a query over a short time range opens
//! few files.
//!
//! A search finds the timestamp up to which the records fill about one file. The records up to that timestamp form a
//! slice. An inaccurate result does no harm, because it affects only the order in which records are read.

use std::time::Duration;

use chronik_client::OffsetSpec;
use chronik_types::Timestamp;
use tokio::time::timeout;

use crate::progress::Progress;
use crate::round::{Source, Stops};

/// The target size of a slice. It lies midway between 16 MiB, below which a file needs merging, and 32 MiB, at which a
/// round ends. This allows for an estimation error in both directions.
const SLICE_BYTES: i64 = 24 << 20;
/// The minimum slice size per partition. The last fetch from each partition reads past its stop offset, so smaller
/// slices would waste more of the fetched data. With many partitions, a slice therefore spans several files.
const SLICE_BYTES_PER_PARTITION: i64 = 64 << 10;
/// The number of offsets in a slice until the size of a row is known.
const FIRST_OFFSETS: i64 = 10_000;
const OFFSETS_MAX: i64 = 5_000_000;
const PROBES_MAX: usize = 32;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct TimeSlices {
    /// The number of offsets and the number of bytes in the latest file.
    sample: Option<(i64, i64)>,
    /// The stop offsets of the latest slice. The next slice starts only after all of them are reached, because
    /// otherwise the first partitions would run ahead of the others.
    current: Stops,
}

/// A time in milliseconds, and the number of offsets from the positions to that time, which is negative if the
/// positions have passed it.
#[derive(Clone, Copy)]
struct Bound {
    time: i64,
    offsets: i64,
}

/// The total number of offsets from the positions to the stops that are ahead of them.
fn ahead(progress: &Progress, stops: &Stops) -> i64 {
    stops
        .iter()
        .map(|(id, stop)| (stop.get() - progress.positions[id].offset.get()).max(0))
        .sum()
}

impl TimeSlices {
    pub(super) fn observe(&mut self, before: &Progress, after: &Progress, file_bytes: usize) {
        let reached = after
            .positions
            .iter()
            .map(|(id, at)| (*id, at.offset))
            .collect();
        self.sample = Some((ahead(before, &reached), file_bytes.max(1) as i64));
    }

    /// Returns the stop offsets for the next round, which are at most `stops`. At least one of them is ahead of its
    /// position.
    pub(super) async fn next(
        &mut self,
        source: &Source<'_>,
        progress: &Progress,
        stops: &Stops,
        now_ms: i64,
    ) -> Stops {
        let bytes = SLICE_BYTES.max(stops.len() as i64 * SLICE_BYTES_PER_PARTITION);
        let wanted = self.sample.map_or(FIRST_OFFSETS, |(offsets, of)| {
            (offsets.saturating_mul(bytes) / of).clamp(1, OFFSETS_MAX)
        });
        self.current.retain(|id, stop| {
            stops
                .get(id)
                .is_some_and(|end| *stop <= *end && *stop > progress.positions[id].offset)
        });
        // Search again if the slice is far too large, which results from a wrong estimate or a failed search.
        if self.current.is_empty() || ahead(progress, &self.current) > 2 * wanted {
            self.current.clone_from(stops);
            if stops.len() > 1 && ahead(progress, stops) > wanted + wanted / 4 {
                let _ = timeout(
                    SEARCH_TIME_MAX,
                    search(source, progress, &mut self.current, wanted, now_ms),
                )
                .await;
                self.current
                    .retain(|id, stop| *stop > progress.positions[id].offset);
            }
        }
        self.current.clone()
    }
}

/// Lowers the stop offsets in `best` until they cover about `wanted` offsets, alternating between interpolation and
/// bisection.
async fn search(
    source: &Source<'_>,
    progress: &Progress,
    best: &mut Stops,
    wanted: i64,
    now_ms: i64,
) {
    let mut high = Bound {
        time: now_ms,
        offsets: ahead(progress, best),
    };
    let mut low = None;
    let mut time = 0;
    for probe in 0..PROBES_MAX {
        let specs: Vec<_> = best
            .keys()
            .map(|id| (*id, OffsetSpec::At(Timestamp::from_millis(time))))
            .collect();
        let Ok(found) = source.client.list_offsets(source.topic, &specs).await else {
            return;
        };
        let mut stops = best.clone();
        for (id, stop) in &mut stops {
            *stop = found
                .get(id)
                .copied()
                .flatten()
                .map_or(*stop, |record| record.offset.min(*stop));
        }
        let offsets = ahead(progress, &stops);
        if offsets < wanted - wanted / 4 {
            // Move the lower bound up to the timestamp of the next record, because any time before that gives the same
            // stop offsets.
            let next = found
                .values()
                .flatten()
                .filter_map(|record| record.timestamp)
                .min();
            let distances = stops
                .iter()
                .map(|(id, stop)| stop.get() - progress.positions[id].offset.get());
            low = Some(Bound {
                time: next.map_or(time, Timestamp::as_millis).max(time),
                offsets: distances.sum(),
            });
        } else {
            *best = stops;
            high = Bound { time, offsets };
        }
        let Some(low) =
            low.filter(|low| high.time - low.time > 1 && high.offsets > wanted + wanted / 4)
        else {
            return;
        };
        let span = i128::from(high.time - low.time);
        let step = match probe % 2 {
            0 => span * i128::from(wanted - low.offsets) / i128::from(high.offsets - low.offsets),
            _ => span / 2,
        };
        time = low.time + step.clamp(1, span - 1) as i64;
    }
}
