//! A connection's pending responses, oldest first.
//!
//! The pipeline is bounded by the number and the bytes of its requests, so that one client can neither exhaust the
//! memory budget nor slow down every group commit. Responses that are ready at the same time are sent in one write.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};

use crate::api::{Answer, PendingResponse, Refused};

/// A connection stops reading new requests once its in-flight requests total this many bytes.
pub(super) const PIPELINE_BYTES: usize = 8 << 20;
/// Ready responses are combined into one write until they total this many bytes.
const JOINED_BYTES: usize = 16 << 10;

/// The pending responses of one connection.
pub(super) struct Pipeline {
    /// Each pending response, with the size of its request.
    pending: VecDeque<(PendingResponse, usize)>,
    bytes: usize,
    requests_max: usize,
    bytes_max: usize,
}

impl Pipeline {
    pub(super) fn new(requests_max: usize, bytes_max: usize) -> Self {
        Self {
            pending: VecDeque::new(),
            bytes: 0,
            requests_max,
            bytes_max,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether another request may be read. An empty pipeline accepts a request of any size.
    pub(super) fn has_capacity(&self) -> bool {
        self.is_empty() || (self.pending.len() < self.requests_max && self.bytes < self.bytes_max)
    }

    pub(super) fn push(&mut self, response: PendingResponse, request_bytes: usize) {
        self.bytes += request_bytes;
        self.pending.push_back((response, request_bytes));
    }

    /// Returns the oldest response, combined with any small responses after it that are also ready. Cancel-safe. The
    /// future never completes while the pipeline is empty.
    pub(super) async fn next(&mut self) -> Result<Answer, Refused> {
        poll_fn(|cx| {
            let mut response = std::task::ready!(self.poll_front(cx));
            if let Ok(Answer::Reply { reply, held: None }) = &mut response {
                while reply.regions.is_empty()
                    && reply.len() < JOINED_BYTES
                    && let Poll::Ready(next) = self.poll_front(cx)
                {
                    match next {
                        Ok(Answer::Reply {
                            reply: more,
                            held: None,
                        }) if more.regions.is_empty() => {
                            more.rope
                                .into_iter()
                                .for_each(|chunk| reply.rope.push(chunk));
                        }
                        other => {
                            self.pending
                                .push_front((Box::pin(std::future::ready(other)), 0));
                            break;
                        }
                    }
                }
            }
            Poll::Ready(response)
        })
        .await
    }

    fn poll_front(&mut self, cx: &mut Context<'_>) -> Poll<Result<Answer, Refused>> {
        let Some((response, bytes)) = self.pending.front_mut() else {
            return Poll::Pending;
        };
        let response = std::task::ready!(response.as_mut().poll(cx));
        self.bytes -= *bytes;
        self.pending.pop_front();
        Poll::Ready(response)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chronik_protocol::Rope;

    use super::*;
    use crate::net::Reply;

    fn ready(text: &'static str) -> PendingResponse {
        let mut rope = Rope::default();
        rope.push(Bytes::from_static(text.as_bytes()));
        let regions = VecDeque::new();
        let reply = Reply { rope, regions };
        Box::pin(std::future::ready(Ok(Answer::Reply { reply, held: None })))
    }

    async fn next_text(pipeline: &mut Pipeline) -> Option<Bytes> {
        match pipeline.next().await {
            Ok(Answer::Reply { reply, .. }) => Some(reply.rope.into_bytes()),
            _ => None,
        }
    }

    #[tokio::test]
    async fn ready_responses_are_joined_in_order_up_to_a_failure_or_a_pending_one() {
        let mut pipeline = Pipeline::new(100, 100);
        let failure: PendingResponse = Box::pin(async { Err(Refused::FailedWithoutResponse) });
        let pending: PendingResponse = Box::pin(std::future::pending());
        for response in [
            ready("a"),
            ready("b"),
            failure,
            ready("c"),
            pending,
            ready("d"),
        ] {
            pipeline.push(response, 1);
        }
        assert_eq!(next_text(&mut pipeline).await.unwrap(), "ab");
        assert_eq!(next_text(&mut pipeline).await, None);
        assert_eq!(next_text(&mut pipeline).await.unwrap(), "c");
        assert_eq!((pipeline.pending.len(), pipeline.bytes), (2, 2));
    }

    #[tokio::test]
    async fn the_pipeline_is_full_by_count_or_by_bytes() {
        for sizes in [&[1, 1, 1][..], &[60, 40], &[5000]] {
            let mut pipeline = Pipeline::new(3, 100);
            for size in sizes {
                assert!(pipeline.has_capacity());
                pipeline.push(ready("a"), *size);
            }
            assert!(!pipeline.has_capacity(), "{sizes:?}");
            next_text(&mut pipeline).await;
            assert!(pipeline.has_capacity());
        }
    }
}
