//! Ends a round of a backfill at one time in all partitions, so that a query of a short time opens few files.
//!
//! It searches for the time up to which the records fill about one file. Any result is correct: it only orders the work.

use std::time::Duration;

use chronik_client::OffsetSpec;
use chronik_types::Timestamp;
use tokio::time::timeout;

use crate::progress::Progress;
use crate::round::{Source, Stops};

/// Leaves room for an error of the estimate on both sides: a file below 16 MiB is merged, and a round ends at 32.
const SLICE_BYTES: i64 = 24 << 20;
/// The last fetch from each partition reads past its stop, so with many partitions a slice has several files.
const SLICE_BYTES_PER_PARTITION: i64 = 64 << 10;
/// Before the size of a row is known.
const FIRST_OFFSETS: i64 = 10_000;
const OFFSETS_MAX: i64 = 5_000_000;
const PROBES_MAX: usize = 32;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct TimeSlices {
    /// The offsets and the bytes of the latest file.
    sample: Option<(i64, i64)>,
    /// The latest slice. The next one waits for it, or the first partitions would run ahead of the others.
    current: Stops,
}

/// A time in milliseconds, and how far the positions are from it: negative if they have passed it.
#[derive(Clone, Copy)]
struct Bound {
    time: i64,
    offsets: i64,
}

/// The offsets from the positions to those stops that are ahead of them.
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

    /// The part of `stops` for the next round. At least one is ahead of its position.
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
        // A far larger one is from a wrong estimate, or from a search that has failed.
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

/// Lowers `best` towards `wanted` offsets, by interpolation and bisection in turns.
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
    let (mut low, mut time) = (None, 0);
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
            // The stops are the same up to the next record's time.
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
            (*best, high) = (stops, Bound { time, offsets });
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
