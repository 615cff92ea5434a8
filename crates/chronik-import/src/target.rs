//! The steps at the target that a migration and a restore share.

use std::sync::Arc;

use chronik_client::ConfigChange;
use chronik_controller::topic_import::{self, Promotion};
use chronik_types::ErrorCode;

use crate::endpoint::{Bounds, Endpoint, Fault, Partition, with_nothing};
use crate::topics::{PARTITIONS_PER_REQUEST, TOPICS_PER_REQUEST};
use crate::{Error, TopicCopy, requests};

impl Endpoint {
    pub(crate) async fn add_partitions(&self, copy: &mut TopicCopy) -> Result<(), Error> {
        while copy.target_partitions < copy.partitions {
            let step = (copy.target_partitions).saturating_add(PARTITIONS_PER_REQUEST);
            let count = step.min(copy.partitions);
            match (self.client.create_partitions(&copy.name, count)).await {
                Ok(()) => {}
                // The topic has that many: an earlier attempt or another command has added them.
                Err(error) if error.code() == Some(ErrorCode::InvalidPartitions) => {}
                Err(error) => return Err(Error::Target(error)),
            }
            copy.target_partitions = count;
        }
        Ok(())
    }

    /// Replaces `chronik.import.source` by `chronik.import.promoted`, which is the promotion.
    pub(crate) async fn promote(
        &self,
        topics: &[Arc<TopicCopy>],
        bounds: &[Bounds],
    ) -> Result<(), Error> {
        let mut ends = bounds.iter().map(|bounds| bounds.end);
        let changes = topics.iter().map(|topic| {
            let count = usize::try_from(topic.partitions).unwrap_or(0);
            let promotion = Promotion {
                source: topic.identity.clone(),
                ends: Some(ends.by_ref().take(count).collect()),
            };
            let changes = vec![
                ConfigChange::Delete(topic_import::SOURCE.to_owned()),
                ConfigChange::Set(topic_import::PROMOTED.to_owned(), promotion.encode()),
            ];
            (topic.name.clone(), changes)
        });
        for changes in changes.collect::<Vec<_>>().chunks(TOPICS_PER_REQUEST) {
            let altered = self.client.alter_topics(changes).await;
            altered.map_err(|error| {
                Error::Failed(format!(
                    "some of the topics may be promoted (target: {error}); run the command again"
                ))
            })?;
        }
        Ok(())
    }

    /// Returns once every leader refuses imports, and so takes writes.
    pub(crate) async fn await_promotion(&self, partitions: &[Partition]) -> Result<(), Error> {
        let mut partitions = partitions.to_vec();
        partitions.retain(|it| it.id.get() < it.topic.target_partitions);
        let attempt = || async {
            let routes = with_nothing(&self.routes(&partitions).await);
            let probed = self.ask_leaders(routes, requests::probe).await;
            let results = probed.into_iter().map(|probed| match probed {
                Err(Fault::Promoted) => Ok(()),
                Err(fault) => Err(fault),
                Ok(_) => Err(Fault::Transient("its leader still imports".to_owned())),
            });
            results.collect()
        };
        (self.until_all_succeed(&partitions, attempt).await).map(drop)
    }
}
