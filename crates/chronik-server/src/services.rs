//! Bundles the broker with the services that are built on it. Listeners pass this bundle to the request handlers.

use std::ops::Deref;
use std::sync::Arc;

use crate::broker::Broker;
use crate::diagnostics::Diagnostics;
use crate::health::ClusterHealth;
use crate::registry::Registry;
use crate::remote::Remote;
use crate::share::Shares;
use crate::tables::Tables;

pub(crate) struct Services {
    pub(crate) broker: Arc<Broker>,
    pub(crate) diagnostics: Arc<Diagnostics>,
    pub(crate) cluster_health: Arc<ClusterHealth>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) remote: Arc<Remote>,
    pub(crate) shares: Arc<Shares>,
    pub(crate) tables: Tables,
}

/// `Services` dereferences to the broker, because nearly every handler needs only the broker.
impl Deref for Services {
    type Target = Arc<Broker>;

    fn deref(&self) -> &Arc<Broker> {
        &self.broker
    }
}

impl Services {
    /// Called after a corrupt range of a partition was repaired or dropped. If this node runs a coordinator for the
    /// partition, the coordinator reloads its state.
    pub(crate) fn reload_coordinator(&self, partition: &crate::replica::partition::Partition) {
        let image = self.broker.image();
        self.broker.groups.reload(&image, partition);
        self.broker.transactions.reload(&image, partition);
        self.registry.reload(partition);
    }
}
