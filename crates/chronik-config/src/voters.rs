//! The voters of `chronik.voters`, and their syntax.

use std::fmt;

use chronik_types::NodeId;

use crate::endpoint::Endpoint;

/// A placeholder for the id of a node that is known only by its address.
pub const ANY_NODE: NodeId = NodeId::new(-1);

/// A voter listed in `chronik.voters`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Voter {
    /// The voter's node id.
    pub node_id: NodeId,
    /// The `HOST:PORT` on which the voter listens for other nodes.
    pub address: String,
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.node_id, self.address.as_str()) {
            (ANY_NODE, address) => f.write_str(address),
            // The voter of a single-node cluster has no address.
            (node, "") => write!(f, "{node}"),
            (node, address) => write!(f, "{node}@{address}"),
        }
    }
}

/// A listed voter with its parsed address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    pub node_id: NodeId,
    pub endpoint: Endpoint,
}

pub fn parse_voters(text: &str) -> Result<Vec<Listed>, String> {
    let mut listed: Vec<Listed> = Vec::new();
    for part in text.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let voter = parse_voter(part)?;
        for other in &listed {
            if other.node_id == voter.node_id {
                return Err(format!("node {} is listed twice", voter.node_id));
            }
            if other.endpoint == voter.endpoint {
                return Err(format!(
                    "nodes {} and {} have the same address, {}",
                    other.node_id, voter.node_id, voter.endpoint
                ));
            }
        }
        listed.push(voter);
    }
    let is_local = |voter: &&Listed| voter.endpoint.is_loopback();
    let local = listed.iter().find(is_local);
    let remote = listed.iter().find(|voter| !is_local(voter));
    if let (Some(local), Some(remote)) = (local, remote) {
        return Err(format!(
            "node {} at {} cannot reach node {} at {}, which is a loopback address",
            remote.node_id, remote.endpoint, local.node_id, local.endpoint
        ));
    }
    Ok(listed)
}

fn parse_voter(text: &str) -> Result<Listed, String> {
    let invalid =
        || format!("{text:?} is not a valid voter; expected ID@HOST:PORT, separated by commas");
    let (id, address) = text.split_once('@').ok_or_else(invalid)?;
    let id = id.parse::<i32>().ok().filter(|id| *id >= 0);
    let mut endpoint = Endpoint::parse(address).map_err(|_| invalid())?;
    // The host is lowercased, because the voters compare their lists as text.
    endpoint.host.make_ascii_lowercase();
    if endpoint.is_wildcard() || endpoint.port == 0 {
        return Err(format!(
            "{text:?} has a wildcard host or port 0, which other nodes cannot connect to"
        ));
    }
    Ok(Listed {
        node_id: NodeId::new(id.ok_or_else(invalid)?),
        endpoint,
    })
}
