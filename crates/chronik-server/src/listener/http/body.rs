//! Receives the body of a produce request over HTTP, and charges it to the memory budget as it arrives.
//!
//! Upholds invariant I14. As on a Kafka listener, an announced size alone reserves no memory, and a slow sender loses
//! its memory while other requests wait.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use chronik_http::body::{BodyError, BodyMemory, ChargedBody};
use chronik_io::Clock;
use tokio::time::timeout;

use crate::net::sender_pace::SenderPace;
use crate::resources::request_budget::{RequestBudget, RequestReservation};

const BYTES_MAX: usize = 8 << 20;
/// A body is charged only when it grows beyond this size or is complete. The connection limit bounds the rest.
const UNCHARGED_BYTES_MAX: usize = 16 << 10;
/// The time limit for the whole body, including any wait for memory.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The memory for the records that are parsed from a body, and for their batches and results. Short records take many
/// times their size, but their number is limited.
fn parsed_bytes_max(size: usize) -> usize {
    (32 * size).min(2 * size + (8 << 20)) + 4096
}

impl BodyMemory for RequestReservation {
    fn shrink_to(&mut self, bytes: usize) {
        Self::shrink_to(self, bytes);
    }
}

/// Receives a whole body.
pub(super) async fn receive(
    body: &mut Body,
    budget: &RequestBudget,
    clock: &Clock,
) -> Result<ChargedBody, BodyError> {
    let deadline = clock.now() + TIMEOUT;
    let left = || deadline.since(clock.now());
    let max = BYTES_MAX.min(budget.total() / 8);
    let size = match body.size_hint().exact().map(usize::try_from) {
        None => max,
        Some(Ok(size)) if size <= max => size,
        Some(_) => return Err(BodyError::TooLarge(max)),
    };
    let begin = |size| budget.begin(size, parsed_bytes_max(size), true);
    let mut bytes = Vec::new();
    let mut memory = None;
    let mut pace = SenderPace::new(clock.now());
    loop {
        let holds_up_others = async {
            clock.sleep_until(pace.deadline()).await;
            budget.sender_pressure().until_on().await;
        };
        let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context));
        let frame = tokio::select! {
            biased;
            frame = timeout(left(), frame) => frame.map_err(|_| BodyError::TooSlow)?,
            () = holds_up_others, if memory.is_some() => return Err(BodyError::TooSlow),
        };
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|_| BodyError::Incomplete)?;
        let data = frame.into_data().unwrap_or_default();
        let length = bytes.len() + data.len();
        if length > size {
            return Err(BodyError::TooLarge(max));
        }
        if length > bytes.capacity() {
            let capacity = size.min(2 * length);
            if capacity > UNCHARGED_BYTES_MAX {
                let grown = memory.get_or_insert_with(|| begin(size)).grow_to(capacity);
                let grown = timeout(left(), grown).await;
                grown.map_err(|_| BodyError::NoMemory)?;
                pace = SenderPace::new(clock.now());
            }
            bytes.reserve_exact(capacity - bytes.len());
        }
        bytes.extend_from_slice(&data);
        pace.received(clock.now(), data.len(), bytes.capacity());
    }
    let mut memory = memory.unwrap_or_else(|| begin(bytes.len()));
    let completed = timeout(left(), memory.complete()).await;
    completed.map_err(|_| BodyError::NoMemory)?;
    memory.shrink_to(bytes.capacity() + parsed_bytes_max(bytes.len()));
    Ok(ChargedBody {
        bytes: bytes.into(),
        memory: Box::new(memory),
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream::{self, StreamExt};

    use super::*;
    use crate::testing;

    /// A body of unknown size that sends `bytes`, and then nothing more.
    fn stalling(bytes: usize) -> Body {
        let first = stream::iter([Ok::<_, Infallible>(vec![0; bytes])]);
        Body::from_stream(first.chain(stream::pending()))
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_senders_lose_their_memory_to_a_request_that_waits() {
        let env = testing::env();
        let budget = RequestBudget::new(env.clone(), 8 << 20);
        let receive = async |mut body| receive(&mut body, &budget, &env.clock).await;
        let stalled = stream::iter(0..8).map(|_| receive(stalling(600 << 10)));
        let stalled = stalled.buffer_unordered(8).collect::<Vec<_>>();
        let began = env.clock.now();
        let complete = async {
            tokio::task::yield_now().await;
            let body = receive(Body::from(vec![1; 1 << 20])).await;
            (
                body.map(|body| body.bytes.len()),
                env.clock.now().since(began),
            )
        };
        let (stalled, (length, waited)) = tokio::join!(stalled, complete);
        assert_eq!(length, Ok(1 << 20));
        assert!(waited < TIMEOUT / 4, "{waited:?}");
        for outcome in stalled {
            assert_eq!(outcome.err(), Some(BodyError::TooSlow));
        }
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_above_the_limit_is_refused_whether_or_not_its_size_is_announced() {
        let env = testing::env();
        let budget = RequestBudget::new(env.clone(), 8 << 20);
        let size = (1 << 20) + 1;
        for mut body in [Body::from(vec![0; size]), stalling(size)] {
            let refusal = receive(&mut body, &budget, &env.clock).await.err();
            assert_eq!(refusal, Some(BodyError::TooLarge(1 << 20)));
        }
    }
}
