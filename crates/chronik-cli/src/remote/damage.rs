//! Formats the missing and corrupt objects that a restore or a verification has found, as text and as JSON.

use std::collections::BTreeSet;

use chronik_import::DamagedObject;
use chronik_remote::Cause;
use chronik_types::CollectBTree;
use chronik_types::words::counted;
use serde_json::{Value, json};

use crate::output::printable;

/// Formats the number of damaged objects. It counts distinct URLs, because one object can be listed once for each of
/// several offset ranges.
pub(super) fn count(damaged: &[DamagedObject]) -> String {
    let urls: BTreeSet<_> = damaged
        .iter()
        .map(|object| &object.error.url)
        .collect_btree();
    counted(urls.len(), "damaged object")
}

fn sorted(damaged: &[DamagedObject]) -> Vec<&DamagedObject> {
    let mut sorted: Vec<_> = damaged.iter().collect();
    sorted.sort_by_key(|object| {
        (
            &object.partition,
            object.lost.as_ref().map(|lost| lost.start),
        )
    });
    sorted
}

pub(super) fn text(damaged: &[DamagedObject]) -> String {
    let lines = sorted(damaged).into_iter();
    let lines = lines.map(|object| format!("\n  {}", printable(&object.to_string())));
    let lost = damaged.iter().filter_map(|object| object.lost.as_ref());
    let lost = match lost
        .map(|offsets| offsets.end.get() - offsets.start.get())
        .sum::<i64>()
    {
        0 => String::new(),
        offsets => format!(", with {offsets} or more lost offsets"),
    };
    format!("{}{lost}:{}", count(damaged), lines.collect::<String>())
}

pub(super) fn json(damaged: &[DamagedObject]) -> Vec<Value> {
    let object = |object: &DamagedObject| {
        json!({
            "object": object.error.url,
            "missing": object.error.cause == Cause::Missing,
            "error": object.error.to_string(),
            "topic": object.partition.as_ref().map(|(topic, _)| topic),
            "partition": object.partition.as_ref().map(|(_, id)| id.get()),
            "first_lost_offset": object.lost.as_ref().map(|lost| lost.start.get()),
            "last_lost_offset": object.lost.as_ref().map(|lost| lost.end.get() - 1),
            "effect": object.effect,
        })
    };
    sorted(damaged).into_iter().map(object).collect()
}
