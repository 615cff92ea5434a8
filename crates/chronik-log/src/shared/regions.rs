//! Counts the zero-copy reads in flight by file, so that the remover can wait for them.

use std::collections::BTreeMap;

use chronik_io::fs::File;
use tokio::sync::watch;

/// The zero-copy reads in flight, over all logs.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileRegions(watch::Sender<Out>);

#[derive(Debug, Default)]
struct Out {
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
        let is_given = self.0.send_if_modified(|out| {
            let has_room = out.all < max;
            if has_room {
                out.all += 1;
                *out.of_file.entry(file).or_default() += 1;
            }
            has_room
        });
        let regions = self.clone();
        is_given.then(|| Ticket { regions, file })
    }

    /// Returns a future that completes when `file` has no more zero-copy reads in flight, or `None` if it has none now.
    pub(crate) fn of(&self, file: &dyn File) -> Option<impl Future<Output = ()> + use<>> {
        let (file, mut out) = (file.identity()?, self.0.subscribe());
        let is_lent = out.borrow().of_file.contains_key(&file);
        is_lent.then_some(async move {
            // The error is ignored: each ticket holds a sender, so a closed channel also means that no read is in
            // flight.
            let _ = out.wait_for(|out| !out.of_file.contains_key(&file)).await;
        })
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.regions.0.send_modify(|out| {
            out.all -= 1;
            if let Some(count @ 2..) = out.of_file.remove(&self.file) {
                out.of_file.insert(self.file, count - 1);
            }
        });
    }
}
