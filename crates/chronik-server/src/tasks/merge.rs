//! Undoes the deletion of a topic whose name is in use again: appends the newer topic's records to the deleted topic,
//! and gives that the name and the groups. [`Phase`] has the steps.
//!
//! The controller's node does this as a Kafka client. Each step begins from the metadata and can be repeated, so the
//! next controller resumes a merge.

mod copy;
mod groups;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientError};
use chronik_controller::trash::{AlterTrash, Merge, Phase};
use chronik_controller::{MetadataImage, TopicImage};
use chronik_types::TopicId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::broker::Broker;
use crate::metadata::change_log::names;
use crate::tables::{NodeAccess, connect_client};

const POLL: Duration = Duration::from_millis(200);
/// How long the result stays in the metadata, for the client that waits for it.
const RESULT_KEPT: Duration = Duration::from_secs(1);
const TIMEOUT_MS: i32 = 10_000;
/// The producers are paused once so few offsets are left to copy, or after so many rounds.
const LAST_OFFSETS: i64 = 10_000;
const ROUNDS_MAX: usize = 6;
/// The longest pause of the producers. If it does not suffice, they go on for as long before the next attempt.
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// The longest time for which a failing group may keep all consumers from reading.
const REJOINING_MAX: Duration = Duration::from_secs(120);

/// One step of a merge.
struct Step<'a> {
    node: &'a Broker,
    image: &'a MetadataImage,
    client: Client,
    merge: &'a Merge,
    deleted: &'a TopicImage,
    newer: &'a TopicImage,
}

pub(crate) async fn run(node: Arc<Broker>, access: Arc<dyn NodeAccess>) {
    let mut images = node.image.clone();
    let mut running = BTreeSet::new();
    let mut merges = FuturesUnordered::new();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let merging = image
            .trash()
            .filter(|entry| entry.topic().is_some_and(|kept| kept.merge.is_some()));
        for id in merging.map(|entry| TopicId::new(entry.id)) {
            if running.insert(id) {
                merges.push(Box::pin(finish(&node, &access, id)));
            }
        }
        drop(image);
        tokio::select! {
            biased;
            Some(id) = merges.next() => drop(running.remove(&id)),
            changed = images.changed() => if changed.is_err() { return },
        }
    }
}

/// Takes the steps of a merge whenever this node is the controller, until the merge has ended.
async fn finish(node: &Broker, access: &Arc<dyn NodeAccess>, id: TopicId) -> TopicId {
    let clock = &node.env.clock;
    let mut phase = (Phase::Copying, clock.now());
    let mut last_error = String::new();
    loop {
        let image = node.image();
        let Some(merge) = image.merge_of(id) else {
            return id;
        };
        let is_controller = node.quorum.is_led_here();
        if phase.0 != merge.phase || !is_controller {
            phase = (merge.phase, clock.now());
        }
        let topics = image.topic_by_id(id).zip(image.topic_by_id(merge.newer));
        let Some((deleted, newer)) = topics.filter(|_| is_controller) else {
            tokio::time::sleep(POLL).await;
            continue;
        };
        let next = async {
            let client = connect_client(access, "chronik-undo", clock).await?;
            let image = &image;
            let step = Step {
                node,
                image,
                client,
                merge,
                deleted,
                newer,
            };
            Box::pin(step.take()).await
        };
        let (limit, otherwise) = match merge.phase {
            Phase::Copying => (None, None),
            Phase::Paused => (Some(PAUSE_MAX), Some(in_phase(merge, Phase::Copying))),
            _ => (Some(REJOINING_MAX), None),
        };
        let next = tokio::select! {
            biased;
            () = clock.sleep_until(phase.1 + limit.unwrap_or_default()), if limit.is_some() => {
                log_delay(&deleted.name, "a step took too long");
                advance(node, id, merge, otherwise).await;
                tokio::time::sleep(PAUSE_MAX).await;
                continue;
            }
            next = next => next,
        };
        match next {
            Ok(next) if next.as_ref() != Some(merge) => advance(node, id, merge, next).await,
            Ok(_) => tokio::time::sleep(POLL).await,
            Err(error) => {
                let error = error.to_string();
                if error != last_error && clock.now().since(phase.1) > PAUSE_MAX / 4 {
                    log_delay(
                        image.name_before_deletion(id).unwrap_or(&deleted.name),
                        &error,
                    );
                    last_error = error;
                }
                tokio::time::sleep(POLL).await;
            }
        }
    }
}

fn log_delay(topic: &chronik_types::TopicName, error: &str) {
    tracing::warn!(event = "undo_delayed", %topic, error, "cannot merge a deleted topic with the newer one yet");
}

fn in_phase(merge: &Merge, phase: Phase) -> Merge {
    Merge {
        phase,
        ..merge.clone()
    }
}

async fn advance(node: &Broker, id: TopicId, before: &Merge, after: Option<Merge>) {
    let is_last = after.is_none();
    let request = AlterTrash::Advance(id, Box::new((before.clone(), after)));
    match node.submit(request, TIMEOUT_MS).await {
        Ok(Ok(())) if is_last && before.phase != Phase::Rejoining && !before.lagging.is_empty() => {
            tracing::warn!(
                event = "undo_repeats_records",
                topic = node
                    .image()
                    .topic_by_id(id)
                    .map(|topic| topic.name.as_str()),
                groups = names(
                    &before
                        .lagging
                        .iter()
                        .map(String::as_str)
                        .collect::<Vec<_>>()
                ),
                "groups had unread records of the deleted topic, and will process some newer records again"
            )
        }
        Ok(Ok(())) => {}
        Ok(Err(_)) | Err(_) => tokio::time::sleep(POLL).await,
    }
}

impl Step<'_> {
    /// Returns the next state, which is the same if the step must be repeated, or `None` at the end.
    async fn take(&self) -> Result<Option<Merge>, ClientError> {
        let mut next = self.merge.clone();
        match next.phase {
            Phase::Rejoining | Phase::RejoiningAgain => next = Box::pin(self.rejoin()).await?,
            Phase::Done => {
                tokio::time::sleep(RESULT_KEPT).await;
                return Ok(None);
            }
            Phase::CatchingUp => {
                self.let_groups_catch_up().await?;
                next.phase = Phase::RejoiningAgain;
            }
            Phase::Copying | Phase::Paused if next.targets.is_empty() => {
                if let Some(ends) = self.final_ends(self.deleted).await? {
                    next.partitioner = Box::pin(self.choose_partitioner()).await?;
                    next.sources.push(self.starts(self.newer).await?);
                    next.targets.push(ends);
                }
            }
            Phase::Copying | Phase::Paused if next.sources.len() > next.targets.len() => {
                next.targets.push(Box::pin(self.copy_round()).await?);
            }
            Phase::Copying => {
                let ends = self.stable_ends(self.newer).await?;
                let copied = next.sources.last().into_iter().flatten();
                let left: i64 = ends
                    .iter()
                    .zip(copied)
                    .map(|(end, at)| end.get() - at.get())
                    .sum();
                if left > LAST_OFFSETS && next.sources.len() < ROUNDS_MAX {
                    next.sources.push(ends);
                } else if Box::pin(self.have_transactions_ended()).await? {
                    next.phase = Phase::Paused;
                }
            }
            Phase::Paused => match self.final_ends(self.newer).await? {
                Some(ends) if Some(&ends) == next.sources.last() => {
                    next.lagging = Box::pin(self.let_groups_finish(&ends)).await?;
                    next.phase = Phase::Rejoining;
                }
                ends => next.sources.extend(ends),
            },
        }
        Ok(Some(next))
    }
}
