//! The largest request that a restore sends to one partition.
//!
//! A node closes the connection if a request is too large, which the client cannot distinguish from a network fault.
//! The limit is therefore halved when a connection closes before the target has stored anything, and doubled again
//! after successful requests. If the larger requests fail again, the node probably does limit the request size, so the
//! next increase is tried much later.

/// Requests are not halved below this size.
const BYTES_MIN: usize = 32 << 10;
/// The factor by which `successes_needed` grows after each failed increase.
const BACKOFF: u32 = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct RequestLimit {
    bytes: usize,
    /// The limit before the last doubling, which is restored if a larger request fails. Cleared once the target stores
    /// a larger request.
    proven: Option<usize>,
    successes: u32,
    successes_needed: u32,
}

impl RequestLimit {
    pub(super) const NONE: Self = Self {
        bytes: usize::MAX,
        proven: None,
        successes: 0,
        successes_needed: 1,
    };

    pub(super) const fn bytes(self) -> usize {
        self.bytes
    }

    /// Updates the limit after the target has stored a request of this size.
    pub(super) fn after_success(mut self, request_bytes: usize) -> Self {
        self.proven.take_if(|proven| request_bytes > *proven);
        self.successes = self.successes.saturating_add(1);
        if self.proven.is_none()
            && self.successes >= self.successes_needed
            && self.bytes < usize::MAX
        {
            self.proven = Some(self.bytes);
            self.bytes = self.bytes.saturating_mul(2);
            self.successes = 0;
        }
        self
    }

    /// Updates the limit after the connection has closed with requests of up to this size in flight.
    pub(super) fn after_close(mut self, request_bytes: usize, has_stored_any: bool) -> Self {
        self.successes = 0;
        if let Some(proven) = self.proven.take_if(|proven| request_bytes > *proven) {
            self.bytes = proven;
            self.successes_needed = self.successes_needed.saturating_mul(BACKOFF);
        } else if !has_stored_any {
            self.proven = None;
            self.bytes = self.bytes.min(request_bytes / 2).max(BYTES_MIN);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: usize = 2_600_000;

    /// Simulates requests to a target that closes the connection on some of them. Returns the final request size and
    /// the number of failures.
    fn send(count: usize, is_closed: impl Fn(usize, usize) -> bool) -> (usize, usize) {
        let mut limit = RequestLimit::NONE;
        let mut failures = 0;
        let mut has_stored_any = false;
        for request in 0..count {
            let bytes = limit.bytes().min(WANTED);
            if is_closed(request, bytes) {
                limit = limit.after_close(bytes, std::mem::take(&mut has_stored_any));
                failures += 1;
            } else {
                limit = limit.after_success(bytes);
                has_stored_any = true;
            }
        }
        (limit.bytes().min(WANTED), failures)
    }

    #[test]
    fn requests_grow_back_after_some_seconds_of_resets() {
        assert_eq!(send(10, |request, _| request < 10), (BYTES_MIN, 10));
        assert_eq!(send(17, |request, _| request < 10), (WANTED, 10));
    }

    #[test]
    fn a_real_limit_is_seldom_tried_again() {
        assert_eq!(send(1000, |_, bytes| bytes > 100_000), (81_250, 9));
    }
}
