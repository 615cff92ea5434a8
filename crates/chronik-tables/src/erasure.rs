//! The requests to erase the rows of some keys from one table. No I/O.
//!
//! Invariant: the keys to erase are never written to storage or logged. A writer that takes over the table therefore
//! learns of an erasure only when the client repeats its request.

mod keys;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use chronik_iceberg::Metadata;
use chronik_protocol::generated::{
    EraseTableRowsRequest as Request, EraseTableRowsResponse as Response,
};
use chronik_types::{ErrorCode, Instant, Uuid};

pub(crate) use self::keys::{Keys, Match};

/// The table property that holds the sequence number of the latest snapshot that erased rows. It is removed once the
/// files of the earlier snapshots have been deleted.
const ERASED: &str = "chronik.erased";
const WAITING_MAX: usize = 8;
/// A dry run is dropped if its client has not polled it for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(15);
/// The maximum number of finished erasures whose results are kept for their clients.
const FINISHED_MAX: usize = 32;

/// One erasure request and its progress.
#[derive(Clone)]
pub(crate) struct Erasure {
    pub(crate) id: Uuid,
    /// When the request arrived. The erasure begins once the table has all records up to this time.
    pub(crate) submitted: Instant,
    pub(crate) keys: Arc<Keys>,
    pub(crate) is_dry_run: bool,
    pub(crate) erases_other_versions: bool,
    /// The sequence numbers of the files that have been checked. A number identifies a file, because a snapshot adds at
    /// most one file.
    pub(crate) checked: BTreeSet<i64>,
    pub(crate) progress: Response,
}

/// The erasures of one table, which run in order of arrival.
#[derive(Default)]
pub(crate) struct Erasures {
    /// The unfinished erasures, each with the time at which its client last polled it.
    waiting: VecDeque<(Erasure, Instant)>,
    finished: VecDeque<(Uuid, Response)>,
}

impl Erasures {
    /// Adds a request unless its id is known, and returns its progress.
    pub(crate) fn submit(&mut self, request: &Request, now: Instant) -> Response {
        if let Some((_, progress)) = self
            .finished
            .iter()
            .find(|(id, _)| *id == request.erasure_id)
        {
            return progress.clone();
        }
        if let Some((erasures_ahead, (erasure, polled))) = (0..)
            .zip(&mut self.waiting)
            .find(|(_, (erasure, _))| erasure.id == request.erasure_id)
        {
            *polled = now;
            return Response {
                erasures_ahead,
                ..erasure.progress.clone()
            };
        }
        if self.waiting.len() == WAITING_MAX {
            return Response {
                error_code: ErrorCode::PolicyViolation.code(),
                error_message: Some(
                    format!(
                        "{WAITING_MAX} erasures of this table are under way; one can take many keys"
                    )
                    .into(),
                ),
                ..Response::default()
            };
        }
        let progress = Response {
            rows: vec![0; request.keys.len()],
            ..Response::default()
        };
        self.waiting.push_back((
            Erasure {
                id: request.erasure_id,
                submitted: now,
                keys: Arc::new(Keys::of(request)),
                is_dry_run: request.validate_only,
                erases_other_versions: request.erase_other_versions,
                checked: BTreeSet::new(),
                progress: progress.clone(),
            },
            now,
        ));
        Response {
            is_new: true,
            ..progress
        }
    }

    pub(crate) fn first(&self) -> Option<&Erasure> {
        self.waiting.front().map(|(erasure, _)| erasure)
    }

    /// Drops the dry runs that their clients no longer poll. Do not call this while a step of an erasure is running,
    /// because [`Self::update`] expects that erasure to still be first in the queue.
    pub(crate) fn drop_abandoned(&mut self, now: Instant) {
        self.waiting.retain(|(erasure, polled)| {
            !erasure.is_dry_run || now.since(*polled) < ABANDONED_AFTER
        });
    }

    /// Stores the new state of the first erasure in the queue, after the table's task has run one step of it.
    pub(crate) fn update(&mut self, erasure: Erasure) {
        let former = self
            .waiting
            .pop_front()
            .filter(|(former, _)| former.id == erasure.id);
        let (_, polled) = former.expect("only the table's task removes an erasure");
        if erasure.progress.is_done {
            self.finished.truncate(FINISHED_MAX - 1);
            self.finished.push_front((erasure.id, erasure.progress));
        } else {
            self.waiting.push_front((erasure, polled));
        }
    }
}

/// Marks the next snapshot as one that erases rows, and returns its sequence number.
pub(crate) fn mark(base: &mut Metadata) -> i64 {
    let next = base
        .snapshot()
        .map_or(0, |snapshot| snapshot.sequence_number)
        + 1;
    base.properties.insert(ERASED.to_owned(), next.to_string());
    next
}

fn marked(metadata: &Metadata) -> Option<i64> {
    metadata.properties.get(ERASED)?.parse().ok()
}

/// The time at which rows were last erased, if files in the store may still contain those rows.
pub(crate) fn unswept_since_ms(metadata: &Metadata) -> Option<i64> {
    let marked = marked(metadata)?;
    Some(
        metadata
            .snapshots()
            .iter()
            .find(|snapshot| snapshot.sequence_number >= marked)?
            .timestamp_ms,
    )
}

/// Removes the [`ERASED`] property if no file contains erased rows any more, and returns whether it did. `swept` is a
/// table version whose unreferenced files have already been deleted.
pub(crate) fn clear_mark(swept: &mut Metadata) -> bool {
    let oldest = swept
        .snapshots()
        .first()
        .map(|snapshot| snapshot.sequence_number);
    marked(swept) <= oldest && swept.properties.remove(ERASED).is_some()
}
