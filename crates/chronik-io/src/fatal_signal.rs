//! Writes one log line when the process gets a fatal signal, and then lets the signal end it.
//!
//! The handler neither allocates nor locks. Out of scope: a backtrace, which needs both, and SIGKILL, which has no
//! handler.

#![allow(unsafe_code)]

use std::ffi::{CStr, c_int, c_void};
use std::io::{Cursor, Write as _};
use std::sync::OnceLock;
use std::time::UNIX_EPOCH;

const SIGNALS: [(c_int, &str); 6] = [
    (libc::SIGSEGV, "SIGSEGV"),
    (libc::SIGBUS, "SIGBUS"),
    (libc::SIGILL, "SIGILL"),
    (libc::SIGFPE, "SIGFPE"),
    (libc::SIGSYS, "SIGSYS"),
    (libc::SIGABRT, "SIGABRT"),
];
const MESSAGE: &str =
    "the process received a fatal signal and ends; start it again, and report this line";

type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);

struct Installed {
    is_json: bool,
    /// The previous handlers, in the order of [`SIGNALS`]. The standard library installs one that reports a stack
    /// overflow.
    previous: [Option<Handler>; SIGNALS.len()],
}

static INSTALLED: OnceLock<Installed> = OnceLock::new();

/// Installs handlers that write a line to standard error on a fatal signal.
pub fn log_fatal_signals(is_json: bool) {
    INSTALLED.get_or_init(|| Installed {
        is_json,
        previous: SIGNALS.map(|(signal, _)| install(signal)),
    });
}

/// Installs the handler for `signal`, and returns the previous handler.
fn install(signal: c_int) -> Option<Handler> {
    // SAFETY: zeros are a valid `sigaction`. With SA_SIGINFO, a handler has the signature of `Handler`.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        let mut previous = action;
        action.sa_sigaction = handle as Handler as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        libc::sigaction(signal, &raw const action, &raw mut previous);
        let is_function = previous.sa_flags & libc::SA_SIGINFO != 0
            && ![libc::SIG_DFL, libc::SIG_IGN].contains(&previous.sa_sigaction);
        is_function.then(|| std::mem::transmute::<usize, Handler>(previous.sa_sigaction))
    }
}

extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    // SAFETY: `signal` is async-signal-safe. SIGABRT is reset as well, because the standard library's handler aborts
    // after it has reported a stack overflow.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::signal(libc::SIGABRT, libc::SIG_DFL);
    }
    if let Some(installed) = INSTALLED.get()
        && let Some(index) = SIGNALS.iter().position(|(number, _)| *number == signal)
    {
        write_line(SIGNALS[index].1, installed.is_json);
        if let Some(previous) = installed.previous[index] {
            previous(signal, info, context);
        }
    }
    // SAFETY: `raise` is async-signal-safe. The signal is delivered when this handler returns.
    unsafe { libc::raise(signal) };
}

fn write_line(signal: &str, is_json: bool) {
    let mut name = [0_u8; 32];
    // SAFETY: the buffer has the given length. For the calling thread this takes no lock.
    unsafe { libc::pthread_getname_np(libc::pthread_self(), name.as_mut_ptr().cast(), name.len()) };
    let thread = CStr::from_bytes_until_nul(&name)
        .ok()
        .and_then(|name| name.to_str().ok())
        .unwrap_or_default();
    let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut line = Cursor::new([0_u8; 320]);
    // A line that does not fit is truncated.
    let _ = if is_json {
        writeln!(
            line,
            r#"{{"level":"ERROR","message":"{MESSAGE}","event":"fatal_signal","signal":"{signal}","thread":{thread:?},"unix_time":{time}}}"#
        )
    } else {
        writeln!(
            line,
            r#"ERROR {MESSAGE} event="fatal_signal" signal="{signal}" thread={thread:?} unix_time={time}"#
        )
    };
    // SAFETY: `write` is async-signal-safe, and the position is within the buffer.
    unsafe {
        libc::write(
            libc::STDERR_FILENO,
            line.get_ref().as_ptr().cast(),
            line.position() as usize,
        )
    };
}
