//! GetTelemetrySubscriptions and PushTelemetry: v0. Clients send their own metrics (KIP-714).
//!
//! Neither needs an ACL. The node requests cumulative values and offers no compression, so the latest
//! payload of a client is complete and can be stored as it is.

use std::ops::RangeInclusive;

use chronik_protocol::generated::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};
use chronik_types::{ErrorCode, Uuid};

use super::{Access, Context, Handled, Handler};
use crate::telemetry::client_metrics::{Client, Push, Rejection};

pub(super) struct GetTelemetrySubscriptions;

impl Handler for GetTelemetrySubscriptions {
    type Request = GetTelemetrySubscriptionsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> = Access::OPEN;

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<GetTelemetrySubscriptionsResponse> {
        let node = &context.node;
        let instance_id = match request.client_instance_id {
            id if id.is_zero() => node.env.rng.uuid(),
            id => id,
        };
        let client = client(&context, instance_id);
        let metrics = &node.client_metrics;
        let subscription = metrics.subscriptions(&node.image()).of(&client);
        let response = match metrics.subscribe(node.env.clock.now(), &client, &subscription) {
            Ok(()) => GetTelemetrySubscriptionsResponse {
                // Always return the instance id. The Java client rejects a response with a zero id, even if its request
                // already contained the id.
                client_instance_id: instance_id,
                subscription_id: subscription.id,
                push_interval_ms: subscription.interval.as_millis() as i32,
                telemetry_max_bytes: payload_bytes_max(&context).try_into().unwrap_or(i32::MAX),
                requested_metrics: subscription.prefixes.into_iter().map(Into::into).collect(),
                ..Default::default()
            },
            Err(rejection) => GetTelemetrySubscriptionsResponse {
                error_code: error_code(rejection).code(),
                ..Default::default()
            },
        };
        response.into()
    }
}

pub(super) struct PushTelemetry;

impl Handler for PushTelemetry {
    type Request = PushTelemetryRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> = Access::OPEN;

    async fn handle(context: Context, request: Self::Request) -> Handled<PushTelemetryResponse> {
        let node = &context.node;
        let client = client(&context, request.client_instance_id);
        let metrics = &node.client_metrics;
        let subscription = metrics.subscriptions(&node.image()).of(&client);
        let push = Push {
            subscription_id: request.subscription_id,
            is_terminating: request.terminating,
            is_compressed: request.compression_type != 0,
            payload: &request.metrics,
            payload_bytes_max: payload_bytes_max(&context),
        };
        let pushed = metrics.push(node.env.clock.now(), &client, &subscription, &push);
        let response = PushTelemetryResponse {
            error_code: pushed.err().map_or(0, |why| error_code(why).code()),
            ..Default::default()
        };
        response.into()
    }
}

fn client(context: &Context, instance_id: Uuid) -> Client<'_> {
    Client {
        instance_id,
        principal: &context.principal,
        client_id: context.client_id.as_ref().map_or("", |id| id.as_str()),
        address: context.connection.peer,
        software: context.connection.software.get(),
    }
}

/// The maximum size of one telemetry payload: the configured limit, but at most half of the memory for client metrics.
fn payload_bytes_max(context: &Context) -> usize {
    let (_, limit) = context.node.client_metrics.memory();
    context.node.config.telemetry_bytes_max.min(limit / 2)
}

const fn error_code(rejection: Rejection) -> ErrorCode {
    match rejection {
        Rejection::NoInstanceId | Rejection::OtherPrincipal | Rejection::Terminated => {
            ErrorCode::InvalidRequest
        }
        Rejection::TooEarly => ErrorCode::ThrottlingQuotaExceeded,
        Rejection::UnknownSubscription => ErrorCode::UnknownSubscriptionId,
        Rejection::Compressed => ErrorCode::UnsupportedCompressionType,
        Rejection::TooLarge => ErrorCode::TelemetryTooLarge,
    }
}
