//! Encodes a DescribeConfigs response one resource at a time.
//!
//! Upholds invariant I14: a request of a few bytes per resource can produce a response of gigabytes, which must not all
//! be held in memory. Most resources have the same list of configurations, so each distinct list is stored once, and
//! the frame refers to it repeatedly.
//!
//! ```text
//! size, correlation id, [tags], throttle time, count, (resource, configurations, [tags])*, [tags]
//! ```

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes};
use chronik_protocol::generated::describe_configs_response::{
    DescribeConfigsResponse, DescribeConfigsResult,
};
use chronik_protocol::put_unsigned_varint;
use chronik_protocol::{EncodeError, Encoder, Message, Rope};

/// The memory overhead of a resource besides its encoded bytes: two chunks and an error code.
const RESOURCE_BYTES: usize = 256;
const NO_TAGS: u8 = 0;

/// The results that have been encoded so far.
pub(super) struct FrameBuilder {
    version: i16,
    count: u32,
    results: Rope,
    distinct: BTreeSet<Bytes>,
    memory: usize,
}

impl FrameBuilder {
    pub(super) fn new(version: i16) -> Self {
        Self {
            version,
            count: 0,
            results: Rope::default(),
            distinct: BTreeSet::new(),
            memory: 0,
        }
    }

    /// The bytes that the results take in memory.
    pub(super) const fn memory(&self) -> usize {
        self.memory
    }

    /// The bytes that the results take on the wire.
    pub(super) fn wire_bytes(&self) -> usize {
        self.results.len()
    }

    pub(super) fn push(&mut self, result: &DescribeConfigsResult) -> Result<(), EncodeError> {
        let mut encoder = Encoder::new();
        // Encoding an empty response sets the encoder's version; the bytes that it writes are skipped.
        DescribeConfigsResponse::default().encode(&mut encoder, self.version)?;
        let start = encoder.len();
        encoder.write(&result.error_code)?;
        encoder.write(&result.error_message)?;
        encoder.write(&result.resource_type)?;
        encoder.write(&result.resource_name)?;
        let middle = encoder.len();
        encoder.write(&result.configs)?;
        if self.is_flexible() {
            encoder.write(&NO_TAGS.cast_signed())?;
        }
        let encoded = encoder.finish().into_bytes();
        let resource = &encoded[start..middle];
        let configs = &encoded[middle..];
        let configs = self.distinct.get(configs).cloned().unwrap_or_else(|| {
            let configs = Bytes::copy_from_slice(configs);
            self.memory += configs.len();
            self.distinct.insert(configs.clone());
            configs
        });
        self.memory += resource.len() + RESOURCE_BYTES;
        self.results.push(Bytes::copy_from_slice(resource));
        self.results.push(configs);
        self.count += 1;
        Ok(())
    }

    /// Returns the whole frame. The caller keeps [`Self::wire_bytes`] well below 2 GiB.
    pub(super) fn finish(self, correlation_id: i32, throttle_time_ms: i32) -> Rope {
        let tags: &[u8] = if self.is_flexible() { &[NO_TAGS] } else { &[] };
        let mut head = Vec::new();
        head.put_i32(correlation_id);
        head.put_slice(tags);
        head.put_i32(throttle_time_ms);
        if self.is_flexible() {
            put_unsigned_varint(&mut head, self.count + 1);
        } else {
            head.put_u32(self.count);
        }
        let size = i32::try_from(head.len() + self.results.len() + tags.len());
        let size = size.expect("the caller limits the size");
        let mut frame = Rope::default();
        frame.push([&size.to_be_bytes()[..], &head].concat().into());
        self.results.into_iter().for_each(|chunk| frame.push(chunk));
        frame.push(Bytes::copy_from_slice(tags));
        frame
    }

    fn is_flexible(&self) -> bool {
        DescribeConfigsResponse::FIRST_FLEXIBLE.is_some_and(|first| self.version >= first)
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::encode_response;
    use chronik_protocol::generated::describe_configs_response::DescribeConfigsResourceResult;

    use super::*;

    #[test]
    fn the_frame_equals_the_encoded_response_and_holds_equal_configurations_once() {
        let result = |number: usize| DescribeConfigsResult {
            resource_name: number.to_string().into(),
            configs: vec![DescribeConfigsResourceResult {
                value: Some("x".repeat(10_000 + number % 2).into()),
                ..DescribeConfigsResourceResult::default()
            }],
            ..DescribeConfigsResult::default()
        };
        for version in DescribeConfigsResponse::VERSIONS {
            for count in [0, 1, 127, 200] {
                let response = DescribeConfigsResponse {
                    results: (0..count).map(result).collect(),
                    ..DescribeConfigsResponse::default()
                };
                let mut builder = FrameBuilder::new(version);
                for result in &response.results {
                    builder.push(result).unwrap();
                }
                assert!(builder.memory() < 100_000);
                let expected = encode_response(7, version, &response).unwrap();
                let is_equal = builder.finish(7, 0).into_bytes() == expected.into_bytes();
                assert!(is_equal, "version {version}, {count} results");
            }
        }
    }
}
