//! A bound on the states of a pattern that are live at one position of the text.
//!
//! This bound can be far below the total number of states. For example, `^(.| ){1,5000}$` has thousands of states. But
//! a match can start at only one position, and each repetition reads one character, so only one repetition is live at a
//! time.

use regex_syntax::hir::{Hir, HirKind, Look};

pub(super) fn live_states(hir: &Hir) -> usize {
    let is_anchored = hir.properties().look_set_prefix().contains(Look::Start);
    measure(hir, is_anchored).live
}

struct Measure {
    live: usize,
    /// The number of characters in a match, if all matches have the same length.
    width: Option<usize>,
}

/// Measures an expression. `is_aligned` means that the engine enters it at only one position of the text. The parser's
/// nesting limit bounds the recursion.
fn measure(hir: &Hir, is_aligned: bool) -> Measure {
    let fixed = |live, width| Measure {
        live,
        width: Some(width),
    };
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => fixed(1, 0),
        HirKind::Class(_) => fixed(1, 1),
        HirKind::Literal(literal) => {
            let characters = String::from_utf8_lossy(&literal.0).chars().count();
            fixed(characters, characters)
        }
        HirKind::Capture(capture) => measure(&capture.sub, is_aligned),
        HirKind::Concat(parts) => parts.iter().fold(fixed(0, 0), |before, part| {
            let part = measure(part, is_aligned && before.width.is_some());
            Measure {
                live: before.live.saturating_add(part.live),
                width: before
                    .width
                    .zip(part.width)
                    .and_then(|(a, b)| a.checked_add(b)),
            }
        }),
        HirKind::Alternation(branches) => {
            let branches = branches.iter().map(|branch| measure(branch, is_aligned));
            let all = branches.reduce(|sum, other| Measure {
                live: sum.live.saturating_add(other.live),
                width: sum.width.filter(|_| sum.width == other.width),
            });
            all.unwrap_or_else(|| fixed(1, 0))
        }
        HirKind::Repetition(repetition) => {
            // The body is measured as unaligned, because it may be entered again. Measuring it only once keeps this
            // pass linear.
            let body = measure(&repetition.sub, false);
            let copies = repetition.max.unwrap_or(repetition.min).max(1) as usize;
            let live_copies = if is_aligned && body.width.is_some_and(|width| width > 0) {
                1
            } else {
                copies
            };
            let is_exact = repetition.max == Some(repetition.min);
            Measure {
                live: body.live.saturating_add(1).saturating_mul(live_copies),
                width: body
                    .width
                    .filter(|_| is_exact)
                    .and_then(|width| width.checked_mul(repetition.min as usize)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_aligned_repetition_of_a_fixed_width_counts_once() {
        let live = |pattern| live_states(&regex_syntax::parse(pattern).unwrap());
        for cheap in [
            r"^(.|\n){1,5000}$",
            r"^id-(ab|cd){1,5000}x*$",
            r"^[a-z]{4}(\s|\S){0,5000}",
        ] {
            assert!(live(cheap) < 20, "{cheap}");
        }
        for costly in [
            r"(.|\n){1,5000}$",
            r"^(a|aa){1,5000}$",
            r"^a*.{5000}$",
            r"^a?(a{1,9}){600}",
            r"^x|.{5000}",
        ] {
            assert!(live(costly) >= 5000, "{costly}");
        }
    }
}
