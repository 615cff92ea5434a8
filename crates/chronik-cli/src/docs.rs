//! `chronik docs [TOPIC]`: shows and searches the manual of this version.

use chronik_manual::{INDEX, Layout, Manual, Section, text};
use clap::{ArgMatches, Command};

use crate::args::{args_of, parsed};
use crate::output::{Output, Terminal, printable};
use crate::{Outcome, failure};

/// Longer lines are hard to read.
const WIDTH_MAX: usize = 100;
/// A search prints this many results in full, and lists the others.
const SHOWN_IN_FULL: usize = 3;

#[derive(clap::Args)]
struct Options {
    /// A page, PAGE/SECTION, the name of a setting, finding, event or metric, or words to search for [default: the list
    /// of pages]
    #[arg(value_name = "TOPIC")]
    topic: Vec<String>,
    /// Search, even if a page has this name
    #[arg(long, short = 's', requires = "topic")]
    search: bool,
}

pub(crate) fn command() -> Command {
    Command::new("docs")
        .about("Show or search the manual")
        .after_help(
            "Examples:\n  \
             chronik docs backup | less\n  \
             chronik docs retention.ms\n  \
             chronik docs restore a deleted topic",
        )
        .args(args_of::<Options>())
}

pub(crate) fn run(args: &ArgMatches, manual: Manual) -> Outcome {
    let options: Options = parsed(args);
    // A link from the repository, such as `docs/backup.md#tiered-storage`, is an address too.
    let topic = options.topic.join(" ").to_lowercase().replace(".md", "");
    let topic = topic.trim_start_matches("docs/").replace('#', "/");
    let terminal = Terminal::of_stdout();
    let layout = Layout {
        width: terminal.map_or(WIDTH_MAX, |terminal| terminal.width.min(WIDTH_MAX)),
        has_styles: terminal.is_some_and(|terminal| terminal.has_colours),
    };
    let page = manual.find(if topic.is_empty() { INDEX } else { &topic });
    let printed = match page.filter(|_| !options.search) {
        Some(markdown) => text(
            markdown,
            topic.split_once('/').map(|(page, _)| page),
            layout,
        ),
        None => results(&manual.search(&topic), &topic, layout),
    };
    if printed.is_empty() {
        return Err(failure(format!(
            "the manual has nothing on \"{}\"; `chronik docs` lists its pages",
            printable(&topic)
        )));
    }
    let mut output = Output::new();
    output.bytes(printed.as_bytes())?;
    output.flush()
}

/// The best results of a search in full, and a list of the others.
fn results(found: &[Section], topic: &str, layout: Layout) -> String {
    // The description of a name that was asked for needs no other sections beside it.
    let exact = found.iter().filter(|section| section.describes(topic));
    let count = Some(exact.count()).filter(|count| *count > 0);
    let (best, others) = found.split_at(count.unwrap_or(SHOWN_IN_FULL).min(found.len()));
    let best = best.iter().map(|section| {
        let Section { heading, body, .. } = section;
        let markdown = format!(
            "## {heading} (`chronik docs {}`)\n{body}",
            section.address()
        );
        text(&markdown, Some(section.page), layout)
    });
    let list: String = others.iter().map(list_item).collect();
    let list = (!list.is_empty()).then(|| text(&format!("## More results\n{list}"), None, layout));
    best.chain(list).collect::<Vec<_>>().join("\n")
}

fn list_item(section: &Section) -> String {
    if let Some(name) = section.name {
        return format!("- {} (`chronik docs {name}`)\n", section.title);
    }
    let command = section
        .command()
        .map(|command| format!("  - `{command}`\n"));
    format!(
        "- {} (`chronik docs {}`)\n{}",
        section.heading,
        section.address(),
        command.unwrap_or_default()
    )
}
