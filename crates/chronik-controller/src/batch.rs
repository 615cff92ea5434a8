//! One decision batch: requests decided one after the other on a scratch image, one entry out.
//!
//! Keeps I15: the scratch starts from the image that the last decision left, each success is folded
//! in before the next request is decided, and the entry names the decision it rests on. A refused
//! or validate-only request leaves no trace. A batch that is full refuses more, and the rest is
//! decided again in the next one.
//!
//! A change of a broker touches all its partitions and may exceed one entry. It is then split: the
//! batch takes as many of its records as fit, and deciding it again yields the rest. The records are
//! ordered so that every prefix is a valid state: a broker leaves its partitions before it is fenced
//! or replaced, and is unfenced before it is elected.

use chronik_types::LogIndex;

use crate::controller::{Controller, assumed_index};
use crate::entry::MetadataEntry;
use crate::image::MetadataImage;
use crate::image::delta::MetadataDelta;
use crate::random::Random;
use crate::record::MetadataRecord;
use crate::request::ControllerRequest;
use crate::response::ControllerResponse;

/// A batch that has no room for all of a request's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchFull {
    /// Whether no batch could hold them, so that trying again is of no use.
    pub never_fits: bool,
}

/// A batch in the making.
#[derive(Debug)]
pub struct DecisionBatch<'a> {
    controller: &'a Controller,
    decided_on: LogIndex,
    assumed: LogIndex,
    scratch: MetadataImage,
    records: Vec<MetadataRecord>,
    bytes: usize,
    /// [`MetadataEntry::MAX_LEN`]; less in tests.
    pub(crate) bytes_max: usize,
}

impl<'a> DecisionBatch<'a> {
    /// An empty batch on `image`, which must contain a decision: the barrier at least.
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

    /// Decides a request and folds its records in.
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

    /// Folds records in until the entry is full.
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

    /// The index that answers assume; see [`ControllerResponse::settle`].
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

/// Whether the number of the request's records is that of a broker's partitions.
const fn is_splittable(request: &ControllerRequest) -> bool {
    matches!(
        request,
        ControllerRequest::RegisterBroker(_)
            | ControllerRequest::UpdateBrokerStatus(_)
            | ControllerRequest::RemoveBroker { .. }
    )
}
