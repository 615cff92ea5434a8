//! How a new leader gets from the newest manifest to a draft.

use std::sync::Arc;

use chronik_types::{LeaderEpoch, Offset, Timestamp};

use super::{Effect, Publication, State, Step, StoredManifest, Upload, tiered};
use crate::draft::{Draft, Resumed};
use crate::manifest::{Manifest, Page};
use crate::object::Version;
use crate::view::PartitionView;

impl Upload {
    /// The step that must come before there is a draft. The stored manifest is compared with the log until that
    /// has records of its own.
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
            (self.covered, self.whole_at) = (Some(manifest.covered), manifest.covered);
        }
        if let Resumed::Continued(draft) | Resumed::Diverged(draft) | Resumed::Uncut(draft, _) =
            &resumed
        {
            self.lost_at = (draft.manifest().earlier.last()).map(|earlier| earlier.ended);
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

    /// Cuts a draft that waits for it, or returns the step that reads the page around that offset.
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

    /// A corrupt manifest is superseded by the newest intact one, so that its chunks and generations stay.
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
        self.is_stored_flagged = manifest.may_have_evicted;
        self.state = match stored.is_corrupt {
            true => {
                tiered::check_fallback(view, &manifest, stored.newest)?;
                State::Corrupt(manifest)
            }
            false => State::Stored(manifest, None),
        };
        self.newest = Some(stored.newest);
        Ok(())
    }

    /// Each attempt has a new sequence, because a write that has failed may land after its retry.
    pub(super) fn next_version(&mut self, view: &PartitionView) -> Version {
        let epoch = u32::try_from(view.leader_epoch.get()).unwrap_or(0);
        let version = Version::after(self.newest.max(self.attempted), epoch, view.wall, u64::MAX);
        self.attempted = Some(version);
        version
    }
}
