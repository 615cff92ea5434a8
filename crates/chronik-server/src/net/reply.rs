//! The unsent part of a response. It consists of bytes in memory, interleaved with file regions that contain records.
//!
//! Records go from the page cache to the socket with `sendfile`. Their pages may have left the page cache, for example
//! if the client is slow. Such records are read and verified on a blocking thread. With TLS, the records and the bytes
//! between them are copied into chunks and encrypted. Out of scope: timeouts (`reply_writer`).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;

use bytes::{Buf as _, Bytes};
use chronik_io::net::{OwnedWriteHalf, send_file};
use chronik_io::task;
use chronik_log::FileRegion;
use chronik_protocol::Rope;
use chronik_tls::{TlsWriter, WriteHalf};
use tokio::io::AsyncWriteExt;

/// The maximum number of bytes for one `sendfile` call. Before the call, the node checks that all of these bytes are in
/// the page cache.
const SEND_BYTES_MAX: usize = 1 << 20;
/// The size of one read of records that are not in the page cache.
pub(crate) const REGION_READ_BYTES: usize = 32 << 10;

/// A response frame, which is consumed as it is sent.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The bytes before the first region.
    pub(crate) rope: Rope,
    /// Each non-empty file region, with the bytes that follow it.
    pub(crate) regions: VecDeque<(FileRegion, Rope)>,
}

/// The result of [`Reply::send`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sent {
    Some,
    /// Nothing can be sent until [`Reply::read`] is called.
    MustRead,
}

impl Reply {
    pub(crate) fn len(&self) -> usize {
        let regions = self.regions.iter();
        let following = regions.map(|(region, rope)| region.len() + rope.len());
        self.rope.len() + following.sum::<usize>()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rope.is_empty() && self.regions.is_empty()
    }

    /// Waits until the socket is writable, and sends as much as it accepts. With TLS, at most `chunk_bytes` are sent,
    /// and an empty reply flushes the socket. Cancel-safe.
    pub(super) async fn send(
        &mut self,
        socket: &mut WriteHalf,
        chunk_bytes: usize,
    ) -> io::Result<Sent> {
        match socket {
            WriteHalf::Plain(socket) => self.send_plain(socket).await,
            WriteHalf::Tls(socket) => self.send_encrypted(socket, chunk_bytes).await,
        }
    }

    async fn send_encrypted(
        &mut self,
        socket: &mut TlsWriter<OwnedWriteHalf>,
        chunk_bytes: usize,
    ) -> io::Result<Sent> {
        if self.is_empty() {
            return poll_fn(|cx| socket.poll_flush(cx))
                .await
                .map(|()| Sent::Some);
        }
        let written =
            poll_fn(|cx| socket.poll_write_with(cx, chunk_bytes, |chunk| self.fill(chunk)));
        match written.await? {
            0 => Ok(Sent::MustRead),
            _ => Ok(Sent::Some),
        }
    }

    /// Moves the next bytes into `chunk`, and stops at the first byte that would need a disk read. Returns the number
    /// of bytes moved.
    fn fill(&mut self, chunk: &mut [u8]) -> usize {
        let mut filled = 0;
        while filled < chunk.len() {
            let space = &mut chunk[filled..];
            if !self.rope.is_empty() {
                let count = space.len().min(self.rope.len());
                self.rope.copy_to_slice(&mut space[..count]);
                filled += count;
                continue;
            }
            let Some((region, _)) = self.regions.front() else {
                break;
            };
            let (file, position) = region.place();
            let count = space.len().min(region.len());
            // The page cache is checked first, because even a non-blocking read would start loading missing pages from
            // the disk.
            if region.has_left_page_cache() || !file.is_resident(position, count) {
                break;
            }
            let read = file.read_confirmed(&mut space[..count], position);
            // After a read error or a log truncation, stop filling the chunk without reporting an error. The next call
            // of `Self::read` reports the failure.
            if !read.is_ok_and(|read| read == Some(count)) || !region.is_valid() {
                break;
            }
            self.advance_region(count);
            filled += count;
        }
        filled
    }

    async fn send_plain(&mut self, socket: &mut OwnedWriteHalf) -> io::Result<Sent> {
        let Some((region, _)) = self.regions.front().filter(|_| self.rope.is_empty()) else {
            return match socket.write_buf(&mut self.rope).await? {
                0 => Err(io::ErrorKind::WriteZero.into()),
                _ => Ok(Sent::Some),
            };
        };
        if region.has_left_page_cache() {
            return Ok(Sent::MustRead);
        }
        let (file, position) = region.place();
        let len = region.len().min(SEND_BYTES_MAX);
        let Some(sent) = send_file(socket, file, position, len, || region.is_valid()).await? else {
            return Ok(Sent::MustRead);
        };
        if !region.is_valid() {
            // The log was truncated during the send, so the sent bytes may be wrong. `MustRead` leads to a read that
            // fails and closes the connection, so the client does not get a complete frame. There is one exception:
            // before Fetch v12, the bytes that were just sent may have been the end of the frame.
            return Ok(Sent::MustRead);
        }
        self.advance_region(sent);
        Ok(Sent::Some)
    }

    /// Reads the whole frame into memory, for a receiver that is not a socket.
    pub(crate) async fn into_bytes(mut self) -> io::Result<Bytes> {
        if self.regions.is_empty() {
            return Ok(self.rope.into_bytes());
        }
        task::blocking(move || {
            for (mut region, following) in self.regions {
                self.rope.push(region.read(region.len())?);
                following
                    .into_iter()
                    .for_each(|chunk| self.rope.push(chunk));
            }
            Ok(self.rope.into_bytes())
        })
        .await
    }

    /// Reads the next records into memory. After an error the frame cannot be completed.
    pub(super) async fn read(&mut self) -> io::Result<()> {
        if let Some((front, _)) = self.regions.front_mut() {
            let mut region = front.clone();
            let bytes;
            (bytes, *front) =
                task::blocking(move || region.read(REGION_READ_BYTES).map(|bytes| (bytes, region)))
                    .await?;
            let len = bytes.len();
            self.rope.push(bytes);
            self.advance_region(len);
        }
        Ok(())
    }

    fn advance_region(&mut self, bytes: usize) {
        let Some((mut region, following)) = self.regions.pop_front() else {
            return;
        };
        region.advance(bytes);
        if region.is_empty() {
            following
                .into_iter()
                .for_each(|chunk| self.rope.push(chunk));
        } else {
            self.regions.push_front((region, following));
        }
    }
}
