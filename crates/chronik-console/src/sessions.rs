//! Login sessions, so that a password is sent and checked only once.
//!
//! A session ends after [`LIFETIME`], at logout, or when its credential is revoked. It works only from
//! the address of its login, because ACLs may name hosts. Keeps I14: the table is bounded.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chronik_io::sync::Mutex;
use chronik_types::Instant;
use ring::digest::{SHA256, digest};
use ring::rand::{SystemRandom, generate};

use crate::node::User;

const LIFETIME: Duration = Duration::from_secs(12 * 3600);
const SESSIONS_MAX: usize = 1024;
/// One user's logins displace its own sessions before those of others.
const SESSIONS_PER_USER_MAX: usize = 32;

/// The sessions by the digest of their token, so that the time of a lookup reveals nothing of a token.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<Vec<u8>, Session>>);

struct Session {
    user: Arc<dyn User>,
    address: IpAddr,
    expiry: Instant,
}

impl Sessions {
    /// Begins a session and returns its token.
    pub(crate) fn begin(&self, user: Arc<dyn User>, address: IpAddr, now: Instant) -> String {
        let random = generate::<[u8; 32]>(&SystemRandom::new());
        let token = URL_SAFE_NO_PAD.encode(random.expect("the system has entropy").expose());
        let mut sessions = self.0.lock();
        sessions.retain(|_, session| now < session.expiry);
        let is_own = |session: &Session| session.user.principal() == user.principal();
        let has_many = sessions.values().filter(|s| is_own(s)).count() >= SESSIONS_PER_USER_MAX;
        if has_many || sessions.len() >= SESSIONS_MAX {
            let candidates = sessions.iter().filter(|(_, s)| !has_many || is_own(s));
            let oldest = candidates.min_by_key(|(_, session)| session.expiry);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                sessions.remove(&oldest);
            }
        }
        let session = Session {
            user,
            address,
            expiry: now + LIFETIME,
        };
        sessions.insert(key(&token), session);
        token
    }

    /// The user of a session that is still valid.
    pub(crate) fn resume(
        &self,
        token: &str,
        address: IpAddr,
        now: Instant,
    ) -> Option<Arc<dyn User>> {
        let user = {
            let sessions = self.0.lock();
            let session = sessions.get(&key(token))?;
            (session.address == address && now < session.expiry)
                .then(|| Arc::clone(&session.user))?
        };
        if !user.is_valid() {
            self.end(token);
            return None;
        }
        Some(user)
    }

    pub(crate) fn end(&self, token: &str) {
        self.0.lock().remove(&key(token));
    }
}

fn key(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_io::task::BoxFuture;
    use chronik_types::{NodeId, Principal};

    use super::*;
    use crate::node::NodeRequest;

    struct Named(Principal);

    impl User for Named {
        fn principal(&self) -> &Principal {
            &self.0
        }
        fn is_authenticated(&self) -> bool {
            true
        }
        fn is_valid(&self) -> bool {
            true
        }
        fn node_id(&self) -> NodeId {
            NodeId::new(1)
        }
        fn advertised_addresses(&self) -> BTreeMap<NodeId, String> {
            BTreeMap::new()
        }
        fn send(&self, _: NodeId, _: NodeRequest) -> BoxFuture<'static, Result<Bytes, String>> {
            Box::pin(std::future::pending())
        }
    }

    #[test]
    fn a_session_is_bound_to_its_address_and_lifetime_and_survives_the_logins_of_another_user() {
        let (sessions, now) = (Sessions::default(), Instant::default());
        let address = IpAddr::from([10, 0, 0, 1]);
        let begin = |name| sessions.begin(Arc::new(Named(Principal::user(name))), address, now);
        let token = begin("alice");
        (0..2 * SESSIONS_MAX).for_each(|_| drop(begin("bob")));
        assert_eq!(sessions.0.lock().len(), SESSIONS_PER_USER_MAX + 1);
        assert!(sessions.resume(&token, address, now).is_some());
        assert!(sessions.resume(&token, address, now + LIFETIME).is_none());
        assert!(sessions.resume(&token, [10, 0, 0, 2].into(), now).is_none());
        assert!(sessions.resume("", address, now).is_none());
    }
}
