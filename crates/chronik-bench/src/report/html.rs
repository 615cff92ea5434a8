//! Renders a result as one HTML page that loads nothing else and runs no script.
//!
//! Invariant: all text that comes from a user or a broker is escaped.

use super::plot::{Plot, Series};
use super::{Latency, MEASUREMENT_HEADER, Measurement, Report, Sample};

const STYLE: &str = "\
:root{color-scheme:light dark;--text:#1c2128;--dim:#59636e;--rule:#d8dee4;--bad:#c62828;--page:#fff}
@media(prefers-color-scheme:dark){:root{--text:#e6edf3;--dim:#9aa4af;--rule:#30363d;--bad:#ff7b72;--page:#0d1117}}
body{font:15px/1.5 system-ui,sans-serif;color:var(--text);background:var(--page);max-width:880px;margin:2em \
auto;padding:0 1em}
h1{font-size:1.5em}h2{font-size:1.1em;margin:1.8em 0 .3em}
table{border-collapse:collapse;width:100%;margin:1em 0}
th,td{padding:.25em .6em .25em 0;border-bottom:1px solid var(--rule);text-align:left;vertical-align:top}
th{color:var(--dim);font-weight:500;white-space:nowrap}
.facts th{width:7em}.facts td{overflow-wrap:anywhere}
.figures :is(td,th):not(:first-child){text-align:right;font-variant-numeric:tabular-nums}
.error{color:var(--bad);font-weight:600}
svg{width:100%}svg text{font-size:12px;fill:var(--dim)}
.grid{stroke:var(--rule)}.warmup{fill:var(--rule);opacity:.4}.fault{stroke:var(--bad);stroke-dasharray:4 3}
.line{fill:none;stroke-width:2;stroke-linejoin:round;stroke-linecap:round}
.s0{stroke:#0072b2}.s1{stroke:#e69f00}.s2{stroke:#009e73}.s3{stroke:#cc79a7}.s4{stroke:#8b949e;stroke-width:1}
";

impl Report {
    /// Renders the page that `--report` writes.
    pub fn to_html(&self) -> String {
        let label = self.label.as_ref().map(|label| format!(": {label}"));
        let title = escape(&format!(
            "chronik bench {}{}",
            self.workload,
            label.unwrap_or_default()
        ));
        let mut page = format!(
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n\
             <title>{title}</title>\n<style>\n{STYLE}</style>\n<h1>{title}</h1>\n"
        );
        for error in &self.errors {
            page += &format!("<p class=\"error\">{}</p>\n", escape(error));
        }
        page += "<table class=\"figures\">\n";
        page += &row("th", &MEASUREMENT_HEADER);
        page.extend(self.measurement_rows().iter().map(|cells| row("td", cells)));
        page += "</table>\n";
        page += &facts(&self.findings());
        page += "<h2>Throughput</h2>\n";
        page += &self.throughput_plot().to_svg();
        for (name, side) in self.measurements() {
            page += &format!("<h2>Latency: {name}</h2>\n");
            page += &self.latency_plot(side).to_svg();
        }
        page += "<h2>Conditions</h2>\n";
        page + &facts(&self.conditions()) + "</html>\n"
    }

    fn throughput_plot(&self) -> Plot {
        let line = |(name, side)| series(name, side, |sample| Some(sample.mb_per_second));
        Plot {
            unit: "MB/s",
            is_logarithmic: false,
            series: self.measurements().map(line).collect(),
            fault: self.failover.as_ref().map(|failover| failover.at_seconds),
        }
    }

    fn latency_plot(&self, side: &Measurement) -> Plot {
        let line = |(index, (name, _)): (usize, (&'static str, f64))| {
            series(name, side, |sample| {
                Some(sample.latency_ms?.named()[index].1)
            })
        };
        Plot {
            unit: "ms",
            is_logarithmic: true,
            series: Latency::default()
                .named()
                .into_iter()
                .enumerate()
                .map(line)
                .collect(),
            fault: self.failover.as_ref().map(|failover| failover.at_seconds),
        }
    }
}

fn series(
    name: &'static str,
    side: &Measurement,
    value: impl Fn(&Sample) -> Option<f64>,
) -> Series {
    let points = side
        .timeline
        .iter()
        .map(|sample| (sample.seconds, value(sample)));
    Series {
        name,
        points: points.collect(),
    }
}

fn row(tag: &str, cells: &[impl AsRef<str>]) -> String {
    let cells = cells
        .iter()
        .map(|cell| format!("<{tag}>{}</{tag}>", escape(cell.as_ref())));
    format!("<tr>{}</tr>\n", cells.collect::<String>())
}

fn facts(facts: &[(&str, String)]) -> String {
    let row = |(name, text): &(&str, String)| {
        format!("<tr><th>{name}</th><td>{}</td></tr>\n", escape(text))
    };
    format!(
        "<table class=\"facts\">\n{}</table>\n",
        facts.iter().map(row).collect::<String>()
    )
}

fn escape(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('"', "&quot;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Failover;

    #[test]
    fn texts_are_escaped_and_an_empty_timeline_has_finite_coordinates() {
        let markup = || "<script>&".to_owned();
        let mut report = Report {
            label: Some(markup()),
            errors: vec![markup()],
            failover: Some(Failover {
                fault: markup(),
                at_seconds: 1.0,
            }),
            produce: Some(Measurement::default()),
            ..Report::default()
        };
        report.broker.durability = markup();
        let page = report.to_html();
        assert!(!page.contains("<script"), "{page}");
        assert_eq!(page.matches("&lt;script&gt;&amp;").count(), 6, "{page}");
        assert_eq!(page.matches("<svg").count(), 2);
        assert!(!page.contains("NaN") && !page.contains("inf\""), "{page}");
    }
}
