//! Blocking work on several items at once, so that their waits for the disk overlap.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Maps `items` on up to `threads` threads, including the caller's, and returns the results in order. A simulation uses
/// only the caller's thread. No further item is started after an error. Call it from within [`super::blocking`] work.
pub fn map_in_parallel<T: Sync, U: Send, E: Send>(
    items: &[T],
    threads: usize,
    map: impl Fn(&T) -> Result<U, E> + Sync,
) -> Result<Vec<U>, E> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut results = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else {
                return results;
            };
            let result = map(item);
            if result.is_err() {
                next.store(items.len(), Ordering::Relaxed);
            }
            results.push((index, result));
        }
    };
    let threads = if cfg!(feature = "sim") { 1 } else { threads };
    let mut results = std::thread::scope(|scope| {
        // If a thread cannot be spawned, the other threads do its share.
        let spawn = |_| std::thread::Builder::new().spawn_scoped(scope, work).ok();
        let others: Vec<_> = (1..threads.min(items.len())).filter_map(spawn).collect();
        let mut results = work();
        for other in others {
            let joined = other.join();
            results.extend(joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(all(test, not(feature = "sim")))]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn items_are_mapped_at_the_same_time_and_returned_in_order() {
        let barrier = Barrier::new(3);
        let doubled = map_in_parallel(&[1, 2, 3, 4, 5, 6], 3, |item| {
            barrier.wait();
            Ok::<_, ()>(item * 2)
        });
        assert_eq!(doubled, Ok(vec![2, 4, 6, 8, 10, 12]));
    }

    #[test]
    fn no_item_is_begun_after_an_error() {
        let mapped = map_in_parallel(&[1, 2, 3], 1, |item| match item {
            1 => Ok(()),
            2 => Err("two"),
            _ => unreachable!("the error has ended the work"),
        });
        assert_eq!(mapped, Err("two"));
    }
}
