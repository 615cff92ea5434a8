//! Tracks the credential that each open connection logged in with, so that revoking a credential closes its
//! connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_controller::{Credentials, SecretBytes};
use chronik_io::sync::Mutex;
use chronik_types::Timestamp;
use tokio::sync::oneshot;

use super::CredentialSource;

/// The sessions of a node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    next_id: u64,
    /// Dropping the sender notifies the connection.
    open: BTreeMap<u64, (Login, oneshot::Sender<()>)>,
}

/// The credential that a connection has logged in with.
pub struct Login {
    source: CredentialSource,
    /// The stored key of a password, at the time of the login.
    key: Option<SecretBytes>,
}

impl Login {
    pub fn new(source: CredentialSource, stored: &Credentials) -> Self {
        let key = source.stored_key(stored).cloned();
        Self { source, key }
    }

    /// Whether the connection has logged in with a former password of one of these users.
    fn is_outdated(&self, stored: &Credentials, users: &[&str]) -> bool {
        matches!(&self.source, CredentialSource::Scram(user, ..) if users.contains(&user.as_str()))
            && self.key.as_ref() != self.source.stored_key(stored)
    }
}

/// A connection's entry, which is removed when this is dropped.
pub struct Registration {
    sessions: Sessions,
    id: u64,
}

/// Completes when a session's credential is revoked, or its [`Registration`] is dropped.
pub struct Revocation(oneshot::Receiver<()>);

impl Sessions {
    /// Registers a connection's credential. The caller must check the credential again afterwards, because it may have
    /// been revoked just before.
    pub fn register(&self, login: Login) -> (Registration, Revocation) {
        let (sender, receiver) = oneshot::channel();
        let mut table = self.0.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.open.insert(id, (login, sender));
        let sessions = self.clone();
        (Registration { sessions, id }, Revocation(receiver))
    }

    /// Notifies the connections whose credential was deleted or has expired, and those that have logged in with a
    /// former password of the users in `disconnected`. Returns the current credentials.
    /// `read` is called under the lock. Otherwise a session that registered with a new credential in between would be
    /// checked against older credentials, and be revoked by mistake.
    pub fn revoke(
        &self,
        read: impl FnOnce() -> Credentials,
        disconnected: &[&str],
        now: Timestamp,
    ) -> Credentials {
        let open = &mut self.0.lock().open;
        let stored = read();
        open.retain(|_, (login, _)| {
            !login.source.is_revoked(&stored, now) && !login.is_outdated(&stored, disconnected)
        });
        stored
    }
}

impl Registration {
    /// Replaces the credential after a re-authentication, which may have used another delegation token.
    pub fn replace(&self, login: Login) {
        if let Some((current, _)) = self.sessions.0.lock().open.get_mut(&self.id) {
            *current = login;
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.sessions.0.lock().open.remove(&self.id);
    }
}

impl Revocation {
    pub async fn wait(self) {
        let _ = self.0.await;
    }
}
