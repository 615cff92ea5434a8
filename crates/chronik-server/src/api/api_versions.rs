//! ApiVersions: v0-v5. Lists the APIs and versions that this node serves. The list comes from the table of handlers.
//!
//! Behaviour: an unknown version gets a v0 response with UNSUPPORTED_VERSION and the version range of ApiVersions
//! itself, so that the client can retry with a lower version (KIP-511). Produce is advertised from v0, although v0 to
//! v2 are refused. librdkafka up to 2.11.0 compresses batches only if v0 is advertised (KAFKA-18659).
//!
//! Version notes: v3 names the client's software (KIP-511) and lists features (KIP-584). Before v4, features with a
//! minimum level of 0 are left out (KAFKA-17011). In v5, the client names the cluster and node that it expects at this
//! address. If it has reached a different cluster or node, the client bootstraps again (KIP-1242).

use std::ops::RangeInclusive;

use chronik_protocol::generated::api_versions_request::ApiVersionsRequest;
use chronik_protocol::generated::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use chronik_protocol::{ApiKey, Str};
use chronik_settings::features::SUPPORTED;
use chronik_types::ErrorCode;

use super::{Access, Answer, Context, Handled, Handler, Refused, TABLE};

pub(super) struct ApiVersions;

impl Handler for ApiVersions {
    type Request = ApiVersionsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const ACCESS: Access<ApiVersionsRequest> = Access::OPEN;

    async fn handle(context: Context, request: ApiVersionsRequest) -> Handled<ApiVersionsResponse> {
        if context.version >= 3 {
            if let Err(code) = check(&context, &request) {
                return ApiVersionsResponse {
                    error_code: code.code(),
                    ..ApiVersionsResponse::default()
                }
                .into();
            }
            let software = (
                request.client_software_name.to_string(),
                request.client_software_version.to_string(),
            );
            tracing::debug!(
                event = "client_software",
                peer = %context.connection.peer,
                name = software.0,
                version = software.1
            );
            let _ = context.connection.software.set(software);
        }
        let image = context.node.image();
        let features = SUPPORTED
            .iter()
            .filter(|feature| context.version >= 4 || feature.min > 0);
        let mut api_keys = api_keys();
        if context.node.client_metrics.subscriptions(&image).is_empty() {
            // Hide the telemetry APIs if there are no client metrics subscriptions. Kafka does the same when it has no
            // metrics receiver. If these APIs were advertised, every librdkafka client would log a line about its
            // instance id.
            let telemetry = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry];
            api_keys.retain(|api| telemetry.iter().all(|key| key.code() != api.api_key));
        }
        ApiVersionsResponse {
            api_keys,
            supported_features: features
                .map(|feature| SupportedFeatureKey {
                    name: Str::from(feature.name),
                    min_version: feature.min,
                    max_version: feature.max,
                })
                .collect(),
            finalized_features_epoch: image
                .applied()
                .map_or(-1, |index| i64::try_from(index.get()).unwrap_or(i64::MAX)),
            finalized_features: image
                .features()
                .iter()
                .map(|(name, level)| FinalizedFeatureKey {
                    name: Str::from(name.as_str()),
                    max_version_level: *level,
                    min_version_level: *level,
                })
                .collect(),
            ..ApiVersionsResponse::default()
        }
        .into()
    }
}

fn check(context: &Context, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    let node = &context.node;
    let is_valid = is_valid_software_string(&request.client_software_name)
        && is_valid_software_string(&request.client_software_version)
        && request.cluster_id.is_some() == (request.node_id != -1);
    if !is_valid {
        return Err(ErrorCode::InvalidRequest);
    }
    let is_other = request.cluster_id.as_ref().is_some_and(|expected| {
        request.node_id != node.config.node_id.get()
            || node
                .cluster_id()
                .is_some_and(|own| own.to_string() != expected.as_str())
    });
    if is_other {
        Err(ErrorCode::RebootstrapRequired)
    } else {
        Ok(())
    }
}

fn api_keys() -> Vec<ApiVersion> {
    TABLE
        .iter()
        .filter(|api| !api.key.is_extension())
        .map(|api| ApiVersion {
            api_key: api.key as i16,
            min_version: if api.key == ApiKey::Produce {
                0
            } else {
                api.min
            },
            max_version: api.max,
        })
        .collect()
}

/// Kafka's rule for a software name or version: letters and digits, with `.` or `-` allowed except at either end.
fn is_valid_software_string(text: &str) -> bool {
    let inner = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'-');
    let edge = |c: Option<u8>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    edge(text.bytes().next()) && edge(text.bytes().last()) && text.bytes().all(inner)
}

/// Builds the response to a request with an unsupported version. The response uses v0, which every client can read.
pub(super) fn unsupported(correlation_id: i32) -> Result<Answer, Refused> {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: api_keys()
            .into_iter()
            .filter(|api| api.api_key == ApiKey::ApiVersions as i16)
            .collect(),
        ..ApiVersionsResponse::default()
    };
    super::encode(correlation_id, 0, response.into())
}
