//! Verifies the batches of a file region in small pieces, so that no buffer of the region's size is needed.

use std::io;
use std::ops::Range;

use crc_fast::{CrcAlgorithm, Digest};

use crate::batch::{ATTRIBUTES_AT, HEADER_BYTES, Header};

/// The number of bytes that are read at a time. The buffer is small enough to stay in the CPU cache.
const WINDOW_BYTES: usize = 64 << 10;

/// Verifies the CRCs of the batches from the start of `range` on, and returns their headers. It stops after the batch
/// that reaches `upto` or the end of the range. `read` fills a buffer from a file position.
pub(super) fn verify(
    range: Range<u64>,
    upto: u64,
    read: impl Fn(&mut [u8], u64) -> io::Result<Option<usize>>,
) -> io::Result<Vec<Header>> {
    let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "a batch is corrupt");
    let load = |window: &mut Vec<u8>, position: u64| {
        window.resize(
            usize::try_from(range.end - position)
                .unwrap_or(usize::MAX)
                .min(WINDOW_BYTES),
            0,
        );
        if read(window, position)? == Some(window.len()) {
            Ok(())
        } else {
            Err(corrupt())
        }
    };
    let mut window = Vec::new();
    let mut at = 0;
    let mut position = range.start;
    let mut headers = Vec::new();
    while position < upto.min(range.end) {
        if at + HEADER_BYTES > window.len() {
            load(&mut window, position)?;
            at = 0;
        }
        let header = Header::parse(&window[at..])
            .filter(|header| header.size as u64 <= range.end - position)
            .ok_or_else(corrupt)?;
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        let mut done = ATTRIBUTES_AT;
        at += ATTRIBUTES_AT;
        while done < header.size {
            if at == window.len() {
                load(&mut window, position + done as u64)?;
                at = 0;
            }
            let len = (window.len() - at).min(header.size - done);
            digest.update(&window[at..at + len]);
            at += len;
            done += len;
        }
        if digest.finalize() != u64::from(header.crc) {
            return Err(corrupt());
        }
        position += header.size as u64;
        headers.push(header);
    }
    Ok(headers)
}
