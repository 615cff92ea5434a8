//! Durable writes through Linux's native asynchronous I/O (`io_submit`).
//!
//! A write on the thread pool changes threads twice. Here the caller submits the write itself, and the runtime's poller
//! reports its end through an eventfd. `RWF_DSYNC` makes the kernel report it only once the bytes are durable.
//! io_uring is not used, because the default seccomp profile of Docker refuses it.
//!
//! Each write in flight has its own context, so no caller can take another's event.
//!
//! `io_submit` blocks its runtime worker while the filesystem is frozen or the device's queue is full. The other
//! workers must keep the node running then, so a runtime with one worker submits nothing.

#![allow(
    unsafe_code,
    reason = "neither rustix nor libc wraps these system calls"
)]

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::event::{EventfdFlags, eventfd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;

use super::direct::{BLOCK_BYTES, aligned};
use crate::fs::IoFuture;
use crate::sync::Mutex;
use crate::task::BlockingWatch;

/// `io_submit` can block the caller, for example while the device's queue is full. After a call that took at least
/// this long, no write is submitted for [`PAUSE_FACTOR`] times as long.
const BLOCKED: Duration = Duration::from_millis(1);
const PAUSE_FACTOR: u32 = 20;
/// The pause after the kernel has refused a context. It may lack the feature, or have reached `fs.aio-max-nr`.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);

const IOCB_CMD_PWRITE: u16 = 1;
const IOCB_FLAG_RESFD: u32 = 1;

/// `struct iocb` of `linux/aio_abi.h`.
#[repr(C)]
#[derive(Default)]
struct Request {
    data: u64,
    #[cfg(target_endian = "little")]
    key: u32,
    rw_flags: i32,
    #[cfg(target_endian = "big")]
    key: u32,
    opcode: u16,
    priority: i16,
    fd: u32,
    buffer: u64,
    bytes: u64,
    offset: i64,
    reserved: u64,
    flags: u32,
    event_fd: u32,
}

/// `struct io_event` of `linux/aio_abi.h`.
#[repr(C)]
#[derive(Default)]
struct Event {
    data: u64,
    request: u64,
    result: i64,
    second_result: i64,
}

/// The asynchronous writes of one disk.
#[derive(Debug, Default)]
pub(super) struct Aio {
    state: Mutex<State>,
    watch: BlockingWatch,
}

#[derive(Debug, Default)]
struct State {
    idle: Vec<Context>,
    paused_until: Option<Instant>,
}

impl Aio {
    /// Submits a write to a descriptor that has `O_DIRECT`. `offset` and the length must be multiples of the block
    /// size. Returns `None` if nothing was submitted.
    pub(super) fn submit(
        self: &Arc<Self>,
        fd: BorrowedFd<'_>,
        bufs: &[Bytes],
        offset: u64,
    ) -> Option<IoFuture<()>> {
        let runtime = Handle::current();
        if runtime.metrics().num_workers() < 2 {
            return None;
        }
        let began = Instant::now();
        let idle = {
            let mut state = self.state.lock();
            if state.paused_until.is_some_and(|until| began < until) {
                return None;
            }
            state.idle.pop()
        };
        let Ok(mut context) = idle.map_or_else(Context::new, Ok) else {
            self.state.lock().paused_until = Some(began + REFUSED_PAUSE);
            return None;
        };
        let Ok(bytes) = self.watch.run(runtime, || context.submit(fd, bufs, offset)) else {
            self.state.lock().idle.push(context);
            return None;
        };
        let took = began.elapsed();
        if took >= BLOCKED {
            self.state.lock().paused_until = Some(began + took * PAUSE_FACTOR);
        }
        let aio = Arc::clone(self);
        Some(Box::pin(async move {
            let result = context.result().await?;
            aio.state.lock().idle.push(context);
            match usize::try_from(result) {
                Ok(written) if written == bytes => Ok(()),
                Ok(_) => Err(io::ErrorKind::WriteZero.into()),
                Err(_) => Err(io::Error::from_raw_os_error(
                    i32::try_from(-result).unwrap_or(libc::EIO),
                )),
            }
        }))
    }
}

/// A kernel context for one write at a time, with the memory that the device reads.
struct Context {
    id: libc::c_ulong,
    completed: AsyncFd<OwnedFd>,
    memory: Vec<u8>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Context")
    }
}

fn check(result: libc::c_long) -> io::Result<libc::c_long> {
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(result)
}

impl Context {
    fn new() -> io::Result<Self> {
        let fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        // SAFETY: the `AsyncFd` owns the descriptor, so it stays open and unchanged while it is registered.
        let completed = unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) }?;
        let mut id: libc::c_ulong = 0;
        // SAFETY: the kernel writes one context id to `id`.
        check(unsafe { libc::syscall(libc::SYS_io_setup, 1 as libc::c_long, &raw mut id) })?;
        Ok(Self {
            id,
            completed,
            memory: Vec::new(),
        })
    }

    /// Returns the length of the write. No other write may be in flight.
    fn submit(&mut self, fd: BorrowedFd<'_>, bufs: &[Bytes], offset: u64) -> io::Result<usize> {
        let bytes: usize = bufs.iter().map(Bytes::len).sum();
        if self.memory.len() < bytes + BLOCK_BYTES {
            self.memory = vec![0; bytes.next_power_of_two() + BLOCK_BYTES];
        }
        let buffer = aligned(&mut self.memory, bytes);
        let mut filled = 0;
        for buf in bufs {
            buffer[filled..filled + buf.len()].copy_from_slice(buf);
            filled += buf.len();
        }
        let mut request = Request {
            rw_flags: libc::RWF_DSYNC,
            opcode: IOCB_CMD_PWRITE,
            fd: fd.as_raw_fd().cast_unsigned(),
            buffer: buffer.as_ptr().expose_provenance() as u64,
            bytes: bytes as u64,
            offset: offset.cast_signed(),
            flags: IOCB_FLAG_RESFD,
            event_fd: self.completed.as_raw_fd().cast_unsigned(),
            ..Request::default()
        };
        let mut requests = [&raw mut request];
        // SAFETY: the kernel copies the request during the call, and takes its own references to both descriptors. It
        // reads `memory` until the write ends. `memory` is not changed before the event is taken, and `drop` waits for
        // the write.
        check(unsafe {
            libc::syscall(
                libc::SYS_io_submit,
                self.id,
                1 as libc::c_long,
                requests.as_mut_ptr(),
            )
        })?;
        Ok(bytes)
    }

    /// Waits for the submitted write. Returns the number of bytes written, or a negated error number.
    async fn result(&self) -> io::Result<i64> {
        loop {
            // The eventfd is never read, because the poller is edge-triggered and reports each increment.
            self.completed.readable().await?.clear_ready();
            let mut event = Event::default();
            let (count_min, count_max): (libc::c_long, libc::c_long) = (0, 1);
            let timeout = libc::timespec {
                tv_sec: 0,
                tv_nsec: 0,
            };
            // SAFETY: the kernel writes at most one event. It only reads the timeout.
            let count = unsafe {
                libc::syscall(
                    libc::SYS_io_getevents,
                    self.id,
                    count_min,
                    count_max,
                    &raw mut event,
                    &raw const timeout,
                )
            };
            if check(count)? == 1 {
                return Ok(event.result);
            }
        }
    }
}

impl Drop for Context {
    /// Blocks until a write in flight has ended.
    fn drop(&mut self) {
        // SAFETY: the id is that of a live context, and is not used again.
        unsafe { libc::syscall(libc::SYS_io_destroy, self.id) };
    }
}
