//! A running cluster gets an authorizer in a rolling restart, and one node later starts without that setting. It must
//! still enforce the ACLs (I26).

use std::time::Duration;

use chronik_client::Connection;
use chronik_controller::protections::Protection;
use chronik_protocol::generated::DescribeAclsRequest;
use chronik_types::ErrorCode;
use tokio::time::sleep;

use super::restart;
use crate::machine::{machine_index, node_at};
use crate::steered::Nodes;
use crate::world::Stuck;

const AUTHORIZER: &str = "authorizer.class.name";

pub(super) fn run_steps(nodes: &mut Nodes<'_, '_>) -> Result<(), Stuck> {
    nodes.set("super.users", "User:ANONYMOUS");
    nodes.start_all()?;
    nodes.make_topic()?;
    nodes.set(
        AUTHORIZER,
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );
    let first = usize::try_from(nodes.draw(3)).unwrap_or(0);
    (0..3).try_for_each(|step| restart(nodes, node_at((first + step) % 3)))?;
    nodes.until_all_show("I26: the cluster does not require ACLs", |image| {
        image.protections().has(Protection::Acls)
    })?;
    let node = node_at(usize::try_from(nodes.draw(3)).unwrap_or(0));
    match nodes.draw(3) {
        0 => nodes.stop(node)?,
        1 => nodes.kill(node),
        _ => nodes.cut_power(node),
    }
    nodes.run_for(Duration::from_millis(100 + nodes.draw(3_000)))?;
    nodes.world.machines[machine_index(node)]
        .host
        .unset(AUTHORIZER);
    nodes.start(node);
    nodes.until_ready()?;
    let address = nodes.address(node);
    let code = nodes.run_client("I12: the node does not respond", async move {
        loop {
            let request = DescribeAclsRequest::default();
            let response = async { Connection::connect(&address).await?.call(&request, 3).await };
            match response.await {
                Ok(response) => return response.error_code,
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    })?;
    if code == ErrorCode::SecurityDisabled.code() {
        let text = "I26: a node serves without the cluster's authorizer";
        nodes.world.recorder.violation(text);
    }
    Ok(())
}
