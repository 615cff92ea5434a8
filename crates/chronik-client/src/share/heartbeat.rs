//! Membership in a share group: a task that sends ShareGroupHeartbeat and publishes the assignment.
//!
//! Every heartbeat includes the subscription, so that the coordinator includes the assignment in every response. A lost
//! response therefore needs no special handling. A member that is fenced or unknown to the coordinator joins again with
//! epoch 0.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_io::{Rng, task};
use chronik_protocol::generated::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use chronik_protocol::{ApiKey, Str};
use chronik_types::{ErrorCode, PartitionId, Uuid};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Identity, Key};
use crate::client::CoordinatorKey;
use crate::{Client, ClientError};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The initial heartbeat interval. The interval doubles until it reaches the value that the coordinator sets. It starts
/// short because the first heartbeat may return no partitions: the coordinator assigns a partition only after the
/// partition's share state is initialised. Frequent heartbeats let a new member get its partitions quickly.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);

/// The assigned partitions with the names of their topics.
type Assignment = Arc<BTreeMap<Key, Arc<str>>>;
type Published = Result<Assignment, ClientError>;

pub(super) struct Heartbeat {
    published: watch::Receiver<Published>,
    task: JoinHandle<()>,
}

impl Heartbeat {
    pub(super) fn start(client: Client, identity: Identity, topics: Vec<String>) -> Self {
        let (sender, published) = watch::channel(Ok(Assignment::default()));
        let task = task::spawn(async move {
            let Err(error) = run(&client, &identity, &topics, &sender).await;
            sender.send_modify(|published| *published = Err(error));
        });
        Self { published, task }
    }

    /// The current assignment, or the error with which the heartbeat task has ended.
    pub(super) fn assignment(&mut self) -> Published {
        self.published.borrow_and_update().clone()
    }

    pub(super) async fn changed(&mut self) {
        // Ignore a closed channel. The heartbeat task publishes an error before it ends, and the caller gets that error
        // from its next call to `assignment`.
        let _ = self.published.changed().await;
    }

    pub(super) async fn leave(
        &mut self,
        client: &Client,
        identity: &Identity,
    ) -> Result<(), ClientError> {
        self.task.abort();
        self.assignment()?;
        let mut retry = client.retry();
        while let Err(error) = send(client, identity, LEAVE_EPOCH, None).await {
            retry.again(error).await?;
        }
        Ok(())
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Generates a member id. Kafka 4.1 requires it to be a UUID.
pub(crate) fn new_member_id() -> Str {
    let rng = Rng::from_entropy();
    let bytes = std::array::from_fn(|_| rng.below(256) as u8);
    Uuid::from_random(bytes).to_string().as_str().into()
}

async fn run(
    client: &Client,
    identity: &Identity,
    topics: &[String],
    sender: &watch::Sender<Published>,
) -> Result<std::convert::Infallible, ClientError> {
    let mut epoch = JOIN_EPOCH;
    let mut interval = FIRST_INTERVAL;
    let mut names = BTreeMap::new();
    let mut retry = client.retry();
    loop {
        let response = match send(client, identity, epoch, Some(topics)).await {
            Ok(response) => response,
            Err(error) if epoch != JOIN_EPOCH && is_fenced(&error) => {
                epoch = JOIN_EPOCH;
                interval = FIRST_INTERVAL;
                sender.send_modify(|published| *published = Ok(Assignment::default()));
                continue;
            }
            Err(error) => {
                client.prefer_another_node();
                retry.again(error).await?;
                continue;
            }
        };
        epoch = response.member_epoch;
        if let Some(assigned) = response.assignment.map(|all| all.topic_partitions) {
            if assigned
                .iter()
                .any(|topic| !names.contains_key(&topic.topic_id))
            {
                resolve(client, topics, &mut names).await;
            }
            let mut assignment = BTreeMap::new();
            for topic in assigned {
                let Some(name) = names.get(&topic.topic_id) else {
                    continue;
                };
                for id in topic.partitions {
                    assignment.insert((topic.topic_id, PartitionId::new(id)), Arc::clone(name));
                }
            }
            sender.send_modify(|published| *published = Ok(Arc::new(assignment)));
        }
        let regular = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        tokio::time::sleep(interval).await;
        interval = (interval * 2).min(regular).max(FIRST_INTERVAL);
        retry.reset();
    }
}

/// Adds the current ids of `topics` to `names`. After a failure, the next heartbeat tries again.
async fn resolve(client: &Client, topics: &[String], names: &mut BTreeMap<Uuid, Arc<str>>) {
    for topic in topics {
        if client.has_topic(topic).await == Ok(true)
            && let Some(id) = client
                .cluster()
                .topics
                .get(topic)
                .and_then(|metadata| metadata.id)
        {
            names.insert(id.get(), topic.as_str().into());
        }
    }
}

fn is_fenced(error: &ClientError) -> bool {
    use ErrorCode::{FencedMemberEpoch, GroupIdNotFound, UnknownMemberId};
    matches!(
        error.code(),
        Some(FencedMemberEpoch | GroupIdNotFound | UnknownMemberId)
    )
}

async fn send(
    client: &Client,
    identity: &Identity,
    epoch: i32,
    topics: Option<&[String]>,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    let api = ApiKey::ShareGroupHeartbeat;
    let group = identity.group.as_str();
    let request = ShareGroupHeartbeatRequest {
        group_id: identity.group.clone(),
        member_id: identity.member.clone(),
        member_epoch: epoch,
        rack_id: None,
        subscribed_topic_names: topics.map(|topics| topics.iter().map(Str::from).collect()),
    };
    let coordinator = client.coordinator(CoordinatorKey::Group(group)).await?;
    let version = coordinator.pick_at_most(api, 1)?;
    let response = coordinator.send(&request, version).await?;
    let message = response.error_message.as_deref();
    ClientError::check(api, group, response.error_code, message)?;
    Ok(response)
}
