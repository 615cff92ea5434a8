//! Checks passwords against stored SCRAM credentials, for PLAIN and HTTP Basic, at a bounded cost.
//!
//! One key derivation runs at a time, on the blocking pool. A pause follows each failed derivation, so wrong passwords
//! use only a small share of one core. Client addresses are served in turn, and a password that was verified before
//! needs no derivation, so a flood does not lock out other clients.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use chronik_controller::{Credentials, ScramCredential, ScramCredentials, ScramMechanism};
use chronik_io::sync::Mutex;
use chronik_io::{Clock, task};
use chronik_types::Instant;

use super::failure::{Failure, Unavailable};
use super::keys;

/// The pause after a failed derivation, as a multiple of its duration, and its maximum.
const PAUSE_FACTOR: u32 = 19;
const PAUSE_MAX: Duration = Duration::from_millis(200);
const WAITERS_PER_ADDRESS_MAX: usize = 32;
const ADDRESSES_MAX: usize = 256;
const WAIT_MAX: Duration = Duration::from_secs(5);
const VERIFIED_MAX: usize = 10_000;

const BUSY: Failure = Failure::Unavailable(Unavailable::TooManyPasswordChecks);

type Candidate = (ScramMechanism, ScramCredential);

/// The checker of passwords against SCRAM credentials.
pub struct PasswordChecker {
    clock: Clock,
    /// Locked during a derivation; holds the time before which the next one must not begin.
    worker: Arc<tokio::sync::Mutex<Instant>>,
    /// Locked while new credentials are derived. Only authenticated requests take this lock.
    creator: Arc<tokio::sync::Mutex<()>>,
    /// The queue of each address. Only its first entry waits for the worker.
    queues: Mutex<BTreeMap<IpAddr, Arc<tokio::sync::Mutex<()>>>>,
    /// The fingerprint of each user's last verified password.
    verified: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl PasswordChecker {
    pub fn new(clock: Clock) -> Self {
        Self {
            worker: Arc::new(clock.now().into()),
            creator: Arc::default(),
            queues: Mutex::default(),
            verified: Mutex::default(),
            clock,
        }
    }

    /// Returns the mechanism, among `mechanisms`, whose credential matches the password. An unknown user costs the same
    /// derivations as a wrong password.
    pub async fn check(
        &self,
        stored: &Credentials,
        mechanisms: &[ScramMechanism],
        address: IpAddr,
        user: &str,
        password: &str,
    ) -> Result<ScramMechanism, Failure> {
        let candidates: Vec<Candidate> = ScramMechanism::ALL
            .into_iter()
            .filter(|mechanism| mechanisms.contains(mechanism))
            .filter(|mechanism| stored.users(*mechanism).next().is_some())
            .map(|mechanism| {
                (
                    mechanism,
                    keys::credential_or_decoy(stored, user, mechanism),
                )
            })
            .collect();
        if candidates.is_empty() {
            return Err(Failure::InvalidCredentials);
        }
        if let Some(mechanism) = self.find_cached(user, password, &candidates) {
            return Ok(mechanism);
        }
        let queue = self.queue_of(address).ok_or(BUSY)?;
        let turn = async {
            (
                queue.lock().await,
                Arc::clone(&self.worker).lock_owned().await,
            )
        };
        let turn = tokio::time::timeout(WAIT_MAX, turn).await;
        let (_first_of_address, mut worker) = turn.map_err(|_| BUSY)?;
        // Check the cache again, because another connection may have verified the same password during the wait.
        if let Some(mechanism) = self.find_cached(user, password, &candidates) {
            return Ok(mechanism);
        }
        self.clock.sleep_until(*worker).await;
        let clock = self.clock.clone();
        let owned = password.to_owned();
        // The closure owns the worker lock, so that only one derivation runs at a time even if the connection closes
        // and this future is dropped.
        let matched = task::blocking(move || {
            let started = clock.now();
            let matched = candidates.into_iter().find(|(mechanism, stored)| {
                let salt = &stored.salt.0;
                let count = stored.iterations;
                let derived = keys::derive(*mechanism, owned.as_bytes(), salt, count);
                keys::is_equal(&derived.stored_key.0, &stored.stored_key.0)
            });
            if matched.is_none() {
                let now = clock.now();
                *worker = now + (now.since(started) * PAUSE_FACTOR).min(PAUSE_MAX);
            }
            matched
        });
        let (mechanism, credential) = matched.await.ok_or(Failure::InvalidCredentials)?;
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.pop_first();
        }
        verified.insert(user.to_owned(), fingerprint(&credential, password));
        Ok(mechanism)
    }

    /// Derives credentials with new salts.
    pub async fn derive_new(&self, password: Vec<u8>) -> ScramCredentials {
        let turn = Arc::clone(&self.creator).lock_owned().await;
        task::blocking(move || {
            let _turn = turn;
            keys::derive_new(&password)
        })
        .await
    }

    fn find_cached(&self, user: &str, password: &str, all: &[Candidate]) -> Option<ScramMechanism> {
        let known = self.verified.lock().get(user).cloned().unwrap_or_default();
        let mut all = all.iter();
        let found = all.find(|(_, stored)| keys::is_equal(&fingerprint(stored, password), &known));
        found.map(|(mechanism, _)| *mechanism)
    }

    /// Returns the address's queue, or `None` if it is full or too many addresses have a queue.
    fn queue_of(&self, address: IpAddr) -> Option<Arc<tokio::sync::Mutex<()>>> {
        let mut queues = self.queues.lock();
        if !queues.contains_key(&address) {
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
            if queues.len() >= ADDRESSES_MAX {
                return None;
            }
        }
        let queue = queues.entry(address).or_default();
        (Arc::strong_count(queue) <= WAITERS_PER_ADDRESS_MAX).then(|| Arc::clone(queue))
    }
}

/// Computes a password's fingerprint for the cache. It depends on the stored key, so that a password change invalidates
/// it.
fn fingerprint(credential: &ScramCredential, password: &str) -> Vec<u8> {
    static KEY: LazyLock<[u8; 32]> = LazyLock::new(keys::random);
    let key = [&KEY[..], &credential.stored_key.0].concat();
    keys::hmac(ScramMechanism::Sha256, &key, password.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use chronik_controller::CredentialRecord;

    use super::*;

    const SHA512: ScramMechanism = ScramMechanism::Sha512;

    fn with_password(password: &str) -> Credentials {
        let mut stored = Credentials::default();
        stored.replay(&CredentialRecord::ScramChanged {
            user: "alice".to_owned(),
            mechanism: SHA512,
            credential: Some(keys::derive(SHA512, password.as_bytes(), b"salt", 2)),
        });
        stored
    }

    #[tokio::test]
    async fn a_remembered_password_stops_working_when_it_is_changed() {
        let checker = PasswordChecker::new(Clock::real());
        let address = [10, 0, 0, 1].into();
        let old = with_password("old");
        let new = with_password("new");
        assert_eq!(
            checker
                .check(&old, &[SHA512], address, "alice", "old")
                .await,
            Ok(SHA512)
        );
        for (user, password) in [("alice", "old"), ("bob", "new")] {
            let checked = checker
                .check(&new, &[SHA512], address, user, password)
                .await;
            assert_eq!(checked, Err(Failure::InvalidCredentials));
        }
        assert_eq!(
            checker
                .check(&new, &[SHA512], address, "alice", "new")
                .await,
            Ok(SHA512)
        );
    }

    #[tokio::test]
    async fn a_flood_fills_only_its_own_queue_and_does_not_delay_a_known_password() {
        let checker = PasswordChecker::new(Clock::real());
        let stored = with_password("right");
        let flooder = [10, 0, 0, 1].into();
        let other = [10, 0, 0, 2].into();
        let check =
            |address, password| checker.check(&stored, &[SHA512], address, "alice", password);
        assert_eq!(check(flooder, "right").await, Ok(SHA512));

        let _busy = checker.worker.lock().await;
        let cx = &mut Context::from_waker(Waker::noop());
        let waiting = (0..WAITERS_PER_ADDRESS_MAX).map(|_| Box::pin(check(flooder, "wrong")));
        let mut waiting: Vec<_> = waiting.collect();
        assert!(waiting.iter_mut().all(|w| w.as_mut().poll(cx).is_pending()));
        assert_eq!(
            pin!(check(flooder, "wrong")).poll(cx),
            Poll::Ready(Err(BUSY))
        );
        assert_eq!(
            pin!(check(flooder, "right")).poll(cx),
            Poll::Ready(Ok(SHA512))
        );
        assert!(pin!(check(other, "wrong")).poll(cx).is_pending());
    }
}
