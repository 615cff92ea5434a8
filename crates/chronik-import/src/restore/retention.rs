//! Warns of records that retention will delete as soon as their topic is restored.

use chronik_controller::topic_config::list;
use chronik_remote::{Entry, Manifest, Place};
use chronik_types::Offset;

use super::{PlannedTopic, Restore, RestoreOptions, TargetState};

impl Restore<'_> {
    pub(super) async fn warn_of_retention(&self, plan: &[PlannedTopic], options: &RestoreOptions) {
        let now = self.target.clock.wall().as_millis();
        for topic in plan.iter().filter(|it| it.state != TargetState::Restored) {
            let replaced = |name| options.configs.get(name).map(|it| it.trim());
            let begun = |name| {
                topic
                    .retention
                    .iter()
                    .find(|it| it.name == name)?
                    .value
                    .as_deref()
            };
            let setting = |name| {
                replaced(name)
                    .or_else(|| begun(name))
                    .or_else(|| topic.original.setting(name))
            };
            if !setting("cleanup.policy").is_some_and(|it| list(it).any(|it| it == "delete")) {
                continue;
            }
            let limit = |name| {
                setting(name)
                    .and_then(|it| it.parse().ok())
                    .unwrap_or(u64::MAX)
            };
            let (oldest, mut expired) = (now.saturating_sub_unsigned(limit("retention.ms")), 0);
            for (place, point) in topic.partitions() {
                let excess = point
                    .manifest
                    .bytes()
                    .saturating_sub(limit("retention.bytes"));
                expired += excess.max(self.bytes_before(place, &point.manifest, oldest).await);
            }
            if expired > 0 {
                self.observer.warning(&format!(
                    "retention will delete {} % of {} soon after the restore; --config retention.ms=-1 --config retention.bytes=-1 keeps all",
                    (expired * 100).div_ceil(topic.bytes()),
                    topic.name
                ));
            }
        }
    }

    /// Of the leading chunks whose records are all older than `time`.
    async fn bytes_before(&self, place: Place, manifest: &Manifest, time: i64) -> u64 {
        let is_old = |it: &&Entry| (0..time).contains(&it.max_timestamp.as_millis());
        let old = |entries: &mut dyn Iterator<Item = &Entry>| -> u64 {
            entries.take_while(is_old).map(|it| it.bytes).sum()
        };
        let mixed = Manifest {
            pages: Vec::from_iter(
                manifest
                    .pages
                    .iter()
                    .find(|it| time > 0 && !is_old(it))
                    .copied(),
            ),
            ..Manifest::default()
        };
        // The import reports a page that cannot be read.
        let chunks = self
            .backup
            .archive
            .chunks(place, &mixed, Offset::ZERO)
            .await;
        old(&mut manifest.entries()) + old(&mut chunks.iter().flatten())
    }
}
