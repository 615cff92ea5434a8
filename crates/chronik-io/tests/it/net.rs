//! An echo exchange over both real and simulated sockets.

use chronik_io::net;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Accepts one connection and echoes its message.
async fn serve(listener: net::TcpListener) -> std::io::Result<()> {
    let (stream, _peer) = listener.accept().await?;
    stream.set_nodelay(true)?;
    let (mut reader, mut writer) = stream.into_split();
    let mut printed = [0; 5];
    reader.read_exact(&mut printed).await?;
    writer.write_all(&printed).await?;
    writer.shutdown().await
}

/// Sends a message and checks the echo.
async fn request_echo(addr: &str) -> std::io::Result<()> {
    let mut stream = net::connect(addr).await?;
    assert_eq!(
        stream.peer_addr()?.port(),
        addr.rsplit(':').next().unwrap().parse().unwrap()
    );
    stream.write_all(b"hello").await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    assert_eq!(response, b"hello");
    Ok(())
}

#[cfg(not(feature = "sim"))]
mod real {
    use std::io::ErrorKind;

    use super::*;

    async fn check_echo(bound: &str, requested: &str) {
        let listener = net::bind(&format!("{bound}:0")).await.unwrap();
        let addr = format!("{requested}:{}", listener.local_addr().unwrap().port());
        let (served, requested) = tokio::join!(serve(listener), request_echo(&addr));
        served.unwrap();
        requested.unwrap();
    }

    #[tokio::test]
    async fn a_name_and_an_address_are_bound_and_connected_to() {
        check_echo("127.0.0.1", "127.0.0.1").await;
        check_echo("localhost", "localhost").await;
    }

    #[tokio::test]
    async fn an_ipv6_address_in_brackets_is_bound_and_connected_to() {
        // Skip the check if IPv6 is unavailable, as it often is in containers. A unit test still covers the parsing of
        // such addresses.
        if net::bind("[::1]:0").await.is_ok() {
            check_echo("[::1]", "[::1]").await;
        }
    }

    #[tokio::test]
    async fn every_address_of_the_machine_is_bound_in_both_families() {
        check_echo("[::]", "127.0.0.1").await;
        if net::bind("[::1]:0").await.is_ok() {
            check_echo("[::]", "[::1]").await;
        }
        check_echo("0.0.0.0", "127.0.0.1").await;
        let four = net::bind("0.0.0.0:0").await.unwrap();
        assert!(four.local_addr().unwrap().is_ipv4());
    }

    #[tokio::test]
    async fn a_port_that_is_taken_cannot_be_bound_again() {
        let listener = net::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let every = format!("[::]:{}", listener.local_addr().unwrap().port());
        for taken in [&addr, &every] {
            let again = net::bind(taken).await.unwrap_err();
            assert_eq!(again.kind(), ErrorKind::AddrInUse, "{taken}");
        }
        drop(listener);
        let refused = net::connect(&addr).await.unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    }
}

#[cfg(feature = "sim")]
mod simulated {
    use super::*;

    fn check_echo(bound: &'static str, requested: &'static str) {
        let mut sim = turmoil::Builder::new().build();
        sim.host("server", move || async move {
            serve(net::bind(bound).await?).await?;
            Ok(())
        });
        sim.client("client", async move {
            request_echo(requested).await?;
            Ok(())
        });
        sim.run().unwrap();
    }

    #[test]
    fn a_host_is_reached_by_its_name_whatever_it_bound_to() {
        check_echo("0.0.0.0:9092", "server:9092");
        check_echo("[::]:9092", "server:9092");
        check_echo("server:9092", "server:9092");
    }

    #[test]
    fn localhost_is_the_host_itself() {
        let mut sim = turmoil::Builder::new().build();
        sim.client("alone", async {
            let listener = net::bind("localhost:9092").await?;
            let (served, requested) = tokio::join!(serve(listener), request_echo("localhost:9092"));
            served?;
            requested?;
            Ok(())
        });
        sim.run().unwrap();
    }

    #[test]
    fn an_unknown_name_is_not_found() {
        let mut sim = turmoil::Builder::new().build();
        sim.client("alone", async {
            let error = net::connect("nobody:1").await.map(drop).unwrap_err();
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
            Ok(())
        });
        sim.run().unwrap();
    }
}
