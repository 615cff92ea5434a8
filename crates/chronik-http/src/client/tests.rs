//! Tests the client against a loopback server that sends canned responses.

use chronik_io::net;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

static CLIENT: Client = Client {
    tls: None,
    proxies: Proxies::NONE,
    timeout: Duration::from_secs(60),
};

/// Starts a server that sends each response on its own connection and then closes that connection.
async fn serve(responses: Vec<String>) -> Url {
    let listener = net::bind("127.0.0.1:0").await.unwrap();
    let url = Url::parse(&format!("http://{}/", listener.local_addr().unwrap()));
    tokio::spawn(async move {
        for response in responses {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert_ne!(socket.read_buf(&mut request).await.unwrap(), 0);
            }
            // The client may stop reading.
            let _ = socket.write_all(response.as_bytes()).await;
        }
    });
    url.unwrap()
}

async fn get(response: &str) -> Result<(u16, Vec<u8>), HttpError> {
    let url = serve(vec![response.to_owned()]).await;
    let response = CLIENT.get(&url).await?;
    Ok((response.status, response.body))
}

#[tokio::test]
async fn a_body_is_complete_only_with_its_last_byte() {
    for rest in [
        "Content-Length: 4\r\n\r\nabcd",
        "transfer-encoding: chunked\r\n\r\n1\r\na\r\n3\r\nbcd\r\n0\r\n\r\n",
    ] {
        let response = format!("HTTP/1.1 503 Unavailable\r\n{rest}");
        assert_eq!(get(&response).await.unwrap(), (503, b"abcd".into()));
        for len in 0..response.len() {
            assert!(get(&response[..len]).await.is_err(), "{len}");
        }
    }
    let until_closed = get("HTTP/1.0 200 OK\r\n\r\nabcd").await;
    assert_eq!(until_closed.unwrap(), (200, b"abcd".into()));
}

#[tokio::test]
async fn another_protocol_an_oversized_body_and_a_timeout_are_errors() {
    for other in ["", "SSH-2.0-server\r\n"] {
        assert!(matches!(get(other).await, Err(HttpError::NotHttp)));
    }
    let largest = format!("HTTP/1.1 200 OK\r\n\r\n{}", "x".repeat(BODY_MIB_MAX << 20));
    assert_eq!(get(&largest).await.unwrap().1.len(), BODY_MIB_MAX << 20);
    let larger = get(&(largest + "x")).await;
    assert!(matches!(larger, Err(HttpError::TooLarge(1))));

    let silent = net::bind("127.0.0.1:0").await.unwrap();
    let url = Url::parse(&format!("http://{}", silent.local_addr().unwrap())).unwrap();
    let impatient = Client {
        tls: None,
        proxies: Proxies::NONE,
        timeout: Duration::from_millis(10),
    };
    let response = impatient.get(&url).await;
    assert!(matches!(response, Err(HttpError::TimedOut(_))));
}

#[tokio::test]
async fn up_to_five_redirects_are_followed_and_only_on_request() {
    let redirects = |count| {
        let statuses = [301, 302, 303, 307, 308].into_iter().cycle().take(count);
        let moved = statuses.map(|status| format!("HTTP/1.1 {status} X\r\nLocation: /a\r\n\r\n"));
        let last = "HTTP/1.1 200 OK\r\n\r\nkeys".to_owned();
        serve(moved.chain([last]).collect())
    };
    let one = redirects(1).await;
    let five = redirects(5).await;
    let six = redirects(6).await;
    assert_eq!(CLIENT.get(&one).await.unwrap().status, 301);
    let followed = CLIENT.get_following_redirects(&five).await;
    assert_eq!(followed.unwrap().body, b"keys");
    let endless = CLIENT.get_following_redirects(&six).await;
    assert!(matches!(endless, Err(HttpError::Redirect(_))));
}

#[test]
fn retry_after_is_seconds_or_a_date() {
    let now = Duration::from_secs(60);
    let waits = [
        "7",
        "Thu, 01 Jan 1970 00:01:30 GMT",
        "Thu, 01 Jan 1970 00:00:30 GMT",
        "soon",
    ]
    .map(|text| wait_of(text, now).map(|wait| wait.as_secs()));
    assert_eq!(waits, [Some(7), Some(30), Some(0), None]);
}
