//! Tests that change a topic's durability. Each node applies the change at a different time.

use std::time::Duration;

use chronik_client::{Client, ConfigChange};
use chronik_io::fs::sim::Fault;
use tokio::sync::oneshot;

use super::{connect, make, on_three, write};

const TOPIC: &str = "changing";
/// The time after which all nodes have received a change.
const EVERYWHERE: Duration = Duration::from_millis(500);

async fn set_class(client: &Client, class: &str) {
    let change = ConfigChange::Set("chronik.durability".to_owned(), class.to_owned());
    client.alter_topic_configs(TOPIC, &[change]).await.unwrap();
}

#[test]
fn idle_partitions_stay_in_sync_through_a_change_of_class() {
    // In these seeds, `replica.lag.time.max.ms` is 1.5 s.
    on_three(2..=4, |nodes| {
        nodes.start_all()?;
        for class in ["quorum-memory", "quorum-fsync"] {
            let addresses = nodes.addresses();
            nodes.ask("the class stays", async move {
                let client = connect(&addresses).await;
                make(&client, TOPIC, 6).await;
                write(client.clone(), TOPIC, "before".to_owned()).await;
                set_class(&client, class).await;
            })?;
            nodes.run_for(Duration::from_secs(3))?;
            nodes.until_whole()?;
        }
        Ok(())
    });
}

#[test]
fn a_log_that_cannot_get_the_stronger_class_acknowledges_nothing_until_it_can() {
    on_three(1..=2, |nodes| {
        nodes.start_all()?;
        let addresses = nodes.addresses();
        nodes.ask("nothing is written", async move {
            let client = connect(&addresses).await;
            make(&client, TOPIC, 1).await;
            set_class(&client, "quorum-memory").await;
            tokio::time::sleep(EVERYWHERE).await;
            write(client, TOPIC, "in memory".to_owned()).await;
        })?;
        let (addresses, (acknowledge, mut acknowledged)) = (nodes.addresses(), oneshot::channel());
        nodes.begin(async move {
            let client = connect(&addresses).await;
            set_class(&client, "quorum-fsync").await;
            tokio::time::sleep(EVERYWHERE).await;
            acknowledge
                .send(write(client, TOPIC, "synced".to_owned()).await)
                .unwrap();
        });
        nodes.with_fault(
            &format!("{TOPIC}-0"),
            Fault::NoDescriptor,
            Duration::from_secs(3),
        )?;
        assert!(acknowledged.try_recv().is_err(), "it is in memory alone");
        nodes
            .ask("the class is not tried again", acknowledged)?
            .unwrap();
        nodes.until_whole().map(drop)
    });
}
