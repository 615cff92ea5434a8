//! The backlog that a follower has received and not yet appended.
//!
//! The log admits a backlog only as fast as the disk can sync it beside other appends. Until then the records wait
//! here, while the records of other streams pass them. A stream's newer parts wait only for its own backlog, because
//! the leader may already be waiting for them. Waiting records are not confirmed to the leader, so the flow-control
//! window limits their memory.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;

use super::wire::ReplicaFetchPartition;

/// The most parts that wait. The window does not limit those that have offsets but no records.
const PARTS_MAX: usize = 100_000;

/// `P` is the permit with which a backlog may be appended.
pub(super) struct WaitingBacklog<P> {
    responses: VecDeque<Response<P>>,
    /// The waiting parts by stream index, each with whether it is backlog. A stream's first part always is.
    streams: BTreeMap<u32, VecDeque<(ReplicaFetchPartition, bool)>>,
    part_count: usize,
}

/// The backlog of one response.
struct Response<P> {
    /// The bytes of records that the connection had received before this response.
    position: u64,
    /// The stream index of each part.
    indexes: Vec<u32>,
    /// Is polled only while this response is the oldest.
    admission: Pin<Box<dyn Future<Output = P> + Send>>,
}

impl<P> Default for WaitingBacklog<P> {
    fn default() -> Self {
        Self {
            responses: VecDeque::new(),
            streams: BTreeMap::new(),
            part_count: 0,
        }
    }
}

impl<P> WaitingBacklog<P> {
    pub(super) const fn is_full(&self) -> bool {
        self.part_count >= PARTS_MAX
    }

    /// Adds the parts of a response, and returns those that need not wait. `admit` returns a future that waits until a
    /// number of bytes may be appended.
    pub(super) fn add<F: Future<Output = P> + Send + 'static>(
        &mut self,
        position: u64,
        parts: impl IntoIterator<Item = (ReplicaFetchPartition, bool)>,
        admit: impl FnOnce(usize) -> F,
    ) -> Vec<ReplicaFetchPartition> {
        let mut ready = Vec::new();
        let mut indexes = Vec::new();
        let mut bytes = 0;
        for (part, is_backlog) in parts {
            if is_backlog {
                indexes.push(part.index);
                bytes += part.records.len();
            } else if !self.streams.contains_key(&part.index) {
                ready.push(part);
                continue;
            }
            self.streams
                .entry(part.index)
                .or_default()
                .push_back((part, is_backlog));
            self.part_count += 1;
        }
        if !indexes.is_empty() {
            self.responses.push_back(Response {
                position,
                indexes,
                admission: Box::pin(admit(bytes)),
            });
        }
        ready
    }

    /// How many of the `received` bytes may be confirmed.
    pub(super) fn confirmable(&self, received: u64) -> u64 {
        self.responses
            .front()
            .map_or(received, |oldest| oldest.position)
    }

    /// Waits until the oldest backlog may be appended. Takes it, together with the parts that have waited only for it.
    /// Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> (Vec<ReplicaFetchPartition>, P) {
        let Some(oldest) = self.responses.front_mut() else {
            return std::future::pending().await;
        };
        let permit = oldest.admission.as_mut().await;
        let mut parts = Vec::new();
        for index in self
            .responses
            .pop_front()
            .into_iter()
            .flat_map(|oldest| oldest.indexes)
        {
            let mut waiting = self
                .streams
                .remove(&index)
                .expect("a backlog waits in its stream");
            let newer = waiting
                .iter()
                .skip(1)
                .take_while(|(_, is_backlog)| !is_backlog)
                .count();
            parts.extend(waiting.drain(..=newer).map(|(part, _)| part));
            if !waiting.is_empty() {
                self.streams.insert(index, waiting);
            }
        }
        self.part_count -= parts.len();
        (parts, permit)
    }
}

#[cfg(test)]
mod tests {
    use chronik_replication::LeaderFetchResponse;
    use chronik_types::ErrorCode;

    use super::*;

    /// Adds a response with one part of ten bytes, and returns whether the part may be applied at once.
    fn add(waiting: &mut WaitingBacklog<usize>, number: u32, index: u32, is_backlog: bool) -> bool {
        let part = ReplicaFetchPartition {
            arrival: None,
            index,
            number,
            answer: LeaderFetchResponse {
                error: ErrorCode::None,
                diverging: None,
                high_watermark: None,
                log_start: None,
                has_records: true,
            },
            records: vec![0; 10].into(),
            cleanup: None,
        };
        waiting
            .add(
                u64::from(number) * 10,
                [(part, is_backlog)],
                std::future::ready,
            )
            .len()
            == 1
    }

    #[tokio::test]
    async fn new_records_wait_only_for_the_backlog_of_their_own_stream() {
        let mut waiting = WaitingBacklog::default();
        let responses = [
            (1, true),
            (2, true),
            (1, false),
            (3, false),
            (2, false),
            (2, true),
        ];
        let is_ready: Vec<_> = (0..)
            .zip(responses)
            .map(|(number, (index, is_backlog))| add(&mut waiting, number, index, is_backlog))
            .collect();
        assert_eq!(is_ready, [false, false, false, true, false, false]);
        for (confirmable, numbers) in [(0, vec![0, 2]), (10, vec![1, 4]), (50, vec![5])] {
            assert_eq!(waiting.confirmable(60), confirmable);
            let (parts, admitted_bytes) = waiting.next().await;
            assert_eq!(
                parts.iter().map(|part| part.number).collect::<Vec<_>>(),
                numbers
            );
            assert_eq!(admitted_bytes, 10);
        }
        assert_eq!((waiting.confirmable(60), waiting.part_count), (60, 0));
        assert!(add(&mut waiting, 6, 1, false));
    }
}
