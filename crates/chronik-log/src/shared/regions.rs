//! Counts the zero-copy reads in flight by file, so that the remover can wait for them.

use std::collections::BTreeMap;

use chronik_io::fs::File;
use tokio::sync::watch;

/// The loans of all logs that are out.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileRegions(watch::Sender<Out>);

#[derive(Debug, Default)]
struct Out {
    all: usize,
    /// By [`File::identity`], because names change and are used again; no entry is 0.
    of_file: BTreeMap<u64, usize>,
}

/// Counts a loan until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    regions: FileRegions,
    file: u64,
}

impl FileRegions {
    /// `None` if `max` are out.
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

    /// What is ready when no loan of a file is out any more; `None` if none is.
    pub(crate) fn of(&self, file: &dyn File) -> Option<impl Future<Output = ()> + use<>> {
        let (file, mut out) = (file.identity()?, self.0.subscribe());
        let is_lent = out.borrow().of_file.contains_key(&file);
        is_lent.then_some(async move {
            // Tickets are senders: without any there is no loan either.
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
