//! Carries out erasures, in steps between the table's rounds.
//!
//! Invariant: an erasure ends only when it has checked every file of the newest version, including files that a merge
//! has created meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_iceberg::data_file::{Selection, Value};
use chronik_iceberg::manifest::Entry;
use chronik_iceberg::{Change, Metadata};

use chronik_types::Instant;

use super::{Task, guarded};
use crate::Error;
use crate::erasure::{self, Erasure, Match};
use crate::rows::{KEY_COLUMNS, identities};

/// A step of an erasure ends once it has run for this long and has checked `STEP_FILES` files. A round, a merge and
/// retention can each add a file between two steps, so an erasure that checked fewer files per step might never finish.
const STEP_TIME: Duration = Duration::from_secs(5);
const STEP_FILES: i64 = 4;
const RETRY: Duration = Duration::from_secs(2);
const DAMAGED_NAMED_MAX: usize = 10;

#[derive(Default)]
struct Counts {
    /// The number of rows to erase for each key that has any, by the key's position in the request.
    of_keys: BTreeMap<usize, i64>,
    /// The number of rows that are kept although they may have one of the keys in another schema version.
    other_versions: i64,
}

/// The result of searching one file for the keys.
#[derive(Default)]
struct Examined {
    counts: Counts,
    /// `None` if the file remains unchanged.
    change: Option<Change>,
}

impl Task {
    /// When the next step is due.
    pub(super) fn next_erasure(&self) -> Option<Instant> {
        let submitted = self.controls.erasures.lock().first()?.submitted;
        let has_records = self.controls.status.lock().complete >= Some(submitted);
        has_records.then(|| submitted.max(self.erasure_pause))
    }

    /// Whether a dry run is counting rows. Files must not be replaced meanwhile, because the dry run would count their
    /// rows twice.
    pub(super) fn is_counting(&self) -> bool {
        self.controls
            .erasures
            .lock()
            .first()
            .is_some_and(|erasure| {
                erasure.is_dry_run
                    && !erasure.checked.is_empty()
                    && erasure.progress.obstacle.is_none()
            })
    }

    pub(super) async fn run_erasure(&mut self) {
        self.controls.erasures.lock().drop_abandoned(self.now());
        if self.next_erasure().is_none_or(|at| at > self.now()) {
            return;
        }
        let Some(mut erasure) = self.controls.erasures.lock().first().cloned() else {
            return;
        };
        let end = (
            self.now() + STEP_TIME,
            erasure.progress.checked_files + STEP_FILES,
        );
        let step = async {
            while self.erase_in_next_file(&mut erasure, end).await? {}
            Ok(())
        };
        let error = guarded(Box::pin(step)).await.err();
        if error.is_some() {
            self.erasure_pause = self.now() + RETRY;
        }
        erasure.progress.obstacle = error.map(|error| error.to_string().into());
        if erasure.progress.is_done && !erasure.is_dry_run {
            let rows = erasure.progress.rows.iter().sum::<i64>();
            let files = erasure.progress.matching_files;
            tracing::info!(
                event = "table_rows_erased",
                topic = self.topic,
                rows,
                files,
                "erased the rows of some keys from a table"
            );
        }
        self.controls.erasures.lock().update(erasure);
    }

    /// Checks files until one is replaced, and returns whether one was. `end` holds the time and the number of checked
    /// files at which the step ends.
    async fn erase_in_next_file(
        &self,
        erasure: &mut Erasure,
        end: (Instant, i64),
    ) -> Result<bool, Error> {
        let mut base = self.load_own().await?;
        if base.version() < self.version_seen {
            return Err(Error::Vanished);
        }
        let mut current = self.table.current(&base).await?;
        for manifest in current.manifests.clone() {
            let entries = self.table.live_files(Some(&manifest)).await?;
            for entry in &entries {
                if erasure.checked.contains(&entry.sequence_number) {
                    continue;
                }
                if self.now() >= end.0 && erasure.progress.checked_files >= end.1 {
                    return Ok(false);
                }
                let _memory = self
                    .reserve_for_rewrite(entry)
                    .await
                    .ok_or(Error::NoMemory)?;
                let Examined { counts, change } = match self.examine(erasure, &base, entry).await {
                    // A damaged file must not prevent the erasure in all the other files.
                    Err(error) if error.is_damage() => {
                        let named = &mut erasure.progress.damaged_files;
                        named.extend(
                            (named.len() < DAMAGED_NAMED_MAX).then(|| error.to_string().into()),
                        );
                        Examined::default()
                    }
                    examined => examined?,
                };
                let Some(change) = change else {
                    note_file(erasure, entry.sequence_number, &counts);
                    continue;
                };
                current.full = (!manifest.has_small_files()).then_some((manifest, entries));
                let replacement = erasure::mark(&mut base);
                self.expire(&mut base);
                let newest = self
                    .table
                    .commit_change(base, current, change, self.now_ms())
                    .await?;
                self.update(|status| status.observe(&newest));
                note_file(erasure, replacement, &counts);
                return Ok(true);
            }
        }
        self.table.repair_hint(base.version()).await?;
        self.update(|status| status.observe(&base));
        erasure.progress.is_done = true;
        Ok(false)
    }

    async fn examine(
        &self,
        erasure: &Erasure,
        base: &Metadata,
        entry: &Entry,
    ) -> Result<Examined, Error> {
        let stored = self.table.data_file(entry).await?;
        let keys = Arc::clone(&erasure.keys);
        let searched = stored.clone();
        let erases_other_versions = erasure.erases_other_versions;
        let is_dry_run = erasure.is_dry_run;
        let search = move || {
            let mut counts = Counts::default();
            let mut matcher = keys.matcher();
            let is_erased = |value: &Value<'_>| {
                let Value::Bytes(key) = value else {
                    return false;
                };
                match matcher.find(key) {
                    None => false,
                    Some(Match::OtherVersion(_)) if !erases_other_versions => {
                        counts.other_versions += 1;
                        false
                    }
                    Some(Match::Same(index) | Match::OtherVersion(index)) => {
                        *counts.of_keys.entry(index).or_default() += 1;
                        true
                    }
                }
            };
            let selection = Selection::of(searched.clone(), &KEY_COLUMNS, is_erased)?;
            let erased = if is_dry_run || counts.of_keys.is_empty() {
                None
            } else {
                Some(identities(&searched, &selection)?)
            };
            Ok((selection, counts, erased))
        };
        let (selection, counts, erased) = self.compute(entry, search).await?;
        let mut change = None;
        if let Some(rows) = erased {
            self.table
                .list_as_erased(base, self.settings.topic_id, erasure.id, &rows)
                .await?;
            let rest = self.copy_without(base, entry, stored, selection).await?;
            change = Some(Change::replace(std::slice::from_ref(entry), rest));
        }
        Ok(Examined { counts, change })
    }
}

fn note_file(erasure: &mut Erasure, sequence_number: i64, counts: &Counts) {
    erasure.checked.insert(sequence_number);
    erasure.progress.checked_files += 1;
    erasure.progress.matching_files += i64::from(!counts.of_keys.is_empty());
    erasure.progress.other_version_rows += counts.other_versions;
    for (key, rows) in &counts.of_keys {
        erasure.progress.rows[*key] += rows;
    }
}
