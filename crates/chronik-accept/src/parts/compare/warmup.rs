//! Warms up a broker before it is measured. The warm-up runs are not part of the results.

use std::time::Duration;

use super::broker::{Broker, System};
use super::workload::{SIZE, Session, measured, number};
use crate::setup::progress;

const ROUND_RECORDS: u64 = 1_000_000;
/// Kafka is warm when, over this many consecutive rounds, both the throughput and the CPU time vary by at most the
/// factor [`SPREAD_MAX`].
const AGREEING_ROUNDS: usize = 3;
const SPREAD_MAX: f64 = 1.1;
/// The time between two checks of the journal's size. It is longer than a node takes to prepare a journal file.
const QUIET: Duration = Duration::from_secs(2);

impl Session<'_> {
    /// Returns whether the broker is warm: Kafka's JVM has compiled its code, or Chronik's journal has grown.
    pub(super) fn warm(&self, broker: &Broker) -> Result<bool, String> {
        let mut rates = Vec::new();
        let mut costs = Vec::new();
        for round in 0..self.plan.warmup_rounds_max {
            let topic = format!("warm-up-{round}");
            let (used, client_report) =
                measured(broker, || self.produce(broker, &topic, ROUND_RECORDS))?;
            let name = broker.system.name();
            let rate = number(&client_report, "mb_per_s")?;
            let cpu = used.cpu;
            progress(format!("warming {name}: {rate:.0} MB/s, {cpu:.2} CPU-s"));
            costs.push(cpu);
            self.consume(broker, &topic, ROUND_RECORDS)?;
            self.delete(broker, &topic, ROUND_RECORDS * SIZE)?;
            rates.push(rate);
            if broker.system == System::Chronik {
                return until_journal_has_grown(broker).map(|()| true);
            }
            if have_settled(&rates) && have_settled(&costs) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn until_journal_has_grown(broker: &Broker) -> Result<(), String> {
    let mut before = None;
    loop {
        let bytes = broker.node.metrics()?.value("chronik_journal_files_bytes");
        if before.replace(bytes) == Some(bytes) {
            return Ok(());
        }
        std::thread::sleep(QUIET);
    }
}

/// Whether the last three figures agree within 10 %.
pub(in crate::parts) fn have_settled(rates: &[f64]) -> bool {
    rates.last_chunk::<AGREEING_ROUNDS>().is_some_and(|last| {
        let lowest = last.iter().copied().fold(f64::INFINITY, f64::min);
        last.iter().all(|rate| *rate <= lowest * SPREAD_MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_three_rounds_must_agree_within_a_tenth() {
        assert!(have_settled(&[50.0, 100.0, 109.0, 104.0]));
        assert!(!have_settled(&[100.0, 100.0]));
        assert!(!have_settled(&[100.0, 100.0, 105.0, 111.0]));
    }
}
