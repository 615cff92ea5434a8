//! Gives the `chronik` binary access to a node, so that the binary can apply the files listed in `chronik.apply`.

use std::sync::Arc;

use chronik_controller::{MetadataImage, ScramMechanism};
use chronik_io::task::{self, BoxFuture};
use chronik_security::sasl::keys;
use chronik_types::{AnyError, Principal};

use crate::broker::Broker;
use crate::listener::internal_client::InternalClient;
use crate::remote::Remote;
use crate::services::Services;
use crate::tables::NodeAccess;
use crate::telemetry::health::FilesStatus;

/// Access as a super user, without a listener or a login.
pub struct StartupAccess {
    /// The internal client. Its requests go through the same request handling and audit log as those of any other
    /// client.
    pub client: Arc<dyn NodeAccess>,
    broker: Arc<Broker>,
    remote: Arc<Remote>,
}

impl StartupAccess {
    pub(super) fn new(broker: &Arc<Broker>, services: &Arc<Services>) -> Self {
        Self {
            client: Arc::new(InternalClient::new(services, Principal::startup_files())),
            broker: Arc::clone(broker),
            remote: Arc::clone(&services.remote),
        }
    }

    /// Whether a user's stored SCRAM credential matches this password. `mechanism` is Kafka's code for the SCRAM
    /// mechanism.
    pub fn has_password(
        &self,
        user: &str,
        mechanism: i8,
        password: &str,
    ) -> BoxFuture<'static, bool> {
        let image = self.broker.image();
        let user = user.to_owned();
        let password = password.to_owned();
        Box::pin(task::blocking(move || {
            let found = ScramMechanism::from_code(mechanism).and_then(|mechanism| {
                Some((mechanism, image.credentials().scram(&user, mechanism)?))
            });
            found.is_some_and(|(mechanism, stored)| {
                keys::derive(
                    mechanism,
                    password.as_bytes(),
                    &stored.salt.0,
                    stored.iterations,
                ) == *stored
            })
        }))
    }

    /// An image with every committed change, or `None` if no controller confirms that the image is current.
    pub async fn current_image(&self) -> Option<Arc<MetadataImage>> {
        self.broker
            .confirm_metadata()
            .await
            .then(|| self.broker.image())
    }

    /// The metadata of the other clusters that have a backup in this node's store.
    pub async fn other_backups(&self) -> Result<Vec<MetadataImage>, AnyError> {
        Ok(self.remote.other_backups().await?)
    }

    /// Sets the status of the `chronik.apply` files, which `/readyz` reports.
    pub fn report(&self, status: FilesStatus) {
        self.broker.health.set_files_status(status);
    }
}
