//! Prints what a copy has copied and skipped.

use std::collections::BTreeMap;

use chronik_copy::{Copier, Partitioner, Skip};
use chronik_types::words::{counted, some_of};
use clap::ArgMatches;
use serde_json::json;

use super::options::CopyFlags;
use super::sender::Sender;
use crate::Outcome;
use crate::args::parsed;
use crate::output::{self, printable, size};

/// The records that were read and not copied.
#[derive(Default)]
pub(super) struct Skipped {
    pub(super) aborted: u64,
    pub(super) not_selected: u64,
    pub(super) letters: BTreeMap<Skip, u64>,
}

pub(super) struct Report<'a> {
    pub(super) source: &'a str,
    pub(super) sender: &'a Sender,
    pub(super) copier: &'a Copier,
    pub(super) skipped: &'a Skipped,
    pub(super) warnings: Vec<String>,
}

impl Report<'_> {
    /// Prints the result, also of a copy that has stopped, and returns the command's outcome.
    pub(super) fn print(mut self, args: &ArgMatches, outcome: Outcome) -> Outcome {
        let options: CopyFlags = parsed(args);
        let letters = |reason| self.skipped.letters.get(&reason).copied().unwrap_or(0);
        let copied: u64 = self.sender.copied.values().sum();
        let targets = self.copier.partitioners().map(|(topic, partitioner)| {
            let readers = self
                .copier
                .other_readers()
                .find(|readers| readers.topic == topic);
            json!({
                "topic": topic,
                "records": self.sender.copied.get(topic).unwrap_or(&0),
                "partitioner": partitioner.map_or("keep", Partitioner::name),
                "other_groups": readers.map(|readers| &readers.groups),
            })
        });
        let json = json!({
            "source": self.source,
            "dry_run": options.dry_run,
            "complete": outcome.is_ok(),
            "copied": copied,
            "bytes": self.sender.copied_bytes,
            "targets": targets.collect::<Vec<_>>(),
            "skipped": {
                "aborted": self.skipped.aborted,
                "not_selected": self.skipped.not_selected,
                "no_payload": letters(Skip::NoPayload),
                "redrive_limit": letters(Skip::RedriveLimit),
                "no_origin": letters(Skip::NoOrigin),
            },
            "schemas_registered": self.copier.registered_schemas(),
        });
        let text = self.lines(&options, copied).join("\n");
        self.add_warnings(&options, copied, outcome.is_ok());
        let warnings: Vec<_> = self
            .warnings
            .iter()
            .map(|text| format!("warning: {}", printable(text)))
            .collect();
        output::result_with_warnings(args, json, &text, &warnings)?;
        outcome
    }

    fn lines(&self, options: &CopyFlags, copied: u64) -> Vec<String> {
        let is_dry_run = options.dry_run;
        let verb = |done, planned| if is_dry_run { planned } else { done };
        let targets =
            self.copier
                .partitioners()
                .map(|(topic, _)| match self.sender.copied.get(topic) {
                    Some(count) if options.redrive => format!("{topic} ({count})"),
                    _ => topic.to_owned(),
                });
        let targets = Some(some_of(targets)).filter(|targets| !targets.is_empty());
        let mut lines = vec![format!(
            "{} {} ({}) from {}{}",
            verb("copied", "would copy"),
            records(copied),
            size(self.sender.copied_bytes),
            self.source,
            targets
                .map(|targets| format!(" to {targets}"))
                .unwrap_or_default()
        )];
        let Skipped {
            aborted,
            not_selected,
            letters,
        } = self.skipped;
        let skipped = [
            (*aborted, "of aborted transactions"),
            (*not_selected, "that did not match"),
        ]
        .into_iter();
        let skipped = skipped.chain(
            letters
                .iter()
                .map(|(reason, count)| (*count, reason.phrase())),
        );
        for (count, reason) in skipped.filter(|(count, _)| *count > 0) {
            lines.push(format!(
                "{} {} {reason}",
                verb("skipped", "would skip"),
                records(count)
            ));
        }
        for (topic, partitioner) in self.copier.partitioners() {
            lines.extend(partitioner.map(|partitioner| {
                format!(
                    "{topic}: keys are placed by the {} partitioner",
                    partitioner.name()
                )
            }));
        }
        match self.copier.registered_schemas() {
            0 => {}
            count => lines.push(format!(
                "{} {} at the target",
                verb("registered", "would register"),
                counted(count, "schema")
            )),
        }
        lines.extend(
            self.copier
                .other_readers()
                .map(|readers| printable(&readers.to_string()).into_owned()),
        );
        lines
    }

    fn add_warnings(&mut self, options: &CopyFlags, copied: u64, is_complete: bool) {
        let untranslated = self.copier.untranslated_ids();
        if untranslated > 0 {
            self.warnings.push(format!(
                "copied unchanged: {} with a schema id that no known registry of the source has",
                counted(usize::try_from(untranslated).unwrap_or(usize::MAX), "field")
            ));
        }
        if self.skipped.letters.contains_key(&Skip::NoPayload) {
            self.warnings.push(
                "the dead letters of a share group have a payload only with \
                 errors.deadletterqueue.copy.record.enable=true"
                    .to_owned(),
            );
        }
        let has_group = options.group.is_some();
        let repeatable = self.sender.repeatable();
        if options.dry_run || copied + repeatable == 0 {
            return;
        }
        if !has_group && (!is_complete || options.redrive) {
            self.warnings.push(
                "a second run would send these records again; with --group it resumes instead"
                    .to_owned(),
            );
        } else if repeatable > 0 {
            self.warnings.push(format!(
                "the next run may repeat up to {}",
                records(repeatable)
            ));
        }
    }
}

fn records(count: u64) -> String {
    counted(usize::try_from(count).unwrap_or(usize::MAX), "record")
}
