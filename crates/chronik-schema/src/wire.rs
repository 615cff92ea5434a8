//! The framing of a schema id in a record: a serializer puts the id in a header, or else before the payload.

use crate::Invalid;

pub const KEY_HEADER: &str = "__key_schema_id";
pub const VALUE_HEADER: &str = "__value_schema_id";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Id(i32),
    Guid([u8; 16]),
}

/// A key or value, split at the end of its schema id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framed<'a> {
    pub id: SchemaId,
    /// Protobuf's message indexes, if the id is in a header.
    indexes: &'a [u8],
    data: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Splits a key or value into its schema id and payload. `header` is the value of the record's last [`KEY_HEADER`]
    /// or [`VALUE_HEADER`]. Without a header, the id is read from the start of `data`.
    pub fn split(header: Option<&'a [u8]>, data: &'a [u8]) -> Result<Self, Invalid> {
        let (id, rest) = read_id(header.unwrap_or(data))?;
        let (indexes, data) = match header {
            Some(_) => (rest, data),
            None => (&[][..], rest),
        };
        Ok(Self { id, indexes, data })
    }

    /// Like [`Self::split`], for data that may have no schema. Returns `None` if the data has no id, and an error if
    /// the header is present but holds no valid id.
    pub fn detect(header: Option<&'a [u8]>, data: &'a [u8]) -> Option<Result<Self, String>> {
        if header.is_some() {
            let framed = Self::split(header, data);
            return Some(
                framed.map_err(|cause| format!("the schema id header is invalid: {cause}")),
            );
        }
        data.first().filter(|magic| **magic <= 1)?;
        let framed = Self::split(None, data).ok()?;
        // Treat an id of 0 or less as no id, because registries never assign one. Otherwise every small 64-bit integer
        // would look like a payload with schema id 0.
        (!matches!(framed.id, SchemaId::Id(..=0))).then_some(Ok(framed))
    }

    /// Returns the payload in the form that [`crate::Schema::decode`] expects.
    pub fn payload(&self) -> std::borrow::Cow<'a, [u8]> {
        match self.indexes {
            [] => self.data.into(),
            indexes => [indexes, self.data].concat().into(),
        }
    }
}

/// Whether a key or value might have no schema. Data with the length of a 64-bit integer, a MongoDB ObjectId or a UUID
/// can begin like a schema id by chance.
pub fn may_be_plain(header: Option<&[u8]>, data: &[u8]) -> bool {
    header.is_none() && matches!(data.len(), 8 | 12 | 16)
}

/// Prefixes a payload with the magic byte and the schema id, as a serializer does by default.
pub fn frame(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

fn read_id(bytes: &[u8]) -> Result<(SchemaId, &[u8]), Invalid> {
    let id = match bytes.split_first() {
        Some((0, rest)) => rest
            .split_first_chunk()
            .map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest)),
        Some((1, rest)) => rest
            .split_first_chunk()
            .map(|(guid, rest)| (SchemaId::Guid(*guid), rest)),
        Some((other, _)) => {
            return Err(Invalid::new(format!(
                "it has no schema id: the magic byte is {other:#04x}, not 0 or 1"
            )));
        }
        None => None,
    };
    id.ok_or_else(|| Invalid::new("it is too short to have a schema id"))
}

/// Prints the numeric id, or the GUID in the format of the REST API.
impl std::fmt::Display for SchemaId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Id(id) => write!(f, "{id}"),
            Self::Guid(guid) => guid.iter().enumerate().try_for_each(|(index, byte)| {
                let dash = if matches!(index, 4 | 6 | 8 | 10) {
                    "-"
                } else {
                    ""
                };
                write!(f, "{dash}{byte:02x}")
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_comes_from_the_header_or_the_prefix() {
        let data = frame(258, b"x");
        let framed = Framed::split(None, &data).unwrap();
        assert_eq!(
            (framed.id, &*framed.payload()),
            (SchemaId::Id(258), &b"x"[..])
        );

        let header = [&[1][..], &[0xab; 16], &[0]].concat();
        let framed = Framed::split(Some(&header), b"x").unwrap();
        assert_eq!(
            framed.id.to_string(),
            "abababab-abab-abab-abab-abababababab"
        );
        assert_eq!(&*framed.payload(), b"\0x");
    }

    #[test]
    fn bytes_without_an_id_are_refused_with_the_cause() {
        let cause = |data| Framed::split(None, data).unwrap_err().to_string();
        assert!(cause(b"{}").contains("0x7b"));
        assert!(cause(b"\0\0\0").contains("too short"));
        assert!(cause(b"").contains("too short"));
    }
}
