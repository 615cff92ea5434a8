//! UpdateFeatures: v0-v2. Finalises feature levels: either all requested levels or none (KIP-584).
//!
//! Version notes: v0 has a flag that allows a downgrade; v1 adds the upgrade type (KIP-778) and validate-only requests;
//! v2 drops the results per feature.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_controller::{FeatureUpdate, UpgradeType};
use chronik_protocol::generated::update_features_request::{
    FeatureUpdateKey, UpdateFeaturesRequest,
};
use chronik_protocol::generated::update_features_response::{
    UpdatableFeatureResult, UpdateFeaturesResponse,
};

use super::{Access, Context, Handled, Handler, message};

pub(super) struct UpdateFeatures;

impl Handler for UpdateFeatures {
    type Request = UpdateFeaturesRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ACCESS: Access<UpdateFeaturesRequest> =
        Access::cluster(AclOperation::Alter, |_, _, error| UpdateFeaturesResponse {
            error_code: error.code.code(),
            error_message: message(error.message),
            ..UpdateFeaturesResponse::default()
        });

    async fn handle(
        context: Context,
        request: UpdateFeaturesRequest,
    ) -> Handled<UpdateFeaturesResponse> {
        let updates = request.feature_updates.iter();
        let submitted = chronik_controller::UpdateFeatures {
            updates: updates
                .map(|update| read(context.version, update))
                .collect(),
            validate_only: request.validate_only,
        };
        let result = context
            .submit(submitted, request.timeout_ms)
            .await
            .flatten();
        let mut response = UpdateFeaturesResponse {
            error_message: None,
            ..UpdateFeaturesResponse::default()
        };
        match result {
            Ok(()) if context.version <= 1 => {
                let done = |update: FeatureUpdateKey| UpdatableFeatureResult {
                    feature: update.feature,
                    error_code: 0,
                    // Kafka sends this message on success.
                    error_message: Some("NONE".into()),
                };
                response.results = request.feature_updates.into_iter().map(done).collect();
            }
            Ok(()) => {}
            Err(error) => {
                response.error_code = error.code.code();
                response.error_message = message(error.message);
            }
        }
        response.into()
    }
}

fn read(version: i16, update: &FeatureUpdateKey) -> FeatureUpdate {
    let upgrade_type = match update.upgrade_type {
        _ if version == 0 && update.allow_downgrade => Some(UpgradeType::SafeDowngrade),
        1 => Some(UpgradeType::Upgrade),
        2 => Some(UpgradeType::SafeDowngrade),
        3 => Some(UpgradeType::UnsafeDowngrade),
        _ => None,
    };
    FeatureUpdate {
        feature: update.feature.to_string(),
        level: update.max_version_level,
        upgrade_type,
    }
}
