//! Protects records from compaction and retention until they are in the topic's Iceberg table (I21).
//!
//! Every replica keeps these records, because any replica may become the leader. A replica keeps all records until it
//! learns the table's position from the table writer. The protection ends if the disk is nearly full, or if the table
//! makes no progress within a timeout (the backup has a similar timeout). Out of scope: requesting the position from
//! the writer (`tables/positions.rs`).

use chronik_types::{Instant, Offset};

use super::Partition;
use crate::resources::disk_space::filling_margin;

#[derive(Clone, Copy)]
pub(super) struct TableHold {
    /// The table has every record below this offset.
    position: Offset,
    /// When the table last advanced or was up to date.
    since: Instant,
    is_given_up: bool,
}

impl TableHold {
    const fn at(position: Offset, since: Instant) -> Self {
        Self {
            position,
            since,
            is_given_up: false,
        }
    }
}

impl Partition {
    /// The offset below which compaction and retention may remove records.
    pub(in crate::replica) fn removable_end(&self) -> Offset {
        let committed = self.high_watermark();
        self.table_hold()
            .map_or(committed, |hold| hold.min(committed))
    }

    /// Records the position that the table's writer has reported.
    pub(crate) fn set_table_position(&self, position: Offset) {
        let mut state = self.lock();
        if state.table.is_none_or(|hold| hold.position != position)
            || position >= self.committed(&state)
        {
            state.table = Some(TableHold::at(position, self.replication.clock.now()));
        }
    }

    /// Whether the disk is nearly full and this log is large. A log counts as large if its size is at least the usable
    /// space divided by the number of logs. A small log keeps its records, because removing them would leave a gap in
    /// the table and free almost no space. All small logs together take less than the remaining free space.
    fn fills_disk(&self) -> bool {
        let disk = &self.replication.disk_space;
        disk.latest().is_some_and(|space| {
            disk.usable(space) < filling_margin(space.total) / 2
                && self.log.size_bytes() >= disk.usable_per_log(space)
        })
    }

    /// Returns the first offset that is kept for the table, or `None` if the topic has no table or the hold has ended.
    pub(crate) fn table_hold(&self) -> Option<Offset> {
        let Some(timeout) = self.rules().table_wait_limit else {
            self.lock().table = None;
            return None;
        };
        let now = self.replication.clock.now();
        let is_filling = self.fills_disk();
        let committed = self.high_watermark();
        let mut state = self.lock();
        let hold = state
            .table
            .get_or_insert_with(|| TableHold::at(Offset::ZERO, now));
        if hold.position >= committed || (!is_filling && now.since(hold.since) < timeout) {
            return Some(hold.position);
        }
        if !std::mem::replace(&mut hold.is_given_up, true) {
            let reason = if is_filling {
                "the disk is nearly full"
            } else {
                "the table has not advanced for chronik.table.wait.max.ms"
            };
            tracing::warn!(
                event = "table_not_awaited",
                topic = %self.topic,
                partition = %self.partition,
                "compaction and retention may remove records that the table lacks: {reason}"
            );
        }
        None
    }
}
