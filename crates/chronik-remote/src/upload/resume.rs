//! How a new leader creates its draft from the newest stored manifest.

use std::sync::Arc;

use chronik_types::{LeaderEpoch, Offset, Timestamp};

use super::{Effect, Publication, State, Step, StoredManifest, Upload, tiered};
use crate::draft::{Draft, Resumed};
use crate::manifest::{Manifest, Page};
use crate::object::Version;
use crate::view::PartitionView;

impl Upload {
    /// Creates the draft from the newest stored manifest. Returns the step that must run first, if any. If the log ends
    /// before the stored manifest does, no draft is created yet, and the two are compared again once the log has
    /// changed.
    pub(super) fn resume(
        &mut self,
        view: &PartitionView,
        epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>,
    ) -> Option<Step> {
        match &self.state {
            State::Unread => return Some(Step::ReadManifest),
            State::Corrupt(manifest) => {
                return Some(Step::Publish(Publication {
                    manifest: Arc::clone(manifest),
                    version: self.next_version(view),
                    previous: None,
                    covers: None,
                    is_done: false,
                }));
            }
            State::Stored(manifest, end) if *end != Some(view.log.end) || view.log.awaits_trim => {
                let manifest = Arc::clone(manifest);
                let is_first = end.is_none();
                self.compare(manifest, is_first, view, epoch_at);
            }
            State::Stored(..) | State::Cutting(..) | State::Drafting(_) => {}
        }
        self.cut(None)
    }

    fn compare(
        &mut self,
        manifest: Arc<Manifest>,
        is_first: bool,
        view: &PartitionView,
        epoch_at: impl Fn(Offset) -> Option<LeaderEpoch>,
    ) {
        let version = self.newest.expect("the manifest was read or stored");
        let resumed = Draft::resume(version, &manifest, &view.log, epoch_at, view.wall);
        self.effects.push(Effect::Newest(Arc::clone(&manifest)));
        if is_first && !matches!(resumed, Resumed::Continued(_)) {
            self.effects.push(Effect::Longer(manifest.end()));
        }
        if self.covered.is_none() && manifest.covered > Timestamp::default() {
            self.covered = Some(manifest.covered);
            self.whole_at = manifest.covered;
        }
        if let Resumed::Continued(draft) | Resumed::Diverged(draft) | Resumed::Uncut(draft, _) =
            &resumed
        {
            self.lost_at = draft.manifest().earlier.last().map(|earlier| earlier.ended);
        }
        (self.end, self.state) = match resumed {
            Resumed::Shorter => (view.log.end, State::Stored(manifest, Some(view.log.end))),
            Resumed::Continued(draft) | Resumed::Diverged(draft) => {
                (draft.position(), State::Drafting(Box::new(draft)))
            }
            Resumed::Uncut(draft, offset) => {
                self.first_manifest_end = Some(manifest.end().min(view.last_stable_offset));
                (offset, State::Cutting(Box::new(draft), offset))
            }
        };
    }

    /// Truncates the draft if a truncation is pending. If the truncation offset lies inside a page that has not been
    /// read, returns the step that reads the page instead.
    pub(super) fn cut(&mut self, page: Option<Page>) -> Option<Step> {
        let State::Cutting(draft, offset) = &mut self.state else {
            return None;
        };
        if let (Some(entry), None) = (draft.manifest().page_around(*offset), &page) {
            return Some(Step::ReadPage(*entry));
        }
        draft.cut_at(*offset, page);
        self.state = State::Drafting(draft.clone());
        None
    }

    /// Handles the result of reading the newest manifest. If that manifest is corrupt, the newest intact manifest is
    /// published again under a higher version, so that its chunks and generations are kept.
    pub(super) fn on_manifest_read(
        &mut self,
        view: &PartitionView,
        stored: Option<StoredManifest>,
    ) -> Result<(), String> {
        let Some(stored) = stored else {
            self.state = State::Drafting(Box::new(tiered::first_draft(view)));
            return Ok(());
        };
        let manifest = Arc::new(stored.manifest);
        self.stored_permits_eviction = manifest.may_have_evicted;
        self.state = if stored.is_corrupt {
            tiered::check_fallback(view, &manifest, stored.newest)?;
            State::Corrupt(manifest)
        } else {
            State::Stored(manifest, None)
        };
        self.newest = Some(stored.newest);
        Ok(())
    }

    /// Returns the version for the next manifest. Each attempt gets a new sequence number, because a write that was
    /// reported as failed may still reach the store, even after its retry.
    pub(super) fn next_version(&mut self, view: &PartitionView) -> Version {
        let epoch = u32::try_from(view.leader_epoch.get()).unwrap_or(0);
        let version = Version::after(self.newest.max(self.attempted), epoch, view.wall, u64::MAX);
        self.attempted = Some(version);
        version
    }
}
