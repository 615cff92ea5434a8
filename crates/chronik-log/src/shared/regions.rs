//! Counts the zero-copy reads in flight for each file, so that the remover can wait for those reads.

use std::collections::BTreeMap;

use chronik_io::fs::File;
use tokio::sync::watch;

/// The zero-copy reads in flight, over all logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileRegions(watch::Sender<InFlight>);

#[derive(Debug, Default)]
struct InFlight {
    all: usize,
    /// The number of reads for each file; no entry is 0. The key is [`File::identity`], because file names change and
    /// are reused.
    of_file: BTreeMap<u64, usize>,
}

/// Counts one zero-copy read as in flight until the ticket is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    regions: FileRegions,
    file: u64,
}

impl FileRegions {
    /// Registers a zero-copy read of `file`. Returns `None` if `max` reads are already in flight.
    pub(crate) fn ticket(&self, file: u64, max: usize) -> Option<Ticket> {
        let is_granted = self.0.send_if_modified(|in_flight| {
            let is_below_limit = in_flight.all < max;
            if is_below_limit {
                in_flight.all += 1;
                *in_flight.of_file.entry(file).or_default() += 1;
            }
            is_below_limit
        });
        let regions = self.clone();
        is_granted.then(|| Ticket { regions, file })
    }

    /// Returns a future that completes when `file` has no more zero-copy reads in flight, or `None` if it has none now.
    pub(crate) fn of(&self, file: &dyn File) -> Option<impl Future<Output = ()> + use<>> {
        let file = file.identity()?;
        let mut in_flight = self.0.subscribe();
        let has_reads = in_flight.borrow().of_file.contains_key(&file);
        has_reads.then_some(async move {
            // The error is ignored: each ticket holds a sender, so a closed channel also means that no read is in
            // flight.
            let _ = in_flight
                .wait_for(|in_flight| !in_flight.of_file.contains_key(&file))
                .await;
        })
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.regions.0.send_modify(|in_flight| {
            in_flight.all -= 1;
            if let Some(count @ 2..) = in_flight.of_file.remove(&self.file) {
                in_flight.of_file.insert(self.file, count - 1);
            }
        });
    }
}
