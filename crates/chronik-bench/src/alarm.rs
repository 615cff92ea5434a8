//! A timer with the precision of the operating system.
//!
//! tokio's timers fire up to two milliseconds late, which an open-loop benchmark would count as the broker's latency.
//! An alarm therefore sleeps in a thread of its own.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Instant;

use tokio::sync::Notify;

/// A timer that wakes one task. Dropping the alarm ends its thread.
#[derive(Debug)]
pub(crate) struct Alarm {
    deadlines: Sender<Instant>,
    notify: Arc<Notify>,
    /// The deadline that the thread is waiting for.
    pending: Option<Instant>,
}

impl Alarm {
    pub(crate) fn new() -> std::io::Result<Self> {
        let (deadlines, received) = mpsc::channel();
        let notify = Arc::new(Notify::new());
        let shared = Arc::clone(&notify);
        chronik_io::thread::spawn("bench-alarm", move || run_timer_thread(&received, &shared))?;
        Ok(Self {
            deadlines,
            notify,
            pending: None,
        })
    }

    /// Waits until `deadline`, or forever if it is `None`. If a cancelled call left an earlier deadline pending, this
    /// call returns at that earlier deadline.
    pub(crate) async fn wait(&mut self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else {
            return std::future::pending().await;
        };
        if self.pending.is_none_or(|pending| deadline < pending) {
            self.pending = Some(deadline);
            // The send cannot fail, because the thread runs until this sender is dropped.
            let _ = self.deadlines.send(deadline);
        }
        self.notify.notified().await;
        self.pending = None;
    }
}

fn run_timer_thread(deadlines: &Receiver<Instant>, notify: &Notify) {
    while let Ok(mut deadline) = deadlines.recv() {
        loop {
            match deadlines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(earlier) => deadline = earlier,
                Err(RecvTimeoutError::Timeout) => break notify.notify_one(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}
