//! Renders Markdown as HTML for the console.

use pulldown_cmark::{Event, Tag, TagEnd};

use crate::{Target, section};

/// Renders a part of the page `page`. A link within the manual becomes the console's route `#/manual/PAGE/ANCHOR`. Of a
/// link to a file in the repository, and of an image, only the text remains.
#[must_use]
pub fn html(page: &str, markdown: &str) -> String {
    let mut headings = section::headings(markdown).into_iter();
    let mut is_link_kept = false;
    let events = crate::parser(markdown).filter_map(|mut event| {
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => {
                *id = headings.next().map(|heading| heading.anchor().into());
            }
            Event::Start(Tag::Link { dest_url, .. }) => {
                let target = Target::of(dest_url);
                is_link_kept = !matches!(target, Target::Repository);
                if let Target::Manual(name, anchor) = target {
                    let name = if name.is_empty() { page } else { name };
                    *dest_url = format!("#/manual/{name}/{anchor}").into();
                }
                return is_link_kept.then_some(event);
            }
            Event::End(TagEnd::Link) => return is_link_kept.then_some(event),
            Event::Start(Tag::Image { .. })
            | Event::End(TagEnd::Image)
            | Event::Html(_)
            | Event::InlineHtml(_) => return None,
            _ => {}
        }
        Some(event)
    });
    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, events);
    html
}
