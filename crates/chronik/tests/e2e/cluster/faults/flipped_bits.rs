//! A middlebox flips bits in the traffic between the nodes, but the TCP checksums remain valid.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_testkit::Reserved;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::super::Cluster;
use crate::backup::until;
use crate::kcat;

#[derive(Default)]
struct Middlebox {
    is_faulty: AtomicBool,
    chunks: AtomicUsize,
}

impl Middlebox {
    async fn serve(self: Arc<Self>, listener: TcpListener, node: Reserved) {
        while let Ok((dialer, _)) = listener.accept().await {
            let Ok(node) = TcpStream::connect(node.address).await else {
                continue;
            };
            for stream in [&dialer, &node] {
                stream.set_nodelay(true).unwrap();
            }
            let (from_dialer, to_dialer) = dialer.into_split();
            let (from_node, to_node) = node.into_split();
            tokio::spawn(Arc::clone(&self).forward(from_dialer, to_node));
            tokio::spawn(Arc::clone(&self).forward(from_node, to_dialer));
        }
    }

    /// Flips a bit in every 20th chunk that it reads. Half of the flips are near the start of the chunk, where the
    /// offsets and epochs are.
    async fn forward(self: Arc<Self>, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let mut chunk = vec![0; 64 << 10];
        while let Ok(bytes @ 1..) = from.read(&mut chunk).await {
            if self.is_faulty.load(Ordering::Relaxed) {
                let number = self.chunks.fetch_add(1, Ordering::Relaxed);
                let reach = if number.is_multiple_of(40) {
                    bytes.min(160)
                } else {
                    bytes
                };
                if number.is_multiple_of(20) {
                    let bit = number / 20 * 7919 % (reach * 8);
                    chunk[bit / 8] ^= 1 << (bit % 8);
                }
            }
            if to.write_all(&chunk[..bytes]).await.is_err() {
                break;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flipped_bits_between_nodes_cost_no_record_and_the_status_names_the_links() {
    if !kcat::is_installed("flipped bits") {
        return;
    }
    let mut cluster = Cluster::new();
    let middlebox = Arc::new(Middlebox::default());
    for id in 1..=3 {
        let advertised = cluster.internal[id - 1].clone();
        let behind = Reserved::new().unwrap();
        let listen = behind.address.to_string();
        let listener = TcpListener::bind(&advertised).await.unwrap();
        cluster.nodes.launcher_mut(id).args([
            "--internal-listen",
            &listen,
            "--internal-advertise",
            &advertised,
        ]);
        tokio::spawn(Arc::clone(&middlebox).serve(listener, behind));
    }
    cluster.start_all();
    let all = cluster.nodes.bootstrap();
    cluster.node(1).run("topic create t --partitions 3", "");
    kcat::produce(&all, "t", 0..1000, 50);

    middlebox.is_faulty.store(true, Ordering::Relaxed);
    let mut end = 1000;
    while middlebox.chunks.load(Ordering::Relaxed) < 20 * 200 {
        kcat::produce(&all, "t", end..end + 100, 2);
        end += 100;
    }
    middlebox.is_faulty.store(false, Ordering::Relaxed);

    cluster
        .until_metadata_agrees(&[1, 2, 3], &["t"], |reported| reported.in_sync(3))
        .await;
    kcat::assert_holds(&all, "t", 0..end);
    for partition in 0..3 {
        let segment = |id| {
            std::fs::read(
                cluster
                    .data_dir(id)
                    .join(format!("t-{partition}/00000000000000000000.log")),
            )
            .unwrap()
        };
        until("the replicas have the same bytes", || {
            segment(1) == segment(2) && segment(2) == segment(3)
        });
    }
    until("the status names a link", || {
        cluster
            .node(1)
            .command(&["cluster", "status"])
            .1
            .contains("arrive with flipped bits")
    });
    let counted = (1..=3).flat_map(|id| {
        cluster
            .node(id)
            .metrics()
            .sum("chronik_corrupt_peer_messages_total")
    });
    assert!(counted.sum::<u64>() > 20);
}
