//! The sample data of `chronik start --dev --demo`: a client in the node's process writes orders, and commits offsets
//! for a consumer group whose lag keeps growing. Another group has a running consumer.

mod consumer;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{
    Client, Delivery, GroupOffsets, NewTopic, Producer, ProducerOptions, ProducerRecord,
};
use chronik_config::name;
use chronik_io::Rng;
use chronik_registry_client::{Definition, Encoder, HttpTransport, Login, Registry};
use chronik_types::words::shell_word;
use chronik_types::{Offset, PartitionId};
use serde_json::json;

const USUAL_REGISTRY: &str = "127.0.0.1:8081";
const TOPIC: &str = "orders";
const SUBJECT: &str = "orders-value";
const GROUP: &str = "billing";
const PARTITIONS: i32 = 3;
/// The number of orders that are written before the node's addresses are printed.
const FIRST_ORDERS: i64 = 120;
const PAUSE: Duration = Duration::from_millis(500);
const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"},
    {"name": "customer", "type": "string"}, {"name": "item", "type": "string"}, {"name": "cents", "type": "long"}]}"#;
const ITEMS: [(&str, u64); 4] = [
    ("coffee", 1250),
    ("grinder", 8900),
    ("kettle", 4500),
    ("mug", 900),
];

/// The writer of the sample data.
pub(super) struct Demo {
    kafka: Vec<String>,
    client: Client,
    producer: Producer,
    encoder: Encoder,
    rng: Rng,
    orders: i64,
}

impl Demo {
    /// Creates the topic with its schema, its table, its group and the first orders.
    pub(super) async fn set_up(kafka: &[String], registry_url: &str) -> Result<Self, String> {
        let client = Client::connect(kafka).await.map_err(text)?;
        let configs = [(name::TABLE, "append"), (name::TABLE_INTERVAL_MS, "10000")];
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(PARTITIONS),
            replication_factor: None,
            configs: configs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
        };
        client.create_topic(&topic).await.map_err(text)?;
        let http = chronik_http::Client {
            proxies: chronik_http::Proxies::NONE,
            tls: None,
            timeout: Duration::from_secs(30),
        };
        let registry = Registry::new(Arc::new(HttpTransport::new(
            registry_url,
            http,
            Login::None,
        )?));
        let definition = Definition {
            schema: SCHEMA.to_owned(),
            ..Definition::default()
        };
        registry
            .register(SUBJECT, &definition, false)
            .await
            .map_err(text)?;
        let mut demo = Self {
            encoder: Encoder::new(&registry, SUBJECT, None, None)
                .await
                .map_err(text)?,
            producer: Producer::new(client.clone(), ProducerOptions::default())
                .await
                .map_err(text)?,
            kafka: kafka.to_vec(),
            client,
            rng: Rng::seeded(1),
            orders: 0,
        };
        demo.write(FIRST_ORDERS).await?;
        demo.commit().await?;
        Box::pin(send_wrong_timestamp(kafka)).await?;
        Ok(demo)
    }

    /// Writes and reads orders until a write fails, which can happen after the user has changed the topic.
    pub(super) async fn run(self) -> Result<Infallible, String> {
        let kafka = self.kafka.clone();
        tokio::select! {
            failed = Box::pin(self.keep_writing()) => failed,
            never = consumer::run(&kafka) => Ok(never),
        }
    }

    async fn keep_writing(mut self) -> Result<Infallible, String> {
        let mut owns_group = true;
        loop {
            tokio::time::sleep(PAUSE).await;
            self.write(1).await?;
            // A commit is rejected while the user's own consumer is in the group. From then on, the demo leaves the
            // group to the user.
            owns_group = owns_group && self.commit().await.is_ok();
        }
    }

    async fn write(&mut self, count: i64) -> Result<(), String> {
        let mut deliveries = Vec::new();
        for _ in 0..count {
            deliveries.push(self.send_order().await?);
        }
        for delivery in deliveries {
            delivery.await.map_err(|error| text(error.cause))?;
        }
        Ok(())
    }

    async fn send_order(&mut self) -> Result<Delivery, String> {
        let partition = i32::try_from(self.orders % i64::from(PARTITIONS)).map_err(text)?;
        self.orders += 1;
        let (item, price) = ITEMS[self.rng.below(ITEMS.len() as u64) as usize];
        let customer = format!("customer-{}{partition}", 1 + self.rng.below(9));
        let order = json!({
            "id": self.orders,
            "customer": customer,
            "item": item,
            "cents": price * (1 + self.rng.below(3))
        });
        let record = ProducerRecord {
            timestamp: self.client.clock().wall(),
            key: Some(customer.into()),
            value: Some(self.encoder.encode(&order.to_string())?.into()),
            headers: Vec::new(),
        };
        self.producer
            .send(TOPIC, Some(PartitionId::new(partition)), record)
            .await
            .map_err(text)
    }

    /// Commits offsets for the group halfway through the orders written so far, unless the user has already moved its
    /// offsets further.
    async fn commit(&self) -> Result<(), String> {
        let committed = self.client.group_offsets(GROUP).await.map_err(text)?;
        let offset = Offset::new(self.orders / i64::from(PARTITIONS) / 2);
        if committed.values().any(|known| *known >= offset) {
            return Ok(());
        }
        let mut offsets = GroupOffsets::new();
        for partition in (0..PARTITIONS).map(PartitionId::new) {
            offsets.insert((TOPIC.to_owned(), partition), offset);
        }
        self.client
            .set_group_offsets(GROUP, &offsets)
            .await
            .map_err(text)
    }
}

/// Sends a record whose timestamp is wrongly in microseconds, from a second client, so that `chronik cluster status`
/// has a client problem to show.
async fn send_wrong_timestamp(kafka: &[String]) -> Result<(), String> {
    let mut options = chronik_client::ClientOptions::default();
    options.connection.client_id = "old-importer".to_owned();
    let client = Client::connect_with(kafka, options).await.map_err(text)?;
    let timestamp = chronik_types::Timestamp::from_millis(client.clock().wall().as_millis() * 1000);
    let producer = Producer::new(client, ProducerOptions::default())
        .await
        .map_err(text)?;
    let record = ProducerRecord {
        timestamp,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    let _refused = producer
        .send(TOPIC, None, record)
        .await
        .map_err(text)?
        .await;
    Ok(())
}

/// Returns the address for the demo's schema registry. This is the usual address if it is free, because commands
/// connect to it by default. Otherwise the system chooses a port, so that the demo starts even if another program uses
/// the usual port.
pub(super) fn registry_address() -> &'static str {
    if std::net::TcpListener::bind(USUAL_REGISTRY).is_ok() {
        USUAL_REGISTRY
    } else {
        "127.0.0.1:0"
    }
}

/// Returns suggestions of what to try, as commands that can be pasted.
pub(super) fn suggestions(bootstrap: &str, http: Option<&str>, registry: Option<&str>) -> String {
    let registry = registry
        .filter(|url| !url.ends_with(USUAL_REGISTRY))
        .map(|url| format!(" --registry-url {}", shell_word(url)))
        .unwrap_or_default();
    let program = std::env::args_os().next().unwrap_or_default();
    let program = shell_word(program.to_string_lossy());
    // The commands include the bootstrap address even if it is the default, because the user's profile may point to
    // another cluster.
    let address = format!(" -b {}", shell_word(bootstrap));
    let last = match http {
        Some(url) => {
            format!("Open the console, and look at the topic and its table\n       {url}/")
        }
        None => format!("See the topic's table grow\n       {program} table status{address}"),
    };
    format!(
        "\nThe topic {TOPIC} gets two records a second. Try these in another terminal:\n  \
         1. Follow the large orders\n       {program} consume {TOPIC} --decode --filter 'cents > 5000' --last 5 \
         --follow{address}{registry}\n  \
         2. See how far a consumer group lags\n       {program} group describe {GROUP}{address}\n  \
         3. Find out which client has a bug\n       {program} cluster status{address}\n  \
         4. {last}"
    )
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
