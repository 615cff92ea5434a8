//! Tests that change a topic's durability. Each node applies the change at a different time.

use std::time::Duration;

use chronik_client::{Client, ConfigChange};
use chronik_io::fs::sim::Fault;
use tokio::sync::oneshot;

use super::{connect, ensure_topic, on_three, write};

const TOPIC: &str = "changing";
/// The time after which all nodes have received a change.
const PROPAGATION_TIME: Duration = Duration::from_millis(500);

async fn set_durability(client: &Client, durability: &str) {
    let change = ConfigChange::Set("chronik.durability".to_owned(), durability.to_owned());
    client.alter_topic_configs(TOPIC, &[change]).await.unwrap();
}

#[test]
fn idle_partitions_stay_in_sync_through_a_change_of_durability() {
    // In these seeds, `replica.lag.time.max.ms` is 1.5 s.
    on_three(2..=4, |nodes| {
        nodes.start_all()?;
        for durability in ["quorum-memory", "quorum-fsync"] {
            let addresses = nodes.addresses();
            nodes.run_client("the durability does not change", async move {
                let client = connect(&addresses).await;
                ensure_topic(&client, TOPIC, 6).await;
                write(client.clone(), TOPIC, "before".to_owned()).await;
                set_durability(&client, durability).await;
            })?;
            nodes.run_for(Duration::from_secs(3))?;
            nodes.until_healthy()?;
        }
        Ok(())
    });
}

#[test]
fn a_log_acknowledges_nothing_until_it_has_switched_to_the_stronger_durability() {
    on_three(1..=2, |nodes| {
        nodes.start_all()?;
        let addresses = nodes.addresses();
        nodes.run_client("nothing is written", async move {
            let client = connect(&addresses).await;
            ensure_topic(&client, TOPIC, 1).await;
            set_durability(&client, "quorum-memory").await;
            tokio::time::sleep(PROPAGATION_TIME).await;
            write(client, TOPIC, "in memory".to_owned()).await;
        })?;
        let addresses = nodes.addresses();
        let (acknowledge, mut acknowledged) = oneshot::channel();
        nodes.begin(async move {
            let client = connect(&addresses).await;
            set_durability(&client, "quorum-fsync").await;
            tokio::time::sleep(PROPAGATION_TIME).await;
            acknowledge
                .send(write(client, TOPIC, "synced".to_owned()).await)
                .unwrap();
        });
        nodes.with_fault(
            &format!("{TOPIC}-0"),
            Fault::NoDescriptor,
            Duration::from_secs(3),
        )?;
        assert!(
            acknowledged.try_recv().is_err(),
            "a record was acknowledged while only in memory"
        );
        nodes
            .run_client("the change of durability is not retried", acknowledged)?
            .unwrap();
        nodes.until_healthy().map(drop)
    });
}
