//! Produce requests over HTTP: `POST /topics/NAME`, and the same requests of Confluent's REST Proxy.
//!
//! ```text
//! request ─► origin ─► login ─► Write ACL ─► body ─► parse and encode ─► place ─► the user's producer ─► response
//! ```
//! Invariants: no record is written unless all records of the request are valid and encoded. A record is reported as
//! written only once it is durable. Out of scope: consuming, and transactions.

mod native;
mod proxy;
mod proxy_v2;
mod proxy_v3;
mod schemas;
mod target;
mod writers;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::header::{
    CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, EXPECT, RETRY_AFTER, WWW_AUTHENTICATE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use chronik_client::partitioners::Partitioner;
use chronik_client::{ClientError, Delivered, ProducerRecord};
use chronik_http::body::{BodyMemory, ChargedBody};
use chronik_http::guard::Hosts;
use chronik_io::{Clock, task};
use chronik_protocol::ApiKey;
use chronik_types::{ErrorCode, Timestamp, TopicId};
use futures_util::StreamExt;
use serde::Serialize;

use self::schemas::Schemas;
use self::target::Dialect;
pub(crate) use self::target::Target;
use self::writers::Writers;
use crate::error::ApiError;
use crate::guard::Options;
use crate::node::{LoginError, Node, User};

const RECORDS_MAX: usize = 10_000;
/// The most headers in all records of a request.
const HEADERS_MAX: usize = 50_000;
/// The memory that a record or a header takes besides its bytes, until the response.
const RECORD_OVERHEAD_BYTES: usize = 400;
const HEADER_OVERHEAD_BYTES: usize = 100;
/// A larger body is parsed on a blocking thread, so that it does not delay Kafka clients.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// The connection is closed after a larger response. The listener limits the number of such responses.
const KEPT_RESPONSE_BYTES_MAX: u64 = 64 << 10;
/// How long the rest of a refused body is read and discarded.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that produce requests share.
pub(crate) struct Produce {
    node: Arc<dyn Node>,
    options: Options,
    schemas: Schemas,
    writers: Writers,
    clock: Clock,
}

/// A request whose user may write to its topic.
struct Call<'a> {
    produce: &'a Produce,
    user: Arc<dyn User>,
    topic: &'a str,
    /// The topic's id and partition count, if it exists.
    existing: Option<(TopicId, usize)>,
    body: Bytes,
    memory: Box<dyn BodyMemory>,
    now: Timestamp,
}

/// A record to write, and the partition that the request names for it.
struct NewRecord {
    partition: Option<i32>,
    record: ProducerRecord,
}

/// The result of writing one record.
type Written = Result<Delivered, ApiError>;

impl Produce {
    pub(crate) fn new(node: Arc<dyn Node>, options: Options) -> Self {
        let clock = Clock::real();
        Self {
            schemas: Schemas::new(options.registry.clone(), clock.clone()),
            writers: Writers::new(clock.clone()),
            node,
            options,
            clock,
        }
    }

    pub(crate) async fn serve(&self, target: &Target, head: &Parts, mut body: Body) -> Response {
        let mut response = match self.handle(target, head, &mut body).await {
            Ok(response) => response,
            Err(error) => {
                drain(head, body);
                match target.dialect {
                    Dialect::Native(_) => native::refusal(&error),
                    Dialect::ProxyV2 { .. } | Dialect::ProxyV3(_) | Dialect::ProxyClusters => {
                        proxy::refusal(&error)
                    }
                }
            }
        };
        let extra = match response.status() {
            // A challenge on another connection would invite the client to send its password in plain text.
            StatusCode::UNAUTHORIZED if self.node.accepts_secrets(head) => Some((
                WWW_AUTHENTICATE,
                r#"Basic realm="chronik", charset="UTF-8""#,
            )),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                Some((RETRY_AFTER, "1"))
            }
            _ => None,
        };
        let is_large = response.body().size_hint().lower() > KEPT_RESPONSE_BYTES_MAX;
        let close = is_large.then_some((CONNECTION, "close"));
        for (name, value) in [extra, close, Some((X_CONTENT_TYPE_OPTIONS, "nosniff"))]
            .into_iter()
            .flatten()
        {
            let value = HeaderValue::from_static(value);
            response.headers_mut().insert(name, value);
        }
        response
    }

    async fn handle(
        &self,
        target: &Target,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Response, ApiError> {
        let is_lookup = matches!(target.dialect, Dialect::ProxyClusters);
        if head.method != if is_lookup { Method::GET } else { Method::POST } {
            let text = "records are written with POST; to read them, use a Kafka client or `chronik consume`";
            let status = StatusCode::METHOD_NOT_ALLOWED;
            return Err(ApiError::new(status, "NO_SUCH_METHOD", text));
        }
        let user = self.log_in(head).await?;
        let call = async |body: &mut Body| self.begin(Arc::clone(&user), target, head, body).await;
        match &target.dialect {
            Dialect::Native(format) => {
                let query = native::Query::parse(head.uri.query().unwrap_or_default(), *format)?;
                native::serve(call(body).await?, *format, query).await
            }
            Dialect::ProxyV2 { format, partition } => {
                proxy_v2::serve(call(body).await?, format, *partition).await
            }
            Dialect::ProxyV3(cluster_id) => proxy_v3::serve(call(body).await?, cluster_id).await,
            Dialect::ProxyClusters => proxy_v3::list_clusters(Arc::clone(&user)).await,
        }
    }

    /// A user who has logged in may use any host name, because a web page that rebinds its name has no credentials.
    async fn log_in(&self, head: &Parts) -> Result<Arc<dyn User>, ApiError> {
        self.options.guard.check(&head.headers, Hosts::Any)?;
        let user = match self.node.log_in(head).await {
            Err(LoginError::Required) if !self.node.accepts_secrets(head) => {
                let text = "this needs a login, and a login from another machine needs HTTPS";
                return Err(ApiError::new(StatusCode::FORBIDDEN, "LOGIN_REQUIRED", text));
            }
            login => login?,
        };
        if !user.is_authenticated() {
            let client = self.node.client_address(head);
            let client =
                client.ok_or_else(|| ApiError::unavailable("the client has no address"))?;
            if let Some(reason) = self.options.read_only_reason(false, client, &head.headers) {
                let text = format!("records without a login are refused: {reason}");
                return Err(ApiError::new(StatusCode::FORBIDDEN, "LOGIN_REQUIRED", text));
            }
            self.options.guard.check(&head.headers, Hosts::Known)?;
        }
        Ok(user)
    }

    /// Authorizes a request, and then receives its body.
    async fn begin<'a>(
        &'a self,
        user: Arc<dyn User>,
        target: &'a Target,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Call<'a>, ApiError> {
        let topic = target.topic()?;
        let existing = user.authorize_write(topic).await;
        let existing = existing.map_err(|code| match code {
            ErrorCode::BrokerNotAvailable => {
                ApiError::unavailable("the node has not loaded the ACLs yet")
            }
            code => {
                let text = format!("{} may not write to topic {topic}", user.principal());
                ApiError::new(StatusCode::FORBIDDEN, code.name(), text)
            }
        })?;
        let encoding = head.headers.get(CONTENT_ENCODING);
        if encoding.is_some_and(|encoding| encoding != "identity") {
            let text = "a compressed body is not supported; send it without Content-Encoding";
            let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return Err(ApiError::new(status, "INVALID_REQUEST", text));
        }
        let ChargedBody { bytes, memory } = user.receive(body).await?;
        if bytes.is_empty() {
            return Err(ApiError::invalid("the request body is empty"));
        }
        Ok(Call {
            produce: self,
            user,
            topic,
            existing,
            body: bytes,
            memory,
            now: self.clock.wall(),
        })
    }
}

impl Call<'_> {
    /// Runs `work`, whose time grows with the size of the body.
    async fn compute<T: Send + 'static>(&mut self, work: impl FnOnce() -> T + Send + 'static) -> T {
        if self.body.len() <= INLINE_BYTES_MAX {
            work()
        } else {
            task::blocking(work).await
        }
    }

    /// Writes the records, and returns their results in the same order. Without a `partitioner`, keys are placed as the
    /// topic's other producers place them.
    async fn write(
        self,
        records: Vec<NewRecord>,
        partitioner: Option<Partitioner>,
    ) -> Result<Vec<Written>, ApiError> {
        let Self {
            produce,
            user,
            topic,
            existing,
            body,
            mut memory,
            now: _,
        } = self;
        if records.is_empty() {
            return Err(ApiError::invalid("the request has no records"));
        }
        memory.shrink_to(body.len() + memory_of(&records));
        let writer = produce.writers.get(&user, topic, existing).await?;
        writer.check_quota()?;
        let placed = writer.place(&*user, records, partitioner).await?;
        // The producer keeps the records even if the client disconnects, so their memory stays reserved in a task of
        // its own.
        let written = task::detached(async move {
            let written = writer.write(placed).await;
            drop(memory);
            written
        });
        Ok(written.await)
    }
}

/// The memory of records that wait for their results: the records themselves, and their batches.
fn memory_of(records: &[NewRecord]) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let of_record = |NewRecord { record, .. }: &NewRecord| {
        let headers = record.headers.iter();
        let headers: usize = headers
            .map(|header| HEADER_OVERHEAD_BYTES + 2 * (header.key.len() + length(&header.value)))
            .sum();
        RECORD_OVERHEAD_BYTES + 2 * (length(&record.key) + length(&record.value)) + headers
    };
    records.iter().map(of_record).sum()
}

/// The records, headers and encoded bytes that a request may still have.
struct Allowance {
    records: usize,
    headers: usize,
    bytes: usize,
}

impl Allowance {
    fn of_body(body: &[u8]) -> Self {
        Self {
            records: RECORDS_MAX,
            headers: HEADERS_MAX,
            bytes: (16 * body.len() + (64 << 10)).min(body.len() + (4 << 20)),
        }
    }

    fn take_record(&mut self, headers: usize) -> Result<(), ApiError> {
        let left = self
            .records
            .checked_sub(1)
            .zip(self.headers.checked_sub(headers));
        (self.records, self.headers) = left.ok_or_else(|| {
            too_large(format!(
                "a request may have at most {RECORDS_MAX} records and {HEADERS_MAX} headers"
            ))
        })?;
        Ok(())
    }

    /// An encoded record can be far larger than its JSON, because it has the defaults of the missing fields.
    fn take_bytes(&mut self, record: &ProducerRecord) -> Result<(), ApiError> {
        let bytes = [&record.key, &record.value]
            .into_iter()
            .flatten()
            .map(Bytes::len);
        self.bytes = self.bytes.checked_sub(bytes.sum()).ok_or_else(|| {
            too_large(
                "the defaults of the schema make the records too large; send fewer records"
                    .to_owned(),
            )
        })?;
        Ok(())
    }
}

fn too_large(text: String) -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "INVALID_REQUEST", text)
}

/// The error of a record that the partition's leader has not acknowledged.
fn not_written(cause: ClientError, maybe_written: bool) -> ApiError {
    let is_too_large = matches!(
        cause,
        ClientError::Refused {
            api: ApiKey::Produce,
            code: ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge,
            ..
        }
    );
    let mut error = ApiError::from(cause);
    if is_too_large {
        error.status = StatusCode::PAYLOAD_TOO_LARGE;
    }
    if maybe_written {
        error.message += "; the record may still have been written";
    }
    error
}

fn json_response(
    status: StatusCode,
    content_type: &'static str,
    body: &impl Serialize,
) -> Response {
    let mut body = serde_json::to_vec(body).expect("a response has only strings as keys");
    body.push(b'\n');
    (status, [(CONTENT_TYPE, content_type)], body).into_response()
}

/// Discards the rest of a refused body. Otherwise the connection would be reset, and a client that reads only after it
/// has sent everything would never see the response. A client that waits for `100 Continue` is not asked for its body.
fn drain(head: &Parts, body: Body) {
    if body.is_end_stream() || head.headers.contains_key(EXPECT) {
        return;
    }
    let mut chunks = body.into_data_stream();
    let discard = async move { while let Some(Ok(_)) = chunks.next().await {} };
    task::spawn(tokio::time::timeout(DRAIN_TIMEOUT, discard));
}
