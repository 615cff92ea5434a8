//! Avro's object container file, uncompressed and with one block, for manifests and their lists.

use bytes::Bytes;

use crate::Invalid;

const MAGIC: &[u8] = b"Obj\x01";
/// The sync marker. It can be a constant, because readers search for it only to split a file, and a file has only one
/// block.
const SYNC: &[u8; 16] = b"\xc4\x1f\x9b\x07chronik\x8e\x52\xd3\x6a\xf1";
const SCHEMA: &str = "avro.schema";

#[derive(Default)]
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub(crate) fn long(&mut self, value: i64) {
        let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
        while rest >= 0x80 {
            self.0.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        self.0.push(rest.to_le_bytes()[0]);
    }

    pub(crate) fn bytes(&mut self, bytes: impl AsRef<[u8]>) {
        self.long(bytes.as_ref().len() as i64);
        self.0.extend_from_slice(bytes.as_ref());
    }

    /// Writes the branch index that marks an optional value (the union `["null", T]`) as non-null. The caller then
    /// writes the value.
    pub(crate) fn present(&mut self) -> &mut Self {
        self.long(1);
        self
    }

    /// Writes an array or a map.
    pub(crate) fn array<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T),
    ) {
        if items.len() > 0 {
            self.long(items.len() as i64);
        }
        items.for_each(|item| write(self, item));
        self.long(0);
    }
}

pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], Invalid> {
        let taken = self.0.split_off(..count);
        taken.ok_or_else(|| Invalid::new("the Avro file is truncated"))
    }

    fn expect(&mut self, bytes: &[u8]) -> Result<(), Invalid> {
        if self.take(bytes.len())? == bytes {
            Ok(())
        } else {
            Err(foreign())
        }
    }

    pub(crate) fn long(&mut self) -> Result<i64, Invalid> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
            }
        }
        Err(foreign())
    }

    /// Reads a number, which must fit in `T`.
    pub(crate) fn number<T: TryFrom<i64>>(&mut self) -> Result<T, Invalid> {
        T::try_from(self.long()?).map_err(|_| foreign())
    }

    /// Reads a number that is the same in every file, and fails unless it equals `value`.
    pub(crate) fn constant(&mut self, value: i64) -> Result<&mut Self, Invalid> {
        if self.long()? == value {
            Ok(self)
        } else {
            Err(foreign())
        }
    }

    /// Reads the branch index that [`Writer::present`] writes.
    pub(crate) fn present(&mut self) -> Result<&mut Self, Invalid> {
        self.constant(1)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], Invalid> {
        let count = self.number()?;
        self.take(count)
    }

    pub(crate) fn string(&mut self) -> Result<&'a str, Invalid> {
        str::from_utf8(self.bytes()?).map_err(|_| foreign())
    }

    /// Reads an array or a map. Each item must take at least one byte.
    pub(crate) fn array<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Invalid>,
    ) -> Result<Vec<T>, Invalid> {
        let count: usize = self.number()?;
        let items = (0..count).map(|_| read(self)).collect::<Result<_, _>>()?;
        if count > 0 {
            self.constant(0)?;
        }
        Ok(items)
    }
}

pub(crate) fn foreign() -> Invalid {
    Invalid::new("the Avro file is damaged, or another program or a later release has written it")
}

pub(crate) fn encode<T>(
    schema: &str,
    properties: &[(&str, &str)],
    records: &[T],
    write: impl Fn(&T, &mut Writer),
) -> Bytes {
    let mut file = Writer(MAGIC.to_vec());
    let header = [&[(SCHEMA, schema), ("avro.codec", "null")], properties].concat();
    file.array(header.into_iter(), |file, (name, value)| {
        file.bytes(name);
        file.bytes(value);
    });
    file.0.extend_from_slice(SYNC);
    if !records.is_empty() {
        let mut block = Writer::default();
        records.iter().for_each(|record| write(record, &mut block));
        file.long(records.len() as i64);
        file.bytes(block.0);
        file.0.extend_from_slice(SYNC);
    }
    file.0.into()
}

/// Decodes the records of a file. Fails unless the file has exactly this schema. Also fails if it has no records, so
/// that a file that was truncated after its header is not read as an empty table.
pub(crate) fn decode<T>(
    bytes: &[u8],
    schema: &str,
    read: impl Fn(&mut Reader<'_>) -> Result<T, Invalid>,
) -> Result<Vec<T>, Invalid> {
    let mut file = Reader(bytes);
    file.expect(MAGIC)?;
    let header = file.array(|file| Ok((file.string()?, file.bytes()?)))?;
    if !header.contains(&(SCHEMA, schema.as_bytes())) {
        return Err(foreign());
    }
    file.expect(SYNC)?;
    let count: usize = file.number()?;
    let mut block = Reader(file.bytes()?);
    file.expect(SYNC)?;
    let records = (0..count).map(|_| read(&mut block));
    let records = records.collect::<Result<_, _>>()?;
    if block.0.is_empty() && file.0.is_empty() {
        Ok(records)
    } else {
        Err(foreign())
    }
}
