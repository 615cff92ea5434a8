//! A pool of connections by address. Each connection is opened on demand, negotiates its API versions once, and is
//! replaced after it closes.
//!
//! Callers that need the same node share one connection attempt. That attempt does not block callers that need other
//! nodes. Each kind of traffic has its own pool, so that no request waits behind a long poll.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{ClientError, Connection, ConnectionOptions};
use chronik_io::sync::Mutex;

type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

#[derive(Debug)]
pub(crate) struct Pool {
    options: ConnectionOptions,
    slots: Mutex<BTreeMap<String, Slot>>,
}

impl Pool {
    pub(crate) fn new(options: ConnectionOptions) -> Self {
        Self {
            options,
            slots: Mutex::new(BTreeMap::new()),
        }
    }

    /// Returns a connection to the node that advertises `addr`. The connection was open when it was last checked, but
    /// may have closed since.
    pub(crate) async fn get(&self, addr: &str) -> Result<Connection, ClientError> {
        self.connect(addr, true).await
    }

    /// Returns a connection to `addr`. With `is_for_node`, the peer must be the node that advertises this address;
    /// otherwise any node of the cluster is accepted.
    pub(crate) async fn connect(
        &self,
        addr: &str,
        is_for_node: bool,
    ) -> Result<Connection, ClientError> {
        let slot = {
            let mut slots = self.slots.lock();
            Arc::clone(slots.entry(addr.to_owned()).or_default())
        };
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            if is_for_node {
                Box::pin(connection.check_node()).await?;
            }
            return Ok(connection.clone());
        }
        let connection = Connection::establish(addr, self.options.clone(), is_for_node).await?;
        connection.ensure_versions().await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }
}
