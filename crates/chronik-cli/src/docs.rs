//! `chronik docs [TOPIC]`: shows and searches the manual of this version.

use chronik_manual::{INDEX, Layout, Manual, Section};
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
    let topic = options.topic.join(" ").to_lowercase();
    let page = manual.find(if topic.is_empty() { INDEX } else { &topic });
    let markdown = match page.filter(|_| !options.search) {
        Some(markdown) => markdown.to_owned(),
        None => match &manual.search(&topic)[..] {
            [] => {
                return Err(failure(format!(
                    "the manual has nothing on \"{}\"; `chronik docs` lists its pages",
                    printable(&topic)
                )));
            }
            found => results(found, &topic),
        },
    };
    let terminal = Terminal::of_stdout();
    let layout = Layout {
        width: terminal.map_or(WIDTH_MAX, |terminal| terminal.width.min(WIDTH_MAX)),
        has_styles: terminal.is_some_and(|terminal| terminal.has_colours),
    };
    let mut output = Output::new();
    output.bytes(chronik_manual::text(&markdown, layout).as_bytes())?;
    output.flush()
}

/// The results of a search, as Markdown.
fn results(found: &[Section], topic: &str) -> String {
    // The description of a name that was asked for needs no other sections beside it.
    let exact = found.iter().filter(|section| section.name == Some(topic));
    let count = Some(exact.count()).filter(|count| *count > 0);
    let (best, others) = found.split_at(count.unwrap_or(SHOWN_IN_FULL).min(found.len()));
    let best = best.iter().map(|section| {
        let Section { heading, body, .. } = section;
        format!(
            "## {heading} (`chronik docs {}`)\n{body}\n\n",
            section.address()
        )
    });
    let others = others.iter().map(|section| match section.name {
        Some(name) => format!("- {}: `chronik docs {name}`\n", section.title),
        None => format!(
            "- {}: `chronik docs {}`\n",
            section.heading,
            section.address()
        ),
    });
    let heading = (others.len() > 0).then(|| "## More results\n\n".to_owned());
    best.chain(heading).chain(others).collect()
}
