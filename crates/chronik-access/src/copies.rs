//! Finds the copies that would let a client read or write records without the right to.

use chronik_client::{Client, ClientError};
use chronik_types::{ErrorCode, Principal};

use crate::authorizer::{ALLOW_EVERYONE, authorizer_config};

/// How a cluster keeps clients out, as far as one client can see it.
#[derive(Clone, Copy, Debug)]
pub struct Restrictions {
    /// Whether clients must authenticate.
    pub needs_login: bool,
    /// Whether the cluster has an authorizer.
    pub has_authorizer: bool,
    /// `allow.everyone.if.no.acl.found`, or `None` if the cluster hides it.
    pub allows_everyone: Option<bool>,
}

impl Restrictions {
    /// Examines a client's cluster. A cluster counts as needing a login if this client has one.
    pub async fn of(client: &Client) -> Result<Self, ClientError> {
        let has_authorizer = match client.acls().await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => false,
            Err(ClientError::Version { .. }) => false,
            Err(error) if error.code() != Some(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(error);
            }
            Ok(_) | Err(_) => true,
        };
        let security = &client.options().connection.security;
        let tls = security.tls.as_ref();
        let has_certificate = tls.is_some_and(|tls| tls.client_auth_cert_resolver.has_certs());
        let mut restrictions = Self {
            needs_login: security.sasl.is_some() || has_certificate,
            has_authorizer,
            allows_everyone: None,
        };
        if has_authorizer {
            let (config, hidden) = authorizer_config(client).await;
            restrictions.needs_login &= !config.super_users.contains(&Principal::anonymous());
            restrictions.allows_everyone = (!hidden.contains(&ALLOW_EVERYONE))
                .then_some(config.allow_everyone_if_no_acl_found);
        }
        Ok(restrictions)
    }

    /// Returns why `target` would expose the records of this cluster, as a phrase about the target.
    pub fn exposure(self, target: Self, brings_acls: bool) -> Option<&'static str> {
        // A topic is as closed as at the source if both clusters have this setting and the same ACLs.
        let is_alike = brings_acls && self.allows_everyone != Some(false);
        if self.has_authorizer && !target.has_authorizer {
            Some("has no authorizer")
        } else if self.needs_login && !target.needs_login {
            Some("serves clients without a login")
        } else if self.has_authorizer && target.allows_everyone == Some(true) && !is_alike {
            Some("has allow.everyone.if.no.acl.found=true")
        } else {
            None
        }
    }
}

/// Returns the topics that a redrive may write to if its operator names none, or `None` for any. Each producer of dead
/// letters can name any topic, so in a cluster with ACLs it could otherwise write there with the operator's rights.
pub async fn redrive_default(client: &Client) -> Result<Option<Vec<String>>, ClientError> {
    let restrictions = Box::pin(Restrictions::of(client)).await?;
    Ok(restrictions.has_authorizer.then(Vec::new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_target_that_lacks_a_restriction_of_the_source_exposes_its_records() {
        let cluster = |needs_login, has_authorizer, allows_everyone| Restrictions {
            needs_login,
            has_authorizer,
            allows_everyone,
        };
        let open = cluster(false, false, None);
        let logins = cluster(true, false, None);
        let closed = cluster(true, true, Some(false));
        let lenient = cluster(true, true, Some(true));
        let kafka = cluster(true, true, None);
        for (source, target, brings_acls, is_exposed) in [
            (open, open, false, false),
            (open, closed, false, false),
            (logins, open, false, true),
            (logins, logins, false, false),
            (closed, logins, false, true),
            (closed, closed, false, false),
            (closed, lenient, true, true),
            (kafka, lenient, false, true),
            (kafka, lenient, true, false),
        ] {
            let exposure = source.exposure(target, brings_acls);
            assert_eq!(exposure.is_some(), is_exposed, "{source:?} to {target:?}");
        }
    }
}
