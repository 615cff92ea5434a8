//! What a panic does to a running node.
//!
//! A panic means that an invariant is broken, so by default it stops the process with [`ExitCode::Internal`] before
//! anything unwinds. That way no other thread sees the broken state, and no task dies unnoticed. The one exception is
//! work that is marked as isolated, such as handling a client's request. If it panics while holding no [`crate::sync`]
//! lock, it cannot have left shared state broken, so only that work ends.

use std::any::Any;
use std::cell::Cell;

use crate::env::{Exit, ExitCode};

thread_local! {
    /// Whether this thread runs isolated work right now.
    static IS_ISOLATED: Cell<bool> = const { Cell::new(false) };
    /// The number of locks that this thread holds.
    static LOCKS_HELD: Cell<usize> = const { Cell::new(0) };
}

/// Installs the panic hook that stops the process, for all threads.
pub(crate) fn install(exit: Exit) {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        let place = match (LOCKS_HELD.get() > 0, IS_ISOLATED.get()) {
            (true, _) => "under a lock",
            (false, false) => "in a background task",
            (false, true) => return,
        };
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        let message = message(info.payload());
        let reason = format!("panic {place} at {location}: {message}");
        exit.request(ExitCode::Internal, &reason);
    }));
}

/// Removes the panic hook once the node has stopped, because tasks may panic while their runtime is torn down.
pub fn uninstall() {
    drop(std::panic::take_hook());
}

/// The text that a panic was raised with.
pub(crate) fn message(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

/// Whether the caller runs as isolated work.
pub(crate) fn is_isolated() -> bool {
    IS_ISOLATED.get()
}

/// Runs `work` on this thread, as isolated work if `is_isolated` is true.
pub(crate) fn with_isolation<T>(is_isolated: bool, work: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_ISOLATED.set(self.0);
        }
    }
    let _restore = Restore(IS_ISOLATED.replace(is_isolated));
    work()
}

/// Marks this thread as holding a lock until it is dropped, which must happen on the same thread.
#[derive(Debug)]
pub(crate) struct LockHeld(());

impl LockHeld {
    #[inline]
    pub(crate) fn new() -> Self {
        LOCKS_HELD.set(LOCKS_HELD.get() + 1);
        Self(())
    }
}

impl Drop for LockHeld {
    #[inline]
    fn drop(&mut self) {
        LOCKS_HELD.set(LOCKS_HELD.get() - 1);
    }
}
