//! The lines of a stream that may be text in any encoding, or binary data.
//!
//! The first line determines the encoding. If it is text in UTF-16 or UTF-32, every line is converted to UTF-8.
//! Otherwise every line is returned unchanged, even if the stream's first bytes happen to match a byte order mark. A
//! line is returned as soon as it has arrived.

use std::io::{self, BufRead as _, BufReader, Read};

use super::{BOM, Encoding, NotText, is_binary, is_mostly_ascii};

const BUFFER_BYTES: usize = 1 << 18;
/// At most this many bytes of the first line are used to detect the encoding.
const SAMPLE_BYTES_MAX: usize = 4096;

/// Reads lines without their line ends (LF or CRLF) and without the stream's byte order mark.
pub struct Lines<R> {
    reader: BufReader<io::Chain<io::Cursor<Vec<u8>>, R>>,
    /// The encoding to convert from. With `None`, the bytes are returned unchanged.
    encoding: Option<Encoding>,
    has_unused_mark: bool,
    /// The lines returned so far.
    count: u64,
}

impl<R: Read> Lines<R> {
    /// Reads as much of the first line as it takes to know the encoding.
    pub fn open(mut source: R) -> io::Result<Self> {
        let mut sample = Vec::new();
        while sample.len() < 4 && !sample.contains(&b'\n') && read(&mut source, 1, &mut sample)? {}
        let marked = Encoding::marked(&sample);
        let mut encoding = marked.or_else(|| Encoding::guessed(&sample));
        if let Some(candidate) = encoding
            && !begins_with_text(&mut source, &mut sample, candidate)?
        {
            encoding = None;
        }
        if sample.starts_with(BOM) {
            sample.drain(..BOM.len());
        } else if let Some(marked) = marked.and(encoding) {
            sample.drain(..marked.width());
        }
        Ok(Self {
            reader: BufReader::with_capacity(BUFFER_BYTES, io::Cursor::new(sample).chain(source)),
            encoding,
            has_unused_mark: marked.is_some() && encoding.is_none(),
            count: 0,
        })
    }

    /// Whether the stream begins with a UTF-16 or UTF-32 byte order mark, but is nevertheless read as binary data.
    pub const fn has_unused_mark(&self) -> bool {
        self.has_unused_mark
    }

    /// Whether the next line has arrived, so that reading it does not wait.
    pub fn has_line(&self) -> bool {
        let buffer = self.reader.buffer();
        match self.encoding.map(Encoding::line_feed) {
            None => buffer.contains(&b'\n'),
            Some(feed) => buffer.chunks(feed.len()).any(|unit| unit == feed),
        }
    }

    /// The next line; `None` at the end of the stream.
    pub fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        self.count += 1;
        if let Some(encoding) = self.encoding {
            while read(&mut self.reader, encoding.width(), &mut line)?
                && !line.ends_with(encoding.line_feed())
            {}
            let number = self.count;
            let decoded = encoding.decode(&line).map_err(|error| NotText {
                line: number,
                ..error
            });
            line = decoded.map_err(io::Error::other)?.into_bytes();
        } else {
            self.reader.read_until(b'\n', &mut line)?;
        }
        if line.is_empty() {
            return Ok(None);
        }
        if line.pop_if(|last| *last == b'\n').is_some() {
            line.pop_if(|last| *last == b'\r');
        }
        Ok(Some(line))
    }
}

/// Appends `count` bytes. Returns false if the stream ends before that.
fn read(source: &mut impl Read, count: usize, bytes: &mut Vec<u8>) -> io::Result<bool> {
    Ok(source.take(count as u64).read_to_end(bytes)? == count)
}

/// Extends the sample to the end of the first line, and decides whether that is text in this encoding.
fn begins_with_text(
    source: &mut impl Read,
    sample: &mut Vec<u8>,
    encoding: Encoding,
) -> io::Result<bool> {
    let width = encoding.width();
    let feed = encoding.line_feed();
    let has_feed = |sample: &[u8]| sample.chunks(width).any(|unit| unit == feed);
    // A code unit of zero bytes is not text in any encoding, so reading stops early for most binary data.
    let has_nul = |sample: &[u8]| {
        let mut units = sample.chunks_exact(width);
        units.any(|unit| unit.iter().all(|byte| *byte == 0))
    };
    while !has_feed(sample)
        && !has_nul(sample)
        && sample.len() < SAMPLE_BYTES_MAX
        && read(source, width - sample.len() % width, sample)?
    {}
    let is_cut = sample.len() >= SAMPLE_BYTES_MAX;
    let mut decoded = encoding.decode(sample);
    if is_cut && decoded.is_err() {
        // The sample may end in the middle of a surrogate pair.
        decoded = encoding.decode(&sample[..sample.len() - width]);
    }
    let Ok(text) = decoded else {
        return Ok(false);
    };
    let has_evidence = match text.strip_prefix('\u{feff}') {
        Some(text) => sample.len() == width || text.contains(|c: char| c.is_ascii()),
        None => (has_feed(sample) || is_cut) && is_mostly_ascii(&text),
    };
    Ok(has_evidence && !text.contains(is_binary))
}

#[cfg(test)]
mod tests {
    use super::super::tests::encoded;
    use super::*;

    fn lines(bytes: &[u8]) -> Vec<Vec<u8>> {
        let mut lines = Lines::open(bytes).unwrap();
        std::iter::from_fn(|| lines.next_line().unwrap()).collect()
    }

    #[test]
    fn every_encoding_gives_the_same_lines() {
        // The encodings of U+010A and U+0A0A contain the byte of a line feed.
        let second = "M\u{fc}ller \u{10a}\u{a0a}\u{1f600}";
        let long = "x".repeat(SAMPLE_BYTES_MAX / 2 - 2) + &"\u{1f600}y".repeat(9);
        for first in ["hello", "a", &long] {
            for bytes in encoded(&format!("{first}\r\n{second}\n\r\nlast\r")) {
                let expected = [first, second, "", "last\r"].map(str::as_bytes);
                assert_eq!(lines(&bytes), expected, "{bytes:?}");
            }
        }
        for empty in encoded("") {
            assert!(lines(&empty).is_empty(), "{empty:?}");
        }
    }

    #[test]
    fn binary_data_keeps_its_bytes_even_after_a_byte_order_mark() {
        for line in [
            &b"\xff\xfe\x00\x01"[..],
            b"\xff\xfe binary",
            b"\xff\xfeabc",
            b"\xfe\xff\x00\x00\x00\x07",
            b"\x00\x00\x00\x00\x01{}",
            b"\x00\x00\x00\x2a",
            b"a\0b\0",
            b"caf\xe9",
        ] {
            assert_eq!(lines(line), [line]);
            assert_eq!(lines(&[line, b"\n", line, b"\n"].concat()), [line, line]);
        }
        assert!(Lines::open(&b"\xff\xfeabc"[..]).unwrap().has_unused_mark());
    }

    #[test]
    fn a_later_line_that_is_not_in_the_encoding_is_an_error() {
        let mut lines = Lines::open(&b"\xff\xfea\0\n\0bcd"[..]).unwrap();
        assert_eq!(lines.next_line().unwrap().unwrap(), b"a");
        let error = lines.next_line().unwrap_err().to_string();
        assert!(error.starts_with("line 2 is not UTF-16"), "{error}");
    }

    #[test]
    fn a_line_is_returned_without_reading_further() {
        struct Waits;
        impl Read for Waits {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::ErrorKind::WouldBlock.into())
            }
        }
        for bytes in encoded("a\n") {
            let mut lines = Lines::open(bytes.chain(Waits)).unwrap();
            assert_eq!(lines.next_line().unwrap().unwrap(), b"a");
            assert!(!lines.has_line());
        }
    }
}
