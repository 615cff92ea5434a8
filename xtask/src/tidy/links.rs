//! Every link from one page to another leads to a page and a heading that exist.
//!
//! Out of scope: links to other sites, and to files that are not Markdown.

use super::{Finding, SourceFile};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let pages = || files.iter().filter(|file| file.path.ends_with(".md"));
    let anchors: BTreeMap<_, _> = pages()
        .map(|page| (page.path.as_str(), anchors(page)))
        .collect();
    let mut findings = Vec::new();
    for page in pages() {
        for (number, line) in prose(page) {
            for link in line
                .split("](")
                .skip(1)
                .filter_map(|rest| rest.split(')').next())
            {
                let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
                let path = match file {
                    "" => page.path.clone(),
                    _ if file.ends_with(".md") && !file.contains("://") => {
                        resolve_link(&page.path, file)
                    }
                    _ => continue,
                };
                let found = anchors.get(path.as_str());
                if !found.is_some_and(|found| anchor.is_empty() || found.contains(anchor)) {
                    findings.push(Finding {
                        path: page.path.clone(),
                        line: number,
                        what: format!("the link to {link} is broken"),
                    });
                }
            }
        }
    }
    findings
}

/// The lines outside code blocks, with their numbers.
fn prose(page: &SourceFile) -> impl Iterator<Item = (usize, &str)> {
    let mut is_fenced = false;
    (1..).zip(page.text.lines()).filter(move |(_, line)| {
        is_fenced ^= line.trim_start().starts_with("```");
        !is_fenced
    })
}

/// The anchors that GitHub makes of the headings.
fn anchors(page: &SourceFile) -> BTreeSet<String> {
    let headings = prose(page).filter(|(_, line)| line.starts_with('#'));
    let anchor = |(_, heading): (usize, &str)| {
        let text = heading.trim_start_matches('#').trim().replace(' ', "-");
        let is_kept = |c: &char| c.is_alphanumeric() || ['-', '_'].contains(c);
        text.to_lowercase().chars().filter(is_kept).collect()
    };
    headings.map(anchor).collect()
}

/// Resolves a relative link on `page` to a path from the repository root.
fn resolve_link(page: &str, link: &str) -> String {
    let mut parts: Vec<_> = page.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}
