//! Has the device load a fetch's records and those of the consumer's next fetch, for all partitions at once
//! (decision 0009).

use super::visit::Visitor;
use crate::replica::partition::Watch;
use crate::resources::cold_read_throttle::ReadSource;

/// Starts the read-ahead for two responses of `bytes_max`, if they need the device and reads do not take turns.
/// `readable` is in the order in which the partitions are served, and `source` is that of the first response.
pub(super) fn start(
    visitor: &Visitor<'_>,
    readable: &[usize],
    bytes_max: usize,
    source: ReadSource,
) {
    let old = readable.iter().filter_map(|index| {
        let entry = visitor.set.entry(*index);
        let partition = entry.watch.as_ref().and_then(Watch::partition)?;
        partition
            .is_old(entry.wanted.from)
            .then_some((entry, partition))
    });
    let Some((first, any)) = old.clone().next() else {
        return;
    };
    // One partition stands for all, because the check costs three system calls.
    let two_limits = 2 * first.wanted.max_bytes.min(bytes_max);
    let needs_device = source == ReadSource::Device
        || any.read_source(first.wanted.from, two_limits) == ReadSource::Device;
    let throttle = &visitor.context.node.cold_reads;
    if !needs_device || throttle.restricts(ReadSource::Device) {
        return;
    }
    // A partition gets its second share only after all have had their first.
    let shares = (0..2).flat_map(|round| old.clone().map(move |share| (round, share)));
    let mut left = 2 * bytes_max;
    let reads = shares.map_while(|(round, (entry, partition))| {
        let limit = entry.wanted.max_bytes.min(bytes_max);
        let start = round * limit;
        let backlog = entry.status().backlog_bytes().saturating_sub(start);
        let bytes = backlog.min(limit).min(left);
        let read = partition.upcoming(entry.wanted.from, entry.cursor, start..start + bytes);
        let has_room = left > 0;
        left -= bytes;
        has_room.then_some(read)
    });
    any.start_read_ahead(reads.filter(|read| !read.bytes.is_empty()).collect());
}
