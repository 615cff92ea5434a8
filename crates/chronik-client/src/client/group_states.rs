//! Fetches the members and offsets of many groups, for listing them. Each coordinator gets two requests for every 500
//! of its groups.
//!
//! All coordinators are queried concurrently and without retries, so a coordinator that is down affects only its own
//! groups.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_io::task::BoxFuture;
use chronik_protocol::generated as m;
use chronik_protocol::{ApiKey, Request, Str};
use chronik_types::{GroupProtocol, NodeId};
use tokio::task::JoinSet;

use super::groups::{BY_NAME_MAX, DESCRIBE_MAX, all_offsets_of, committed, described};
use super::share_groups::{offsets_request, positions};
use super::{Client, DescribedGroup, ListedGroup};
use crate::ClientError;
use crate::lag::{self, Positions, Progress};

/// The maximum number of groups in one request to a coordinator, which bounds the size of the response.
const GROUPS_PER_REQUEST: usize = 500;

/// The group states that the coordinators reported. A group that is loading, or that the user may not describe, is left
/// out.
#[derive(Debug, Default)]
pub struct GroupStates {
    /// The members and events of each group.
    pub described: BTreeMap<String, DescribedGroup>,
    /// How far each group has read.
    pub offsets: BTreeMap<String, Positions>,
    /// The coordinators that did not respond.
    pub failures: BTreeMap<NodeId, ClientError>,
}

impl GroupStates {
    /// The partitions that a group reads; `None` if its members or its offsets are unknown.
    pub fn partitions(&self, group: &str) -> Option<Vec<Progress<'_>>> {
        let members = &self.described.get(group)?.members;
        Some(lag::partitions(self.offsets.get(group)?, members))
    }
}

impl Client {
    /// Describes listed groups. `timeout` applies to each request.
    pub fn group_states<'a>(
        &'a self,
        groups: &'a [ListedGroup],
        timeout: Duration,
    ) -> BoxFuture<'a, GroupStates> {
        Box::pin(async move {
            let mut by_coordinator = BTreeMap::<(NodeId, bool), Vec<Str>>::new();
            for group in groups {
                let is_share = group.group_type == GroupProtocol::Share.name();
                let names = by_coordinator
                    .entry((group.coordinator, is_share))
                    .or_default();
                names.push(group.group.as_str().into());
            }
            let mut pending = JoinSet::new();
            for ((node, is_share), names) in by_coordinator {
                let client = self.clone();
                pending.spawn(async move {
                    let mut states = GroupStates::default();
                    let read = client
                        .read_states(node, &names, is_share, timeout, &mut states)
                        .await;
                    states
                        .failures
                        .extend(read.err().map(|error| (node, error)));
                    states
                });
            }
            let mut all = GroupStates::default();
            for states in pending.join_all().await {
                all.described.extend(states.described);
                all.offsets.extend(states.offsets);
                all.failures.extend(states.failures);
            }
            all
        })
    }

    async fn read_states(
        &self,
        node: NodeId,
        names: &[Str],
        is_share: bool,
        timeout: Duration,
        states: &mut GroupStates,
    ) -> Result<(), ClientError> {
        let addr = self.addr_of(node).ok_or_else(|| ClientError::Incomplete {
            api: ApiKey::Metadata,
            subject: format!("node {node}"),
        })?;
        for names in names.chunks(GROUPS_PER_REQUEST) {
            let request = m::DescribeGroupsRequest {
                groups: names.to_vec(),
                include_events: true,
                ..Default::default()
            };
            let response = self.call_within(&addr, &request, DESCRIBE_MAX, timeout);
            for group in response.await?.groups {
                if group.error_code == 0 {
                    let group = described(group, addr.clone());
                    states.described.insert(group.group.clone(), group);
                }
            }
            if is_share {
                let request = offsets_request(names);
                for group in self.call_within(&addr, &request, 1, timeout).await?.groups {
                    if let Ok(positions) = positions(&group) {
                        states.offsets.insert(group.group_id.to_string(), positions);
                    }
                }
                continue;
            }
            let request = m::OffsetFetchRequest {
                groups: names.iter().cloned().map(all_offsets_of).collect(),
                ..Default::default()
            };
            let response = self.call_within(&addr, &request, BY_NAME_MAX, timeout);
            for group in response.await?.groups {
                if let Ok(offsets) = committed(&group) {
                    states
                        .offsets
                        .insert(group.group_id.to_string(), offsets.into());
                }
            }
        }
        Ok(())
    }

    async fn call_within<R: Request + 'static>(
        &self,
        addr: &str,
        request: &R,
        version_max: i16,
        timeout: Duration,
    ) -> Result<R::Response, ClientError> {
        let call = async {
            let connection = self.connection(addr).await?;
            let version = connection.pick_at_most(R::KEY, version_max)?;
            connection.send(request, version).await
        };
        let response = tokio::time::timeout(timeout, call).await;
        response.map_err(|_| ClientError::TimedOut {
            addr: addr.to_owned(),
            api: R::KEY,
            after: timeout,
        })?
    }
}
