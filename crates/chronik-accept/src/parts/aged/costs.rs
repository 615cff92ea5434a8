//! The costs measured at one cluster size, and their comparison between sizes.

use std::time::Duration;

use crate::parts::{mib, millis};
use crate::setup::progress;
use crate::{Outcome, Size};

const GAP_MAX: Duration = Duration::from_secs(1);

/// How a cost may grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Growth {
    /// The cost should not depend on the size. It may at most double.
    Constant,
    /// The cost grows with the number of items that are listed, loaded or moved. That number is ten times larger at
    /// full size, and the cost per item may at most double. In the stage in which only the large log grows, the total
    /// cost may at most double.
    Proportional,
}

/// A measured value or its noise floor; both have the same unit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Amount {
    Time(Duration),
    Bytes(u64),
}

impl Amount {
    /// Returns `factor` times this amount, for use as a limit. A time limit is relaxed further in the short form.
    fn limit(self, factor: u32, size: Size) -> Self {
        match self {
            Self::Time(time) => Self::Time(size.bound(time * factor)),
            Self::Bytes(bytes) => Self::Bytes(bytes * u64::from(factor)),
        }
    }

    fn plus(self, other: Self) -> Self {
        match (self, other) {
            (Self::Time(a), Self::Time(b)) => Self::Time(a + b),
            (Self::Bytes(a), Self::Bytes(b)) => Self::Bytes(a + b),
            _ => unreachable!("a cost and its floor have the same unit"),
        }
    }

    fn text(self) -> String {
        match self {
            Self::Time(time) => millis(time),
            Self::Bytes(bytes) => mib(bytes),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    what: &'static str,
    growth: Growth,
    floor: Amount,
    amount: Amount,
}

/// The costs and the producer's gaps at one size.
#[derive(Debug, Default)]
pub(super) struct Costs {
    costs: Vec<Cost>,
    gaps: Vec<(&'static str, Duration)>,
}

impl Costs {
    /// Adds a measured cost. `rule` is the growth that is allowed, and the noise floor.
    pub(super) fn add(&mut self, what: &'static str, rule: (Growth, Amount), amount: Amount) {
        let (growth, floor) = rule;
        progress(format_args!("  {what}: {}", amount.text()));
        self.costs.push(Cost {
            what,
            growth,
            floor,
            amount,
        });
    }

    /// Adds the longest gap of a producer during a step.
    pub(super) fn gap(&mut self, during: &'static str, gap: Duration) {
        progress(format_args!("  gap during {during}: {}", millis(gap)));
        self.gaps.push((during, gap));
    }

    fn amount_of(&self, what: &str) -> Option<Amount> {
        let cost = self.costs.iter().find(|cost| cost.what == what);
        cost.map(|cost| cost.amount)
    }

    fn gap_of(&self, during: &str) -> Option<Duration> {
        let gap = self.gaps.iter().find(|gap| gap.0 == during);
        gap.map(|gap| gap.1)
    }
}

/// Adds a row for each cost and each gap, which compares the three stages. `with_log` is the stage in which only the
/// large log is at full size, and it has only some of the costs and gaps.
pub(super) fn evaluate(outcome: &mut Outcome, size: Size, [tenth, with_log, full]: [&Costs; 3]) {
    for cost in &tenth.costs {
        let doubled = cost.amount.max(cost.floor).limit(2, size);
        // The limit allows ten times the items at twice the cost per item. The noise floor is only doubled, because
        // noise does not grow with the number of items.
        let per_item = cost.amount.limit(20, size).plus(cost.floor.limit(2, size));
        let with_log = with_log.amount_of(cost.what);
        let full = full.amount_of(cost.what);
        let (limit, target) = match (cost.growth, with_log) {
            (Growth::Constant, _) => (doubled, "at most twice"),
            (Growth::Proportional, None) => (per_item, "at most twice per item"),
            (Growth::Proportional, Some(_)) => {
                (per_item, "at most twice with the log, and per item")
            }
        };
        let is_met = with_log.is_none_or(|amount| amount <= doubled)
            && full.is_some_and(|amount| amount <= limit);
        let target = format!("{target}; floor {}", cost.floor.text());
        let measured = describe([Some(cost.amount), with_log, full]);
        outcome.check_target(cost.what, target, measured, is_met);
    }
    for (during, _) in &tenth.gaps {
        let gaps = [tenth, with_log, full].map(|costs| costs.gap_of(during));
        let is_met = gaps.iter().flatten().all(|gap| *gap <= size.bound(GAP_MAX));
        let what = format!("longest gap of a producer on another topic during {during}");
        let measured = describe(gaps.map(|gap| gap.map(Amount::Time)));
        outcome.check_target(what, "at most 1 s", measured, is_met);
    }
}

fn describe(amounts: [Option<Amount>; 3]) -> String {
    let sizes = ["at a tenth", "with the full log", "at full size"];
    let measured = amounts.into_iter().zip(sizes);
    let texts = measured.filter_map(|(amount, size)| Some(format!("{} {size}", amount?.text())));
    texts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_met(growth: Growth, bytes: [u64; 3]) -> bool {
        let [tenth, with_log, full] = bytes.map(|bytes| {
            let mut costs = Costs::default();
            costs.add("cost", (growth, Amount::Bytes(10)), Amount::Bytes(bytes));
            costs
        });
        let mut outcome = Outcome::default();
        evaluate(&mut outcome, Size::Long, [&tenth, &with_log, &full]);
        outcome.is_met()
    }

    #[test]
    fn a_cost_may_double_from_its_floor_and_a_proportional_one_must_not_grow_with_the_log() {
        assert!(is_met(Growth::Constant, [1, 20, 20]));
        assert!(!is_met(Growth::Constant, [1, 1, 21]));
        assert!(is_met(Growth::Proportional, [100, 200, 2020]));
        assert!(!is_met(Growth::Proportional, [100, 201, 1000]));
        assert!(!is_met(Growth::Proportional, [100, 100, 2021]));
        assert!(!is_met(Growth::Proportional, [1, 1, 41]));
    }
}
