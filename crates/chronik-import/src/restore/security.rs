//! Restores the users, ACLs and quotas from the catalog's metadata image.
//!
//! Invariant: the target's existing users, ACLs and quotas are never changed, and the ACLs are created before any
//! record is restored.

use std::collections::BTreeSet;

use chronik_client::{QuotaEntity, StoredCredential};
use chronik_controller::acl::Acl;
use chronik_controller::protections::{Protection, Protections};
use chronik_controller::{BrokerRegistration, MetadataImage, ScramMechanism};
use chronik_types::words::some_of;
use chronik_types::{AclBinding, CollectBTree, ErrorCode, SecurityProtocol};

use super::Restore;
use crate::error::Error;

const ITEMS_PER_REQUEST: usize = 500;

type Limits = Vec<(String, Option<f64>)>;

/// The users, ACLs and quotas that the backup has and the target lacks.
#[derive(Debug, Default)]
pub struct SecurityPlan {
    /// The names of the users.
    pub users: Vec<String>,
    /// The ACLs.
    pub acls: Vec<AclBinding>,
    /// The entities, each with its limits.
    pub quotas: Vec<(QuotaEntity, Limits)>,
    image: MetadataImage,
}

impl Restore<'_> {
    /// The protections of the backed-up cluster. In a backup of an older release, its ACLs and users imply them.
    /// There are none for a restore into the same cluster, or from an unreadable image, which must stay possible.
    pub fn protections(&self) -> Protections {
        let image = MetadataImage::decode(&self.backup.catalog.image).unwrap_or_default();
        if image.cluster_id().map(|id| id.to_string()) == self.target.client.cluster().id {
            return Protections::default();
        }
        let mut protections = image.protections();
        let has_logins = |broker: &BrokerRegistration| {
            let mut clients = broker
                .listeners
                .iter()
                .filter(|own| own.name != "chronik.internal");
            let sasl =
                [SecurityProtocol::SaslPlaintext, SecurityProtocol::SaslSsl].map(|of| of as i16);
            clients.all(|own| sasl.contains(&own.security_protocol))
        };
        if !protections.has(Protection::SecureDefaults) {
            protections
                .0
                .extend((!image.acls().is_empty()).then_some(Protection::Acls));
            protections.0.extend(
                image
                    .brokers()
                    .any(has_logins)
                    .then_some(Protection::Logins),
            );
        }
        protections
    }

    /// The client of the target.
    pub const fn client(&self) -> &chronik_client::Client {
        &self.target.client
    }

    /// Decides which users, ACLs and quotas to restore, and changes nothing. Fails if the backup has ACLs that the
    /// target would not enforce.
    pub async fn plan_security(&self) -> Result<SecurityPlan, Error> {
        let image = MetadataImage::decode(&self.backup.catalog.image).map_err(|error| {
            Error::Failed(format!(
                "cannot read the backup's users and ACLs: {error}. --no-security restores \
                                   without them"
            ))
        })?;
        let client = &self.target.client;
        let mut plan = SecurityPlan::default();
        // Skip ACLs with invalid hosts. Earlier releases stored such ACLs, but the target rejects them.
        let (invalid, valid): (Vec<_>, Vec<_>) =
            image.acls().iter().partition(|acl| acl.has_invalid_host());
        if !invalid.is_empty() {
            self.observer.warning(&format!(
                "not restored, because their hosts are invalid and match no client: {}",
                some_of(invalid)
            ));
        }
        plan.acls = valid.into_iter().map(Acl::binding).collect();
        if !image.acls().is_empty() {
            let existing = client.acls().await.map_err(|error| match error.code() {
                Some(ErrorCode::SecurityDisabled) => Error::Failed(
                    "the backup has ACLs, but the target has no authorizer, so every client could read the records. \
                     Secure it first, or pass --no-security".to_owned(),
                ),
                _ => Error::Target(error),
            })?;
            let existing: BTreeSet<_> = existing.into_iter().collect_btree();
            plan.acls.retain(|acl| !existing.contains(acl));
        }
        let users = ScramMechanism::ALL
            .into_iter()
            .flat_map(|of| image.credentials().users(of));
        let users: BTreeSet<_> = users.map(|(name, _)| name.to_owned()).collect_btree();
        if !users.is_empty() {
            let existing = client.users().await.map_err(Error::Target)?;
            let (kept, absent): (Vec<_>, _) = users
                .into_iter()
                .partition(|user| existing.contains_key(user));
            if !kept.is_empty() {
                self.observer.notice(&format!(
                    "these users exist, and keep their passwords: {}",
                    some_of(&kept)
                ));
            }
            let lacks_mechanism = |user: &&String| {
                let stored = ScramMechanism::ALL
                    .into_iter()
                    .filter(|of| image.credentials().scram(user, *of).is_some());
                existing[*user].len() < stored.count()
            };
            let partial = some_of(kept.iter().filter(lacks_mechanism));
            if !partial.is_empty() {
                self.observer.warning(&format!(
                    "these users lack a SCRAM mechanism that they had; set their \
                    passwords, or delete them and restore again: {partial}"
                ));
            }
            plan.users = absent;
        }
        if !image.client_quotas().is_empty() {
            let existing = client.quotas().await.map_err(Error::Target)?;
            for (entity, limits) in image.client_quotas().iter() {
                let parts = entity.parts().into_iter();
                let entity: QuotaEntity = parts
                    .map(|(kind, name)| (kind.to_owned(), name))
                    .collect_btree();
                let limits = limits
                    .iter()
                    .map(|(key, limit)| (key.name().to_owned(), Some(limit)));
                if !existing.contains_key(&entity) {
                    plan.quotas.push((entity, limits.collect()));
                }
            }
        }
        plan.image = image;
        Ok(plan)
    }

    pub(super) async fn create_acls(&self, plan: &SecurityPlan) -> Result<(), Error> {
        for acls in plan.acls.chunks(ITEMS_PER_REQUEST) {
            self.target
                .client
                .create_acls(acls)
                .await
                .map_err(Error::Target)?;
        }
        Ok(())
    }

    /// Creates the planned users and quotas. Called after the records are restored, so that no client logs in early and
    /// no quota slows the restore.
    pub(super) async fn create_users_and_quotas(&self, plan: &SecurityPlan) -> Result<(), Error> {
        let client = &self.target.client;
        for (entity, limits) in &plan.quotas {
            client
                .alter_quota(entity, limits)
                .await
                .map_err(Error::Target)?;
        }
        if plan.users.is_empty() {
            return Ok(());
        }
        // List the existing users again, because some may have been created since the plan was made. Restoring the
        // records can take hours.
        let existing = client.users().await.map_err(Error::Target)?;
        let users: Vec<_> = plan
            .users
            .iter()
            .filter(|user| !existing.contains_key(*user))
            .collect();
        for users in users.chunks(ITEMS_PER_REQUEST) {
            // Send one request per mechanism, because a request may contain only one credential per user.
            for mechanism in ScramMechanism::ALL {
                let credentials = users.iter().filter_map(|user| {
                    let stored = plan.image.credentials().scram(user, mechanism)?;
                    Some(StoredCredential {
                        user,
                        mechanism: mechanism as i8,
                        iterations: stored.iterations,
                        salt: &stored.salt.0,
                        stored_key: &stored.stored_key.0,
                        server_key: &stored.server_key.0,
                    })
                });
                let credentials: Vec<_> = credentials.collect();
                client
                    .set_stored_credentials(&credentials)
                    .await
                    .map_err(Error::Target)?;
            }
        }
        Ok(())
    }
}
