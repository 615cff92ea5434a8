//! The console's requests to the schema registry. Reading never creates `_schemas` or takes it over.

use std::sync::Arc;

use chronik_controller::registry_topic::TOPIC;

use super::RegistryCall;
use crate::broker::Broker;
use crate::coordinator::registry::interface::RegistryResponse;

impl Broker {
    /// Whether the registry owns `_schemas`, or a request to this node's listener would create it.
    pub(crate) fn has_registry(&self) -> bool {
        let image = self.image();
        image.registry_topic().is_some()
            || (self.config.registry.is_some() && image.topic(TOPIC).is_none())
    }

    /// Like [`Self::call_registry`], but before `_schemas` exists a read finds an empty registry.
    pub(crate) async fn call_registry_for_console(
        self: &Arc<Self>,
        call: RegistryCall,
    ) -> RegistryResponse {
        let unavailable = |text| RegistryResponse::error(503, 50301, text);
        if self.image().registry_topic().is_none()
            && !(self.knows_its_cluster().await && self.confirm_metadata().await)
        {
            return unavailable("The cluster has no controller");
        }
        if !self.has_registry() {
            return unavailable("The built-in schema registry is not in use");
        }
        if self.image().registry_topic().is_none() {
            match self.admit_to_registry(&call).await {
                Ok((_, access)) if access.writes => {}
                Ok((registry, _)) => {
                    let environment = self.registry_environment(&call);
                    return registry.serve_empty(call.request, environment).await;
                }
                Err(refusal) => return refusal,
            }
        }
        self.call_registry(call).await
    }
}
