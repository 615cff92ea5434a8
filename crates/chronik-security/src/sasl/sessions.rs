//! Tracks the credential that each open connection logged in with, so that revoking a credential closes its
//! connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_controller::Credentials;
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
    open: BTreeMap<u64, (CredentialSource, oneshot::Sender<()>)>,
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
    pub fn register(&self, source: CredentialSource) -> (Registration, Revocation) {
        let (sender, receiver) = oneshot::channel();
        let mut table = self.0.lock();
        let id = table.next_id;
        table.next_id += 1;
        table.open.insert(id, (source, sender));
        let sessions = self.clone();
        (Registration { sessions, id }, Revocation(receiver))
    }

    /// Notifies the connections whose credential was deleted or has expired, and returns the current credentials.
    /// `read` is called under the lock. Otherwise a session that registered with a new credential in between would be
    /// checked against older credentials, and be revoked by mistake.
    pub fn revoke(&self, read: impl FnOnce() -> Credentials, now: Timestamp) -> Credentials {
        let open = &mut self.0.lock().open;
        let stored = read();
        open.retain(|_, (source, _)| !source.is_revoked(&stored, now));
        stored
    }
}

impl Registration {
    /// Replaces the credential after a re-authentication, which may have used another delegation token.
    pub fn replace(&self, source: CredentialSource) {
        if let Some((current, _)) = self.sessions.0.lock().open.get_mut(&self.id) {
            *current = source;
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
