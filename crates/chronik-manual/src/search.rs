//! Ranks sections for a query with BM25. A word in a heading counts for more than one in the text.

use crate::Section;

const RESULTS_MAX: usize = 10;
/// Further words of a query are ignored, which bounds the cost of a search.
const TERMS_MAX: usize = 16;
/// How many words of the text one word of the heading, and one of the page's title, is worth.
const HEADING_WEIGHT: f64 = 6.0;
const TITLE_WEIGHT: f64 = 1.5;
/// BM25's parameters: how soon repetitions stop counting, and how much a long text is discounted.
const K1: f64 = 2.0;
const B: f64 = 0.5;
/// Words that questions have, and that say nothing about their subject.
const STOP_WORDS: &str = "a an and are be can chronik could do does during for how i in is it me my of on should \
                          that the to want we what why with";
/// The stems of words that mean the same here, each with the one that replaces it.
const SYNONYMS: [(&str, &str); 8] = [
    ("broker", "nod"),
    ("messag", "record"),
    ("remov", "delet"),
    ("recover", "restor"),
    ("undelet", "restor"),
    ("permission", "acl"),
    ("right", "acl"),
    ("silenc", "mut"),
];

pub(crate) fn rank(sections: impl Iterator<Item = Section>, query: &str) -> Vec<Section> {
    let query = query.trim().to_lowercase();
    let is_term = |word: &&str| STOP_WORDS.split(' ').all(|stop| stop != *word);
    let terms = words(&query).filter(is_term).map(term);
    let terms: Vec<_> = terms.take(TERMS_MAX).collect();
    let counted: Vec<_> = sections.map(|section| count(section, &terms)).collect();
    let total: f64 = counted.iter().map(|_| 1.0).sum();
    let mean_length = counted.iter().map(|counts| counts.length).sum::<f64>() / total;
    let rarities = (0..terms.len()).map(|at| {
        let matching = counted.iter().filter(|counts| counts.terms[at] > 0.0);
        let matching: f64 = matching.map(|_| 1.0).sum();
        ((total - matching + 0.5) / (matching + 0.5)).ln_1p()
    });
    let rarities: Vec<_> = rarities.collect();
    let scored = counted.into_iter().map(|counts| {
        let saturation = K1 * (1.0 - B + B * counts.length / mean_length);
        let parts = counts.terms.iter().zip(&rarities);
        let score = parts.map(|(count, rarity)| rarity * count / (count + saturation));
        let score = score.sum::<f64>() * weight(&counts.section);
        (counts.section.describes(&query), score, counts.section)
    });
    let mut scored: Vec<_> = scored.filter(|(_, score, _)| *score > 0.0).collect();
    scored.sort_by(|a, b| b.0.cmp(&a.0).then(b.1.total_cmp(&a.1)));
    let best = scored.into_iter().take(RESULTS_MAX);
    best.map(|(.., section)| section).collect()
}

/// A reader who does not ask for an exact name is best served by a guide.
fn weight(section: &Section) -> f64 {
    match section.page {
        "changelog" => 0.5,
        _ if section.name.is_some() => 0.6,
        "cli" => 0.85,
        _ => 1.0,
    }
}

struct Counts {
    section: Section,
    /// The weighted count of each term of the query.
    terms: Vec<f64>,
    /// The weighted count of all words.
    length: f64,
}

fn count(section: Section, terms: &[&str]) -> Counts {
    let fields = [
        (section.name.unwrap_or(section.heading), HEADING_WEIGHT),
        (section.title, TITLE_WEIGHT),
        (section.body, 1.0),
    ];
    let mut counts = Counts {
        section,
        terms: vec![0.0; terms.len()],
        length: 0.0,
    };
    for (text, weight) in fields {
        for word in words(&text.to_lowercase()).map(term) {
            counts.length += weight;
            if let Some(at) = terms.iter().position(|term| *term == word) {
                counts.terms[at] += weight;
            }
        }
    }
    counts
}

/// How many words of `text` are also in `other`.
pub(crate) fn shared_words(text: &str, other: &str) -> usize {
    let other = other.to_lowercase();
    let shared = words(text).filter(|word| words(&other).any(|own| term(own) == term(word)));
    shared.count()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric());
    words.filter(|word| !word.is_empty())
}

/// The form in which a word is compared.
fn term(word: &str) -> &str {
    let stem = stem(word);
    let synonym = SYNONYMS.iter().find(|(other, _)| *other == stem);
    synonym.map_or(stem, |(_, own)| own)
}

/// Removes the common English endings, so that "deletes", "deleted" and "deleting" all match "delete".
fn stem(word: &str) -> &str {
    let endings = ["ies", "ied", "ing", "es", "ed", "s", "e", "y"].iter();
    let mut stems = endings.filter_map(|ending| word.strip_suffix(ending));
    let stem = stems.find(|stem| stem.len() >= 3).unwrap_or(word);
    // Some endings double the last letter, as in "lagging".
    match stem.as_bytes() {
        [.., _, _, before, last] if before == last && last.is_ascii_alphabetic() => {
            &stem[..stem.len() - 1]
        }
        _ => stem,
    }
}
