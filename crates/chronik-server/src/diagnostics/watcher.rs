//! Merges the ledgers of the other nodes into the ledger of this node. Among the nodes that respond, the node with the
//! lowest rank is the watcher. The watcher updates the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_client::Client;
use chronik_client::each_node::{Unavailable, describe_error};
use chronik_client::health::{Health, Overview};
use chronik_findings::ledger::{Changes, Rank};
use chronik_findings::nodes;
use chronik_findings::report::{Query, Watch};
use chronik_findings::{Finding, Severity, Subject, code};
use chronik_types::{AnyError, NodeId};

use super::{Diagnostics, STEP_MAX};
use crate::tables::NodeAccess;
use crate::telemetry::health::Stage;

impl Diagnostics {
    pub(super) async fn keep_watching(&self, access: &Arc<dyn NodeAccess>) {
        let clock = &self.node.env.clock;
        let mut next = clock.now() + self.interval();
        loop {
            clock.sleep_until(next).await;
            next = clock.now() + self.interval();
            let client = self
                .connect(access)
                .await
                .map_err(|error| describe_error(&error));
            let is_watcher = self.synchronize(client.as_ref().ok()).await
                && self.node.health.stage() <= Stage::Ready;
            self.state.lock().is_watcher = is_watcher;
            if is_watcher {
                let taken = async {
                    Overview::take(&client?, &[], describe_error)
                        .await
                        .map_err(|error| describe_error(&error).into())
                };
                let overview = tokio::time::timeout(STEP_MAX, Box::pin(taken)).await;
                log(&self.update(overview.unwrap_or_else(|_| Err("timed out".into()))));
                self.receivers.ledger_updated.notify_one();
            }
        }
    }

    /// This node's rank, ledger and group profiles, which the other nodes fetch.
    pub(crate) fn watch(&self) -> Watch {
        self.forget_isolation();
        let profiles = self.evaluator.lock().profiles().clone();
        Watch {
            rank: self.rank(),
            profiles,
            ledger: self.state.lock().ledger.clone(),
        }
    }

    /// Once a node that was cut off from all others is back, drops the alerts that it could not send meanwhile. They
    /// describe only its own view, and the others have reported the node.
    pub(super) fn forget_isolation(&self) {
        if self.node.health.cut_off_since().is_none()
            && std::mem::take(&mut self.state.lock().was_isolated)
        {
            self.with_ledger(chronik_findings::ledger::Ledger::forget_unsent);
        }
    }

    fn rank(&self) -> Rank {
        let health = &self.node.health;
        let me = self.node.config.node_id;
        let is_serving = health.stage() == Stage::Ready
            && health.cut_off_since().is_none()
            && self.node.image().is_active(me)
            && self.crashes().is_none();
        self.receivers.rank(self.now(), me, is_serving)
    }

    /// Merges the other nodes' ledgers and group profiles, and returns whether this node is the watcher.
    async fn synchronize(&self, client: Option<&Client>) -> bool {
        let Some(client) = client else { return true };
        let image = self.node.image();
        let others = image
            .brokers()
            .filter(|broker| !broker.fenced && broker.node != self.node.config.node_id);
        let queries = others.map(|broker| (broker.node, Query::Watch)).collect();
        let others: BTreeMap<_, Watch> =
            client.diagnose(queries, &mut Unavailable::default()).await;
        self.forget_isolation();
        self.state.lock().was_isolated |=
            others.is_empty() && self.node.health.cut_off_since().is_some();
        let own = self.rank();
        let now = self.now();
        let is_watcher = others.values().all(|other| own < other.rank);
        for other in others.into_values() {
            self.with_ledger(|ledger| ledger.merge(now.ms, other.ledger));
            self.evaluator.lock().merge_profiles(other.profiles);
        }
        is_watcher
    }

    fn update(&self, overview: Result<Overview, AnyError>) -> Changes {
        let findings = match &overview {
            Ok(overview) => Health::of(overview).findings,
            Err(error) => vec![nodes::cluster_unreadable(
                self.node.config.node_id,
                &error.to_string(),
            )],
        };
        let has_offline = findings
            .iter()
            .any(|finding| finding.is(code::PARTITIONS_OFFLINE));
        // A finding is closed only if its subject was checked again. If a node does not respond, its findings therefore
        // stay open. Findings about groups are the exception, because the groups move to another coordinator, which
        // checks them.
        let was_checked = |finding: &Finding| {
            let Some(overview) = overview
                .as_ref()
                .ok()
                .filter(|overview| overview.quorum.is_ok())
            else {
                return false;
            };
            let have_all_responded = overview.nodes.values().all(|node| {
                !node.is_silent()
                    || node
                        .registered
                        .as_ref()
                        .is_some_and(|registration| registration.fenced)
            });
            let is_gone = |id: &NodeId| !overview.nodes.contains_key(id);
            match (&finding.subject, finding.node.map(NodeId::new)) {
                (Subject::Group(_), _) => {
                    have_all_responded && !has_offline && overview.reported.unavailable.is_empty()
                }
                (_, Some(id)) => is_gone(&id) || overview.reported.warm_nodes.contains(&id),
                (Subject::Node(name), None) => name
                    .parse()
                    .map(NodeId::new)
                    .is_ok_and(|id| overview.nodes.get(&id).is_none_or(|node| !node.is_silent())),
                (_, None) => have_all_responded && overview.operations.is_some(),
            }
        };
        self.with_ledger(|ledger| {
            let changes = ledger.update(self.now(), findings, was_checked);
            if !self.receivers.has_url() {
                ledger.close_ended();
            }
            changes
        })
    }
}

fn log(changes: &Changes) {
    for finding in &changes.started {
        let code = &finding.code;
        let subject = finding.subject.to_string();
        let cause = finding.summary();
        let remedy = &finding.remedy;
        if finding.severity == Severity::Note {
            tracing::info!(
                event = "finding_noted",
                code,
                subject,
                cause,
                remedy,
                "a finding started"
            );
        } else {
            tracing::warn!(
                event = "finding_started",
                code,
                subject,
                cause,
                remedy,
                "a finding started"
            );
        }
    }
    for finding in &changes.ended {
        tracing::info!(
            event = "finding_ended",
            code = finding.code,
            subject = finding.subject.to_string(),
            "a finding ended"
        );
    }
}
