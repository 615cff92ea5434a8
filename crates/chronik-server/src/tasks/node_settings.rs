//! Shares this node's settings that delete data, and its protections, with the other nodes through the metadata log.
//!
//! Out of scope: choosing the safest value (`chronik-settings`: `safest`).

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::IncrementalAlterConfigs;
use chronik_settings::safest::shared_values;
use chronik_types::ChronikVersion;

use crate::broker::Broker;

const RETRY: Duration = Duration::from_secs(1);
const TIMEOUT_MS: i32 = 5_000;

/// Runs for ever. It need not wait for the feature level to be finalised, because older nodes ignore the values.
pub(crate) async fn share(node: Arc<Broker>) {
    let mut images = node.image.clone();
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        let me = node.config.node_id;
        let may_share = node.broker_epoch().is_some()
            && image.is_active(me)
            && image
                .running_node_without(ChronikVersion::SafeDefaults)
                .is_none();
        if may_share {
            let own = node.config.own_protections();
            let protections = (image.protections_of(me) != own).then(|| own.report_of(me));
            let settings = || image.share_node_settings(me, shared_values(&node.config));
            let Some(alteration) = protections.or_else(settings) else {
                break;
            };
            let request = IncrementalAlterConfigs {
                author: None,
                resources: vec![alteration],
                validate_only: false,
            };
            // The next image shows whether the request has succeeded.
            let _ = node.submit(request, TIMEOUT_MS).await;
        }
        // The images end when the metadata log fails, and the node then stops.
        if let Ok(Err(_)) = tokio::time::timeout(RETRY, images.changed()).await {
            break;
        }
    }
    std::future::pending().await
}
