//! Acknowledgements. All acknowledgements that one request has for one partition are applied atomically.

use std::ops::Range;

use chronik_protocol::{FailureReason, Str};
use chronik_types::{ErrorCode, Instant};

use super::{Delivery, DeliverySettings, State};
use crate::group::refusal::Refusal;

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// A member's acknowledgement of a range of consecutive offsets.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: i64,
    /// The last offset.
    pub last: i64,
    /// Kafka's acknowledge type codes: either a single code for the whole range, or one code per offset.
    pub types: Vec<i8>,
    /// Why the released or rejected records have failed.
    pub reason: Option<FailureReason>,
    /// Whether the member has not tried the released records, so that their delivery does not count.
    pub is_unattempted: bool,
}

impl Acknowledgement {
    /// Validates acknowledgements without consulting the delivery state. `may_renew` is whether the request is marked
    /// as a renewal.
    pub fn validate(all: &[Self], may_renew: bool) -> Result<(), Refusal> {
        let newest = if may_renew { RENEW } else { REJECT };
        let mut previous = -1;
        for Self {
            first, last, types, ..
        } in all
        {
            let problem = if *first <= previous || last < first || *last == i64::MAX {
                "The acknowledgement batches are not in ascending order."
            } else if types.len() != 1 && i64::try_from(types.len()) != Ok(last - first + 1) {
                "An acknowledgement batch needs one type, or one for each offset."
            } else if !types.iter().all(|code| (GAP..=newest).contains(code)) {
                "An acknowledgement batch has an invalid acknowledge type."
            } else {
                previous = *last;
                continue;
            };
            return Err(Refusal::new(ErrorCode::InvalidRequest, problem));
        }
        Ok(())
    }
}

impl Delivery {
    /// Applies validated acknowledgements. Finished offsets before the start offset are ignored, as in Kafka.
    pub fn acknowledge(
        &mut self,
        member: &Str,
        all: &[Acknowledgement],
        now: Instant,
        settings: &DeliverySettings,
    ) -> Result<(), Refusal> {
        for acknowledgement in all {
            self.check(member, acknowledgement, settings)?;
        }
        for Acknowledgement {
            first,
            last,
            types,
            reason,
            is_unattempted,
        } in all
        {
            let mut at = *first;
            for same in types.chunk_by(|a, b| a == b) {
                let length = i64::try_from(same.len()).expect("the types were validated");
                let end = if types.len() == 1 {
                    last + 1
                } else {
                    at + length
                };
                for run in self.runs_in(at..end) {
                    match same[0] {
                        GAP | ACCEPT => run.state = State::Finished,
                        RELEASE if *is_unattempted => {
                            (run.state, run.count) = (State::Available, run.count - 1)
                        }
                        RELEASE => run.release(*reason, now, settings),
                        REJECT => {
                            run.state = State::Failed {
                                is_rejected: true,
                                reason: *reason,
                            }
                        }
                        _ => {
                            let member = member.clone();
                            let until = now + settings.lock_duration;
                            run.state = State::Acquired { member, until };
                        }
                    }
                }
                if matches!(same[0], GAP | ACCEPT) {
                    self.forget_failures(at..end);
                }
                self.changes += u64::from(same[0] != RENEW);
                at = end;
            }
        }
        self.normalize();
        Ok(())
    }

    fn check(
        &self,
        member: &Str,
        Acknowledgement {
            first, last, types, ..
        }: &Acknowledgement,
        settings: &DeliverySettings,
    ) -> Result<(), Refusal> {
        let invalid_state = |message| Err(Refusal::new(ErrorCode::InvalidRecordState, message));
        let not_acquired =
            || invalid_state("The records are not acquired; their lock may have timed out.");
        if self.runs.is_empty() && *last >= self.start {
            return invalid_state("The records are not acquired.");
        }
        if *last >= self.end {
            let message = "The last offset in the request is past the acquired records.";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if !settings.may_renew && types.contains(&RENEW) {
            return invalid_state("Renewing acquisition locks is not enabled for the group.");
        }
        let is_ignored = |offsets: Range<i64>| {
            offsets.is_empty()
                || offsets.end <= self.start && self.failed.ranges(offsets).next().is_none()
        };
        let mut at = *first;
        for (offsets, run) in self.overlapping(*first..last + 1) {
            match &run.state {
                _ if run.is_acquired_by(member) && is_ignored(at..offsets.start) => {
                    at = offsets.end
                }
                State::Acquired { .. } if !run.is_acquired_by(member) => {
                    return invalid_state("Another member holds the records.");
                }
                _ => return not_acquired(),
            }
        }
        if is_ignored(at..last + 1) {
            Ok(())
        } else {
            not_acquired()
        }
    }
}
