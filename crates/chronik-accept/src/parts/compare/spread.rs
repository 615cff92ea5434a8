//! What a volume's caps add to the latency of a steady load on many partitions, which uses less than half of them.

use std::time::Instant;

use super::broker::Broker;
use super::java_clients::Clients;
use super::ratios::{middle, ratios};
use super::stats::spread;
use super::steady::SPREAD;
use super::workload::Session;
use crate::capped_volume::CappedVolume;
use crate::parts::interleaved;
use crate::{Failure, Outcome, Setup};

const SIDES: [&str; 2] = ["uncapped", "capped"];
const P99_TIMES_MAX: f64 = 3.0;
/// More than a run writes, so that the kernel throttles no append.
const DIRTY_BYTES_MAX: u64 = 3000 << 20;

pub(super) fn run(
    setup: &Setup,
    session: &mut Session<'_>,
    volume: &CappedVolume,
) -> Result<Outcome, Failure> {
    volume.limit_dirty_bytes(DIRTY_BYTES_MAX)?;
    let broker = Broker::chronik(setup, volume.path(), None, &[], false)?;
    let (plan, mut clients) = (session.plan, Clients::start(setup)?);
    let partitions = SPREAD.partitions.to_string();
    for (turn, side) in interleaved(2, plan.pairs + 1)
        .enumerate()
        .skip(2 * plan.first_pair)
    {
        let topic = format!("spread-{turn}");
        session.say(
            &broker,
            "produce",
            &topic,
            &["--records", "0", "--partitions", &partitions],
        )?;
        volume.sync()?;
        volume.set_capped(side == 1)?;
        let (began, before) = (Instant::now(), volume.writes()?);
        let mut figures = clients.run(
            &[broker.pid()],
            &SPREAD.words(&broker.bootstrap(), &topic, plan.seconds),
        )?;
        figures.push((
            "writes_per_s",
            (volume.writes()? - before) as f64 / began.elapsed().as_secs_f64(),
        ));
        session
            .runs
            .add([SPREAD.name, SIDES[side]], turn / 2, &figures);
        volume.set_capped(false)?;
        session.delete(&broker, &topic, (plan.seconds * 1e7) as u64)?;
    }
    let mut outcome = Outcome::default();
    let columns = |figure| SIDES.map(|side| session.runs.column(SPREAD.name, side, figure));
    for (figure, heading) in [
        ("cores", "cores"),
        ("writes_per_s", "writes and flushes a second"),
        ("p50_ms", "median, ms"),
        ("p99_ms", "p99, ms"),
    ] {
        let [free, capped] = columns(figure).map(|values| spread(&values, 2));
        outcome.figure(heading, format!("{capped}; without caps {free}"));
    }
    let [free, capped] = columns("p99_ms");
    let times = ratios(&capped, &free);
    outcome.judge(
        "p99 to that without caps",
        format!("at most {P99_TIMES_MAX}"),
        spread(&times, 2),
        middle(&times) <= P99_TIMES_MAX,
    );
    Ok(outcome)
}
