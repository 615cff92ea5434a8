//! Stores the cluster's protections for the node's next start, and stops a node that lacks one (I26).

use std::sync::Arc;

use chronik_controller::MetadataImage;
use chronik_controller::protections::Protections;
use chronik_io::{Env, ExitCode};
use chronik_settings::NodeConfig;

use crate::broker::Broker;
use crate::resources::data_dir::DataDir;

/// Checks each image before the request handlers get it.
pub(crate) struct ProtectionGuard {
    env: Env,
    config: Arc<NodeConfig>,
    data_dir: Arc<DataDir>,
    /// The protections that were last stored and checked.
    checked: Option<Protections>,
    has_warned: bool,
}

impl ProtectionGuard {
    pub(crate) fn new(node: &Broker) -> Self {
        Self {
            env: node.env.clone(),
            config: Arc::clone(&node.config),
            data_dir: Arc::clone(&node.data_dir),
            checked: None,
            has_warned: false,
        }
    }

    /// Does not return if this node must not serve. The image must have this process's registration, because an older
    /// one may require a protection that has since been disabled.
    pub(crate) async fn check(&mut self, image: &MetadataImage) {
        let required = image.protections();
        if self.checked.as_ref() == Some(&required) {
            return;
        }
        let stored = self.data_dir.store_protections(&self.env, &required).await;
        if let Err(why) = self.config.check_protections(&required) {
            self.env.exit.fatal(ExitCode::Failure, &why).await;
        }
        match stored {
            Ok(()) => self.checked = Some(required),
            Err(error) if !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(
                    event = "protections_not_stored",
                    %error,
                    "cannot store the cluster's protections in meta.properties; retrying at the next metadata change"
                );
            }
            Err(_) => {}
        }
    }
}
