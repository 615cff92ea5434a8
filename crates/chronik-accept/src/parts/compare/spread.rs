//! Measures how much latency a volume's I/O caps add to a steady load on many partitions. The load uses less than half
//! of what the caps allow.

use std::time::Instant;

use super::broker::Broker;
use super::java_clients::Clients;
use super::ratios::{median_or_nan, ratios, spread};
use super::steady::{BUSY_MAX, SPREAD};
use super::turns::{Disturbed, Turns};
use super::workload::Session;
use crate::capped_volume::CappedVolume;
use crate::check::Check;

use crate::{Failure, Outcome, Setup};

const SIDES: [&str; 2] = ["uncapped", "capped"];
const P99_TIMES: Check = Check::at_most(1.5, 3.0);
/// The limit on dirty pages. It exceeds what a run writes, so that the kernel throttles no append.
const DIRTY_BYTES_MAX: u64 = 3000 << 20;

pub(super) fn run(
    setup: &Setup,
    session: &mut Session<'_>,
    volume: &CappedVolume,
) -> Result<Outcome, Failure> {
    volume.limit_dirty_bytes(DIRTY_BYTES_MAX)?;
    let broker = Broker::chronik(setup, volume.path(), None, false)?;
    let plan = session.plan;
    let mut clients = Clients::start(setup)?;
    let partitions = SPREAD.partitions.to_string();
    // The first run warms the clients, and is not counted.
    let mut warm_up = Some((0, 0));
    let mut disturbed = Disturbed::default();
    let mut turns = Turns::new(plan.pairs, &mut disturbed);
    while let Some((pair, side)) = warm_up.take().or_else(|| turns.next(&mut session.runs)) {
        let topic = format!("spread-{pair}-{side}");
        let seconds = if pair == 0 {
            plan.seconds.min(40.0)
        } else {
            plan.seconds
        };
        session.run_client(
            &broker,
            "produce",
            &topic,
            &["--records", "0", "--partitions", &partitions],
        )?;
        volume.sync()?;
        volume.set_capped(side == 1)?;
        let began = Instant::now();
        let before = volume.writes()?;
        let mut figures = clients.run(
            &[broker.pid()],
            &SPREAD.words(&broker.bootstrap(), &topic, seconds),
        )?;
        figures.push((
            "writes_per_s",
            (volume.writes()? - before) as f64 / began.elapsed().as_secs_f64(),
        ));
        session.runs.add([SPREAD.name, SIDES[side]], pair, &figures);
        volume.set_capped(false)?;
        session.delete(&broker, &topic, (seconds * 1e7) as u64)?;
    }
    let mut outcome = Outcome::default();
    let columns = |figure| SIDES.map(|side| session.runs.column(SPREAD.name, side, figure));
    for (figure, heading) in [
        ("cores", "cores"),
        ("busy", "the busy share of all cores"),
        ("writes_per_s", "writes and flushes a second"),
        ("p50_ms", "median, ms"),
        ("p99_ms", "p99, ms"),
    ] {
        let [free, capped] = columns(figure).map(|values| spread(&values, 2));
        outcome.figure(heading, format!("{capped}; without caps {free}"));
    }
    let [free, capped] = columns("p99_ms");
    let times = ratios(&capped, &free);
    P99_TIMES.evaluate(
        &mut outcome,
        "p99 to that without caps",
        spread(&times, 2),
        median_or_nan(&times),
    );
    disturbed.report(&mut outcome);
    if columns("busy")
        .iter()
        .any(|busy| median_or_nan(busy) > BUSY_MAX)
    {
        outcome.disclaim(&["the cores are saturated"]);
    }
    Ok(outcome)
}
