//! Collects the panics of this thread, including those that a node catches and survives.
//!
//! All hosts of a simulation run in one thread, so every panic of that thread belongs to the run.
//!
//! A panic in an unguarded task, such as one of openraft's, can abort the process: turmoil then has tokio cancel the
//! host's other tasks, and tokio panics again whenever one of those tasks wakes another. The first message on standard
//! error is the cause. With `sim --jobs 1`, the failing seed is the one after the last seed that was printed.

use std::cell::RefCell;
use std::sync::Once;

thread_local! {
    static SEEN: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Starts collecting panics, and discards those collected so far.
pub(crate) fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let payload = info.payload();
            let text = payload.downcast_ref::<&str>().copied();
            let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
            let message = text.unwrap_or("no message").to_owned();
            // A panic cannot be recorded while the thread-local storage is being destroyed.
            let _ = SEEN.try_with(|seen| seen.borrow_mut().push(message));
            before(info);
        }));
    });
    drop(seen());
}

/// Takes the panic messages collected since the last call.
pub(crate) fn seen() -> Vec<String> {
    SEEN.with(RefCell::take)
}
