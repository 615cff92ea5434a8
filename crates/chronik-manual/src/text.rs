//! Renders Markdown as wrapped text for a terminal.

use std::mem::take;

use pulldown_cmark::{Event, Tag, TagEnd};
use textwrap::core::display_width;
use textwrap::{Options, WordSplitter, fill};

use crate::Target;

/// Stands for the spaces in a command while lines are wrapped, so that the command can be copied in one piece.
const NO_BREAK_SPACE: &str = "\u{a0}";
const CODE_INDENT: &str = "    ";
const COLUMN_GAP: usize = 2;

/// What the output device can show.
#[derive(Clone, Copy)]
pub struct Layout {
    /// Columns of a line. Code may exceed them.
    pub width: usize,
    /// Whether headings and emphasis use ANSI escape sequences.
    pub has_styles: bool,
}

/// Renders Markdown. A link is followed by the command that shows its target. `part_of` names the page if the Markdown
/// is only a part of it; within a whole page, links to its own sections need no command.
#[must_use]
pub fn text(markdown: &str, part_of: Option<&str>, layout: Layout) -> String {
    let mut writer = Writer {
        page: part_of.unwrap_or_default().to_owned(),
        layout,
        output: String::new(),
        inline: String::new(),
        indent: String::new(),
        marker: None,
        lists: Vec::new(),
        link: String::new(),
        rows: Vec::new(),
    };
    crate::parser(markdown).for_each(|event| writer.write(event));
    writer.output.trim_end().to_owned() + "\n"
}

struct Writer {
    /// The page to name in links to its own sections, or empty.
    page: String,
    layout: Layout,
    output: String,
    /// The text of the current paragraph, heading, cell or code block.
    inline: String,
    indent: String,
    /// The start of a list item's first line, until that line is written.
    marker: Option<String>,
    /// For each open list, the number of its next item, and the length of the indent outside it.
    lists: Vec<(Option<u64>, usize)>,
    /// The destination of the current link.
    link: String,
    rows: Vec<Vec<String>>,
}

impl Writer {
    fn write(&mut self, event: Event<'_>) {
        match event {
            Event::Text(text) => self.inline += &text,
            Event::Code(code) => self.inline += &format!("`{}`", code.replace(' ', NO_BREAK_SPACE)),
            Event::SoftBreak | Event::HardBreak => self.inline.push(' '),
            Event::Start(tag) => self.start(tag),
            Event::End(tag) => self.end(tag),
            _ => {}
        }
    }

    fn start(&mut self, tag: Tag<'_>) {
        match tag {
            Tag::Heading { level, .. } => {
                self.set_bold(true);
                self.inline += &("#".repeat(level as usize) + " ");
            }
            Tag::Strong => self.set_bold(true),
            Tag::Link { dest_url, .. } => self.link = dest_url.into_string(),
            Tag::CodeBlock(_) => self.flush(),
            Tag::List(first) => {
                self.flush();
                self.lists.push((first, self.indent.len()));
            }
            Tag::Item => {
                let Some((number, outer)) = self.lists.last_mut() else {
                    return;
                };
                let marker = number.map_or_else(|| "- ".to_owned(), |number| format!("{number}. "));
                *number = number.map(|number| number + 1);
                self.marker = Some(" ".repeat(*outer) + &marker);
                self.indent = " ".repeat(*outer + marker.len());
            }
            Tag::TableHead | Tag::TableRow => self.rows.push(Vec::new()),
            _ => {}
        }
    }

    fn end(&mut self, tag: TagEnd) {
        match tag {
            TagEnd::Strong => self.set_bold(false),
            TagEnd::Heading(_) => {
                self.set_bold(false);
                self.end_block();
            }
            TagEnd::Link => match Target::of(&self.link) {
                Target::Manual(page, anchor) if !page.is_empty() || !self.page.is_empty() => {
                    let page = if page.is_empty() { &self.page } else { page };
                    let command = format!("(chronik docs {page}/{anchor}");
                    let command = command.trim_end_matches('/').replace(' ', NO_BREAK_SPACE);
                    self.inline += &format!(" {command})");
                }
                Target::Web if !self.inline.ends_with(&self.link) => {
                    self.inline += &format!(" ({})", self.link);
                }
                _ => {}
            },
            TagEnd::CodeBlock => {
                let indent = format!("{}{CODE_INDENT}", self.indent);
                self.output += &textwrap::indent(&take(&mut self.inline), &indent);
                self.end_block();
            }
            TagEnd::Paragraph => self.end_block(),
            TagEnd::Item => self.flush(),
            TagEnd::List(_) => {
                let outer = self.lists.pop().map_or(0, |(_, outer)| outer);
                self.indent.truncate(outer);
                if self.lists.is_empty() {
                    self.end_block();
                }
            }
            TagEnd::TableCell => {
                if let Some(row) = self.rows.last_mut() {
                    row.push(take(&mut self.inline));
                }
            }
            TagEnd::Table => {
                self.table();
                self.end_block();
            }
            _ => {}
        }
    }

    fn set_bold(&mut self, is_bold: bool) {
        if self.layout.has_styles {
            self.inline += if is_bold { "\x1b[1m" } else { "\x1b[0m" };
        }
    }

    fn flush(&mut self) {
        if !self.inline.is_empty() {
            let first = self.marker.take().unwrap_or_else(|| self.indent.clone());
            let text = take(&mut self.inline);
            self.output += &self.wrap(&text, &first, &self.indent);
        }
    }

    fn end_block(&mut self) {
        self.flush();
        if !self.output.ends_with("\n\n") {
            self.output.push('\n');
        }
    }

    fn wrap(&self, text: &str, first: &str, indent: &str) -> String {
        let options = Options::new(self.layout.width)
            .initial_indent(first)
            .subsequent_indent(indent)
            .break_words(false)
            .word_splitter(WordSplitter::NoHyphenation);
        fill(text, options).replace(NO_BREAK_SPACE, " ") + "\n"
    }

    /// Writes the table in columns if it fits, and otherwise each row as a list of its cells.
    fn table(&mut self) {
        let rows = take(&mut self.rows);
        let Some((head, body)) = rows.split_first() else {
            return;
        };
        let width = |column: usize| rows.iter().map(|row| display_width(&row[column])).max();
        let widths: Vec<_> = (0..head.len()).filter_map(width).collect();
        let total = widths.iter().sum::<usize>() + COLUMN_GAP * (widths.len() - 1);
        let indent = &self.indent;
        if indent.len() + total <= self.layout.width {
            for row in &rows {
                let cells = row.iter().zip(&widths).map(|(cell, width)| {
                    cell.clone() + &" ".repeat(width + COLUMN_GAP - display_width(cell))
                });
                self.output += &self.wrap(cells.collect::<String>().trim_end(), indent, indent);
            }
            return;
        }
        let [first, other, rest] = ["- ", "  ", "    "].map(|start| format!("{indent}{start}"));
        for row in body {
            let cells = head.iter().zip(row).filter(|(_, cell)| !cell.is_empty());
            for (column, (label, cell)) in cells.enumerate() {
                let text = format!("{label}: {cell}");
                let start = if column == 0 { &first } else { &other };
                self.output += &self.wrap(text.trim_start_matches(": "), start, &rest);
            }
        }
    }
}
