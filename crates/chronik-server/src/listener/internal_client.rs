//! Serves the requests of a client that runs inside this node under its own principal. Such clients are the table
//! writer, `chronik.apply` and the diagnostics.
//!
//! The requests always run on the node's runtime, because the table writer's threads have a low priority and must not
//! hold the node's locks.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::task::{self, BoxFuture};
use chronik_types::{AnyError, NodeId, Principal};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::forwarded::{ConsoleRequest, Forwarded};
use crate::broker::CONSOLE_LISTENER;
use crate::coordinator::registry::interface::{RegistryRequest, RegistryResponse};
use crate::registry::RegistryCall;
use crate::services::Services;
use crate::tables::NodeAccess;

const PEER: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));
const ABORTED: &str = "the request was aborted";

pub(crate) struct InternalClient {
    node: Arc<Services>,
    principal: Principal,
    runtime: Handle,
}

impl InternalClient {
    pub(crate) fn new(node: &Arc<Services>, principal: Principal) -> Self {
        Self {
            principal,
            node: Arc::clone(node),
            runtime: Handle::current(),
        }
    }

    /// Runs `work` on the node's runtime. Dropping the future cancels the work. Returns `None` after a panic, or while
    /// the node shuts down.
    fn on_node<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, T>,
    ) -> impl Future<Output = Option<T>> + use<T> {
        let (mut sender, receiver) = oneshot::channel();
        let _entered = self.runtime.enter();
        task::spawn(async move {
            tokio::select! {
                done = task::isolated(work) => drop(sender.send(done)),
                () = sender.closed() => {}
            }
        });
        async move { receiver.await.ok().flatten() }
    }
}

impl NodeAccess for InternalClient {
    fn id(&self) -> NodeId {
        self.node.config.node_id
    }

    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>> {
        let node = Arc::clone(&self.node);
        let forwarded = Forwarded {
            principal: self.principal.clone(),
            peer: PEER,
            request: ConsoleRequest::Kafka(request),
        };
        let response = self.on_node(Box::pin(async move { forwarded.send(&node, to).await }));
        Box::pin(async move { response.await.unwrap_or_else(|| Err(ABORTED.into())) })
    }

    fn has_registry(&self) -> bool {
        self.node.registry.is_in_use()
    }

    fn call_registry(&self, request: RegistryRequest) -> BoxFuture<'static, RegistryResponse> {
        let registry = Arc::clone(&self.node.registry);
        let call = RegistryCall {
            principal: self.principal.clone(),
            peer: PEER,
            listener: CONSOLE_LISTENER,
            request,
        };
        let response = self.on_node(Box::pin(
            async move { registry.call_for_console(call).await },
        ));
        let aborted = || RegistryResponse::error(503, 50301, ABORTED);
        Box::pin(async move { response.await.unwrap_or_else(aborted) })
    }
}
