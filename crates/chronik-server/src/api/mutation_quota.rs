//! Enforces `controller_mutation_rate` on the requests that create or delete partitions (KIP-599).
//!
//! The receiving node charges each topic's partitions to the quota before it submits the request. If the controller
//! refuses a topic, the node refunds that topic's charge. From CreateTopics v6, DeleteTopics v5 and CreatePartitions
//! v3, a topic gets THROTTLING_QUOTA_EXCEEDED if the quota is already used up. Older versions are throttled but never
//! refused.

use std::collections::BTreeMap;

use chronik_controller::{
    ApiError, ControllerRequest, ControllerResponse, ItemResult, MAX_RECORDS_PER_USER_REQUEST,
    TopicRef, TypedRequest,
};
use chronik_security::quota::RequestQuota;
use chronik_types::ErrorCode;

use super::Context;

impl Context {
    /// Like [`Self::submit`], but charges the change to the client's quota.
    pub(super) async fn submit_within_quota<R: TypedRequest>(
        &self,
        request: R,
        timeout_ms: i32,
    ) -> Result<R::Response, ApiError> {
        let quota = self.quota.as_deref();
        let Some(quota) = quota.filter(|quota| quota.limits_mutations()) else {
            return self.submit(request, timeout_ms).await;
        };
        let mut request = request.into_request();
        let charges = charge(self, quota, &mut request);
        let mut response = self
            .submit(request, timeout_ms)
            .await
            .inspect_err(|error| {
                // Do not refund the charge after a timeout, because the request is still carried out. A refund would
                // let every request with a timeout of 0 bypass the quota.
                if error.code != ErrorCode::RequestTimedOut {
                    let charged = charges.by_topic.values().flatten();
                    charged.for_each(|partitions| quota.refund_mutations(*partitions));
                }
            })?;
        let by_name = |name: &String| TopicRef::Name(name.clone());
        let to_name = |topic| match topic {
            TopicRef::Name(name) => name,
            TopicRef::Id(id) => id.to_string(),
        };
        match &mut response {
            ControllerResponse::CreateTopics(results) => charges.settle(results, by_name, to_name),
            ControllerResponse::CreatePartitions(results) => {
                charges.settle(results, by_name, to_name)
            }
            ControllerResponse::DeleteTopics(results) => {
                charges.settle(results, TopicRef::clone, |topic| topic);
            }
            _ => {}
        }
        Ok(R::response(response))
    }

    /// Charges an automatically created topic to the client's quota. The quota never refuses such a topic.
    pub(super) fn record_auto_created(&self, name: &str) {
        if let Some(quota) = &self.quota
            && let Some(partitions) = self.partition_count(&TopicRef::Name(name.to_owned()))
        {
            quota.record_mutations(u32::try_from(partitions).unwrap_or(u32::MAX));
        }
    }
}

/// Charges each topic of the request, and removes the topics that the quota refuses.
fn charge<'a>(
    context: &Context,
    quota: &'a RequestQuota,
    request: &mut ControllerRequest,
) -> Charges<'a> {
    let mut charges = Charges {
        quota,
        by_topic: BTreeMap::new(),
    };
    let version = context.version;
    match request {
        ControllerRequest::CreateTopics(create) if !create.validate_only => {
            create.topics.retain(|topic| {
                let name = TopicRef::Name(topic.name.clone());
                let partitions = match topic.partitions {
                    _ if context.partition_count(&name).is_some() => 0,
                    _ if !topic.assignments.is_empty() => topic.assignments.len(),
                    -1 => count(context.node.config.num_partitions),
                    partitions => count(partitions),
                };
                charges.admit(name, partitions, version >= 6)
            });
        }
        ControllerRequest::CreatePartitions(create) if !create.validate_only => {
            create.topics.retain(|topic| {
                let name = TopicRef::Name(topic.name.clone());
                let before = context.partition_count(&name);
                let added = before.map_or(0, |before| count(topic.count).saturating_sub(before));
                charges.admit(name, added, version >= 3)
            });
        }
        ControllerRequest::DeleteTopics(delete) => delete.topics.retain(|topic| {
            let partitions = context.partition_count(topic).unwrap_or(0);
            charges.admit(topic.clone(), partitions, version >= 5)
        }),
        _ => {}
    }
    charges
}

fn count(partitions: i32) -> usize {
    usize::try_from(partitions).unwrap_or(0)
}

struct Charges<'a> {
    quota: &'a RequestQuota,
    /// The number of partitions that were charged for each topic, or `None` if the quota refused the topic.
    by_topic: BTreeMap<TopicRef, Option<u32>>,
}

impl Charges<'_> {
    /// Charges a topic, and returns whether it stays in the request. A topic that is named twice is charged only once.
    fn admit(&mut self, topic: TopicRef, partitions: usize, may_refuse: bool) -> bool {
        let partitions = partitions.min(MAX_RECORDS_PER_USER_REQUEST);
        let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
        let charged = self.by_topic.entry(topic).or_insert_with(|| {
            if partitions > 0 && !may_refuse {
                self.quota.record_mutations(partitions);
            } else if partitions > 0 && !self.quota.try_record_mutations(partitions) {
                return None;
            }
            Some(partitions)
        });
        charged.is_some()
    }

    /// Refunds the topics that failed, and adds results for the topics that the quota refused.
    fn settle<K, T>(
        self,
        results: &mut Vec<(K, ItemResult<T>)>,
        to_topic: impl Fn(&K) -> TopicRef,
        to_key: impl Fn(TopicRef) -> K,
    ) {
        for (key, _) in results.iter().filter(|(_, result)| result.is_err()) {
            if let Some(Some(partitions)) = self.by_topic.get(&to_topic(key)) {
                self.quota.refund_mutations(*partitions);
            }
        }
        let error = ApiError::new(
            ErrorCode::ThrottlingQuotaExceeded,
            "The throttling quota has been exceeded.",
        );
        let refused = self.by_topic.into_iter();
        let refused = refused.filter(|(_, charged)| charged.is_none());
        results.extend(refused.map(|(topic, _)| (to_key(topic), Err(error.clone()))));
    }
}
