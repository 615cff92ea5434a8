//! What the binary needs of the node to apply the files of `chronik.apply`.

use std::sync::Arc;

use chronik_controller::{MetadataImage, ScramMechanism};
use chronik_io::task::{self, BoxFuture};
use chronik_security::sasl::keys;
use chronik_types::Principal;

use crate::broker::Broker;
use crate::listener::internal_client::InternalClient;
use crate::remote::Remote;
use crate::services::Services;
use crate::tables::NodeAccess;
use crate::telemetry::health::FilesStatus;

/// Access as a super user, without a listener or a login.
pub struct StartupAccess {
    /// Its requests pass the admission and the audit log like any others.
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

    /// Whether a user's stored credential has this password. `mechanism` is Kafka's number.
    pub fn has_password(
        &self,
        user: &str,
        mechanism: i8,
        password: &str,
    ) -> BoxFuture<'static, bool> {
        let (image, user, password) = (self.broker.image(), user.to_owned(), password.to_owned());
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

    /// The metadata with every committed change; `None` if no controller confirms that.
    pub async fn current_image(&self) -> Option<Arc<MetadataImage>> {
        self.broker
            .confirm_metadata()
            .await
            .then(|| self.broker.image())
    }

    /// The metadata of the other clusters that have a backup in this node's store.
    pub async fn other_backups(&self) -> Result<Vec<MetadataImage>, String> {
        self.remote
            .other_backups()
            .await
            .map_err(|error| error.to_string())
    }

    /// Sets what `/readyz` says about the files.
    pub fn report(&self, status: FilesStatus) {
        self.broker.health.set_files_status(status);
    }
}
