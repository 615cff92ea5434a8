//! Tests the connections of a [`TlsContext`] against tokio-rustls, over a pipe that splits records at arbitrary
//! positions.

use std::sync::Arc;

use chronik_tls::rustls::ClientConfig;
use chronik_tls::{CHUNK_BYTES, ClientAuth, Established, HandshakeError, Role, TlsContext};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::stores::settings;

type Server = Established<ReadHalf<DuplexStream>, WriteHalf<DuplexStream>>;

fn context() -> TlsContext {
    let settings = settings("version-1.pem", "version-1-key.pem", "root.pem");
    TlsContext::new(settings, ClientAuth::Required, Role::Peer).unwrap()
}

async fn connect(
    protocol: &str,
    pipe_bytes: usize,
    record_bytes: Option<usize>,
) -> (TlsStream<DuplexStream>, Server) {
    let mut settings = settings("openssl.p12", "", "root.pem");
    settings.protocols = vec![protocol.to_owned()];
    let mut config = ClientConfig::clone(&settings.client_config().unwrap());
    config.max_fragment_size = record_bytes;
    let (client, server) = tokio::io::duplex(pipe_bytes);
    let (read, write) = tokio::io::split(server);
    let context = context();
    let connector = TlsConnector::from(Arc::new(config));
    let client = connector.connect("localhost".try_into().unwrap(), client);
    let (client, server) = tokio::join!(client, context.accept(read, write));
    (client.unwrap(), server.unwrap())
}

#[tokio::test]
async fn bytes_cross_in_both_directions_however_records_and_reads_are_split() {
    let sent: Vec<u8> = (0..2 * CHUNK_BYTES + 77)
        .map(|index| (index % 251) as u8)
        .collect();
    for (protocol, pipe_bytes, record_bytes, read_bytes) in [
        ("TLSv1.3", 1 << 20, None, 1 << 20),
        ("TLSv1.3", 1 << 20, None, 100),
        ("TLSv1.3", 333, Some(64), 5000),
        ("TLSv1.2", 7001, None, 20_000),
        ("TLSv1.2", 1 << 20, Some(500), 1 << 20),
    ] {
        let (client, mut server) = connect(protocol, pipe_bytes, record_bytes).await;
        assert_eq!(server.peer_subject.as_deref(), Some("CN=node,O=Example"));
        let (mut read, mut write) = tokio::io::split(client);
        let sending = async {
            write.write_all(&sent).await.unwrap();
            write.shutdown().await.unwrap();
        };
        let echoing = async {
            let mut buffer = vec![0; read_bytes];
            while let count @ 1.. = server.reader.read(&mut buffer).await.unwrap() {
                server.writer.write_all(&buffer[..count]).await.unwrap();
                assert!(server.writer.unsent_bytes() <= CHUNK_BYTES + 1024);
            }
            server.writer.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (_, _, ended) = tokio::join!(sending, echoing, read.read_to_end(&mut received));
        ended.unwrap();
        assert!(received == sent, "{protocol} {pipe_bytes} {read_bytes}");
    }
}

#[tokio::test]
async fn a_connection_goes_on_after_a_key_update_and_ends_at_a_forged_record() {
    let (mut client, mut server) = connect("TLSv1.3", 4096, None).await;
    for byte in 0..3 {
        client.get_mut().1.refresh_traffic_keys().unwrap();
        client.write_u8(byte).await.unwrap();
        assert_eq!(server.reader.read_u8().await.unwrap(), byte);
        server.writer.write_u8(byte).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), byte);
    }
    let forged = [&[23, 3, 3, 0, 20][..], &[0; 20]].concat();
    client.get_mut().0.write_all(&forged).await.unwrap();
    assert!(server.reader.read_u8().await.is_err());
    assert!(server.writer.write_u8(0).await.is_err());
}

#[tokio::test]
async fn two_contexts_agree_on_the_channel_binding() {
    let (a, b) = tokio::io::duplex(4096);
    let a = tokio::io::split(a);
    let b = tokio::io::split(b);
    let server = context();
    let client = TlsContext::new(
        settings("openssl.p12", "", "root.pem"),
        ClientAuth::None,
        Role::Peer,
    )
    .unwrap();
    let (a, b) = tokio::join!(
        client.connect("localhost", a.0, a.1),
        server.accept(b.0, b.1)
    );
    let a = a.unwrap();
    let b = b.unwrap();
    assert_eq!((a.binding.len(), a.binding), (32, b.binding));
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_stalls_or_is_not_tls_fails_with_its_cause() {
    let context = context();
    for (sent, cause) in [
        (&[22, 3, 1, 2, 0, 1][..], "TimedOut"),
        (&[0, 0, 0, 9], "NotTls"),
    ] {
        let (mut client, server) = tokio::io::duplex(4096);
        client.write_all(sent).await.unwrap();
        let (read, write) = tokio::io::split(server);
        let error = context.accept(read, write).await.unwrap_err();
        assert_eq!(format!("{error:?}"), cause);
    }
    let probe = context.accept(tokio::io::empty(), tokio::io::sink()).await;
    assert!(matches!(probe, Err(HandshakeError::Closed)));
    assert_eq!(context.failed_handshakes(), 2);
}
