//! The manual: finds and searches its pages, and renders their Markdown for a terminal and for the console.
//!
//! Nothing is parsed until a reader asks, and no index is kept. Out of scope: the pages themselves, which the binary
//! embeds, so that editing one recompiles no other crate.

mod html;
mod search;
mod section;
#[cfg(test)]
mod tests;
mod text;

pub use self::html::html;
pub use self::section::Section;
pub use self::text::{Layout, text};

/// The name of the page that lists the others.
pub const INDEX: &str = "index";

/// A function that returns the pages of the manual, each as its name and its Markdown.
#[derive(Clone, Copy)]
pub struct Manual(pub fn() -> &'static [(&'static str, &'static str)]);

impl Default for Manual {
    fn default() -> Self {
        Self(|| &[])
    }
}

impl Manual {
    /// Returns the Markdown of a page, or of one section with its subsections. `address` is `PAGE` or `PAGE/SECTION`.
    #[must_use]
    pub fn find(self, address: &str) -> Option<&'static str> {
        let (name, anchor) = address.split_once('/').unwrap_or((address, ""));
        let (_, page) = self.0().iter().find(|(other, _)| *other == name)?;
        if anchor.is_empty() {
            return Some(page);
        }
        let headings = section::headings(page);
        let mut rest = headings.iter().skip_while(|at| at.anchor() != anchor);
        let heading = rest.next()?;
        let next = rest.find(|next| next.level <= heading.level);
        Some(&page[heading.start..next.map_or(page.len(), |next| next.start)])
    }

    /// Returns the sections that fit a query, the best first.
    #[must_use]
    pub fn search(self, query: &str) -> Vec<Section> {
        let pages = self.0().iter().filter(|(name, _)| *name != INDEX);
        let sections = pages.flat_map(|(name, page)| section::split(name, page));
        search::rank(sections, query)
    }
}

/// Where a link leads.
enum Target<'a> {
    /// A page of the manual and an anchor. The page is empty for the current one, and the anchor for its top.
    Manual(&'a str, &'a str),
    Web,
    /// A file that only the repository has.
    Repository,
}

impl<'a> Target<'a> {
    fn of(link: &'a str) -> Self {
        if link.contains("://") {
            return Self::Web;
        }
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        match file.trim_start_matches("docs/") {
            "" => Self::Manual("", anchor),
            "README.md" => Self::Manual(INDEX, anchor),
            "../CHANGELOG.md" => Self::Manual("changelog", anchor),
            file => match file.strip_suffix(".md").filter(|name| !name.contains('/')) {
                Some(name) => Self::Manual(name, anchor),
                None => Self::Repository,
            },
        }
    }
}

fn parser(markdown: &str) -> pulldown_cmark::Parser<'_> {
    pulldown_cmark::Parser::new_ext(markdown, pulldown_cmark::Options::ENABLE_TABLES)
}
