//! A maximum matching between the branches of two combined schemas.

use std::collections::{BTreeMap, VecDeque};

use crate::Invalid;

/// Matches each left branch with a distinct one of `right_count` right branches, and returns the partner of each left
/// branch. `guesses` holds the likely partner of each left branch. Those pairs are tried first, so that `fits` is
/// called as rarely as possible.
pub(super) fn match_branches(
    guesses: &[usize],
    right_count: usize,
    mut fits: impl FnMut(usize, usize) -> Result<bool, Invalid>,
) -> Result<Vec<Option<usize>>, Invalid> {
    let mut partners = vec![None; guesses.len()];
    let mut owners = vec![None; right_count];
    for (left, &right) in guesses.iter().enumerate() {
        if owners.get(right) == Some(&None) && fits(left, right)? {
            partners[left] = Some(right);
            owners[right] = Some(left);
        }
    }
    let mut free: VecDeque<_> = (0..right_count)
        .filter(|right| owners[*right].is_none())
        .collect();
    for start in 0..guesses.len() {
        if partners[start].is_some() {
            continue;
        }
        // A breadth-first search for an augmenting path: it passes through matched right branches and ends at a free
        // one.
        let mut reached_from = BTreeMap::new();
        let mut queue = VecDeque::from([start]);
        let mut end = None;
        'search: while let Some(left) = queue.pop_front().filter(|_| !free.is_empty()) {
            for index in 0..free.len() {
                if fits(left, free[index])? {
                    end = free.remove(index);
                    reached_from.extend(end.map(|right| (right, left)));
                    break 'search;
                }
            }
            for (right, owner) in owners.iter().enumerate() {
                if let Some(owner) = owner
                    && fits(left, right)?
                    && !reached_from.contains_key(&right)
                {
                    reached_from.insert(right, left);
                    queue.push_back(*owner);
                }
            }
        }
        while let Some(right) = end {
            let left = reached_from[&right];
            owners[right] = Some(left);
            end = partners[left].replace(right);
        }
    }
    Ok(partners)
}
