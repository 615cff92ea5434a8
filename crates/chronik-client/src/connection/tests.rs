//! Tests of a connection against the other end of a pipe, in virtual time.

use bytes::BytesMut;
use chronik_protocol::generated::api_versions_response::ApiVersion;
use chronik_protocol::generated::{
    ApiVersionsResponse, MetadataRequest, MetadataResponse, SaslAuthenticateResponse,
    SaslHandshakeResponse,
};
use chronik_protocol::{RequestFrame, Response, decode_request_header, encode_response};
use chronik_types::ErrorCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;

/// The server's end of the pipe, which the tests control.
struct Peer(DuplexStream);

impl Peer {
    async fn read(&mut self) -> RequestFrame {
        let size = self.0.read_i32().await.unwrap();
        let mut frame = BytesMut::zeroed(usize::try_from(size).unwrap());
        self.0.read_exact(&mut frame).await.unwrap();
        decode_request_header(&frame.freeze()).unwrap()
    }

    async fn answer<R: Response>(&mut self, id: i32, version: i16, response: &R) {
        let mut rope = encode_response(id, version, response).unwrap();
        self.0.write_all_buf(&mut rope).await.unwrap();
    }
}

fn pair() -> (Connection, Peer) {
    let (ours, theirs) = duplex(1 << 20);
    let options = ConnectionOptions {
        request_timeout: Duration::from_secs(5),
        frame_max: 1000,
        ..ConnectionOptions::default()
    };
    (Connection::over("peer", options, ours), Peer(theirs))
}

fn with_controller(controller: i32) -> MetadataResponse {
    MetadataResponse {
        controller_id: controller,
        ..MetadataResponse::default()
    }
}

#[tokio::test(start_paused = true)]
async fn responses_are_matched_to_their_requests_in_any_order() {
    let (connection, mut peer) = pair();
    let request = MetadataRequest::default();
    let a = connection.send(&request, 12);
    let b = connection.send(&request, 9);
    let c = connection.send(&request, 1);
    let first = peer.read().await;
    let second = peer.read().await;
    let third = peer.read().await;
    assert_eq!((first.version, second.version, third.version), (12, 9, 1));
    peer.answer(third.correlation_id, 1, &with_controller(3))
        .await;
    peer.answer(first.correlation_id, 12, &with_controller(1))
        .await;
    peer.answer(second.correlation_id, 9, &with_controller(2))
        .await;
    assert_eq!(a.await.unwrap().controller_id, 1);
    assert_eq!(b.await.unwrap().controller_id, 2);
    assert_eq!(c.await.unwrap().controller_id, 3);
}

#[tokio::test(start_paused = true)]
async fn a_request_timeout_closes_the_connection() {
    let (connection, mut peer) = pair();
    let request = MetadataRequest::default();
    let slow = connection.send(&request, 12);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let behind = tokio::spawn(connection.send(&request, 12));
    let error = slow.await.unwrap_err();
    assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
    assert!(error.outcome_unknown());
    let behind = behind.await.unwrap().unwrap_err();
    assert!(matches!(behind, ClientError::Closed { .. }), "{behind}");
    assert!(connection.is_closed());
    assert!(connection.call(&request, 12).await.is_err());
    // The server sees the close too, after it has read the requests that were sent.
    let _ = peer.read().await;
    let _ = peer.read().await;
    assert_eq!(peer.0.read(&mut [0; 1]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn dropping_a_response_future_does_not_affect_other_requests() {
    let (connection, mut peer) = pair();
    let request = MetadataRequest::default();
    drop(connection.send(&request, 12));
    let waited_for = connection.send(&request, 12);
    let first = peer.read().await;
    let second = peer.read().await;
    peer.answer(first.correlation_id, 12, &with_controller(1))
        .await;
    peer.answer(second.correlation_id, 12, &with_controller(2))
        .await;
    assert_eq!(waited_for.await.unwrap().controller_id, 2);
}

#[tokio::test(start_paused = true)]
async fn all_pending_requests_fail_when_the_server_disconnects() {
    let (connection, mut peer) = pair();
    let request = MetadataRequest::default();
    let a = connection.send(&request, 12);
    let b = connection.send(&request, 12);
    peer.read().await;
    drop(peer);
    for answer in [a.await, b.await] {
        assert!(matches!(answer, Err(ClientError::Closed { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn an_oversized_or_unsolicited_response_closes_the_connection() {
    for bytes in [
        &[0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0][..],
        &[0xff, 0xff, 0xff, 0xff],
        &[0, 0, 0, 2, 0, 0],
        &[0, 0, 0, 4, 0, 0, 0, 99],
    ] {
        let (connection, mut peer) = pair();
        let response = connection.send(&MetadataRequest::default(), 12);
        peer.read().await;
        peer.0.write_all(bytes).await.unwrap();
        let error = response.await.unwrap_err();
        assert!(matches!(error, ClientError::Closed { .. }), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_for_a_malformed_response_names_its_api() {
    let (connection, mut peer) = pair();
    let response = connection.send(&MetadataRequest::default(), 12);
    peer.read().await;
    peer.0
        .write_all(&[0, 0, 0, 6, 0, 0, 0, 0, 0, 9])
        .await
        .unwrap();
    let error = response.await.unwrap_err();
    let ClientError::Malformed { api, .. } = error else {
        panic!("{error}");
    };
    assert_eq!(api, ApiKey::Metadata);
    assert!(!connection.is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_connection_closes_when_its_last_handle_is_dropped() {
    let (connection, mut peer) = pair();
    let response = connection.send(&MetadataRequest::default(), 12);
    drop(connection);
    // The pending response keeps the connection open.
    let request = peer.read().await;
    peer.answer(request.correlation_id, 12, &with_controller(1))
        .await;
    response.await.unwrap();
    assert_eq!(peer.0.read(&mut [0; 1]).await.unwrap(), 0);
}

#[tokio::test(start_paused = true)]
async fn api_versions_is_retried_in_a_version_that_an_older_server_supports() {
    let (connection, mut peer) = pair();
    let server = async {
        let newest = peer.read().await;
        assert_eq!(newest.version, ApiKey::ApiVersions.newest_stable_version());
        let ours = |key: ApiKey, min_version, max_version| ApiVersion {
            api_key: key.code(),
            min_version,
            max_version,
        };
        let refusal = ApiVersionsResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            api_keys: vec![ours(ApiKey::ApiVersions, 0, 2)],
            ..ApiVersionsResponse::default()
        };
        peer.answer(newest.correlation_id, 0, &refusal).await;
        let older = peer.read().await;
        assert_eq!(older.version, 2);
        let offered = ApiVersionsResponse {
            api_keys: vec![ours(ApiKey::Metadata, 0, 7)],
            ..ApiVersionsResponse::default()
        };
        peer.answer(older.correlation_id, 2, &offered).await;
    };
    let (negotiated, ()) = tokio::join!(connection.negotiate(), server);
    negotiated.unwrap();
    assert_eq!(connection.pick(ApiKey::Metadata), Ok(7));
    assert_eq!(connection.pick_at_most(ApiKey::Metadata, 5), Ok(5));
    let error = connection.pick(ApiKey::Fetch).unwrap_err();
    assert!(matches!(error, ClientError::Version { offered: None, .. }));
}

#[tokio::test]
async fn a_refused_connection_is_reported_with_its_address() {
    let error = Connection::connect("127.0.0.1:1").await.unwrap_err();
    let ClientError::Connect { addr, kind, .. } = error else {
        panic!("{error}");
    };
    assert_eq!(addr, "127.0.0.1:1");
    assert_eq!(kind, std::io::ErrorKind::ConnectionRefused);
}

impl Peer {
    /// Serves one PLAIN login up to, but not including, the final response. Returns that response's correlation id.
    async fn read_login(&mut self) -> i32 {
        let handshake = self.read().await;
        assert_eq!(handshake.api_key, ApiKey::SaslHandshake);
        let accepted = SaslHandshakeResponse::default();
        self.answer(handshake.correlation_id, 1, &accepted).await;
        let authenticate = self.read().await;
        assert_eq!(authenticate.api_key, ApiKey::SaslAuthenticate);
        authenticate.correlation_id
    }

    async fn end_login(&mut self, id: i32, code: ErrorCode) {
        let response = SaslAuthenticateResponse {
            error_code: code.code(),
            session_lifetime_ms: 4000,
            ..SaslAuthenticateResponse::default()
        };
        self.answer(id, 2, &response).await;
    }
}

/// Creates a connection and logs in. The server answers the login with the error code `code` and a session lifetime of
/// 4 s.
async fn logged_in(code: ErrorCode) -> (Result<Connection, ClientError>, Peer) {
    let (connection, mut peer) = pair();
    let sasl = Sasl::Plain {
        user: "alice".into(),
        password: crate::Secret::new("hunter2"),
    };
    assert!(!format!("{sasl:?}").contains("hunter2"));
    let broker = async {
        let request = peer.read().await;
        let versions = ApiVersionsResponse {
            api_keys: vec![ApiVersion {
                api_key: ApiKey::SaslAuthenticate.code(),
                min_version: 0,
                max_version: 2,
            }],
            ..ApiVersionsResponse::default()
        };
        peer.answer(request.correlation_id, request.version, &versions)
            .await;
        let id = peer.read_login().await;
        peer.end_login(id, code).await;
    };
    let (result, ()) = tokio::join!(connection.log_in(sasl), broker);
    (result.map(|()| connection), peer)
}

#[tokio::test(start_paused = true)]
async fn a_session_is_renewed_in_time_and_other_requests_wait_for_that() {
    let (connection, mut peer) = logged_in(ErrorCode::None).await;
    let connection = connection.unwrap();
    for _ in 0..2 {
        let renewal = timeout(Duration::from_millis(3900), peer.read_login());
        let id = renewal.await.unwrap();
        let response = connection.send(&MetadataRequest::default(), 12);
        let early = timeout(Duration::from_millis(100), peer.read());
        assert!(early.await.is_err());
        peer.end_login(id, ErrorCode::None).await;
        let request = peer.read().await;
        peer.answer(request.correlation_id, 12, &with_controller(7))
            .await;
        assert_eq!(response.await.unwrap().controller_id, 7);
    }
    let id = peer.read_login().await;
    let response = connection.send(&MetadataRequest::default(), 12);
    peer.end_login(id, ErrorCode::SaslAuthenticationFailed)
        .await;
    let error = response.await.unwrap_err().to_string();
    assert!(error.contains("re-authentication failed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_rejected_login_is_not_retriable() {
    let (connection, _peer) = logged_in(ErrorCode::SaslAuthenticationFailed).await;
    let error = connection.unwrap_err();
    assert!(!error.is_retriable());
    let text = error.to_string();
    assert!(text.contains("PLAIN login of alice was rejected"), "{text}");
}
