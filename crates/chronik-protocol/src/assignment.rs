//! Encodes and decodes a consumer's partition assignment, which SyncGroup and DescribeGroups carry as opaque bytes.
//!
//! ```text
//! | version i16 | ConsumerProtocolAssignment in that version |
//! ```
//! Upholds invariant I14: any client may join a group and send arbitrary bytes, so the decoder enforces limits.
//! Out of scope: computing assignments, which the group leader does.

use bytes::Bytes;
use chronik_types::GroupProtocol;

use crate::generated::consumer_protocol_assignment::TopicPartition;
use crate::generated::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use crate::generated::{ConsumerProtocolAssignment, consumer_group_describe_response};
use crate::{DecodeError, Decoder, EncodeError, Encoder, Limits, Message};

/// Decodes the assignment of a member of a consumer group. Empty bytes mean an empty assignment. A member's assignment
/// is empty until the group leader assigns partitions, and stays empty if the leader omits the member.
pub fn decode_assignment(
    bytes: &Bytes,
    limits: Limits,
) -> Result<ConsumerProtocolAssignment, DecodeError> {
    if bytes.is_empty() {
        return Ok(ConsumerProtocolAssignment::default());
    }
    let mut d = Decoder::new(bytes.clone(), limits);
    let version: i16 = d.read()?;
    // An unknown newer version is decoded as the latest known version. This works because newer versions only append
    // fields, and the decoder ignores bytes after the message.
    let version = version.min(*ConsumerProtocolAssignment::VERSIONS.end());
    ConsumerProtocolAssignment::decode(&mut d, version)
}

/// The inverse of [`decode_assignment`].
pub fn encode_assignment(topics: Vec<TopicPartition>, version: i16) -> Result<Bytes, EncodeError> {
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics,
        user_data: None,
    };
    let mut e = Encoder::with_capacity(64);
    e.write(&version)?;
    assignment.encode(&mut e, version)?;
    Ok(e.finish().into_bytes())
}

/// Converts the description of a group with server-side assignment to the format of DescribeGroups. Includes only the
/// topics for which `is_shown` returns true.
pub fn as_classic_description(
    protocol: GroupProtocol,
    group: consumer_group_describe_response::DescribedGroup,
    is_shown: impl Fn(&str) -> bool,
) -> DescribedGroup {
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.into_iter();
        let topics = topics.filter(|topic| is_shown(&topic.topic_name));
        let topics = topics.map(|topic| TopicPartition {
            topic: topic.topic_name,
            partitions: topic.partitions,
        });
        DescribedGroupMember {
            member_id: member.member_id,
            group_instance_id: member.instance_id,
            client_id: member.client_id,
            client_host: member.client_host,
            member_metadata: Bytes::new(),
            member_assignment: encode_assignment(topics.collect(), 0).unwrap_or_default(),
        }
    });
    DescribedGroup {
        group_id: group.group_id,
        group_state: group.group_state,
        protocol_type: protocol.name().into(),
        protocol_data: group.assignor_name,
        members: members.collect(),
        group_type: protocol.name().into(),
        ..DescribedGroup::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes after the version: topic "t" with partitions 0 and 3, and one byte of user data.
    const BODY: &[u8] = b"\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\x01u";

    fn in_version(version: i16, body: &[u8]) -> Bytes {
        Bytes::from([&version.to_be_bytes()[..], body].concat())
    }

    fn read(bytes: &Bytes) -> Result<ConsumerProtocolAssignment, DecodeError> {
        // With this memory limit, none of the arrays whose counts the tests falsify could be allocated.
        let limits = Limits {
            memory_max: 1 << 10,
            ..Limits::default()
        };
        decode_assignment(bytes, limits)
    }

    #[test]
    fn every_version_is_read_and_a_newer_one_as_the_newest_known() {
        let assigned = ConsumerProtocolAssignment {
            assigned_partitions: vec![TopicPartition {
                topic: "t".into(),
                partitions: vec![0, 3],
            }],
            user_data: Some(Bytes::from_static(b"u")),
        };
        for version in 0..=3 {
            let bytes = in_version(version, BODY);
            assert_eq!(read(&bytes), Ok(assigned.clone()), "version {version}");
        }
        let newer = in_version(4, &[BODY, b"more"].concat());
        assert_eq!(read(&newer), Ok(assigned));
        let unsupported = DecodeError::UnsupportedVersion {
            message: "ConsumerProtocolAssignment",
            version: -1,
        };
        assert_eq!(read(&in_version(-1, BODY)), Err(unsupported));
    }

    #[test]
    fn empty_bytes_are_an_empty_assignment_and_a_truncated_assignment_is_rejected() {
        assert_eq!(
            read(&Bytes::new()),
            Ok(ConsumerProtocolAssignment::default())
        );
        let whole = in_version(0, BODY);
        for end in 1..whole.len() {
            let part = read(&whole.slice(..end));
            let is_truncated = matches!(part, Err(DecodeError::Truncated { .. }));
            assert!(is_truncated, "{end} bytes: {part:?}");
        }
    }

    #[test]
    fn a_false_array_count_is_rejected_before_the_array_is_allocated() {
        let claims: [&[u8]; 4] = [
            // False topic counts.
            b"\x7f\xff\xff\xff\0\x01t\0\0\0\0",
            b"\0\x01\0\0\0\x01t\0\0\0\0",
            // False partition counts for one topic.
            b"\0\0\0\x01\0\x01t\x7f\xff\xff\xff\0\0\0\0",
            b"\0\0\0\x01\0\x01t\0\x01\0\0\0\0\0\0",
        ];
        for claim in claims {
            let refused = read(&in_version(0, claim));
            let is_array_truncated =
                matches!(refused, Err(DecodeError::Truncated { what: "array", .. }));
            assert!(is_array_truncated, "{claim:?}: {refused:?}");
        }
        // A correct count is subject to the caller's limit. This assignment has three elements: one topic and two
        // partitions.
        let limits = |elements_max| Limits {
            elements_max,
            ..Limits::default()
        };
        let whole = in_version(0, BODY);
        assert!(decode_assignment(&whole, limits(3)).is_ok());
        let refused = decode_assignment(&whole, limits(2));
        assert!(matches!(refused, Err(DecodeError::TooManyElements { .. })));
    }

    #[test]
    fn a_changed_byte_never_panics() {
        let whole = in_version(3, BODY);
        for at in 0..whole.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                let mut changed = whole.to_vec();
                changed[at] = value;
                let _ = read(&Bytes::from(changed));
            }
        }
    }
}
