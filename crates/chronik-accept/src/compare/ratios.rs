//! The throughput table and its plot: medians of Chronik's ratios to Kafka, against their targets.

use std::fmt::Write;

use chronik_testkit::stats::median;

use super::stats::spread;
use super::throughput::{BARE_VARIANTS, COMPARED, GROWTH, READ_BACK};
use super::workload::Runs;

/// The share of the bare program's throughput that counts as the disk's limit.
const OF_BARE: f64 = 0.9;
/// The factor by which CPU per record may grow with a tenfold load.
const GROWTH_MAX: f64 = 2.0;

/// One figure of both systems, pair by pair.
struct Pairs {
    chronik: Vec<f64>,
    kafka: Vec<f64>,
}

impl Pairs {
    fn of(runs: &Runs, workload: &str, figure: &str) -> Self {
        Self {
            chronik: runs.column(workload, "chronik", figure),
            kafka: runs.column(workload, "kafka", figure),
        }
    }

    fn ratios(&self) -> Vec<f64> {
        ratios(&self.chronik, &self.kafka)
    }
}

struct Row {
    title: &'static str,
    rate: Pairs,
    cpu: Pairs,
    /// MB/s and CPU-s/GB of the bare program's faster variant.
    bare: Option<(f64, f64)>,
    throughput_min: f64,
    cpu_max: Option<f64>,
}

impl Row {
    fn throughput_verdict(&self) -> &'static str {
        if middle(&self.rate.ratios()) >= self.throughput_min {
            return "met";
        }
        // If the bare program reaches the target, the disk is not the limit.
        let wanted = self.throughput_min * middle(&self.rate.kafka);
        match self.bare {
            Some((bare, _)) if bare < wanted && middle(&self.rate.chronik) >= OF_BARE * bare => {
                "at the disk's limit"
            }
            _ => "**missed**",
        }
    }
}

fn rows(runs: &Runs) -> Vec<Row> {
    let row = |name, title, throughput_min, cpu_max| {
        let variants = BARE_VARIANTS.iter().filter_map(|variant| {
            let of = |figure| runs.column(name, variant, figure);
            let rates = of("mb_per_s");
            (!rates.is_empty()).then(|| (middle(&rates), middle(&of("cpu_per_gb"))))
        });
        Row {
            title,
            rate: Pairs::of(runs, name, "mb_per_s"),
            cpu: Pairs::of(runs, name, "cpu_per_gb"),
            bare: variants.max_by(|a, b| a.0.total_cmp(&b.0)),
            throughput_min,
            cpu_max,
        }
    };
    let writes = COMPARED.iter();
    let writes = writes.map(|w| row(w.name, w.title, w.throughput_min, w.cpu_max));
    let read = row(READ_BACK, "reading the first row back", 1.0, Some(0.7));
    let rows = writes.chain([read]);
    rows.filter(|row| !row.rate.ratios().is_empty()).collect()
}

/// The table of ratios, and the table of growth.
pub(super) fn tables(runs: &Runs) -> String {
    let mut text = "| Workload | Chronik: MB/s (CPU-s/GB) | Kafka | Bare program | Throughput ratio | Target | \
                    CPU ratio | Target |\n|---|---|---|---|---|---|---|---|\n"
        .to_owned();
    let cell = |(rate, cpu): (f64, f64)| format!("{rate:.0} ({cpu:.2})");
    for row in rows(runs) {
        let cpu_target = row
            .cpu_max
            .map(|max| format!("{max}: {}", verdict(middle(&row.cpu.ratios()) <= max)));
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {} | {}: {} | {} | {} |",
            row.title,
            cell((middle(&row.rate.chronik), middle(&row.cpu.chronik))),
            cell((middle(&row.rate.kafka), middle(&row.cpu.kafka))),
            row.bare.map(cell).unwrap_or_default(),
            spread(&row.rate.ratios(), 2),
            row.throughput_min,
            row.throughput_verdict(),
            spread(&row.cpu.ratios(), 2),
            cpu_target.unwrap_or_default(),
        );
    }
    text.push_str(
        "\n| Ten times the | Chronik's CPU per record grows by | Target |\n|---|---|---|\n",
    );
    for (what, before, after) in &GROWTH {
        let of = |name| runs.column(name, "chronik", "cpu_per_gb");
        let growth = ratios(&of(after.name), &of(before.name));
        let verdict = verdict(middle(&growth) <= GROWTH_MAX);
        let growth = spread(&growth, 2);
        let _ = writeln!(text, "| {what} | {growth} | {GROWTH_MAX}: {verdict} |");
    }
    text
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
fn middle(values: &[f64]) -> f64 {
    match values {
        [] => f64::NAN,
        _ => median(&mut values.to_vec()),
    }
}

fn verdict(is_met: bool) -> &'static str {
    if is_met { "met" } else { "**missed**" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bare_program_excuses_a_missed_target_only_if_it_misses_it_too() {
        let verdict = |chronik, bare| {
            let pairs = || Pairs {
                chronik: vec![chronik],
                kafka: vec![100.0],
            };
            let row = Row {
                title: "",
                rate: pairs(),
                cpu: pairs(),
                bare: Some((bare, 1.0)),
                throughput_min: 1.0,
                cpu_max: None,
            };
            row.throughput_verdict()
        };
        assert_eq!(verdict(100.0, 200.0), "met");
        assert_eq!(verdict(75.0, 80.0), "at the disk's limit");
        assert_eq!(verdict(70.0, 80.0), "**missed**");
        assert_eq!(verdict(99.0, 105.0), "**missed**");
    }
}
