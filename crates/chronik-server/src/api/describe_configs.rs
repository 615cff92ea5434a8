//! DescribeConfigs: v1-v4. Returns the configurations of topics, this broker, all brokers, groups and client metrics.
//! It also returns this node's log levels. Each value is returned with its source.
//!
//! Behaviour: a sensitive value is never shown, and an unknown configuration counts as sensitive. A large response is
//! charged to the memory budget, and resources that do not fit get INVALID_REQUEST. Version notes: v1 adds synonyms; v3
//! adds types and documentation.

mod entries;
mod frame;

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{ApiError, ConfigResource};
use chronik_io::WaitCause;
use chronik_protocol::EncodeError;
use chronik_protocol::generated::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use chronik_protocol::generated::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
};
use chronik_types::ErrorCode;

use self::entries::{Entries, Wanted};
use self::frame::FrameBuilder;
use super::access::TopicKey;
use super::config_resource::{Resource, authorize, described, invalid};
use super::{Access, Completed, Context, Handled, Handler, message};

/// A response up to this size is built without waiting for the memory budget.
const SMALL_RESPONSE_BYTES: usize = 256 << 10;
/// The limit for the encoded results, which is half of the largest possible frame.
const WIRE_BYTES_MAX: usize = 1 << 30;

pub(super) struct DescribeConfigs;

impl Handler for DescribeConfigs {
    type Request = DescribeConfigsRequest;
    const VERSIONS: RangeInclusive<i16> = 1..=4;
    const ACCESS: Access<DescribeConfigsRequest> = Access::topics(AclOperation::DescribeConfigs);

    async fn handle(
        context: Context,
        request: DescribeConfigsRequest,
    ) -> Handled<DescribeConfigsResponse> {
        let image = context.node.image();
        let entries = Entries {
            in_force: context.node.in_force(&image),
            log_levels: &*context.node.log_levels,
            synonyms: request.include_synonyms,
            documentation: request.include_documentation,
        };
        let mut results = Results::new(&context, &entries, &request.resources);
        results.extend_while(|frame| frame.wire_bytes() < SMALL_RESPONSE_BYTES);
        let budget = &context.node.budgets.replies;
        let env = &context.node.env;
        let mut held = None;
        for bytes in [budget.total() / 16, budget.total() / 4 * 3] {
            if results.is_complete() {
                break;
            }
            // The response did not fit into the reserved memory. Discard the results, make a larger reservation, and
            // build the results again. They cannot be kept, because a request must hold no memory when it waits for the
            // memory budget.
            results = Results::new(&context, &entries, &request.resources);
            drop(held.take());
            let reserved = budget.reserve_reported(bytes, env, WaitCause::ResponseMemory);
            held = reserved.await.ok();
            results.extend_within(bytes).await;
        }
        if let Some(held) = &mut held {
            held.shrink_to(results.frame.as_ref().map_or(0, FrameBuilder::memory));
        }
        results.refuse_rest();
        let frame = results.frame;
        let throttle = context
            .quota
            .as_ref()
            .map(|quota| quota.record_thread_time());
        let throttle = throttle.map_or(0, super::throttle_time::millis);
        let response = DescribeConfigsResponse {
            results: results.errors,
            ..DescribeConfigsResponse::default()
        };
        Handled::Now(Completed {
            frame: Some(frame.map(|frame| frame.finish(context.correlation_id, throttle))),
            held,
            ..response.into()
        })
    }
}

type Found = Result<Vec<DescribeConfigsResourceResult>, ApiError>;

/// Builds the results of one request, resource by resource.
struct Results<'a> {
    context: &'a Context,
    entries: &'a Entries<'a>,
    /// The resources that have no result yet.
    rest: &'a [DescribeConfigsResource],
    frame: Result<FrameBuilder, EncodeError>,
    /// The error codes among the results, for the metrics.
    errors: Vec<DescribeConfigsResult>,
}

impl<'a> Results<'a> {
    fn new(
        context: &'a Context,
        entries: &'a Entries<'a>,
        resources: &'a [DescribeConfigsResource],
    ) -> Self {
        Self {
            context,
            entries,
            rest: resources,
            frame: Ok(FrameBuilder::new(context.version)),
            errors: Vec::new(),
        }
    }

    fn is_complete(&self) -> bool {
        self.rest.is_empty() || self.frame.is_err()
    }

    /// Describes resources for as long as `has_space` holds.
    fn extend_while(&mut self, has_space: impl Fn(&FrameBuilder) -> bool) {
        while let Some(requested) = self.rest.first()
            && self.frame.as_ref().is_ok_and(&has_space)
        {
            let own = self.context.node.config.node_id;
            let wanted = Wanted::new(requested.configuration_keys.as_deref());
            let kind = requested.resource_type;
            let name = &requested.resource_name;
            let found = authorize(self.context, AclOperation::DescribeConfigs, kind, name)
                .and_then(|()| described(kind, name, own))
                .and_then(|resource| describe(self.context, self.entries, &resource, &wanted));
            self.push(found);
        }
    }

    /// Describes resources until the results take up `memory` bytes. Yields to other tasks along the way.
    async fn extend_within(&mut self, memory: usize) {
        let fits =
            |frame: &FrameBuilder| frame.memory() < memory && frame.wire_bytes() < WIRE_BYTES_MAX;
        while !self.rest.is_empty()
            && let Ok(frame) = &self.frame
            && fits(frame)
        {
            let pause_at = frame.wire_bytes() + SMALL_RESPONSE_BYTES;
            self.extend_while(|frame| fits(frame) && frame.wire_bytes() < pause_at);
            tokio::task::yield_now().await;
        }
    }

    /// Fails the remaining resources. Only the first error has a message, so that the errors are no larger than the
    /// request.
    fn refuse_rest(&mut self) {
        let mut first = Some(invalid(
            "The response exceeds the broker's memory budget; describe fewer resources per request.",
        ));
        while !self.is_complete() {
            let bare = || ApiError::bare(ErrorCode::InvalidRequest);
            self.push(Err(first.take().unwrap_or_else(bare)));
        }
    }

    /// Adds the result of the next resource.
    fn push(&mut self, found: Found) {
        let (Some(requested), Ok(frame)) = (self.rest.split_off_first(), &mut self.frame) else {
            return;
        };
        let result = result(requested, found);
        if let Err(error) = frame.push(&result) {
            self.frame = Err(error);
        }
        if result.error_code != ErrorCode::None.code() {
            self.errors.push(DescribeConfigsResult {
                error_code: result.error_code,
                ..DescribeConfigsResult::default()
            });
        }
    }
}

fn describe(
    context: &Context,
    entries: &Entries<'_>,
    resource: &Resource,
    wanted: &Wanted<'_>,
) -> Found {
    Ok(match resource {
        Resource::Loggers => entries.loggers(wanted),
        Resource::Stored(ConfigResource::Topic(name)) => {
            let found = context.resolve_topic(
                entries.in_force.settings.image,
                TopicKey::Name(name.as_str()),
            );
            found.map_err(ApiError::bare)?;
            entries.topic(name, wanted)
        }
        Resource::Stored(ConfigResource::Broker(_)) => entries.broker(wanted),
        Resource::Stored(ConfigResource::ClusterDefault) => entries.cluster_default(wanted),
        Resource::Stored(group @ ConfigResource::Group(_)) => entries.group(group, wanted),
        Resource::Stored(metrics @ ConfigResource::ClientMetrics(_)) => {
            entries.client_metrics(metrics, wanted)
        }
    })
}

fn result(requested: &DescribeConfigsResource, found: Found) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult {
        resource_type: requested.resource_type,
        resource_name: requested.resource_name.clone(),
        ..DescribeConfigsResult::default()
    };
    match found {
        Ok(configs) => result.configs = configs,
        Err(error) => {
            result.error_code = error.code.code();
            // If there is no message, Kafka sends an empty string instead of null.
            result.error_message = message(error.message).or(result.error_message);
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use chronik_controller::MetadataImage;

    use super::*;
    use crate::telemetry::log_levels::NoLogLevels;
    use chronik_settings::broker::BrokerSettings;
    use chronik_settings::in_force::{Adjustments, InForce};
    use chronik_settings::{NodeConfig, Source};

    #[test]
    fn the_cluster_secret_is_listed_without_its_value() {
        const NAME: &str = "chronik.cluster.secret";
        let image = MetadataImage::default();
        let secret = "nobody else knows it".to_owned();
        let config = NodeConfig::resolve([(NAME.to_owned(), secret, Source::Environment)]);
        let config = config.expect("is legal");
        let entries = Entries {
            in_force: InForce {
                settings: BrokerSettings {
                    image: &image,
                    config: &config,
                },
                adjustments: &Adjustments::default(),
            },
            log_levels: &NoLogLevels,
            synonyms: true,
            documentation: true,
        };
        let listed = entries.broker(&Wanted::new(Some(&[NAME.into()])));
        let [listed] = listed.as_slice() else {
            panic!("{listed:?}");
        };
        assert!(listed.is_sensitive && listed.value.is_none(), "{listed:?}");
        assert_eq!(listed.config_source, 4);
        assert!(!format!("{listed:?}").contains("nobody"), "{listed:?}");
    }
}
