//! The interface that a writer needs from its node, and a Kafka client built on that interface.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, ClientOptions, ConnectionOptions, address_of, node_transport,
};
use chronik_io::task::BoxFuture;
use chronik_registry_client::Registry;
use chronik_types::{AnyError, NodeId};

/// The node that a writer runs on.
pub trait Node: Send + Sync {
    fn id(&self) -> NodeId;
    /// Sends a Kafka request to node `to`. The error is the reason why there is no response.
    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>>;
    /// The schema registry for one round. Without a registry, the round's rows have no typed columns.
    fn registry(&self) -> Option<Registry>;
}

/// Connects a Kafka client through `node`. Each round uses a client of its own, so that its requests do not wait behind
/// those of another table.
pub(crate) async fn connect(node: &Arc<dyn Node>) -> Result<Client, ClientError> {
    let sender = Arc::clone(node);
    let options = ClientOptions {
        connection: ConnectionOptions {
            client_id: "chronik-tables".to_owned(),
            transport: Some(node_transport(move |to, request| sender.send(to, request))),
            ..ConnectionOptions::default()
        },
        patience: Duration::from_secs(10),
        ..ClientOptions::default()
    };
    Client::connect_with(&[address_of(node.id())], options).await
}
