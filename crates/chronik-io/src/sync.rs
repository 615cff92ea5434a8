//! Locks for shared state. A panic while one is held stops the node: see [`crate::panic`].
//!
//! Without that panic hook (in tests, simulation and the command line), the lock is poisoned and the next thread that
//! takes it panics too. No caller ever continues with half-changed state. Out of scope: locks that are held across an
//! `await`; use tokio's locks for that.

use std::ops::{Deref, DerefMut};
use std::sync::{self, Condvar, LockResult};

use crate::panic::LockHeld;

/// A mutex whose state is never used after a panic under it.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

/// A reader-writer lock whose state is never used after a panic under it.
#[derive(Debug, Default)]
pub struct RwLock<T>(sync::RwLock<T>);

/// Holds a lock until it is dropped.
#[derive(Debug)]
#[must_use]
#[clippy::has_significant_drop]
pub struct Guard<G> {
    guard: G,
    held: LockHeld,
}

/// Holds a [`Mutex`].
pub type MutexGuard<'a, T> = Guard<sync::MutexGuard<'a, T>>;
/// Holds a [`RwLock`] for reading.
pub type RwLockReadGuard<'a, T> = Guard<sync::RwLockReadGuard<'a, T>>;
/// Holds a [`RwLock`] for writing.
pub type RwLockWriteGuard<'a, T> = Guard<sync::RwLockWriteGuard<'a, T>>;

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    /// Blocks until the lock is taken.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        Guard::new(self.0.lock())
    }

    /// Consumes the mutex and returns its value.
    pub fn into_inner(self) -> T {
        unpoisoned(self.0.into_inner())
    }
}

impl<T> RwLock<T> {
    /// An unlocked lock.
    pub const fn new(value: T) -> Self {
        Self(sync::RwLock::new(value))
    }

    /// Blocks until the lock is taken for reading.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        Guard::new(self.0.read())
    }

    /// Blocks until the lock is taken for writing.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        Guard::new(self.0.write())
    }
}

impl<G> Guard<G> {
    fn new(taken: LockResult<G>) -> Self {
        Self {
            guard: unpoisoned(taken),
            held: LockHeld::new(),
        }
    }
}

impl<T> MutexGuard<'_, T> {
    /// Releases the lock until `condvar` is notified.
    pub(crate) fn wait(self, condvar: &Condvar) -> Self {
        Self {
            guard: unpoisoned(condvar.wait(self.guard)),
            held: self.held,
        }
    }
}

fn unpoisoned<G>(taken: LockResult<G>) -> G {
    taken.unwrap_or_else(|poisoned| {
        // Accept a poisoned lock only while this thread is already panicking. Destructors take locks during unwinding,
        // and a second panic there would abort the process.
        assert!(
            std::thread::panicking(),
            "a thread panicked under this lock"
        );
        poisoned.into_inner()
    })
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &Self::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.guard
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn state_that_a_panic_left_half_changed_is_never_handed_out() {
        let mutex = Mutex::new(0);
        let rw_lock = RwLock::new(0);
        let broken = catch_unwind(|| {
            let _guards = (mutex.lock(), rw_lock.write());
            panic!("half-changed");
        });
        assert!(broken.is_err());
        assert!(catch_unwind(|| *mutex.lock()).is_err());
        assert!(catch_unwind(|| *rw_lock.read()).is_err());
        assert!(catch_unwind(|| *rw_lock.write()).is_err());
    }
}
