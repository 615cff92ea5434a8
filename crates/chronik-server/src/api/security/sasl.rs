//! SaslHandshake: v0-v1, and SaslAuthenticate: v0-v2, outside of a login.
//!
//! Behaviour: the connection handles a login itself (`listener::kafka::login`). A request reaches these handlers only
//! on a listener without SASL, or after the login, and gets ILLEGAL_SASL_STATE as in Kafka. Version notes: after
//! SaslHandshake v0 the SASL messages are raw frames. SaslAuthenticate v1 returns the session's lifetime (KIP-368).

use std::ops::RangeInclusive;

use chronik_protocol::generated::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use chronik_types::ErrorCode;

use super::super::{Access, Context, Handled, Handler};

pub(in crate::api) struct SaslHandshake;

impl Handler for SaslHandshake {
    type Request = SaslHandshakeRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ACCESS: Access<SaslHandshakeRequest> = Access::OPEN;

    async fn handle(_: Context, _: SaslHandshakeRequest) -> Handled<SaslHandshakeResponse> {
        SaslHandshakeResponse {
            error_code: ErrorCode::IllegalSaslState.code(),
            mechanisms: Vec::new(),
        }
        .into()
    }
}

pub(in crate::api) struct SaslAuthenticate;

impl Handler for SaslAuthenticate {
    type Request = SaslAuthenticateRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=2;
    const ACCESS: Access<SaslAuthenticateRequest> = Access::OPEN;

    async fn handle(_: Context, _: SaslAuthenticateRequest) -> Handled<SaslAuthenticateResponse> {
        let message = "SaslAuthenticate request received after successful authentication";
        SaslAuthenticateResponse {
            error_code: ErrorCode::IllegalSaslState.code(),
            error_message: Some(message.into()),
            ..SaslAuthenticateResponse::default()
        }
        .into()
    }
}
