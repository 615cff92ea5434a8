//! `chronik bench compare A.json B.json`: the ratios between two results.

use chronik_bench::Report;
use chronik_bench::report::{Comparison, Ratio, number};
use clap::{ArgMatches, Command};

use super::super::output::{self, Output, printable};
use super::super::{Failure, Outcome};
use crate::args::{args_of, parsed};
use crate::{failure, usage};

#[derive(clap::Args)]
struct Options {
    /// File with the baseline
    #[arg(value_name = "A")]
    a: String,
    /// File with the result to compare with it
    #[arg(value_name = "B")]
    b: String,
}

pub(super) fn command() -> Command {
    Command::new("compare")
        .about("Print the ratios between two results of `chronik bench --json`")
        .after_help("Exit codes: 0 compared; 1 one of the runs had failed; 2 a file is not a result, or the results \
                     share no figure.")
        .args(args_of::<Options>())
        .arg(output::json_flag().help("Print the comparison as JSON"))
}

pub(super) fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let paths: [String; 2] = [options.a, options.b];
    let reports = [read(&paths[0])?, read(&paths[1])?];
    let [a, b] = &reports;
    let comparison = Comparison::new(a, b);
    if comparison.ratios.is_empty() {
        return Err(usage(format!(
            "the results have no measurement in common: A is of the workload {}, B of {}",
            a.workload, b.workload
        )));
    }
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&comparison)?
    } else {
        print(&mut out, &comparison)?
    }
    out.flush()?;
    match paths
        .iter()
        .zip(&reports)
        .find(|(_, report)| !report.passed)
    {
        Some((path, report)) => Err(failure(format!(
            "the run of {path} had failed: {}",
            report.errors.join("; ")
        ))),
        None => Ok(()),
    }
}

fn read(path: &str) -> Result<Report, Failure> {
    let text = crate::text_file::read(path, chronik_io::text::decode).map_err(usage)?;
    Report::from_json(&text).map_err(|error| {
        usage(format!(
            "{path} is not a result of `chronik bench --json`: {error}"
        ))
    })
}

fn print(out: &mut Output, comparison: &Comparison) -> Outcome {
    for difference in &comparison.differences {
        for (name, run, text) in [
            (difference.name, "A", &difference.a),
            ("", "B", &difference.b),
        ] {
            out.line(&format!(
                "{name:<14}{run}: {}",
                printable(text.as_deref().unwrap_or("-"))
            ))?;
        }
    }
    if !comparison.differences.is_empty() {
        out.line("")?;
    }
    let row = |ratio: &Ratio| {
        let better = if number(ratio.a) == number(ratio.b) {
            ""
        } else if (ratio.b > ratio.a) == ratio.higher_is_better {
            "B"
        } else {
            "A"
        };
        let quotient = ratio.ratio.map_or_else(|| "-".to_owned(), number);
        vec![
            ratio.name.clone(),
            number(ratio.a),
            number(ratio.b),
            quotient,
            better.to_owned(),
        ]
    };
    let rows = comparison.ratios.iter().map(row);
    out.line(&output::table(
        &["", "A", "B", "B/A", "BETTER"],
        &[1, 2, 3],
        rows,
    ))
}
