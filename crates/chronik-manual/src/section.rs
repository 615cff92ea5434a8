//! Splits a page into the sections that a search returns.

use std::cmp::Reverse;

use pulldown_cmark::{Event, HeadingLevel, Tag};

use crate::search;

/// The pages that list names. Each of their items is a section of its own.
const LISTS: [&str; 4] = ["configurations", "findings", "log-events", "metrics"];

/// A heading with the text up to the next one, or one item of a page that lists names.
#[derive(Clone, Debug)]
pub struct Section {
    /// The name of its page.
    pub page: &'static str,
    /// The title of its page.
    pub title: &'static str,
    /// Its heading, or for an item the heading above it.
    pub heading: &'static str,
    /// The anchor of that heading. It is empty for the page's title.
    pub anchor: String,
    /// The setting, finding, event or metric that an item describes.
    pub name: Option<&'static str>,
    /// Its Markdown, without the heading.
    pub body: &'static str,
}

impl Section {
    /// Whether this is an item that describes `name`. An item can begin with several names.
    #[must_use]
    pub fn describes(&self, name: &str) -> bool {
        let start = self.body.split([':', '(']).next().unwrap_or_default();
        let mut names = start.split('`').skip(1).step_by(2);
        self.name.is_some() && names.any(|other| other.split('{').next() == Some(name))
    }

    /// The `chronik` command in the text that has the most words of the heading, or else the first one.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        let texts = crate::parser(self.body).filter_map(|event| match event {
            Event::Code(text) | Event::Text(text) => Some(text.replace("\\\n", "")),
            _ => None,
        });
        let texts: Vec<_> = texts.collect();
        let lines = texts.iter().flat_map(|text| text.lines());
        let commands = lines.map(|line| line.trim_start_matches("$ "));
        let commands = commands.filter(|line| line.starts_with("chronik "));
        let best = commands.min_by_key(|line| Reverse(search::shared_words(line, self.heading)))?;
        Some(best.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// The address under which [`Manual::find`](crate::Manual::find) has the section, or the item's list.
    #[must_use]
    pub fn address(&self) -> String {
        let address = format!("{}/{}", self.page, self.anchor);
        address.trim_end_matches('/').to_owned()
    }
}

pub(crate) struct Heading<'a> {
    pub(crate) level: HeadingLevel,
    pub(crate) start: usize,
    source: &'a str,
}

impl<'a> Heading<'a> {
    fn text(&self) -> &'a str {
        self.source.trim_start_matches('#').trim()
    }

    /// The anchor that GitHub gives the heading, so that the same links work in the repository. A page
    /// must not repeat a heading.
    pub(crate) fn anchor(&self) -> String {
        let mut anchor = self.text().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        anchor
    }
}

pub(crate) fn headings(page: &str) -> Vec<Heading<'_>> {
    let events = crate::parser(page).into_offset_iter();
    let headings = events.filter_map(|(event, range)| match event {
        Event::Start(Tag::Heading { level, .. }) => Some(Heading {
            level,
            start: range.start,
            source: &page[range],
        }),
        _ => None,
    });
    headings.collect()
}

pub(crate) fn split(name: &'static str, page: &'static str) -> Vec<Section> {
    let headings = headings(page);
    let ends = headings.iter().skip(1).map(|next| next.start);
    let mut sections = Vec::new();
    for (heading, end) in headings.iter().zip(ends.chain([page.len()])) {
        let is_title = heading.level == HeadingLevel::H1;
        let section = Section {
            page: name,
            title: headings[0].text(),
            heading: heading.text(),
            anchor: if is_title {
                String::new()
            } else {
                heading.anchor()
            },
            name: None,
            body: &page[heading.start + heading.source.len()..end],
        };
        let lines = section.body.lines().filter(|_| LISTS.contains(&name));
        let items = lines.filter_map(|line| {
            Some(Section {
                name: line.strip_prefix("- `")?.split(['`', '{']).next(),
                body: line,
                ..section.clone()
            })
        });
        sections.extend(items);
        let first_item = section.body.find("\n- `").filter(|_| LISTS.contains(&name));
        let body = &section.body[..first_item.unwrap_or(section.body.len())];
        if !body.trim().is_empty() {
            sections.push(Section { body, ..section });
        }
    }
    sections
}
