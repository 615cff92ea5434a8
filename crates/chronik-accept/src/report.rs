//! Renders the report page of a run: its results, and the commit and machine of each part.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::{Machine, Outcome, Run, Verdict};

/// A part that was run, as it is stored and printed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finished {
    /// The part's name.
    pub name: String,
    /// The commit at which the part was run.
    pub commit: String,
    /// The machine on which the part was run.
    pub machine: Machine,
    /// The part's duration, in seconds.
    pub seconds: u64,
    /// The part's results.
    pub outcome: Outcome,
}

/// Renders the page in Markdown. Parts may have run at different commits and on different machines, so the page lists
/// both for each part.
pub fn page(run: &Run, finished: &[Finished]) -> String {
    let Run {
        name, of, notes, ..
    } = run;
    let mut page = format!(
        "# Acceptance of {of}\n\n\
         Made by `cargo xtask accept {name}`; do not edit. One row per target, and figures for\n\
         orientation. Durability class `quorum-fsync` unless a row says otherwise: every\n\
         acknowledgement follows an `fdatasync`.\n\n\
         {notes}\
         | part | what | target | measured | verdict |\n|---|---|---|---|---|\n",
    );
    for part in finished {
        for row in &part.outcome.rows {
            let verdict = match row.verdict {
                Verdict::Met => "met",
                Verdict::Missed => "**missed**",
                Verdict::Figure => "",
                Verdict::Skipped => "not tried",
            };
            let cells = [&part.name, &row.what, &row.target, &row.measured];
            for cell in cells {
                // Writing to a string does not fail.
                let _ = write!(page, "| {} ", cell.replace('|', "\\|").replace('\n', " "));
            }
            let _ = writeln!(page, "| {verdict} |");
        }
    }
    let _ = writeln!(
        page,
        "\nWhere and when each part was run last. It is made again with\n\
         `cargo xtask accept {name} --only PART`.\n\n\
         | part | date | commit | took | machine | `fdatasync` of 4 KiB appends |\n\
         |---|---|---|---|---|---|"
    );
    for part in finished {
        let Machine {
            date,
            cores,
            processor,
            memory_mib,
            kernel,
            filesystem,
            open_files,
            sync_p50_micros,
            sync_p99_micros,
        } = &part.machine;
        let _ = writeln!(
            page,
            "| {} | {date} | {} | {} s | {cores} x {processor}, {memory_mib} MiB, {kernel}, {filesystem}, \
             `ulimit -n` {open_files} | p50 {sync_p50_micros} µs, p99 {sync_p99_micros} µs |",
            part.name, part.commit, part.seconds,
        );
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_one_title_and_a_row_for_everything_found() {
        let machine = Machine {
            date: "2026-11-21".to_owned(),
            cores: 2,
            processor: "Xeon".to_owned(),
            memory_mib: 24_000,
            kernel: "6.1".to_owned(),
            filesystem: "ext2/ext3".to_owned(),
            open_files: 1024,
            sync_p50_micros: 250,
            sync_p99_micros: 900,
        };
        let mut outcome = Outcome::default();
        outcome.check_target("build", "below 360 s", "361 s", false);
        outcome.figure("a | b", "7");
        let finished = Finished {
            name: "binary".to_owned(),
            commit: "abc".to_owned(),
            machine,
            seconds: 3,
            outcome,
        };
        let page = page(&crate::RUNS[0], &[finished]);
        assert_eq!(
            page.matches("\n# ").count() + usize::from(page.starts_with("# ")),
            1
        );
        assert!(page.contains("| binary | build | below 360 s | 361 s | **missed** |\n"));
        assert!(page.contains("| binary | a \\| b |  | 7 |  |\n"));
        let all = crate::RUNS.iter().map(|run| super::page(run, &[]));
        for page in all {
            let table = page.contains("\n\n| part | what |");
            assert!(table, "a table begins after an empty line: {page}");
        }
        assert!(page.contains("| binary | 2026-11-21 | abc | 3 s | 2 x Xeon, 24000 MiB, 6.1, "));
    }
}
