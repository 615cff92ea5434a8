//! Runs a complete copy: the records, and in parallel the source's new topics, settings, groups, ACLs and quotas.
//!
//! Invariants: the source's ACLs are copied before new topics are created, and nothing is deleted at the target but
//! revoked rights to read. Records are copied independently. Everything else is copied in periodic rounds, one step
//! after the other, so a slow step delays the other steps but never the records.

mod group_settings;
mod offsets;
mod revocations;
mod security;
mod settings;
mod topics;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::ClientError;
use chronik_types::Timestamp;

use crate::copy::{Copier, CopyReport, Until};
use crate::error::Error;
use crate::migration::Migration;
use crate::observer::{Followed, Observer};
use crate::selection::Selection;
use crate::topic_copy::TopicCopy;
use crate::topics::{IfAbsent, refuse_unusable};
pub(crate) use group_settings::GroupSettings;
use offsets::{Offsets, Outcome};
use security::Security;
use topics::Topics;

/// The settings of all topics are read only once in this many rounds, because the responses are large.
const ROUNDS_PER_SETTINGS: u64 = 6;
const ACLS_PER_REQUEST: usize = 500;
const DELAYED_ROUNDS_MAX: u32 = 12;
const DELAYED: &str =
    "the offsets of some groups are not copied, because their coordinators are slow or down";

/// How a copy behaves.
#[derive(Clone, Copy, Debug)]
pub struct CopyOptions {
    /// The replication factor for topics that have no copy yet.
    pub replication_factor: Option<i16>,
    /// When the copy ends.
    pub until: Until,
    /// Whether the copy runs as a service that a supervisor restarts unattended. A service skips the topics that it
    /// cannot copy, and applies retention changes that it missed while it was down. It does nothing once all copied
    /// topics are promoted.
    pub is_service: bool,
    /// The maximum number of bytes fetched per second.
    pub rate: Option<u64>,
    /// The pause between two rounds that poll the source for everything except the records.
    pub interval: Duration,
    /// Whether the offsets of consumer groups are copied.
    pub brings_groups: bool,
    /// Whether the start offsets of share groups are copied.
    pub brings_share_groups: bool,
    /// Whether all ACLs of the source are copied.
    pub brings_acls: bool,
    /// Whether all quotas are copied.
    pub brings_quotas: bool,
}

/// Reports each warning only once for as long as its cause lasts.
struct Warnings<'a> {
    observer: &'a dyn Observer,
    earlier: BTreeSet<String>,
    current: BTreeSet<String>,
}

impl Warnings<'_> {
    fn add(&mut self, text: String) {
        if !self.earlier.contains(&text) && !self.current.contains(&text) {
            self.observer.warning(&text);
        }
        self.current.insert(text);
    }

    /// Forgets the warnings that were not repeated since the last call.
    fn end_round(&mut self) {
        self.earlier = std::mem::take(&mut self.current);
    }
}

/// Whether the error is temporary, so that a retry may succeed without an operator's action.
fn may_pass(error: &ClientError) -> bool {
    error.root().is_retriable()
}

struct Follower<'a> {
    migration: &'a Migration<'a>,
    options: CopyOptions,
    topics: Topics,
    security: Security,
    warnings: Warnings<'a>,
    offsets: Offsets,
    group_settings: GroupSettings,
    groups_copied_at: Option<Timestamp>,
    /// The number of consecutive rounds that had to postpone some group's offsets to the next round.
    delayed_rounds: u32,
}

impl Follower<'_> {
    async fn run(&mut self) {
        for round in 0.. {
            let migration = self.migration;
            // Copy the ACLs first, and create no topic if that fails, so that no topic exists without the ACLs that
            // protect it.
            let followed = async {
                (self.security.copy(migration, &mut self.warnings)).await?;
                self.topics.follow(migration, &mut self.warnings).await
            };
            let followed = followed.await;
            self.report("new topics are not copied", followed);
            let reads_all_settings = round % ROUNDS_PER_SETTINGS == 0;
            let is_service = self.options.is_service;
            let followed = self
                .topics
                .follow_settings(migration, reads_all_settings, is_service)
                .await;
            self.report("changed settings are not copied", followed);
            if reads_all_settings {
                Box::pin(self.copy_group_settings()).await;
            }
            let is_final = self.copy_offsets().await;
            self.delayed_rounds = if is_final {
                0
            } else {
                self.delayed_rounds.saturating_add(1)
            };
            if self.delayed_rounds >= DELAYED_ROUNDS_MAX {
                self.warnings.add(DELAYED.to_owned());
            }
            // Forget old warnings only after a round that reads all settings. Other rounds do not repeat the warnings
            // about settings, which would be forgotten and then shown again.
            if reads_all_settings {
                self.warnings.end_round();
            }
            migration.observer.following(&Followed {
                skipped_topics: self.topics.skipped(),
                groups_copied_at: self.groups_copied_at,
            });
            tokio::time::sleep(self.options.interval).await;
        }
    }

    async fn copy_group_settings(&mut self) {
        if self.options.brings_groups {
            let copied = self.group_settings.copy(self.migration).await;
            let copied =
                copied.map(|refused| refused.into_iter().for_each(|text| self.warnings.add(text)));
            self.report("the settings of groups are not copied", copied);
        }
    }

    /// Copies the groups' offsets. Returns false if another attempt may copy more.
    async fn copy_offsets(&mut self) -> bool {
        if !self.options.brings_groups {
            return true;
        }
        let began = self.migration.source.clock.wall();
        let topics = self.topics.copies();
        let shares = self.options.brings_share_groups;
        let copied = self
            .offsets
            .copy(self.migration, &topics, shares, &mut self.warnings)
            .await;
        if matches!(copied, Ok(Outcome::Complete)) {
            self.groups_copied_at = Some(began);
        }
        let is_final = !matches!(copied, Ok(Outcome::Delayed));
        self.report("the groups' offsets are not copied", copied.map(drop));
        is_final
    }

    /// Warns of a failed step. While following the source, retriable errors are ignored, because the record copier
    /// already reports a cluster that is down.
    fn report(&mut self, undone: &str, result: Result<(), Error>) {
        let is_following = self.options.until == Until::Promoted;
        match result {
            Ok(()) => {}
            Err(Error::Source(error) | Error::Target(error))
                if is_following && may_pass(&error) => {}
            Err(error) => self.warnings.add(format!("{undone}: {error}")),
        }
    }
}

/// A running copy. Dropping the future of [`Self::run`] stops the copy; [`Self::report`] then returns its progress.
pub struct CopyRun<'a> {
    copier: Copier<'a>,
    follower: Follower<'a>,
}

impl<'a> CopyRun<'a> {
    /// Copies the ACLs and quotas, and creates the topics.
    pub async fn start(
        migration: &'a Migration<'a>,
        selection: Selection,
        options: CopyOptions,
    ) -> Result<Self, Error> {
        let mut warnings = Warnings {
            observer: migration.observer,
            earlier: BTreeSet::new(),
            current: BTreeSet::new(),
        };
        let mut security = Security::new(options.brings_acls, options.brings_quotas);
        let (survey, originals) = migration.survey(&selection).await?;
        let if_absent = IfAbsent::Create(options.replication_factor);
        let resumes = options.is_service && !survey.copies.is_empty();
        if !resumes {
            // Validate first, so that a rejected command changes nothing.
            refuse_unusable(&survey, &originals, if_absent)?;
        }
        let is_over = resumes && survey.copies.iter().all(TopicCopy::is_promoted);
        let copies = if is_over {
            survey.copies.into_iter().map(Arc::new).collect()
        } else {
            security.copy(migration, &mut warnings).await?;
            let existing = Selection::of(survey.copies.into_iter().map(|copy| copy.name));
            let first = if resumes { &existing } else { &selection };
            migration.open(first, if_absent).await?
        };
        let mut copier = Copier::new(migration, &copies, options.until);
        if let Some(rate) = options.rate {
            copier.limit_rate(rate);
        }
        let mut follower = Follower {
            migration,
            options,
            topics: Topics::new(selection, if_absent, copies, copier.changes.clone()),
            security,
            warnings,
            offsets: Offsets::default(),
            group_settings: GroupSettings::default(),
            groups_copied_at: None,
            delayed_rounds: 0,
        };
        if resumes && !is_over {
            follower
                .topics
                .follow(migration, &mut follower.warnings)
                .await?;
        }
        Ok(Self { copier, follower })
    }

    /// Returns once every partition has caught up, was promoted or has stopped.
    pub async fn run(&mut self) {
        let Self { copier, follower } = self;
        if follower.options.until == Until::Promoted {
            return tokio::select! {
                biased;
                () = copier.run() => {}
                () = Box::pin(follower.run()) => {}
            };
        }
        copier.run().await;
        Box::pin(follower.copy_group_settings()).await;
        let target = &follower.migration.target;
        let deadline = target.clock.now() + target.client.options().patience;
        while !Box::pin(follower.copy_offsets()).await {
            if target.clock.now() >= deadline {
                return follower.warnings.add(DELAYED.to_owned());
            }
            tokio::time::sleep(target.client.options().backoff_min).await;
        }
    }

    /// Returns the progress of copying the records.
    pub fn report(&self) -> CopyReport {
        self.copier.report()
    }

    /// The names of the copied topics, including those that were added while the copy ran.
    pub fn topics(&self) -> Vec<String> {
        let copies = self.follower.topics.copies();
        copies.iter().map(|copy| copy.name.clone()).collect()
    }
}
