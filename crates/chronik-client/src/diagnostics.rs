//! Collects and merges the findings, clients and events that the nodes report. Apache Kafka and earlier Chronik
//! releases report none of these.

mod group;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_findings::clients::{self, ClientUse};
use chronik_findings::events::Event;
use chronik_findings::groups::Loss;
use chronik_findings::ledger::{AlertStatus, Mute};
use chronik_findings::report::{self, Change, Delivery, Query};
use chronik_findings::{Finding, Severity, code};
use chronik_protocol::ApiKey;
use chronik_protocol::generated::{AlterAlertsRequest, DescribeDiagnosticsRequest};
use chronik_types::NodeId;
use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::group::GroupInsight;
use crate::each_node::{NODE_TIMEOUT, Unavailable, describe_error};
use crate::{Client, ClientError, address_of};

/// The reason that [`Unavailable`] gives for a server that lacks the diagnostics APIs.
pub const UNSUPPORTED: &str = "it is Kafka, or a release of Chronik without findings";
/// The timeout for a test alert. It is longer than the 10 s that a node waits for an alert receiver.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The findings (detected problems) that the nodes report, and the state of the alerts for them.
#[derive(Clone, Debug, Default)]
pub struct Reported {
    /// The findings, most severe first.
    pub findings: Vec<Finding>,
    /// The records that were deleted before the requested group had read them.
    pub losses: Vec<Loss>,
    /// The alert state of all open findings, including those that come from the cluster status check.
    pub alerts: Vec<AlertStatus>,
    /// The active mutes, which suppress alerts.
    pub mutes: Vec<Mute>,
    /// The nodes that have responded, and whether each has `chronik.alerts.url`.
    pub has_url: BTreeMap<NodeId, bool>,
    /// The nodes that have been running long enough for their findings to be complete.
    pub warm_nodes: BTreeSet<NodeId>,
    /// The unfenced nodes that did not provide a report.
    pub unavailable: Unavailable,
}

impl Reported {
    /// The state of a finding's alert: `none`, `sent`, `muted`, `held`, `off` or `pending`.
    pub fn alert_state(&self, finding: &Finding) -> &'static str {
        if finding.severity == Severity::Note
            || code::by_name(&finding.code).is_some_and(|code| code.delay.is_none())
        {
            "none"
        } else if self.mutes.iter().any(|mute| mute.matches(finding)) {
            "muted"
        } else if self.alert_of(finding).is_some_and(|alert| alert.is_sent) {
            "sent"
        } else if self.alert_of(finding).is_some_and(|alert| alert.is_held) {
            "held"
        } else if self.has_url.values().any(|has_url| *has_url) {
            "pending"
        } else {
            "off"
        }
    }

    /// The alert state that the nodes keep for a finding.
    pub fn alert_of(&self, finding: &Finding) -> Option<&AlertStatus> {
        self.alerts
            .iter()
            .find(|alert| alert.code == finding.code && alert.subject == finding.subject)
    }
}

/// The clients of all nodes. The fields are keys of JSON output.
#[derive(Debug, Default, Serialize)]
pub struct ClientList {
    /// The clients, connected ones first.
    pub items: Vec<ClientUse>,
    /// The largest number of clients that any one node omitted from its report.
    pub left_out: usize,
    /// How far back in time the list is complete, in milliseconds. Each node keeps a history of its clients, and this
    /// value is the length of the shortest history. It is `None` if no node responded.
    pub watched_ms: Option<u64>,
    /// Whether the list is limited to the user's own clients, because the user lacks the Describe permission on the
    /// cluster.
    pub only_own: bool,
    /// The nodes whose clients are missing from the list.
    pub unavailable: Unavailable,
}

/// The events of all nodes. The fields are keys of JSON output.
#[derive(Debug, Default, Serialize)]
pub struct EventList {
    /// The events, oldest first.
    pub items: Vec<NodeEvent>,
    /// The kinds of events that may be incomplete, because a node has dropped some of them within the requested period.
    pub incomplete: BTreeSet<String>,
    /// The number of events that the user may not see.
    pub hidden: usize,
    /// The nodes that have responded.
    pub nodes: Vec<i32>,
    /// The nodes whose events are missing from the list.
    pub unavailable: Unavailable,
}

/// A line of one node's log.
#[derive(Debug, Serialize)]
pub struct NodeEvent {
    /// The node's id.
    pub node: i32,
    /// The logged event.
    #[serde(flatten)]
    pub event: Event,
}

impl Client {
    /// Returns the findings about one group, or all findings if `group` is `None`.
    pub async fn findings(&self, group: Option<&str>) -> Reported {
        let nodes = self.cluster().brokers.keys().copied().collect();
        self.findings_of(nodes, group).await
    }

    pub(crate) async fn findings_of(&self, nodes: Vec<NodeId>, group: Option<&str>) -> Reported {
        let mut all = Reported::default();
        let mut round = None;
        let mut security = BTreeMap::new();
        let mut suspicions = Vec::new();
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
            suspicions.extend(report.suspicions);
            all.losses.extend(report.losses);
            security.extend(report.security.map(|settings| (node, settings)));
            all.has_url.insert(node, report.has_url);
            all.warm_nodes.extend(report.is_warm.then_some(node));
            if round < Some(report.ledger_round) {
                round = Some(report.ledger_round);
                all.alerts = report.alerts;
                all.mutes = report.mutes;
            }
        }
        all.findings
            .extend(chronik_findings::security::differences(&security));
        all.findings
            .extend(chronik_findings::faults::confirm(suspicions));
        all.findings = chronik_findings::combine(all.findings);
        all
    }

    /// Returns the clients that have used any of these topics, or all clients if `topics` is `None`.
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

    /// Returns the events since `since_ms`.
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

    /// Applies an alert change on every node, and returns each node's alert deliveries. For a test alert, it pauses
    /// between nodes, because alert receivers are rate limited.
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

    /// Sends each query to its node. The requests run concurrently.
    pub async fn diagnose<T: DeserializeOwned>(
        &self,
        queries: Vec<(NodeId, Query)>,
        unavailable: &mut Unavailable,
    ) -> BTreeMap<NodeId, T> {
        let calls = Vec::from_iter(queries.iter().map(|(node, query)| {
            self.exchange(*node, ApiKey::DescribeDiagnostics, report::encode(query))
        }));
        let responses = join_all(calls).await;
        let mut reports = BTreeMap::new();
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

    /// Pairs each available node with a clone of `value`, and adds the fenced nodes to `unavailable`.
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
        let requested = async {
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
        let response = tokio::time::timeout(limit, Box::pin(requested))
            .await
            .map_err(|_| format!("no response within {} s", limit.as_secs()))?;
        Ok(response
            .map_err(|error| describe_error(&error))?
            .ok_or(UNSUPPORTED)?)
    }
}
