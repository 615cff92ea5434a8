//! Collects the schema ids of a batch in the pass that validates its records.
//!
//! ```text
//! 0, id i32  or  1, GUID of 16 bytes:  in the header of the key or value, or else before the payload
//! ```
//! Upholds invariant I14: a batch has at most [`SCHEMAS_MAX`] ids. Out of scope: resolving the ids to schemas.

use std::collections::BTreeSet;
use std::fmt;

use chronik_protocol::{Excerpt, RecordContents};
use chronik_settings::topic::SchemaRules;

/// The maximum number of distinct schema ids in one batch.
pub(crate) const SCHEMAS_MAX: usize = 1024;

/// The parts of a record that can hold its schema ids.
pub(crate) const IDS: Excerpt = Excerpt {
    bytes_max: 17,
    headers: ["__key_schema_id", "__value_schema_id"],
};

/// The ids that the records of one batch use.
#[derive(Debug)]
pub(crate) struct UsedSchemas {
    pub(crate) rules: SchemaRules,
    pub(crate) ids: BTreeSet<(RecordPart, SchemaId)>,
    /// Whether a key or value has no id.
    pub(crate) lacks_id: bool,
    /// The index of the first record whose id would take the number of distinct ids above [`SCHEMAS_MAX`].
    pub(crate) excess: Option<i32>,
    /// The most recent numeric schema id of a key, and the same for a value. Each id is stored with its magic byte. The
    /// ids are cached because most records use the same ids as the previous record.
    latest: [Option<[u8; 5]>; 2],
}

/// The key or the value of a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

/// How a record names its schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SchemaId {
    /// A numeric id within a schema context.
    Id(i32),
    /// The hash of the schema's content.
    Guid([u8; 16]),
}

impl UsedSchemas {
    /// Returns `None` if the topic does not validate schemas.
    pub(super) fn new(rules: SchemaRules) -> Option<Box<Self>> {
        rules.key.or(rules.value).map(|_| {
            Box::new(Self {
                rules,
                ids: BTreeSet::new(),
                lacks_id: false,
                excess: None,
                latest: [None; 2],
            })
        })
    }

    #[inline]
    pub(super) fn add(&mut self, index: i32, record: &RecordContents<'_>) {
        for part in [RecordPart::Key, RecordPart::Value] {
            if let Some((header, data)) = part.checked(self.rules, record) {
                let bytes = header.unwrap_or(data);
                let latest = self.latest[part as usize].as_ref();
                if latest.is_none() || latest != bytes.first_chunk() {
                    self.insert(index, part, bytes);
                }
            }
        }
    }

    fn insert(&mut self, index: i32, part: RecordPart, bytes: &[u8]) {
        let Some(id) = SchemaId::read(bytes) else {
            self.lacks_id = true;
            return;
        };
        if let SchemaId::Id(_) = id {
            self.latest[part as usize] = bytes.first_chunk().copied();
        }
        if self.ids.len() < SCHEMAS_MAX {
            self.ids.insert((part, id));
        } else if !self.ids.contains(&(part, id)) {
            self.excess.get_or_insert(index);
        }
    }
}

impl RecordPart {
    /// Returns the schema id header and the data for one part of the record. `self` selects the key or the value.
    /// Returns `None` if the data is null, or if the topic does not validate this part.
    #[inline]
    pub(crate) fn checked<'a>(
        self,
        rules: SchemaRules,
        record: &RecordContents<'a>,
    ) -> Option<(Option<&'a [u8]>, &'a [u8])> {
        let data = match self {
            Self::Key => rules.key.and(record.key),
            Self::Value => rules.value.and(record.value),
        };
        Some((record.headers[self as usize], data?))
    }
}

impl fmt::Display for RecordPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Key => "key",
            Self::Value => "value",
        })
    }
}

impl SchemaId {
    /// The id that `bytes` begin with.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first()? {
            (0, rest) => Some(Self::Id(i32::from_be_bytes(*rest.first_chunk()?))),
            (1, rest) => Some(Self::Guid(*rest.first_chunk()?)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller::schema_validation::SubjectStrategy;

    use super::*;

    fn of_values(values: impl IntoIterator<Item = Option<Vec<u8>>>) -> Box<UsedSchemas> {
        let rules = SchemaRules {
            value: Some(SubjectStrategy::TopicName),
            ..SchemaRules::default()
        };
        let mut used = UsedSchemas::new(rules).unwrap();
        for (value, index) in values.into_iter().zip(0..) {
            let record = RecordContents {
                key: Some(b"not checked"),
                value: value.as_deref(),
                headers: [None; 2],
            };
            used.add(index, &record);
        }
        used
    }

    #[test]
    fn guids_that_begin_alike_are_different_ids_and_a_short_value_has_none() {
        let guid = |last| Some([&[1][..], &[7; 15], &[last]].concat());
        let used = of_values([guid(1), None, guid(2), guid(1)]);
        assert_eq!((used.ids.len(), used.lacks_id), (2, false));
        for short in [vec![], vec![0, 0, 0, 0], vec![1; 16]] {
            assert!(of_values([Some(short.clone())]).lacks_id);
            assert!(of_values([Some(vec![0, 0, 0, 0, 1]), Some(short)]).lacks_id);
        }
    }

    #[test]
    fn a_batch_has_a_bounded_number_of_ids() {
        let ids = (0..1024).chain(0..2000_i32);
        let used = of_values(ids.map(|id| Some([&[0][..], &id.to_be_bytes()].concat())));
        assert_eq!((used.ids.len(), used.excess), (SCHEMAS_MAX, Some(2048)));
    }
}
