//! End-to-end latency by percentile as SVG: one panel for each steady load, on logarithmic axes.

use super::java_clients::PERCENTILES;
use super::ratios::median_or_nan;
use super::workload::Runs;

const SYSTEMS: [(&str, &str); 2] = [
    ("kafka", r##"stroke="#c9640b" stroke-dasharray="6 3""##),
    ("chronik", r##"stroke="#2a78d6""##),
];
const WIDTH: f64 = 840.0;
const LEFT: f64 = 60.0;
const GAP: f64 = 40.0;
const TOP: f64 = 80.0;
const BOTTOM: f64 = 280.0;

/// Renders the latency plot. Each point is the median of the runs.
pub(super) fn latency(runs: &Runs, loads: &[&str], kafka_version: &str) -> String {
    let curve = |load: &str, system| {
        PERCENTILES.map(|(percentile, figure)| {
            (
                percentile,
                median_or_nan(&runs.column(load, system, figure)),
            )
        })
    };
    let points = loads
        .iter()
        .flat_map(|load| SYSTEMS.map(|(system, _)| curve(load, system)))
        .flatten();
    let (low, high) = points.fold((1.0_f64, 10.0_f64), |(low, high), (_, millis)| {
        (low.min(millis), high.max(millis))
    });
    let y = |millis: f64| BOTTOM - (BOTTOM - TOP) * (millis / low).log(high / low);
    let text = |x: f64, y: f64, anchor: &str, words: &str| {
        format!(r#"<text x="{x:.0}" y="{y:.0}" text-anchor="{anchor}">{words}</text>"#)
    };
    let path = |steps: String, stroke: &str| {
        format!(r#"<path d="M{steps}" fill="none" stroke-width="2" {stroke}/>"#)
    };
    let mut lines = vec![
        format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} 315" font-family="sans-serif" font-size="13" fill="#1f2328">"##
        ),
        format!(r##"<rect width="{WIDTH}" height="315" fill="#fff"/>"##),
        text(
            12.0,
            24.0,
            "start",
            "End-to-end latency by percentile (lower is better)",
        ),
        path("400 20h24".to_owned(), SYSTEMS[1].1),
        text(430.0, 24.0, "start", "Chronik, every write synced"),
        path("630 20h24".to_owned(), SYSTEMS[0].1),
        text(
            660.0,
            24.0,
            "start",
            &format!("Kafka {kafka_version}, not synced"),
        ),
    ];
    let ticks = (-1..5).flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10_f64.powi(power)));
    let ticks: Vec<f64> = ticks.filter(|tick| (low..=high).contains(tick)).collect();
    lines.extend(
        ticks
            .iter()
            .map(|tick| text(LEFT - 8.0, y(*tick) + 4.0, "end", &format!("{tick} ms"))),
    );
    let width = (WIDTH - LEFT) / loads.len() as f64 - GAP;
    for (index, load) in loads.iter().enumerate() {
        let left = LEFT + index as f64 * (width + GAP);
        let x = |percentile: f64| left + width * (50.0 / (100.0 - percentile)).log(500.0);
        lines.push(text(left + width / 2.0, TOP - 16.0, "middle", load));
        lines.extend(ticks.iter().map(|tick| {
            path(
                format!("{left:.0} {:.0}h{width:.0}", y(*tick)),
                r##"stroke="#eaeef2""##,
            )
        }));
        lines.extend(
            [50.0, 90.0, 99.0, 99.9]
                .map(|at| text(x(at), BOTTOM + 20.0, "middle", &at.to_string())),
        );
        for (system, stroke) in SYSTEMS {
            let steps = curve(load, system)
                .map(|(percentile, millis)| format!("{:.0} {:.0}", x(percentile), y(millis)));
            lines.push(path(steps.join(" "), stroke));
        }
    }
    lines.join("\n") + "\n</svg>\n"
}
