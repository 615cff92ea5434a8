//! Exposes the keys, values and selected headers of a batch's records to the caller while the batch is validated.
//!
//! Upholds invariant I14: a record is copied only if it spans two decompressed chunks, and the copy counts against the
//! memory limit.

use std::ops::Range;

use super::stream::RecordStream;
use super::validate::summarize;
use super::{BatchError, RecordInfo, RecordProblem, RecordSummary};
use crate::CodecLimits;

/// The parts of each record that the caller wants to inspect.
#[derive(Clone, Copy, Debug)]
pub struct Excerpt {
    /// The maximum number of bytes to expose of the key, of the value and of each header value.
    pub bytes_max: usize,
    /// The names of the headers to expose.
    pub headers: [&'static str; 2],
}

/// The first bytes of each of a record's fields. `None` stands for null.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordContents<'a> {
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// For each name of [`Excerpt::headers`], the value of the last header with that name.
    pub headers: [Option<&'a [u8]>; 2],
}

/// Like [`super::inspect_records`], but also passes an excerpt of each record to `visit`.
pub fn inspect_contents(
    batch: &[u8],
    limits: CodecLimits,
    excerpt: Excerpt,
    mut visit: impl FnMut(RecordInfo, &RecordContents<'_>),
) -> Result<RecordSummary, BatchError> {
    summarize(batch, limits, |stream, index| {
        let start = stream.position();
        let head = stream.begin()?;
        stream.key.clear();
        let mut fields = Fields {
            is_in_chunk: stream.is_record_in_chunk(),
            stream,
            excerpt: &excerpt,
        };
        let key = fields.next()?;
        let value = fields.next()?;
        let [first, second] = fields.headers()?;
        let stream = &*fields.stream;
        let base_offset = stream.header.base_offset;
        let record = RecordInfo {
            index,
            offset: base_offset.wrapping_add(i64::from(head.offset_delta)),
            timestamp: head.timestamp,
            has_key: key.is_some(),
            bytes: stream.position() - start,
        };
        let kept = stream.kept(fields.is_in_chunk);
        let bytes = |field: Field| field.map(|range| &kept[range]);
        let contents = RecordContents {
            key: bytes(key),
            value: bytes(value),
            headers: [bytes(first), bytes(second)],
        };
        visit(record, &contents);
        Ok(record)
    })
}

/// The byte range of a field within [`RecordStream::kept`], or `None` if the field is null.
type Field = Option<Range<usize>>;

/// Reads the fields of one record, starting at its key.
struct Fields<'s, 'a> {
    stream: &'s mut RecordStream<'a>,
    excerpt: &'s Excerpt,
    is_in_chunk: bool,
}

impl Fields<'_, '_> {
    #[inline]
    fn next(&mut self) -> Result<Field, RecordProblem> {
        let Some(length) = self.stream.length()? else {
            return Ok(None);
        };
        let bytes_max = self.excerpt.bytes_max;
        Ok(Some(self.stream.keep(
            length,
            bytes_max,
            self.is_in_chunk,
        )?))
    }

    /// Reads the headers, and checks that the record ends there.
    #[inline]
    fn headers(&mut self) -> Result<[Field; 2], RecordProblem> {
        let count = self.stream.int()?;
        if count < 0 {
            return Err(RecordProblem::Length(count));
        }
        let mut found = [None, None];
        for _ in 0..count {
            match self.header_name()? {
                Some(index) => found[index] = self.next()?,
                None => {
                    let length = self.stream.length()?;
                    self.stream.skip(length.unwrap_or(0))?;
                }
            }
        }
        match self.stream.record_left()? {
            0 => Ok(found),
            left => Err(RecordProblem::Trailing(left)),
        }
    }

    /// Reads a header's name. Returns its index in [`Excerpt::headers`] if the caller wants that header.
    fn header_name(&mut self) -> Result<Option<usize>, RecordProblem> {
        let length = self.stream.length()?.ok_or(RecordProblem::Length(-1))?;
        let names = &self.excerpt.headers;
        if names.iter().all(|name| name.len() != length) {
            return self.stream.skip(length).map(|()| None);
        }
        let copied = self.stream.key.len();
        let range = self.stream.keep(length, length, self.is_in_chunk)?;
        let read = &self.stream.kept(self.is_in_chunk)[range];
        let index = names.iter().position(|name| name.as_bytes() == read);
        self.stream.key.truncate(copied);
        Ok(index)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{BatchBuilder, Codec, RecordHeader, RecordIter, inspect_records};

    const fn excerpt(bytes_max: usize) -> Excerpt {
        Excerpt {
            bytes_max,
            headers: ["one", "other"],
        }
    }

    /// Builds a batch with records of many sizes, so that some records span two decompressed chunks.
    fn batch(codec: Codec, count: u8) -> Bytes {
        let mut builder = BatchBuilder::new(codec);
        for n in 0..count {
            let header = |key: &'static str, byte: u8| RecordHeader {
                key: key.into(),
                value: (!n.is_multiple_of(7)).then(|| vec![byte; usize::from(n)].into()),
            };
            let names = ["one", "two", "other", "long name", "one"];
            let headers = names.into_iter().zip(1..).take(usize::from(n % 6));
            let headers: Vec<_> = headers.map(|(key, byte)| header(key, byte)).collect();
            let value = vec![n; usize::from(n) * 131];
            let key = (n % 2 == 1).then_some([n; 3]);
            let value = (n % 5 > 0).then_some(value);
            let key = key.as_ref().map(|key| &key[..]);
            builder.push(1, key, value.as_deref(), &headers).unwrap();
        }
        builder.build().unwrap()
    }

    #[test]
    fn an_excerpt_is_the_beginning_of_each_field_with_every_codec() {
        for codec in Codec::ALL {
            let batch = batch(codec, 70);
            for bytes_max in [17, usize::MAX] {
                let mut records = RecordIter::new(&batch, 1 << 20).unwrap();
                let cut = |field: Option<&Bytes>| {
                    field.map(|bytes| bytes.slice(..bytes.len().min(bytes_max)))
                };
                let limits = CodecLimits::NONE;
                let summary = inspect_contents(&batch, limits, excerpt(bytes_max), |_, seen| {
                    let record = records.next().unwrap().unwrap();
                    assert_eq!(seen.key, cut(record.key.as_ref()).as_deref());
                    assert_eq!(seen.value, cut(record.value.as_ref()).as_deref());
                    for (name, seen) in ["one", "other"].into_iter().zip(seen.headers) {
                        let last = record.headers.iter().rfind(|header| header.key == name);
                        assert_eq!(seen, cut(last.and_then(|h| h.value.as_ref())).as_deref());
                    }
                });
                assert!(records.next().is_none(), "{codec:?}");
                assert_eq!(summary, inspect_records(&batch, limits, |_| {}));
            }
        }
    }

    #[test]
    fn a_malformed_batch_gets_the_same_error_as_without_an_excerpt() {
        let whole = batch(Codec::None, 6);
        for (at, byte) in (61..whole.len()).flat_map(|at| [0, 1, 3, 0x7e, 0xff].map(|b| (at, b))) {
            let mut changed = whole.to_vec();
            changed[at] = byte;
            assert_eq!(
                inspect_contents(&changed, CodecLimits::NONE, excerpt(17), |_, _| {}),
                inspect_records(&changed, CodecLimits::NONE, |_| {}),
                "{byte} at {at}"
            );
        }
    }

    #[test]
    fn only_the_excerpt_counts_against_the_memory_limit() {
        let mut builder = BatchBuilder::new(Codec::Lz4);
        builder.push(1, None, Some(&vec![7; 3 << 20]), &[]).unwrap();
        let batch = builder.build().unwrap();
        let limits = CodecLimits {
            memory: 1 << 20,
            ..CodecLimits::NONE
        };
        let read = |bytes| inspect_contents(&batch, limits, excerpt(bytes), |_, _| {}).map(drop);
        assert_eq!(read(17), Ok(()));
        assert_eq!(read(usize::MAX), Err(BatchError::OverBudget));
    }
}
