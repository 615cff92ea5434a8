//! The simulated network's bandwidth limit.

use std::time::Duration;

use chronik_io::net::{self, Bandwidth};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

const BYTES: usize = 250_000;

/// The simulated time that two connections to a port need to deliver [`BYTES`] each.
fn transfer_time(port: u16) -> Duration {
    net::set_bandwidth(Some(Bandwidth {
        port: 1,
        bytes_per_second: 500_000,
    }));
    let mut sim = turmoil::Builder::new()
        .max_message_latency(Duration::from_millis(1))
        .rng_seed(1)
        .build();
    sim.client("receiver", async move {
        let listener = net::bind(&format!("0.0.0.0:{port}")).await?;
        let mut readers = JoinSet::new();
        for _ in 0..2 {
            let (mut reader, _) = listener.accept().await?.0.into_split();
            readers.spawn(async move { reader.read_exact(&mut vec![0; BYTES]).await.unwrap() });
        }
        readers.join_all().await;
        Ok(())
    });
    sim.client("sender", async move {
        tokio::time::sleep(Duration::from_millis(5)).await;
        for _ in 0..2 {
            let mut socket = net::connect(&format!("receiver:{port}")).await?;
            socket.write_all(&vec![7; BYTES]).await?;
        }
        Ok(())
    });
    sim.run().unwrap();
    sim.elapsed()
}

#[test]
fn connections_to_the_limited_port_share_the_bandwidth_and_others_are_not_limited() {
    let limited = transfer_time(1).as_millis();
    assert!((980..1100).contains(&limited), "{limited} ms");
    assert!(transfer_time(2) < Duration::from_millis(50));
}
