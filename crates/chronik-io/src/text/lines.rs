//! The lines of a stream that may be text or binary data.
//!
//! A stream that begins with the byte order mark of UTF-16 is converted to UTF-8. Any other stream keeps its bytes. A
//! line is returned as soon as it has arrived.

use std::io::{self, BufRead as _, BufReader, Read};

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::{BOM, NotText};

const BUFFER_BYTES: usize = 1 << 18;

/// Reads lines without their line ends (LF or CRLF) and without the stream's byte order mark.
pub struct Lines<'a> {
    reader: BufReader<Box<dyn Read + 'a>>,
    /// The encoding that is converted, if any.
    encoding: Option<&'static Encoding>,
    /// The lines returned so far.
    count: u64,
}

impl<'a> Lines<'a> {
    /// Reads as many bytes as a byte order mark can have.
    pub fn open(mut source: impl Read + 'a) -> io::Result<Self> {
        let mut head = Vec::new();
        while head.len() < BOM.len()
            && !head.contains(&b'\n')
            && source.by_ref().take(1).read_to_end(&mut head)? > 0
        {}
        let mark = Encoding::for_bom(&head);
        let rest =
            io::Cursor::new(head.split_off(mark.map_or(0, |(_, bytes)| bytes))).chain(source);
        let encoding = mark
            .map(|(encoding, _)| encoding)
            .filter(|encoding| *encoding != UTF_8);
        let text: Box<dyn Read> = match encoding {
            Some(_) => Box::new(
                DecodeReaderBytesBuilder::new()
                    .encoding(encoding)
                    .bom_sniffing(false)
                    .build(rest),
            ),
            None => Box::new(rest),
        };
        Ok(Self {
            reader: BufReader::with_capacity(BUFFER_BYTES, text),
            encoding,
            count: 0,
        })
    }

    /// Whether the next line has arrived, so that reading it does not wait.
    #[must_use]
    pub fn has_line(&self) -> bool {
        self.reader.buffer().contains(&b'\n')
    }

    /// The next line; `None` at the end of the stream.
    pub fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        self.count += 1;
        if self.reader.read_until(b'\n', &mut line)? == 0 {
            return Ok(None);
        }
        // The converter replaces what is not valid, which would change the input silently.
        if let Some(encoding) = self.encoding
            && String::from_utf8_lossy(&line).contains(['\0', char::REPLACEMENT_CHARACTER])
        {
            return Err(io::Error::other(NotText {
                line: self.count,
                encoding: encoding.name(),
            }));
        }
        if line.pop_if(|last| *last == b'\n').is_some() {
            line.pop_if(|last| *last == b'\r');
        }
        Ok(Some(line))
    }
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
        for first in ["hello", "a", ""] {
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
    fn data_without_a_byte_order_mark_keeps_its_bytes() {
        for line in [
            &b"\x00\x00\x00\x00\x01{}"[..],
            b"\x00\x00\x00\x2a",
            b"a\0b\0",
            b"caf\xe9",
        ] {
            assert_eq!(lines(line), [line]);
            assert_eq!(lines(&[line, b"\n", line, b"\n"].concat()), [line, line]);
        }
        assert_eq!(lines(b"a\0\n\0b\0"), [&b"a\0"[..], b"\0b\0"]);
    }

    #[test]
    fn a_line_that_is_not_in_the_marked_encoding_is_an_error() {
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
