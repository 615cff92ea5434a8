//! A decision batch: requests are decided one after the other on a scratch image, and their records become one log
//! entry.
//!
//! Upholds invariant I15. The scratch image starts as the image after the last decision. Each successful request is
//! applied to it before the next request is decided, and the entry names the decision that it is based on. A rejected
//! or validate-only request changes nothing. A full batch takes no more requests, and the remaining requests are
//! decided in the next batch.
//!
//! A change of a broker's state touches all its partitions, so its records may not fit into one entry. The request is
//! then split: the batch takes as many of its records as fit, and deciding the request again yields the rest. The
//! records are ordered so that the state is valid wherever they are split: a broker leaves its partitions before it is
//! fenced or replaced, and is unfenced before it is elected.

use chronik_types::LogIndex;

use crate::controller::{Controller, assumed_index};
use crate::entry::MetadataEntry;
use crate::image::MetadataImage;
use crate::image::delta::MetadataDelta;
use crate::random::Random;
use crate::record::MetadataRecord;
use crate::request::ControllerRequest;
use crate::response::ControllerResponse;

/// The error when a request's records do not all fit into the batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchFull {
    /// Whether the records would not fit into an empty batch either, so that a retry is useless.
    pub never_fits: bool,
}

/// A batch that is being built.
#[derive(Debug)]
pub struct DecisionBatch<'a> {
    controller: &'a Controller,
    decided_on: LogIndex,
    assumed: LogIndex,
    scratch: MetadataImage,
    records: Vec<MetadataRecord>,
    bytes: usize,
    /// The size limit of the entry: [`MetadataEntry::MAX_LEN`], or less in tests.
    pub(crate) bytes_max: usize,
}

impl<'a> DecisionBatch<'a> {
    /// Creates an empty batch on `image`, which must contain at least one decision, such as the barrier.
    #[must_use]
    pub fn new(controller: &'a Controller, image: &MetadataImage) -> Self {
        Self {
            controller,
            decided_on: image
                .last_decision()
                .expect("a controller decides after its barrier"),
            assumed: assumed_index(image),
            scratch: image.clone(),
            records: Vec::new(),
            bytes: MetadataEntry::OVERHEAD,
            bytes_max: MetadataEntry::MAX_LEN,
        }
    }

    /// Decides a request and adds its records to the batch.
    pub fn decide(
        &mut self,
        request: &ControllerRequest,
        random: &mut dyn Random,
    ) -> Result<ControllerResponse, BatchFull> {
        let decision = self.controller.decide(&self.scratch, request, random);
        let bytes: usize = decision
            .records
            .iter()
            .map(MetadataRecord::encoded_len)
            .sum();
        if self.bytes + bytes <= self.bytes_max {
            self.fill(decision.records);
            return Ok(decision.response);
        }
        if self.records.is_empty() && is_splittable(request) {
            self.fill(decision.records);
        }
        Err(BatchFull {
            never_fits: self.records.is_empty(),
        })
    }

    /// Adds records to the entry and replays them on the scratch image, until the entry is full.
    fn fill(&mut self, records: Vec<MetadataRecord>) {
        let mut delta = MetadataDelta::default();
        for record in records {
            let bytes = self.bytes + record.encoded_len();
            if bytes > self.bytes_max {
                return;
            }
            self.bytes = bytes;
            self.scratch.replay(self.assumed, &record, &mut delta);
            self.records.push(record);
        }
    }

    /// How many records there are to write.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there is nothing to write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The log index that the responses assume for the entry; see [`ControllerResponse::settle`].
    #[must_use]
    pub const fn assumed(&self) -> LogIndex {
        self.assumed
    }

    /// The entry to write.
    #[must_use]
    pub fn into_entry(self) -> MetadataEntry {
        MetadataEntry::decided(self.decided_on, self.records)
    }
}

/// Whether the request yields a record for each partition of a broker, and so may be split across entries.
const fn is_splittable(request: &ControllerRequest) -> bool {
    matches!(
        request,
        ControllerRequest::RegisterBroker(_)
            | ControllerRequest::UpdateBrokerStatus(_)
            | ControllerRequest::RemoveBroker { .. }
    )
}
