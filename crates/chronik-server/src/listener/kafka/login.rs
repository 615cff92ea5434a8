//! A connection's SASL login, and its session afterwards.
//!
//! ```text
//! ApiVersions ─► SaslHandshake ─► SaslAuthenticate (v1) or raw frames (v0) ─► session
//! session ─(SaslHandshake, if it has a lifetime: KIP-368)─► the same exchange ─► session
//! session ─(any other request after its lifetime, or its credential is revoked)─► closed
//! any failure ─(connection.failed.authentication.delay.ms)─► error response, if any ─► closed
//! ```
//! Until the first login succeeds, no request but ApiVersions reaches `api::admit`.
//!
//! `broker/authentication.rs` reads the credentials, `chronik-security` has the mechanisms, and `tasks/credentials.rs`
//! closes the connections of deleted users (decision 0022).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_protocol::generated::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use chronik_protocol::{
    ApiKey, Limits, Request, Response, Rope, decode_request_header, encode_response,
};
use chronik_security::sasl::failure::Failure;
use chronik_security::sasl::sessions::{Login, Registration, Revocation};
use chronik_security::sasl::{CredentialSource, Identity};
use chronik_settings::sasl::{Mechanism, SaslListener};
use chronik_types::{ErrorCode, Instant};

use super::{Connection, End};
use crate::api::{self, Answer, Refused};
use crate::broker::authentication::{Attempt, Exchange, Step};
use crate::net::{Frame, Reply};
use crate::resources::request_budget::RequestReservation;

/// The maximum number of ApiVersions requests before a login. A client needs a second request if the node does not
/// support the version of the first request.
const API_VERSIONS_MAX: usize = 3;
/// The time limit of a login while other clients wait for a connection slot.
const TIMEOUT_UNDER_PRESSURE: Duration = Duration::from_secs(2);
/// Kafka's minimum time between two re-authentications.
const REAUTHENTICATION_SPACING: Duration = Duration::from_secs(1);

/// The state of a connection's SASL session.
pub(super) struct Session {
    mechanism: Mechanism,
    expiry: Option<Instant>,
    next_reauthentication: Instant,
    registration: Registration,
}

/// How a session handles a request.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Gate {
    Admit,
    Reauthenticate,
    Expired,
}

/// The progress of a login.
struct Progress {
    /// The mechanism, once the handshake has chosen one.
    chosen: Option<(Mechanism, Exchange)>,
    /// The arrival time of the latest message. The delay after a failed login counts from this time, so that the client
    /// cannot tell how long the credential check took.
    received: Instant,
}

/// Why a login did not succeed.
enum Stop {
    /// The login failed. The response, if there is one, is sent after the failure delay.
    Failed(Failure, Option<Rope>),
    Ended(End),
}

impl From<End> for Stop {
    fn from(end: End) -> Self {
        Self::Ended(end)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure, None)
    }
}

/// A login that has succeeded.
struct Success {
    mechanism: Mechanism,
    identity: Identity,
    expiry: Option<Instant>,
    /// The last response, which is sent once the session is in place.
    response: Rope,
}

/// The fields of a request header that the response needs.
#[derive(Clone, Copy)]
struct Header {
    correlation_id: i32,
    version: i16,
}

impl Connection {
    /// Logs the client in, and serves it until the connection ends or its credential is revoked.
    pub(super) async fn run_with_sasl(&mut self) -> End {
        let revocation = match Box::pin(self.log_in()).await {
            Ok(revocation) => revocation,
            Err(end) => return end,
        };
        let end = tokio::select! {
            biased;
            () = revocation.wait() => End::SessionRevoked,
            end = self.run() => end,
        };
        match end {
            End::SessionRevoked => self
                .node
                .security
                .sasl
                .metrics
                .count_ended_session("revoked"),
            End::SessionExpired => self
                .node
                .security
                .sasl
                .metrics
                .count_ended_session("expired"),
            _ => {}
        }
        end
    }

    /// Decides how the session, if there is one, handles a request.
    pub(super) fn gate(&self, frame: &Frame) -> Gate {
        let Some((session, expiry)) = self.session.as_ref().and_then(|s| Some((s, s.expiry?)))
        else {
            return Gate::Admit;
        };
        let now = self.node.env.clock.now();
        if frame.api_key == ApiKey::SaslHandshake.code() && now >= session.next_reauthentication {
            Gate::Reauthenticate
        } else if now >= expiry {
            Gate::Expired
        } else {
            Gate::Admit
        }
    }

    async fn log_in(&mut self) -> Result<Revocation, End> {
        let frame_bytes_max = self.node.config.sasl.listeners[&*self.info.listener].frame_bytes_max;
        self.reader.set_login_bytes_max(frame_bytes_max);
        let success = self.authenticate(None).await?;
        self.reader.set_login_bytes_max(usize::MAX);
        let source = success.identity.source.clone();
        let login = Login::new(source, self.node.image().credentials());
        let (registration, revocation) = self.node.security.sasl.sessions.register(login);
        self.session = Some(Session {
            mechanism: success.mechanism,
            expiry: success.expiry,
            next_reauthentication: self.node.env.clock.now(),
            registration,
        });
        self.begin_session(success).await?;
        Ok(revocation)
    }

    /// Runs a re-authentication, which begins with the `handshake` request. No other response is pending at this point.
    pub(super) async fn reauthenticate(&mut self, handshake: Frame) -> Result<(), End> {
        let began = self.node.env.clock.now();
        let success = self.authenticate(Some(handshake)).await?;
        if let Some(session) = &mut self.session {
            session.expiry = success.expiry;
            session.next_reauthentication = began + REAUTHENTICATION_SPACING;
            let source = success.identity.source.clone();
            session
                .registration
                .replace(Login::new(source, self.node.image().credentials()));
        }
        self.begin_session(success).await
    }

    async fn begin_session(&mut self, success: Success) -> Result<(), End> {
        let Identity {
            principal, source, ..
        } = success.identity;
        // Check the credential again. The session was not registered during the SASL exchange, so a revocation in that
        // time would not have ended it.
        if source.is_revoked(self.node.image().credentials(), self.node.env.clock.wall()) {
            return Err(End::SessionRevoked);
        }
        *self.info.principal.lock() = principal;
        // Always clear the cache of allowed topics, because the principal's groups may have changed. Clearing the cache
        // only after a change would require comparing the old and new groups name by name.
        *self.info.allowed_topics.lock() = Default::default();
        *self.info.has_token_login.lock() = matches!(source, CredentialSource::DelegationToken(_));
        self.send(success.response).await
    }

    /// Runs a SASL exchange within its deadline, and records the outcome. The response to a failed login is delayed.
    async fn authenticate(&mut self, handshake: Option<Frame>) -> Result<Success, End> {
        let node = Arc::clone(&self.node);
        let info = Arc::clone(&self.info);
        let config = &node.config.sasl.listeners[&*info.listener];
        let mut progress = Progress {
            chosen: None,
            received: node.env.clock.now(),
        };
        let is_first = handshake.is_none();
        let pressure_timeout = async {
            tokio::time::sleep(TIMEOUT_UNDER_PRESSURE).await;
            node.budgets
                .connection_slots
                .regular
                .pressure()
                .until_on()
                .await;
        };
        let outcome = tokio::select! {
            biased;
            outcome = self.exchange(config, handshake, &mut progress) => outcome,
            () = tokio::time::sleep(node.config.sasl.login_timeout) => Err(Failure::Timeout.into()),
            () = pressure_timeout, if is_first => Err(Failure::Timeout.into()),
        };
        let (mechanism, exchange) = progress.chosen.unzip();
        let attempt = Attempt {
            listener: &info.listener,
            peer: info.peer,
            mechanism: mechanism.map_or("none", Mechanism::name),
            is_reauthentication: self.session.is_some(),
        };
        let user = exchange.as_ref().and_then(|e| e.user.as_deref());
        let pending = exchange.as_ref().and_then(Exchange::pending_failure);
        let (failure, response) = match (outcome, pending) {
            (Ok(success), _) => {
                node.record_login(attempt, user, Ok(&success.identity.principal));
                return Ok(success);
            }
            (Err(Stop::Failed(failure, response)), _) => (failure, response),
            (Err(Stop::Ended(_)), Some(failure)) => (failure, None),
            (Err(Stop::Ended(end)), None) => return Err(end),
        };
        node.record_login(attempt, user, Err(failure));
        let due = progress.received + config.failure_delay;
        node.env.clock.sleep_until(due).await;
        if let Some(response) = response {
            // Without the timeout, a client could keep the connection open by not reading the response.
            let _ = tokio::time::timeout(node.config.sasl.login_timeout, self.send(response)).await;
        }
        Err(End::Login(failure))
    }

    async fn exchange(
        &mut self,
        config: &SaslListener,
        handshake: Option<Frame>,
        progress: &mut Progress,
    ) -> Result<Success, Stop> {
        let node = Arc::clone(&self.node);
        let info = Arc::clone(&self.info);
        let handshake = match handshake {
            Some(frame) => frame,
            None => self.serve_api_versions().await?,
        };
        progress.received = node.env.clock.now();
        let (mechanism, lifetime_max, is_raw) = self.handshake(config, handshake).await?;
        let (_, exchange) = progress
            .chosen
            .insert((mechanism, Exchange::new(mechanism)));
        loop {
            // Keep the message's memory reservation until the SASL step has finished, because the step may have to
            // wait.
            let (header, message, _reservation) = self.next_message(is_raw).await?;
            progress.received = node.env.clock.now();
            let step = exchange.step(&node, (&info.listener, info.peer.ip()), &message);
            let step = step
                .await
                .and_then(|step| self.check_unchanged(mechanism, step));
            let (bytes, identity) = match step {
                Ok(Step::Success(bytes, identity)) => (bytes, identity),
                Ok(Step::Challenge(bytes)) => {
                    self.send(self.encode_step(header, bytes, None)?).await?;
                    continue;
                }
                Err(failure) => return Err(self.reject(header, mechanism, failure)),
            };
            let left = identity.expiry.map(|expiry| {
                let left = expiry
                    .as_millis()
                    .saturating_sub(node.env.clock.wall().as_millis());
                Duration::from_millis(left.max(1).unsigned_abs())
            });
            let lifetime = left.into_iter().chain(lifetime_max).min();
            return Ok(Success {
                mechanism,
                identity,
                expiry: lifetime.map(|lifetime| node.env.clock.now() + lifetime),
                response: self.encode_step(header, bytes, lifetime)?,
            });
        }
    }

    /// Responds to the ApiVersions requests that precede a login, and returns the first other request.
    async fn serve_api_versions(&mut self) -> Result<Frame, Stop> {
        for _ in 0..=API_VERSIONS_MAX {
            let frame = self.reader.next().await.map_err(End::Read)?;
            self.wait_for_slot(&frame).await;
            if frame.api_key != ApiKey::ApiVersions.code() {
                return Ok(frame);
            }
            let admitted = api::admit(Arc::clone(&self.node), Arc::clone(&self.info), frame);
            let response = admitted.await.map_err(End::Refused)?.await;
            self.answer(response, false).await?;
        }
        Err(Failure::UnexpectedRequest.into())
    }

    /// Returns the mechanism, its maximum session lifetime, and whether raw frames follow.
    async fn handshake(
        &mut self,
        config: &SaslListener,
        frame: Frame,
    ) -> Result<(Mechanism, Option<Duration>, bool), Stop> {
        let (header, request) = self.decode::<SaslHandshakeRequest>(&frame)?;
        drop(frame);
        let enabled = config.mechanisms.iter();
        let mut response = SaslHandshakeResponse {
            error_code: ErrorCode::None.code(),
            mechanisms: enabled.clone().map(|(m, _)| m.name().into()).collect(),
        };
        let Some((mechanism, lifetime)) = enabled
            .copied()
            .find(|(m, _)| request.mechanism == m.name())
        else {
            response.error_code = ErrorCode::UnsupportedSaslMechanism.code();
            let response = self.encode(header, &response)?;
            return Err(Stop::Failed(Failure::UnsupportedMechanism, Some(response)));
        };
        self.send(self.encode(header, &response)?).await?;
        Ok((mechanism, lifetime, header.version == 0))
    }

    /// The client's next SASL message; a raw frame has no header.
    async fn next_message(
        &mut self,
        is_raw: bool,
    ) -> Result<(Option<Header>, Bytes, Option<RequestReservation>), Stop> {
        if is_raw {
            let (message, reservation) = self.reader.next_raw().await.map_err(End::Read)?;
            self.node.metrics.bytes_in(message.len());
            return Ok((None, message, reservation));
        }
        let frame = self.reader.next().await.map_err(End::Read)?;
        if frame.api_key == ApiKey::SaslHandshake.code() {
            let (header, _) = self.decode::<SaslHandshakeRequest>(&frame)?;
            let response = SaslHandshakeResponse {
                error_code: ErrorCode::IllegalSaslState.code(),
                mechanisms: Vec::new(),
            };
            let response = self.encode(header, &response)?;
            return Err(Stop::Failed(Failure::UnexpectedRequest, Some(response)));
        }
        let (header, request) = self.decode::<SaslAuthenticateRequest>(&frame)?;
        Ok((Some(header), request.auth_bytes, Some(frame.reservation)))
    }

    /// Checks that a re-authentication keeps the mechanism and the principal.
    fn check_unchanged(&self, mechanism: Mechanism, step: Step) -> Result<Step, Failure> {
        match (&self.session, &step) {
            (Some(session), _) if session.mechanism != mechanism => Err(Failure::MechanismChanged),
            (Some(_), Step::Success(_, new)) if new.principal != *self.info.principal.lock() => {
                Err(Failure::PrincipalChanged)
            }
            _ => Ok(step),
        }
    }

    /// Builds the response to a failed login. No response is sent in two cases:
    /// - The client uses raw frames, which cannot carry an error.
    /// - The failure is transient. The client would treat an error response as final and stop retrying.
    fn reject(&self, header: Option<Header>, mechanism: Mechanism, failure: Failure) -> Stop {
        let header = header.filter(|_| !matches!(failure, Failure::Unavailable(_)));
        let message = failure.client_message(mechanism, self.session.is_some());
        let response = SaslAuthenticateResponse {
            error_code: ErrorCode::SaslAuthenticationFailed.code(),
            error_message: Some(message.into()),
            ..SaslAuthenticateResponse::default()
        };
        let response = header.and_then(|header| self.encode(header, &response).ok());
        Stop::Failed(failure, response)
    }

    fn decode<R: Request>(&self, frame: &Frame) -> Result<(Header, R), Stop> {
        self.node.metrics.bytes_in(frame.bytes.len());
        let header = decode_request_header(&frame.bytes).ok();
        let header = header.filter(|h| h.api_key == R::KEY && R::VERSIONS.contains(&h.version));
        let header = header.ok_or(Failure::UnexpectedRequest)?;
        let limits = Limits {
            memory_max: frame.memory_max,
            ..Limits::default()
        };
        let (request, _) = header.decode(limits).map_err(|_| Failure::Malformed)?;
        let header = Header {
            correlation_id: header.correlation_id,
            version: header.version,
        };
        Ok((header, request))
    }

    fn encode<R: Response>(&self, header: Header, response: &R) -> Result<Rope, End> {
        self.node.metrics.errors(response);
        let api_key = R::KEY;
        encode_response(header.correlation_id, header.version, response)
            .map_err(|error| End::Refused(Refused::Unencodable { api_key, error }))
    }

    fn encode_step(
        &self,
        header: Option<Header>,
        message: String,
        lifetime: Option<Duration>,
    ) -> Result<Rope, End> {
        let Some(header) = header else {
            let size = u32::try_from(message.len()).unwrap_or(u32::MAX);
            let mut frame = Rope::default();
            frame.push([&size.to_be_bytes(), message.as_bytes()].concat().into());
            return Ok(frame);
        };
        // Cap the lifetime, because Java clients convert it to nanoseconds, which must not overflow.
        let lifetime_ms = lifetime.map_or(0, |lifetime| lifetime.as_millis().min(1 << 41));
        let response = SaslAuthenticateResponse {
            auth_bytes: message.into(),
            session_lifetime_ms: i64::try_from(lifetime_ms).unwrap_or(0),
            ..SaslAuthenticateResponse::default()
        };
        self.encode(header, &response)
    }

    async fn send(&mut self, rope: Rope) -> Result<(), End> {
        let regions = Default::default();
        let reply = Reply { rope, regions };
        let response = Answer::Reply { reply, held: None };
        self.answer(Ok(response), false).await
    }
}
