//! The limits that all API requests share: permits to run, and memory for responses that are still being sent.
//!
//! Upholds invariant I14: the permits and the response memory are bounded, and one user holds at most half of the
//! permits.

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

const PERMITS_MAX: usize = 8;
const PERMITS_PER_USER_MAX: usize = 4;
const PERMIT_TIMEOUT: Duration = Duration::from_secs(9);
const RESPONSES_BYTES_MAX: u32 = 128 << 20;
/// Responses below this size are not charged to the response memory, because the listener's connection limit already
/// bounds their total size.
const COUNTED_BYTES_MIN: usize = 256 << 10;

/// Identifies a user: the principal, plus the IP address if the principal is anonymous.
type UserKey = (String, Option<IpAddr>);

/// The permits and the response memory of the API.
pub(crate) struct Limits {
    permits: Arc<Semaphore>,
    user_permits: Mutex<BTreeMap<UserKey, Weak<Semaphore>>>,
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
            permits: Arc::new(Semaphore::new(PERMITS_MAX)),
            user_permits: Mutex::default(),
            response_bytes: Arc::new(Semaphore::new(RESPONSES_BYTES_MAX as usize)),
        }
    }

    /// Waits for one of the global permits. The caller must already hold a per-user permit.
    pub(crate) async fn acquire_permit(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        acquire(
            Arc::clone(&self.permits),
            "the console has too many requests",
        )
        .await
    }

    /// Waits for one of a user's permits.
    pub(crate) async fn acquire_user_permit(
        &self,
        principal: &Principal,
        address: IpAddr,
    ) -> Result<OwnedSemaphorePermit, ApiError> {
        let permits = self.permits_of(principal, address);
        acquire(permits, "this user has too many console requests").await
    }

    fn permits_of(&self, principal: &Principal, address: IpAddr) -> Arc<Semaphore> {
        let address = (*principal == Principal::anonymous()).then_some(address);
        let mut users = self.user_permits.lock();
        users.retain(|_, permits| permits.strong_count() > 0);
        let entry = users
            .entry((principal.as_str().to_owned(), address))
            .or_default();
        let permits = entry.upgrade();
        let permits = permits.unwrap_or_else(|| Arc::new(Semaphore::new(PERMITS_PER_USER_MAX)));
        *entry = Arc::downgrade(&permits);
        permits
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

async fn acquire(permits: Arc<Semaphore>, refusal: &str) -> Result<OwnedSemaphorePermit, ApiError> {
    match timeout(PERMIT_TIMEOUT, permits.acquire_owned()).await {
        Ok(Ok(permit)) => Ok(permit),
        Ok(Err(_)) | Err(_) => Err(ApiError::unavailable(refusal)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_gets_half_of_the_permits_and_its_entry_is_removed_when_idle() {
        let limits = Limits::new();
        let take = |principal: &Principal, host: u8| {
            let permits = limits.permits_of(principal, [10, 0, 0, host].into());
            permits.try_acquire_owned().ok()
        };
        let alice = Principal::user("alice");
        let anonymous = Principal::anonymous();
        let named: Vec<_> = (0..8).filter_map(|host| take(&alice, host)).collect();
        let unnamed: Vec<_> = (0..8).filter_map(|_| take(&anonymous, 1)).collect();
        assert_eq!(
            (named.len(), unnamed.len()),
            (PERMITS_MAX / 2, PERMITS_MAX / 2)
        );
        assert!(take(&anonymous, 2).is_some());
        drop((named, unnamed));
        assert!(take(&alice, 1).is_some());
        assert_eq!(limits.user_permits.lock().len(), 1);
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
