//! What the nodes know about findings, clients and events, put together. Kafka and earlier releases know none of it.

mod group;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_findings::Finding;
use chronik_findings::clients::{self, ClientUse};
use chronik_findings::events::Event;
use chronik_findings::groups::Loss;
use chronik_findings::ledger::{AlertStatus, Mute};
use chronik_findings::report::{self, Change, Delivery, Query};
use chronik_protocol::ApiKey;
use chronik_protocol::generated::{AlterAlertsRequest, DescribeDiagnosticsRequest};
use chronik_types::NodeId;
use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::group::GroupInsight;
use crate::each_node::{NODE_TIMEOUT, Unavailable, describe_error};
use crate::{Client, ClientError, address_of};

/// The reason in [`Unavailable`] for a server without these APIs.
pub const UNSUPPORTED: &str = "it is Kafka, or a release of Chronik without findings";
/// A node gives a receiver 10 s.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The findings that nodes make themselves, and the state of alerts.
#[derive(Clone, Debug, Default)]
pub struct Reported {
    /// The worst first.
    pub findings: Vec<Finding>,
    /// Of the group that was asked for.
    pub losses: Vec<Loss>,
    /// Of all open findings, also those of the status.
    pub alerts: Vec<AlertStatus>,
    /// Those in force.
    pub mutes: Vec<Mute>,
    /// The nodes that have responded, and whether each has `chronik.alerts.url`.
    pub has_url: BTreeMap<NodeId, bool>,
    /// Those that have run for long enough to have found everything.
    pub warm_nodes: BTreeSet<NodeId>,
    /// The other unfenced nodes.
    pub unavailable: Unavailable,
}

impl Reported {
    /// What the nodes remember about a finding.
    pub fn alert_of(&self, finding: &Finding) -> Option<&AlertStatus> {
        self.alerts
            .iter()
            .find(|alert| alert.code == finding.code && alert.subject == finding.subject)
    }
}

/// The clients of all nodes. The fields are keys of JSON output.
#[derive(Debug, Default, Serialize)]
pub struct ClientList {
    /// The connected ones first.
    pub items: Vec<ClientUse>,
    /// The most that a node has left out.
    pub left_out: usize,
    /// For how long all nodes that responded remember their clients; `None` if none did.
    pub watched_ms: Option<u64>,
    /// Without Describe on the cluster, a user sees only its own clients.
    pub only_own: bool,
    /// Their clients are missing.
    pub unavailable: Unavailable,
}

/// The events of all nodes. The fields are keys of JSON output.
#[derive(Debug, Default, Serialize)]
pub struct EventList {
    /// The oldest first.
    pub items: Vec<NodeEvent>,
    /// The kinds of which a node has dropped events in that time.
    pub incomplete: BTreeSet<String>,
    /// The number of events that the user may not see.
    pub hidden: usize,
    /// The nodes that have responded.
    pub nodes: Vec<i32>,
    /// Their events are missing.
    pub unavailable: Unavailable,
}

/// A line of one node's log.
#[derive(Debug, Serialize)]
pub struct NodeEvent {
    /// Its id.
    pub node: i32,
    /// The line.
    #[serde(flatten)]
    pub event: Event,
}

impl Client {
    /// The findings about one group, or all.
    pub async fn findings(&self, group: Option<&str>) -> Reported {
        let nodes = self.cluster().brokers.keys().copied().collect();
        self.findings_of(nodes, group).await
    }

    pub(crate) async fn findings_of(&self, nodes: Vec<NodeId>, group: Option<&str>) -> Reported {
        let (mut all, mut round) = (Reported::default(), None);
        let queries = nodes
            .into_iter()
            .map(|node| {
                (
                    node,
                    Query::Findings {
                        group: group.map(str::to_owned),
                    },
                )
            })
            .collect();
        for (node, report) in self
            .diagnose::<report::Findings>(queries, &mut all.unavailable)
            .await
        {
            all.findings.extend(report.findings);
            all.losses.extend(report.losses);
            all.has_url.insert(node, report.has_url);
            all.warm_nodes.extend(report.is_warm.then_some(node));
            if round < Some(report.ledger_round) {
                (round, all.alerts, all.mutes) =
                    (Some(report.ledger_round), report.alerts, report.mutes);
            }
        }
        all.findings = chronik_findings::combine(all.findings);
        all
    }

    /// The clients that have used any of these topics, or all.
    pub async fn client_list(&self, topics: Option<&[String]>) -> ClientList {
        const NAMED_MAX: usize = 500;
        let mut list = ClientList::default();
        let query = Query::Clients {
            topics: topics
                .filter(|names| names.len() <= NAMED_MAX)
                .map(<[String]>::to_vec),
        };
        let queries = self.for_each_node(query, &mut list.unavailable).await;
        for report in self
            .diagnose::<report::Clients>(queries, &mut list.unavailable)
            .await
            .into_values()
        {
            list.items.extend(report.clients);
            list.left_out = list.left_out.max(report.left_out);
            list.watched_ms = Some(report.watched_ms.min(list.watched_ms.unwrap_or(u64::MAX)));
            list.only_own |= report.only_own;
        }
        list.items
            .retain(|client| topics.is_none_or(|names| names.iter().any(|name| client.uses(name))));
        list.items = clients::combine(list.items);
        list
    }

    /// The events from a time on.
    pub async fn event_list(&self, since_ms: i64) -> EventList {
        let mut list = EventList::default();
        let queries = self
            .for_each_node(Query::Events { since_ms }, &mut list.unavailable)
            .await;
        for (node, history) in self
            .diagnose::<report::History>(queries, &mut list.unavailable)
            .await
        {
            list.items
                .extend(history.events.into_iter().map(|event| NodeEvent {
                    node: node.get(),
                    event,
                }));
            list.incomplete.extend(history.incomplete);
            list.hidden += history.hidden;
            list.nodes.push(node.get());
        }
        list.items.sort_by_key(|item| item.event.at_ms);
        list
    }

    /// Has every node carry out a change. Tests run one after the other, because receivers limit their rate.
    pub async fn alter_alerts(
        &self,
        change: &Change,
        unavailable: &mut Unavailable,
    ) -> BTreeMap<NodeId, Vec<Delivery>> {
        let mut results = BTreeMap::new();
        for (node, body) in self
            .for_each_node(report::encode(change), unavailable)
            .await
        {
            if matches!(change, Change::Test)
                && results.values().any(|sent: &Vec<_>| !sent.is_empty())
            {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            let result = self
                .exchange(node, ApiKey::AlterAlerts, body)
                .await
                .and_then(|bytes| report::decode(&bytes));
            results.extend(
                result
                    .map_err(|reason| unavailable.add_reason(node, reason))
                    .map(|deliveries| (node, deliveries)),
            );
        }
        results
    }

    /// Sends each node its query, all at once.
    pub async fn diagnose<T: DeserializeOwned>(
        &self,
        queries: Vec<(NodeId, Query)>,
        unavailable: &mut Unavailable,
    ) -> BTreeMap<NodeId, T> {
        let calls = Vec::from_iter(queries.iter().map(|(node, query)| {
            self.exchange(*node, ApiKey::DescribeDiagnostics, report::encode(query))
        }));
        let (responses, mut reports) = (join_all(calls).await, BTreeMap::new());
        for ((node, _), response) in queries.into_iter().zip(responses) {
            let report = response.and_then(|bytes| report::decode(&bytes));
            reports.extend(
                report
                    .map_err(|reason| unavailable.add_reason(node, reason))
                    .map(|report| (node, report)),
            );
        }
        reports
    }

    /// Names the fenced nodes in `unavailable`.
    async fn for_each_node<T: Clone>(
        &self,
        value: T,
        unavailable: &mut Unavailable,
    ) -> Vec<(NodeId, T)> {
        for (node, _) in self
            .describe_nodes(None)
            .await
            .unwrap_or_default()
            .iter()
            .filter(|(_, node)| node.fenced)
        {
            unavailable.add_reason(*node, "it is fenced".to_owned());
        }
        self.cluster()
            .brokers
            .keys()
            .filter(|node| !unavailable.contains(**node))
            .map(|node| (*node, value.clone()))
            .collect()
    }

    async fn exchange(
        &self,
        node: NodeId,
        api: ApiKey,
        body: Vec<u8>,
    ) -> Result<bytes::Bytes, String> {
        let addr = if self.options().connection.transport.is_some() {
            Some(address_of(node))
        } else {
            self.addr_of(node)
        };
        let addr = addr.ok_or("it has no address")?;
        let asked = async {
            let connection = self.connection(&addr).await?;
            let (code, message, report) = match connection.pick(api) {
                Err(_) => return Ok(None),
                Ok(_) if api == ApiKey::AlterAlerts => {
                    let response = connection
                        .ask(&AlterAlertsRequest {
                            change: body.into(),
                        })
                        .await?;
                    (response.error_code, response.error_message, response.report)
                }
                Ok(_) => {
                    let response = connection
                        .ask(&DescribeDiagnosticsRequest { query: body.into() })
                        .await?;
                    (response.error_code, response.error_message, response.report)
                }
            };
            ClientError::check(api, "", code, message.as_deref()).map(|()| Some(report))
        };
        let limit = if api == ApiKey::AlterAlerts {
            TEST_TIMEOUT
        } else {
            NODE_TIMEOUT
        };
        let response = tokio::time::timeout(limit, Box::pin(asked))
            .await
            .map_err(|_| format!("no response within {} s", limit.as_secs()))?;
        Ok(response
            .map_err(|error| describe_error(&error))?
            .ok_or(UNSUPPORTED)?)
    }
}
