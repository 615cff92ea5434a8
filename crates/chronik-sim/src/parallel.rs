//! Runs simulations on several threads, and reports their results in a fixed order.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError, mpsc};

/// Calls `run` for each input, on `threads` threads, and `report` for each result, in the order of the inputs.
/// An input is taken only when a thread is free, so the iterator may end on a deadline.
pub fn map_in_order<Input, Output: Send>(
    threads: usize,
    inputs: impl Iterator<Item = Input> + Send,
    run: impl Fn(Input) -> Output + Sync,
    mut report: impl FnMut(Output),
) {
    assert!(threads > 0, "without a thread no input would run");
    let inputs = Mutex::new(inputs.enumerate());
    let take = || inputs.lock().unwrap_or_else(PoisonError::into_inner).next();
    let take = &take;
    let run = &run;
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::sync_channel(threads);
        for sender in std::iter::repeat_n(sender, threads) {
            scope.spawn(move || {
                while let Some((index, input)) = take()
                    && sender.send((index, run(input))).is_ok()
                {}
            });
        }
        let mut waiting = BTreeMap::new();
        let mut next = 0_usize;
        for (index, output) in results {
            waiting.insert(index, output);
            while let Some(output) = waiting.remove(&next) {
                next += 1;
                report(output);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_slow_input_delays_no_other_and_is_still_reported_first() {
        let (sender, last_has_begun) = mpsc::sync_channel(1);
        let last_has_begun = Mutex::new(last_has_begun);
        let run = |input| {
            match input {
                0 => {
                    let receiver = last_has_begun.lock().unwrap();
                    receiver.recv_timeout(Duration::from_secs(60)).unwrap();
                }
                4 => sender.send(()).unwrap(),
                _ => {}
            }
            input
        };
        let mut reported = Vec::new();
        map_in_order(2, 0..5, run, |output| reported.push(output));
        assert_eq!(reported, [0, 1, 2, 3, 4]);
    }
}
