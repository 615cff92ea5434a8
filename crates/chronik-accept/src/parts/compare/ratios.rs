//! The throughput rows and their plot: medians of Chronik's ratios to Kafka, against their targets.

use std::fmt::Write;

use chronik_testkit::stats::median;

use super::floor::Way;
use super::stats::spread;
use super::throughput::{COMPARED, GROWTH, READ_BACK, Target};
use super::workload::Runs;
use crate::Outcome;

/// The factor by which CPU per record may grow with a tenfold load.
const GROWTH_MAX: f64 = 2.0;

/// One figure of both systems, pair by pair.
pub(super) struct Pairs {
    chronik: Vec<f64>,
    kafka: Vec<f64>,
}

impl Pairs {
    pub(super) fn of(runs: &Runs, workload: &str, figure: &str) -> Self {
        Self {
            chronik: runs.column(workload, "chronik", figure),
            kafka: runs.column(workload, "kafka", figure),
        }
    }

    pub(super) fn ratios(&self) -> Vec<f64> {
        ratios(&self.chronik, &self.kafka)
    }

    pub(super) fn text(&self, decimals: usize) -> String {
        let (ours, kafka) = (middle(&self.chronik), middle(&self.kafka));
        let ratio = spread(&self.ratios(), 2);
        format!("{ours:.decimals$}; Kafka {kafka:.decimals$}; ratio {ratio}")
    }
}

/// MB/s and CPU-s/GB, pair by pair.
struct FloorFigures {
    way: Way,
    rates: Vec<f64>,
    costs: Vec<f64>,
}

struct Row {
    title: &'static str,
    rate: Pairs,
    cpu: Pairs,
    floor: Option<FloorFigures>,
    throughput_min: Target,
    cpu_max: Option<f64>,
}

impl Row {
    fn floor_ratios(&self) -> Vec<f64> {
        let floor = self.floor.as_ref();
        floor.map_or(Vec::new(), |floor| ratios(&self.rate.chronik, &floor.rates))
    }

    /// The target, and whether it is met.
    fn throughput_target(&self) -> (String, bool) {
        let (least, of, ratios) = match self.throughput_min {
            Target::OfKafka(least) => (least, "Kafka", self.rate.ratios()),
            Target::OfFloor(least) => (least, "the floor", self.floor_ratios()),
        };
        (format!("{least} of {of}"), middle(&ratios) >= least)
    }
}

fn rows(runs: &Runs) -> Vec<Row> {
    let row = |name, title, floor: Option<Way>, throughput_min, cpu_max| Row {
        title,
        rate: Pairs::of(runs, name, "mb_per_s"),
        cpu: Pairs::of(runs, name, "cpu_per_gb"),
        floor: floor.map(|way| FloorFigures {
            way,
            rates: runs.column(name, way.name(), "mb_per_s"),
            costs: runs.column(name, way.name(), "cpu_per_gb"),
        }),
        throughput_min,
        cpu_max,
    };
    let writes = COMPARED.iter();
    let writes = writes.map(|w| row(w.name, w.title, w.floor, w.throughput_min, w.cpu_max));
    let read = row(
        READ_BACK,
        "reading the first row back",
        None,
        Target::OfKafka(1.0),
        Some(0.7),
    );
    let rows = writes.chain([read]);
    rows.filter(|row| !row.rate.ratios().is_empty()).collect()
}

/// Two rows for each workload, and one for each kind of growth.
pub(super) fn judge(runs: &Runs, outcome: &mut Outcome) {
    for row in rows(runs) {
        let (mut rate, mut cpu) = (row.rate.text(0), row.cpu.text(2));
        if let Some(FloorFigures { way, rates, costs }) = &row.floor {
            let (way, ratio) = (way.name(), spread(&row.floor_ratios(), 2));
            rate += &format!("; floor `{way}` {:.0}; ratio {ratio}", middle(rates));
            cpu += &format!("; floor {:.2}", middle(costs));
        }
        let (target, is_met) = row.throughput_target();
        outcome.judge(format!("{}: MB/s", row.title), target, rate, is_met);
        let (what, ratio) = (
            format!("{}: CPU-s/GB", row.title),
            middle(&row.cpu.ratios()),
        );
        match row.cpu_max {
            Some(max) => outcome.judge(what, format!("at most {max} of Kafka"), cpu, ratio <= max),
            None => outcome.figure(what, cpu),
        }
    }
    for (what, before, after) in &GROWTH {
        let of = |name| runs.column(name, "chronik", "cpu_per_gb");
        let growth = ratios(&of(after.name), &of(before.name));
        if !growth.is_empty() {
            let what = format!("growth of CPU per record with ten times the {what}");
            let is_met = middle(&growth) <= GROWTH_MAX;
            outcome.judge(
                what,
                format!("at most {GROWTH_MAX}"),
                spread(&growth, 2),
                is_met,
            );
        }
    }
}

/// A bar chart of the median ratios, as SVG.
pub(super) fn plot(runs: &Runs, kafka_version: &str) -> String {
    const ROW: usize = 34;
    const TOP: usize = 64;
    const BARS_WIDTH: f64 = 190.0;
    let rows = rows(runs);
    let bottom = TOP + rows.len() * ROW;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 840 {0}\" font-family=\"sans-serif\" \
         font-size=\"13\" fill=\"#1f2328\">\n<rect width=\"840\" height=\"{0}\" fill=\"#fff\"/>\n\
         <text x=\"12\" y=\"22\" font-weight=\"bold\">Chronik divided by Kafka {kafka_version}; the dashed line is 1</text>\n",
        bottom + 12
    );
    for (index, row) in rows.iter().enumerate() {
        let (y, title) = (TOP + index * ROW + 20, row.title);
        let _ = writeln!(svg, "<text x=\"12\" y=\"{y}\">{title}</text>");
    }
    let rates: Vec<f64> = rows.iter().map(|row| middle(&row.rate.ratios())).collect();
    let costs: Vec<f64> = rows.iter().map(|row| middle(&row.cpu.ratios())).collect();
    for (left, heading, color, values) in [
        (330.0, "Throughput (higher is better)", "#2a78d6", rates),
        (590.0, "CPU per GB (lower is better)", "#c9640b", costs),
    ] {
        let scale = BARS_WIDTH / values.iter().copied().fold(1.0, f64::max);
        let _ = writeln!(svg, "<text x=\"{left}\" y=\"52\">{heading}</text>");
        let one = left + scale;
        let _ = writeln!(
            svg,
            "<path d=\"M{one:.0} {TOP}V{bottom}\" stroke=\"#8c959f\" stroke-dasharray=\"4 3\"/>"
        );
        for (index, value) in values.iter().enumerate() {
            let (y, width) = (TOP + index * ROW + 6, value * scale);
            let _ = writeln!(
                svg,
                "<rect x=\"{left}\" y=\"{y}\" width=\"{width:.0}\" height=\"20\" fill=\"{color}\"/>\
                 <text x=\"{:.0}\" y=\"{}\">{value:.2}</text>",
                left + width.max(scale) + 6.0,
                y + 14
            );
        }
    }
    svg + "</svg>\n"
}

pub(super) fn ratios(ours: &[f64], theirs: &[f64]) -> Vec<f64> {
    let ratios = ours.iter().zip(theirs).map(|(a, b)| a / b);
    ratios.filter(|ratio| ratio.is_finite()).collect()
}

/// The median; not a number if nothing was measured, so that no target is met.
pub(super) fn middle(values: &[f64]) -> f64 {
    match values {
        [] => f64::NAN,
        _ => median(&mut values.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_judged_against_the_system_that_it_names() {
        let target = |throughput_min| {
            let pairs = || Pairs {
                chronik: vec![90.0],
                kafka: vec![80.0],
            };
            let floor = FloorFigures {
                way: Way::Burst,
                rates: vec![100.0],
                costs: vec![1.0],
            };
            let row = Row {
                title: "",
                rate: pairs(),
                cpu: pairs(),
                floor: Some(floor),
                throughput_min,
                cpu_max: None,
            };
            row.throughput_target()
        };
        assert_eq!(
            target(Target::OfKafka(1.0)),
            ("1 of Kafka".to_owned(), true)
        );
        assert_eq!(
            target(Target::OfFloor(0.95)),
            ("0.95 of the floor".to_owned(), false)
        );
    }
}
