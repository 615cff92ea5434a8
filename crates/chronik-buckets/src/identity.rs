//! Makes the credentials that are configured for S3 available for requests to other AWS services.

use std::sync::Arc;
use std::time::Duration;

use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::Instant;
use object_store::aws::AwsCredentialProvider;

use crate::{Access, SetupError, credentials, errors};

/// After this time the credential files are read again, because their keys may have been rotated.
const AGE_MAX: Duration = Duration::from_secs(300);

/// An AWS access key. It does not implement `Debug`, because it holds a secret.
pub struct AwsKeys {
    /// The access key id.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of a temporary key.
    pub token: Option<String>,
}

/// The source of credentials that the AWS environment variables and profiles select.
pub struct AwsIdentity {
    access: Access,
    clock: Clock,
    provider: Mutex<(AwsCredentialProvider, Instant)>,
    /// The region, if the environment variables or the profile set one.
    pub region: Option<String>,
}

fn find(access: &Access) -> Result<(AwsCredentialProvider, Option<String>), SetupError> {
    let (client, region) =
        credentials::s3("unused", access).map_err(|error| error.without_secrets(access))?;
    Ok((Arc::clone(client.credentials()), region))
}

impl AwsIdentity {
    /// Finds the source of credentials, without making a request. Fails if no credentials are configured.
    pub fn new(access: Access) -> Result<Self, SetupError> {
        let (provider, region) = find(&access)?;
        let clock = Clock::real();
        Ok(Self {
            provider: Mutex::new((provider, clock.now())),
            access,
            clock,
            region,
        })
    }

    /// Returns the current keys. An error never contains a secret.
    pub async fn keys(&self) -> Result<AwsKeys, String> {
        let (mut provider, found_at) = self.provider.lock().clone();
        if self.clock.now().since(found_at) > AGE_MAX {
            provider = find(&self.access).map_err(|error| error.to_string())?.0;
            *self.provider.lock() = (Arc::clone(&provider), self.clock.now());
        }
        let keys = provider.get_credential().await;
        let keys = keys.map_err(|error| errors::to_io_error(&error, &self.access).to_string())?;
        Ok(AwsKeys {
            id: keys.key_id.clone(),
            secret: keys.secret_key.clone(),
            token: keys.token.clone(),
        })
    }
}
