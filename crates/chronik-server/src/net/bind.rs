//! Binds listening sockets. A failure is reported with its cause.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use chronik_io::net::TcpListener;
use chronik_settings::Endpoint;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A failure to listen on an address.
#[derive(Debug)]
pub struct BindError {
    endpoint: Endpoint,
    error: io::Error,
    /// Whether the process that already uses the address speaks the Kafka protocol.
    held_by_kafka: bool,
}

impl fmt::Display for BindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            endpoint, error, ..
        } = self;
        match error.kind() {
            io::ErrorKind::AddrInUse if self.held_by_kafka => write!(
                f,
                "{endpoint} is in use by another Kafka-compatible broker; stop it, or choose another --listen address"
            ),
            io::ErrorKind::AddrInUse => write!(
                f,
                "{endpoint} is in use by another program; stop it, or choose another address"
            ),
            _ => write!(f, "cannot listen on {endpoint}: {error}"),
        }
    }
}

impl std::error::Error for BindError {}

/// Binds an address; the host may be a name.
pub(crate) async fn bind(endpoint: &Endpoint) -> Result<(TcpListener, SocketAddr), BindError> {
    let bound = chronik_io::net::bind(&endpoint.address()).await;
    match bound.and_then(|listener| listener.local_addr().map(|address| (listener, address))) {
        Ok(bound) => Ok(bound),
        Err(error) => {
            let held_by_kafka =
                error.kind() == io::ErrorKind::AddrInUse && speaks_kafka(endpoint).await;
            Err(BindError {
                endpoint: endpoint.clone(),
                error,
                held_by_kafka,
            })
        }
    }
}

/// Binds the HTTP listener. Unlike [`bind`], it uses a real socket even in a simulation.
pub(crate) async fn bind_http(
    endpoint: &Endpoint,
) -> Result<(chronik_io::net::real::TcpListener, SocketAddr), BindError> {
    let bound = chronik_io::net::real::bind(&endpoint.address()).await;
    bound
        .and_then(|listener| listener.local_addr().map(|address| (listener, address)))
        .map_err(|error| BindError {
            endpoint: endpoint.clone(),
            error,
            held_by_kafka: false,
        })
}

/// Sends ApiVersions v0 to the process that uses the address, and checks that the response has the same correlation id.
async fn speaks_kafka(endpoint: &Endpoint) -> bool {
    const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0x43, 0x68, 0x72, 0x6f, 0xff, 0xff];
    // A wildcard address cannot be connected to. `localhost` is used instead, because the other process may listen on
    // IPv4 or IPv6.
    let address = if endpoint.is_wildcard() {
        format!("localhost:{}", endpoint.port)
    } else {
        endpoint.address()
    };
    let ask = async {
        let mut socket = chronik_io::net::connect(&address).await.ok()?;
        socket.write_all(&REQUEST).await.ok()?;
        let mut head = [0; 8];
        socket.read_exact(&mut head).await.ok()?;
        (head[4..] == REQUEST[8..12]).then_some(())
    };
    matches!(
        tokio::time::timeout(Duration::from_millis(500), ask).await,
        Ok(Some(()))
    )
}
