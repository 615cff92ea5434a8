//! Protobuf's encoding of fields, without a schema.
//!
//! ```text
//! key     varint: the field's number * 8 + its wire type
//! value   0: varint   1: 8 bytes   2: a varint length and as many bytes   5: 4 bytes
//!         3: the fields of a group, up to a key with the same number and the wire type 4
//! ```

use prost::encoding;
pub(super) use prost::encoding::WireType;

use super::NESTING_MAX;
use super::fault::Fault;

/// The value of one occurrence of a field.
#[derive(Clone, Copy)]
pub(super) enum Raw<'a> {
    /// A varint, or the bits of a fixed-size number.
    Number(u64),
    /// The bytes of a length-delimited value, or the fields of a group.
    Bytes(&'a [u8]),
}

impl<'a> Raw<'a> {
    /// A value that decodes to the default of every type.
    pub(super) const DEFAULT: Self = Self::Number(0);

    pub(super) fn is_default(self) -> bool {
        matches!(self, Self::Number(0) | Self::Bytes([]))
    }

    pub(super) fn number(self) -> u64 {
        match self {
            Self::Number(number) => number,
            Self::Bytes(_) => 0,
        }
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        match self {
            Self::Number(_) => &[],
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// Reads the next field key. Returns `None` at the end of the message, or at the end of the group with the number
/// `group`.
pub(super) fn key(input: &mut &[u8], group: Option<u32>) -> Result<Option<(u32, WireType)>, Fault> {
    if input.is_empty() {
        return group.map_or(Ok(None), |_| Err(Fault::new("a group has no end")));
    }
    match encoding::decode_key(input) {
        Ok((number, WireType::EndGroup)) if Some(number) == group => Ok(None),
        Ok((_, WireType::EndGroup)) => Err(Fault::new("a group ends that has not begun")),
        Ok(key) => Ok(Some(key)),
        Err(_) => Err(Fault::new("a field has no valid number and wire type")),
    }
}

pub(super) fn value<'a>(
    input: &mut &'a [u8],
    (number, wire_type): (u32, WireType),
    depth: usize,
) -> Result<Raw<'a>, Fault> {
    let little_endian = |bytes: &[u8]| bytes.iter().rfold(0, |n, &byte| (n << 8) | u64::from(byte));
    Ok(match wire_type {
        WireType::Varint => Raw::Number(varint(input)?),
        WireType::ThirtyTwoBit => Raw::Number(little_endian(take(input, 4)?)),
        WireType::SixtyFourBit => Raw::Number(little_endian(take(input, 8)?)),
        WireType::LengthDelimited => {
            let length = varint(input)?;
            Raw::Bytes(take(input, length)?)
        }
        WireType::StartGroup | WireType::EndGroup => Raw::Bytes(group(input, number, depth + 1)?),
    })
}

fn group<'a>(input: &mut &'a [u8], number: u32, depth: usize) -> Result<&'a [u8], Fault> {
    if depth > NESTING_MAX {
        return Err(Fault::too_deep());
    }
    let start = *input;
    loop {
        let fields = &start[..start.len() - input.len()];
        match key(input, Some(number))? {
            Some(key) => value(input, key, depth)?,
            None => return Ok(fields),
        };
    }
}

fn take<'a>(input: &mut &'a [u8], length: u64) -> Result<&'a [u8], Fault> {
    let left = input.len();
    let bytes = usize::try_from(length)
        .ok()
        .and_then(|n| input.split_off(..n));
    bytes.ok_or_else(|| Fault::new(format!("a value needs {length} bytes, but {left} are left")))
}

pub(super) fn varint(input: &mut &[u8]) -> Result<u64, Fault> {
    encoding::decode_varint(input).map_err(|_| Fault::new("a varint is cut off or too long"))
}

pub(super) fn put_varint(out: &mut Vec<u8>, number: u64) {
    encoding::encode_varint(number, out);
}

pub(super) fn put_field(out: &mut Vec<u8>, (number, wire_type): (u32, WireType), value: Raw) {
    encoding::encode_key(number, wire_type, out);
    put_value(out, wire_type, value);
    if wire_type == WireType::StartGroup {
        encoding::encode_key(number, WireType::EndGroup, out);
    }
}

pub(super) fn put_value(out: &mut Vec<u8>, wire_type: WireType, value: Raw) {
    match wire_type {
        WireType::Varint => put_varint(out, value.number()),
        WireType::ThirtyTwoBit => out.extend(&value.number().to_le_bytes()[..4]),
        WireType::SixtyFourBit => out.extend(value.number().to_le_bytes()),
        WireType::LengthDelimited => {
            put_varint(out, value.bytes().len() as u64);
            out.extend(value.bytes());
        }
        WireType::StartGroup | WireType::EndGroup => out.extend(value.bytes()),
    }
}

pub(super) fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

pub(super) fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}
