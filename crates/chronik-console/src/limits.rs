//! The limits that all API requests share: permits to run, and memory for responses that are still being sent.
//!
//! Keeps I14: both are bounded, and one user holds at most half of the permits.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use chronik_io::sync::Mutex;
use chronik_types::Principal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::error::ApiError;

const TURNS_MAX: usize = 8;
const TURNS_PER_USER_MAX: usize = 4;
const TURN_TIMEOUT: Duration = Duration::from_secs(9);
const RESPONSES_BYTES_MAX: u32 = 128 << 20;
/// Smaller responses are not counted, because the listener's connection limit already bounds their total size.
const COUNTED_BYTES_MIN: usize = 256 << 10;

/// Identifies a user: the principal, plus the IP address if the principal is anonymous.
type UserKey = (String, Option<IpAddr>);

/// The permits and the response memory of the API.
pub(crate) struct Limits {
    turns: Arc<Semaphore>,
    user_turns: Mutex<BTreeMap<UserKey, Weak<Semaphore>>>,
    response_bytes: Arc<Semaphore>,
}

/// A response body together with its reservation of response memory.
struct Counted {
    body: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Limits {
    pub(crate) fn new() -> Self {
        Self {
            turns: Arc::new(Semaphore::new(TURNS_MAX)),
            user_turns: Mutex::default(),
            response_bytes: Arc::new(Semaphore::new(RESPONSES_BYTES_MAX as usize)),
        }
    }

    /// Waits for one of the global permits. The caller must already hold a permit of its user.
    pub(crate) async fn turn(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        acquire(Arc::clone(&self.turns), "the console has too many requests").await
    }

    /// Waits for one of a user's permits.
    pub(crate) async fn user_turn(
        &self,
        principal: &Principal,
        address: IpAddr,
    ) -> Result<OwnedSemaphorePermit, ApiError> {
        let turns = self.turns_of(principal, address);
        acquire(turns, "this user has too many console requests").await
    }

    fn turns_of(&self, principal: &Principal, address: IpAddr) -> Arc<Semaphore> {
        let address = (*principal == Principal::anonymous()).then_some(address);
        let mut users = self.user_turns.lock();
        users.retain(|_, turns| turns.strong_count() > 0);
        let entry = users
            .entry((principal.as_str().to_owned(), address))
            .or_default();
        let turns = entry.upgrade();
        let turns = turns.unwrap_or_else(|| Arc::new(Semaphore::new(TURNS_PER_USER_MAX)));
        *entry = Arc::downgrade(&turns);
        turns
    }

    /// Charges a response body to the response memory until the returned bytes are dropped.
    pub(crate) fn count(&self, mut body: Vec<u8>) -> Result<Bytes, ApiError> {
        if body.len() < COUNTED_BYTES_MIN {
            return Ok(body.into());
        }
        body.shrink_to_fit();
        let bytes = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.response_bytes)
            .try_acquire_many_owned(bytes.min(RESPONSES_BYTES_MAX))
            .map_err(|_| {
                ApiError::unavailable("the console is sending too many large responses")
            })?;
        Ok(Bytes::from_owner(Counted {
            body,
            _permit: permit,
        }))
    }
}

async fn acquire(turns: Arc<Semaphore>, refusal: &str) -> Result<OwnedSemaphorePermit, ApiError> {
    match timeout(TURN_TIMEOUT, turns.acquire_owned()).await {
        Ok(Ok(permit)) => Ok(permit),
        Ok(Err(_)) | Err(_) => Err(ApiError::unavailable(refusal)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_has_half_of_the_turns_and_is_forgotten_when_idle() {
        let limits = Limits::new();
        let take = |principal: &Principal, host: u8| {
            let turns = limits.turns_of(principal, [10, 0, 0, host].into());
            turns.try_acquire_owned().ok()
        };
        let (alice, anonymous) = (Principal::user("alice"), Principal::anonymous());
        let named: Vec<_> = (0..8).filter_map(|host| take(&alice, host)).collect();
        let unnamed: Vec<_> = (0..8).filter_map(|_| take(&anonymous, 1)).collect();
        assert_eq!((named.len(), unnamed.len()), (TURNS_MAX / 2, TURNS_MAX / 2));
        assert!(take(&anonymous, 2).is_some());
        drop((named, unnamed));
        assert!(take(&alice, 1).is_some());
        assert_eq!(limits.user_turns.lock().len(), 1);
    }

    #[test]
    fn a_large_response_holds_its_memory_until_it_is_dropped() {
        let limits = Limits::new();
        let held = limits.count(vec![0; RESPONSES_BYTES_MAX as usize]).unwrap();
        assert!(limits.count(vec![0; COUNTED_BYTES_MIN]).is_err());
        assert!(limits.count(vec![0; COUNTED_BYTES_MIN - 1]).is_ok());
        drop(held);
        assert!(limits.count(vec![0; COUNTED_BYTES_MIN]).is_ok());
    }
}
