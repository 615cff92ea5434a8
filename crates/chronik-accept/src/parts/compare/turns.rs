//! Orders the runs as A B B A, and repeats a pair of runs that was disturbed by other load on the machine.
//!
//! A disturbance is detected by steal time, the share of CPU time that the hypervisor gave to other guests. The results
//! of the runs play no part in the decision, and both runs of a pair are repeated even if only one was disturbed.

use crate::Outcome;
use crate::parts::interleaved;
use crate::process::MachineTime;
use crate::setup::progress;

const STOLEN_MAX: f64 = 0.05;

/// How many pairs were disturbed.
#[derive(Default, PartialEq, Eq, Debug)]
pub(in crate::parts) struct Disturbed {
    repeated: usize,
    /// The number of disturbed pairs whose results were kept because no repetitions were left. A workload may have as
    /// many repetitions as it has pairs.
    kept: usize,
}

impl Disturbed {
    pub(in crate::parts) fn report(&self, outcome: &mut Outcome) {
        let what = format!(
            "pairs with more than {:.0} % of steal time",
            STOLEN_MAX * 100.0
        );
        if MachineTime::now().is_known() {
            outcome.figure(
                what,
                format!("{} repeated, {} kept", self.repeated, self.kept),
            );
        } else {
            outcome.figure(what, "not checked: /proc/stat cannot be read");
        }
    }
}

/// The schedule of one workload's runs. `T` holds their results.
pub(in crate::parts) struct Turns<'a, T> {
    pairs: usize,
    started: usize,
    repetitions_left: usize,
    /// The results as they were before the current pair began.
    before: T,
    /// The highest share of steal time in the current pair.
    stolen: f64,
    time: MachineTime,
    disturbed: &'a mut Disturbed,
}

impl<'a, T: Clone + Default> Turns<'a, T> {
    pub(in crate::parts) fn new(pairs: usize, disturbed: &'a mut Disturbed) -> Self {
        Self {
            pairs,
            started: 0,
            repetitions_left: pairs,
            before: T::default(),
            stolen: 0.0,
            time: MachineTime::now(),
            disturbed,
        }
    }

    /// Returns the pair number of the next run, counted from 1, and the side that runs (A is 0, B is 1). If the pair
    /// that has just ended must be repeated, first removes that pair's figures from `results`.
    pub(in crate::parts) fn next(&mut self, results: &mut T) -> Option<(usize, usize)> {
        let earlier = std::mem::replace(&mut self.time, MachineTime::now());
        self.after(self.time.stolen_since(&earlier), results)
    }

    fn after(&mut self, stolen: f64, results: &mut T) -> Option<(usize, usize)> {
        self.stolen = self.stolen.max(stolen);
        if self.started.is_multiple_of(2) {
            let stolen = std::mem::take(&mut self.stolen);
            let is_disturbed = self.started > 0 && stolen > STOLEN_MAX;
            if is_disturbed && self.repetitions_left > 0 {
                progress(format!(
                    "repeating a pair with {:.0} % of steal time",
                    stolen * 100.0
                ));
                results.clone_from(&self.before);
                self.started -= 2;
                self.repetitions_left -= 1;
                self.disturbed.repeated += 1;
            } else {
                self.disturbed.kept += usize::from(is_disturbed);
                self.before.clone_from(results);
            }
        }
        let side = interleaved(2, self.pairs).nth(self.started)?;
        self.started += 1;
        Some((self.started.div_ceil(2), side))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disturbed_pair_is_repeated_whole_until_the_repetitions_are_used_up() {
        let mut disturbed = Disturbed::default();
        let mut results = Vec::new();
        let mut turns = Turns::new(2, &mut disturbed);
        for (run, stolen) in [0.9, 0.0, 0.2, 0.0, 0.0, 0.2, 0.0, 0.2, 0.2]
            .into_iter()
            .enumerate()
        {
            let turn = turns.after(stolen, &mut results);
            results.extend(turn.map(|(pair, side)| (run, pair, side)));
        }
        assert_eq!(results, [(2, 1, 0), (3, 1, 1), (6, 2, 1), (7, 2, 0)]);
        assert_eq!(
            disturbed,
            Disturbed {
                repeated: 2,
                kept: 1
            }
        );
    }
}
