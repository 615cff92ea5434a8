//! Sends the copies, and tracks up to which offset of each source partition the target has acknowledged them.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chronik_client::{Delivery, Producer, SendError};
use chronik_copy::Outgoing;
use chronik_types::{Offset, PartitionId};

/// A record of the source.
pub(super) type Origin = (PartitionId, Offset);

pub(super) struct Sender {
    /// `None` in a dry run.
    producer: Option<Producer>,
    /// The copies without a result, in the order in which they were sent. The producer's buffer limits them.
    pending: VecDeque<(Sent, Delivery)>,
    /// The first offset of each source partition whose copy has failed.
    first_failed: BTreeMap<PartitionId, Offset>,
    pub(super) failure: Option<(Origin, SendError)>,
    /// The number of acknowledged copies in each topic.
    pub(super) copied: BTreeMap<Arc<str>, u64>,
    pub(super) copied_bytes: u64,
    /// The copies that come after a failed one, or whose outcome is unknown.
    repeatable: u64,
}

struct Sent {
    origin: Origin,
    topic: Arc<str>,
    bytes: usize,
}

impl Sender {
    pub(super) fn new(producer: Option<Producer>) -> Self {
        Self {
            producer,
            pending: VecDeque::new(),
            first_failed: BTreeMap::new(),
            failure: None,
            copied: BTreeMap::new(),
            copied_bytes: 0,
            repeatable: 0,
        }
    }

    /// Queues a copy, and waits while the producer's buffer is full.
    pub(super) async fn send(&mut self, origin: Origin, outgoing: Outgoing) {
        let Outgoing {
            topic,
            partition,
            record,
            bytes,
        } = outgoing;
        let sent = Sent {
            origin,
            topic,
            bytes,
        };
        let Some(producer) = &self.producer else {
            return self.count(sent, Ok(()));
        };
        match producer.send(&sent.topic, Some(partition), record).await {
            Ok(delivery) => self.pending.push_back((sent, delivery)),
            Err(cause) => {
                self.flush().await;
                self.count(
                    sent,
                    Err(SendError {
                        cause,
                        maybe_written: false,
                    }),
                );
            }
        }
        self.collect();
    }

    /// Counts the results that have arrived.
    pub(super) fn collect(&mut self) {
        let _ = self.poll_results(&mut Context::from_waker(Waker::noop()));
    }

    /// Waits for all results. The future is safe to cancel.
    pub(super) async fn flush(&mut self) {
        poll_fn(|context| self.poll_results(context)).await;
    }

    fn poll_results(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Some((_, delivery)) = self.pending.front_mut() {
            let result = std::task::ready!(Pin::new(delivery).poll(context));
            let (sent, _) = self.pending.pop_front().expect("it was just polled");
            self.count(sent, result.map(drop));
        }
        Poll::Ready(())
    }

    fn count(
        &mut self,
        Sent {
            origin,
            topic,
            bytes,
        }: Sent,
        result: Result<(), SendError>,
    ) {
        let (partition, offset) = origin;
        match result {
            Ok(()) => {
                *self.copied.entry(topic).or_default() += 1;
                self.copied_bytes += bytes as u64;
                self.repeatable += u64::from(self.first_failed.contains_key(&partition));
            }
            Err(error) => {
                self.repeatable += u64::from(error.maybe_written);
                self.first_failed.entry(partition).or_insert(offset);
                self.failure.get_or_insert((origin, error));
            }
        }
    }

    /// The number of copies that a resumed run may repeat.
    pub(super) fn repeatable(&self) -> u64 {
        self.repeatable + self.pending.len() as u64
    }

    /// The first offset of each source partition whose copy is pending or has failed.
    pub(super) fn first_unacknowledged(&self) -> BTreeMap<PartitionId, Offset> {
        let mut first = self.first_failed.clone();
        for (
            Sent {
                origin: (partition, offset),
                ..
            },
            _,
        ) in &self.pending
        {
            first.entry(*partition).or_insert(*offset);
        }
        first
    }
}
