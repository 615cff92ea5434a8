//! The primitives of Avro's binary encoding, and the errors of reading and writing a payload.
//!
//! ```text
//! int, long      zigzag varint
//! bytes, string  long length | bytes
//! array, map     blocks of: long count | long size, if the count is negative | items; then a 0
//! ```

use crate::Invalid;

/// The unread part of a payload.
pub(super) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn long(&mut self) -> Result<i64, Fault> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64));
            }
        }
        Err(Fault::new("an integer has more than 64 bits"))
    }

    pub(super) fn int(&mut self) -> Result<i32, Fault> {
        let value = self.long()?;
        i32::try_from(value).map_err(|_| Fault::new(format!("{value} is out of range for an int")))
    }

    /// Reads the index of a union's branch or an enum's symbol, which must be below `count`.
    pub(super) fn index(&mut self, count: usize, what: &str) -> Result<usize, Fault> {
        let value = self.long()?;
        let index = usize::try_from(value).ok().filter(|index| *index < count);
        index.ok_or_else(|| Fault::new(format!("the index {value} is none of the {count} {what}")))
    }

    pub(super) fn length(&mut self) -> Result<usize, Fault> {
        let value = self.long()?;
        usize::try_from(value).map_err(|_| Fault::new(format!("the length {value} is negative")))
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        let length = self.length()?;
        self.take(length)
    }

    pub(super) fn string(&mut self) -> Result<&'a str, Fault> {
        str::from_utf8(self.bytes()?).map_err(|_| Fault::new("a string is not valid UTF-8"))
    }

    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Fault> {
        let split = self.0.split_at_checked(length);
        let (taken, rest) = split.ok_or_else(|| self.ends_early(length))?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let split = self.0.split_first_chunk();
        let (taken, rest) = split.ok_or_else(|| self.ends_early(N))?;
        self.0 = rest;
        Ok(*taken)
    }

    fn ends_early(&self, length: usize) -> Fault {
        Fault::new(format!(
            "the payload ends early (bytes needed: {length}, left: {})",
            self.0.len()
        ))
    }
}

pub(super) fn write_long(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

pub(super) fn write_count(out: &mut Vec<u8>, count: usize) {
    write_long(out, count as i64);
}

pub(super) fn write_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    write_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Begins the only block of an array or map. An empty one has no block.
pub(super) fn begin_block(out: &mut Vec<u8>, count: usize) {
    if count > 0 {
        write_count(out, count);
    }
}

/// An error in a value. Its path grows as the error is returned through the enclosing values.
pub(super) struct Fault(Box<Located>);

struct Located {
    path: String,
    cause: String,
}

impl Fault {
    pub(super) fn new(cause: impl Into<String>) -> Self {
        Self(Box::new(Located {
            path: String::new(),
            cause: cause.into(),
        }))
    }

    pub(super) fn in_field(mut self, name: &str) -> Self {
        self.0.path.insert_str(0, &format!(".{name:.100}"));
        self
    }

    pub(super) fn in_item(mut self, index: usize) -> Self {
        self.0.path.insert_str(0, &format!("[{index}]"));
        self
    }
}

impl From<Fault> for Invalid {
    fn from(fault: Fault) -> Self {
        let Located { path, cause } = *fault.0;
        match path.strip_prefix('.').unwrap_or(&path) {
            "" => Self::new(cause),
            path => Self::new(format!("at {path:.500}: {cause}")),
        }
    }
}
