//! A node's diagnostics: findings (detected problems), events and alerts.
//!
//! The checks run periodically, in rounds. In each round, a node checks its own groups, clients and disk (see the
//! `checks` and `groups` modules). Every node keeps a ledger, which records findings and their alerts, and merges the
//! other nodes' ledgers into its own. One node, called the watcher, then reads the cluster's status, updates the ledger
//! (see `watcher`), and sends alerts for the changes (see `sender`). Requests to other nodes go through an internal
//! client. Out of scope: the rules (`chronik-findings`), and ACLs (`api`).

mod checks;
mod groups;
mod security;
mod sender;
mod store;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use chronik_client::{Client, ClientError};
use chronik_findings::disk::Forecast;
use chronik_findings::groups::GroupEvaluator;
use chronik_findings::ledger::{AlertStatus, Ledger};
use chronik_findings::report::Findings;
use chronik_findings::{Finding, Now, Subject, code};
use chronik_io::sync::Mutex;
use chronik_metrics::Scrape;
use prometheus_client::metrics::MetricType;

pub(crate) use self::security::SecurityChecks;
pub(crate) use self::sender::Receivers;
pub use self::store::EventLog;
use crate::broker::Broker;
use crate::registry::Registry;
use crate::tables::NodeAccess;
use crate::telemetry::health::Stage;

/// The number of check rounds that a restarted node needs to detect all its earlier findings again.
const WARM_ROUNDS: u64 = 10;
/// The time limit of each part of a check round, such as checking the groups or the logs. It keeps a hung disk or node
/// from blocking the other parts.
const STEP_MAX: Duration = Duration::from_secs(25);

pub(crate) struct Diagnostics {
    node: Arc<Broker>,
    registry: Arc<Registry>,
    pub(crate) events: Arc<EventLog>,
    pub(crate) security: SecurityChecks,
    receivers: Receivers,
    evaluator: Mutex<GroupEvaluator>,
    forecast: Mutex<Forecast>,
    state: Mutex<State>,
    /// Allows only one thread at a time to read the partition logs. A hung write keeps the lock of a partition log, so
    /// without this limit every further read would block one more thread.
    reading_logs: Arc<tokio::sync::Mutex<()>>,
    /// Held while `diagnostics.json` is written.
    saving: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    rounds: u64,
    /// The findings of the last round, except those about groups.
    findings: Vec<Finding>,
    ledger: Ledger,
    is_watcher: bool,
    /// Whether this node has updated its ledger while it reached no other node.
    was_isolated: bool,
}

impl Diagnostics {
    pub(crate) fn new(
        node: Arc<Broker>,
        registry: Arc<Registry>,
        events: Arc<EventLog>,
        receivers: Receivers,
        is_restart: bool,
    ) -> Self {
        let (ledger, profiles) = store::load(&node, &events);
        let mut evaluator = GroupEvaluator::default();
        evaluator.merge_profiles(profiles);
        let filling = ledger.open().find(|entry| {
            entry.finding.is(code::DISK_FILLING)
                && entry.finding.subject == Subject::node(node.config.node_id)
        });
        let forecast = Forecast::resume(
            node.clients.now(),
            filling.and_then(|entry| entry.finding.since_ms),
        );
        Self {
            security: SecurityChecks::new(Arc::clone(&node), is_restart),
            node,
            registry,
            events,
            receivers,
            evaluator: Mutex::new(evaluator),
            forecast: Mutex::new(forecast),
            reading_logs: Arc::default(),
            state: Mutex::new(State {
                ledger,
                ..State::default()
            }),
            saving: tokio::sync::Mutex::default(),
        }
    }

    /// Runs until it is aborted.
    pub(crate) async fn run(self: Arc<Self>, access: Arc<dyn NodeAccess>) {
        tokio::join!(
            biased; Box::pin(self.keep_checking(&access)),
            Box::pin(self.keep_watching(&access)),
            Box::pin(self.keep_sending()),
            Box::pin(self.keep_sending_heartbeats()),
            Box::pin(self.keep_saving())
        );
    }

    async fn keep_checking(self: &Arc<Self>, access: &Arc<dyn NodeAccess>) {
        loop {
            tokio::time::sleep(self.interval()).await;
            self.node.clients.end_round();
            if self.node.health.stage() == Stage::Ready {
                let of_groups = tokio::time::timeout(STEP_MAX, self.evaluate_groups(access)).await;
                let of_node = tokio::time::timeout(STEP_MAX, self.check_node()).await;
                // After a timeout, the findings of the previous security check stay.
                let _ = tokio::time::timeout(STEP_MAX, Box::pin(self.security.run_round())).await;
                let is_checked = of_node.is_ok();
                let mut findings = of_node
                    .unwrap_or_else(|_| vec![self.not_checked("has not checked its logs in time")]);
                findings.extend(of_groups.unwrap_or_else(|_| {
                    Some(self.not_checked("has not checked its groups in time"))
                }));
                let mut state = self.state.lock();
                state.findings = findings;
                state.rounds = if is_checked { state.rounds + 1 } else { 0 };
            }
        }
    }

    /// Returns this node's findings about `group`, or all its findings if `group` is `None`.
    pub(crate) fn findings(&self, group: Option<&str>) -> Findings {
        let now = self.now();
        let image = self.node.image();
        // A finding about a topic ends when the topic is deleted. `topic_missing` ends when it is created.
        let is_wanted = |finding: &Finding| match (&finding.subject, group) {
            (Subject::Group(name), Some(group)) => name == group,
            (Subject::Topic(name), None) if finding.is(code::TOPIC_DELETED) => {
                chronik_types::TopicName::new(name)
                    .is_ok_and(|name| image.trashed_topics(&name).next().is_some())
            }
            // An undo has replaced the topic that a client had created.
            (Subject::Topic(name), None) if finding.is(code::TOPIC_RECREATED) => image
                .topic(name)
                .is_some_and(|topic| image.restored_epoch(&topic.name).is_none()),
            (Subject::Topic(name), None) => {
                image.topic(name).is_some() != finding.is(code::TOPIC_MISSING)
            }
            (_, group) => group.is_none(),
        };
        let (mut findings, mut suspicions) = self.node.clients.findings();
        suspicions.retain(|_| group.is_none());
        findings.extend(self.check_now(&image));
        findings.extend(self.security.findings());
        let evaluator = self.evaluator.lock();
        findings.extend(
            evaluator
                .findings()
                .filter(|finding| is_wanted(finding))
                .cloned(),
        );
        let losses = group
            .map(|group| evaluator.losses(group))
            .unwrap_or_default();
        drop(evaluator);
        let state = self.state.lock();
        findings.extend(state.findings.iter().cloned());
        findings.retain(|finding| is_wanted(finding));
        let alerts = state
            .ledger
            .open()
            .filter(|entry| is_wanted(&entry.finding))
            .map(|entry| {
                let (code, subject) = entry.finding.key();
                AlertStatus {
                    code,
                    subject,
                    since_ms: entry.finding.since_ms,
                    is_sent: entry.state.announced().is_some(),
                    is_held: entry.state.is_held(),
                }
            });
        let left_out = chronik_findings::limit_per_code(&mut findings);
        findings.extend((left_out > 0).then(|| {
            self.not_checked(&format!("has {left_out} more findings with the same codes"))
        }));
        let suspected = suspicions
            .iter_mut()
            .map(|suspicion| &mut suspicion.finding);
        for finding in findings.iter_mut().chain(suspected) {
            finding.node = Some(self.node.config.node_id.get());
        }
        Findings {
            findings,
            suspicions,
            losses,
            alerts: alerts.collect(),
            ledger_round: state.ledger.round(),
            mutes: state.ledger.mutes(now.ms).cloned().collect(),
            has_url: self.receivers.has_url(),
            is_warm: state.rounds >= WARM_ROUNDS,
            security: group.is_none().then(|| self.security.settings()),
        }
    }

    /// Applies `change` to the ledger. Schedules a save of `diagnostics.json` if the change should survive a restart.
    pub(crate) fn with_ledger<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let ledger = &mut self.state.lock().ledger;
        let before = ledger.milestones();
        let result = change(ledger);
        if ledger.milestones() != before {
            self.events.changed.notify_one();
        }
        result
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        let help = "1 for each finding that has lasted for its delay; one node of the cluster reports them.";
        let family = scrape.family(MetricType::Gauge, "finding", help);
        let state = self.state.lock();
        for finding in state.ledger.confirmed().filter(|_| state.is_watcher) {
            let (kind, name) = finding.subject.parts();
            family.add(
                &[
                    ("code", &finding.code),
                    ("severity", finding.severity.name()),
                    (
                        "subject",
                        &if name.is_empty() {
                            kind.to_owned()
                        } else {
                            format!("{kind} {name}")
                        },
                    ),
                ],
                1_u64,
            );
        }
    }

    pub(crate) fn now(&self) -> Now {
        self.node.clients.now()
    }

    async fn read_logs<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let this = Arc::clone(self);
        let turn = Arc::clone(&self.reading_logs).lock_owned().await;
        chronik_io::task::blocking(move || {
            let _turn = turn;
            read(&this)
        })
        .await
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.now().interval_ms.unsigned_abs())
    }

    fn not_checked(&self, predicate: &str) -> Finding {
        chronik_findings::nodes::not_checked(self.node.config.node_id, predicate)
    }

    /// Connects an internal client. Each round gets a new client, so that no request waits behind a request that timed
    /// out.
    async fn connect(&self, access: &Arc<dyn NodeAccess>) -> Result<Client, ClientError> {
        crate::tables::connect_client(access, "chronik-findings", &self.node.env.clock).await
    }
}
