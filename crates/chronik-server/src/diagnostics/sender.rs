//! Sends alerts to `chronik.alerts.url` and heartbeats to `chronik.alerts.heartbeat.url`. Errors and log lines never
//! contain a URL's path.

use std::time::Duration;

use chronik_findings::ledger::Rank;
use chronik_findings::message::{Format, Message, Sender, text_bytes_max};
use chronik_findings::report::Delivery;
use chronik_findings::text::cut;
use chronik_findings::{Finding, Now, Subject, code};
use chronik_http::{Proxies, Url};
use chronik_io::sync::Mutex;
use chronik_security::sasl::download;
use chronik_settings::{NodeConfig, alerts};
use chronik_tls::TlsSettings;
use chronik_types::NodeId;
use tokio::sync::Notify;

use super::Diagnostics;

const REQUEST_MAX: Duration = Duration::from_secs(10);
/// The longest `Retry-After` that is obeyed.
const PAUSE_MAX: Duration = Duration::from_secs(900);
/// After a node has failed to send a request, other nodes are preferred as the watcher for this many check rounds,
/// unless their requests have failed too. The watcher is the node that sends the alerts.
const FAILURE_ROUNDS: i64 = 20;
const HEARTBEAT_ROUNDS: u32 = 2;

pub(crate) struct Receivers {
    alerts: Option<Receiver>,
    heartbeat: Option<Receiver>,
    /// Notified after each update of the ledger.
    pub(super) ledger_updated: Notify,
}

struct Receiver {
    setting: &'static str,
    url: Url,
    format: Format,
    proxies: Proxies,
    /// The time and the error of the last request, if it failed.
    failure: Mutex<Option<(i64, String)>>,
}

/// A request that was not accepted.
struct Failed {
    error: String,
    pause: Duration,
}

impl Receivers {
    pub(crate) fn of(config: &NodeConfig, proxies: &Proxies) -> Result<Self, String> {
        let receiver = |setting| {
            let Some(text) = config
                .unmasked(setting)
                .map(str::trim)
                .filter(|text| !text.is_empty())
            else {
                return Ok(None);
            };
            let url = Url::parse(text).ok_or_else(|| {
                format!(
                    "{setting} must be a URL that begins with https:// or \
                http://, without a user name, quotes or spaces"
                )
            })?;
            let format = Format::of(config.text(alerts::FORMAT), url.host(), text);
            Ok::<_, String>(Some(Receiver {
                setting,
                url,
                format,
                proxies: proxies.clone(),
                failure: Mutex::default(),
            }))
        };
        Ok(Self {
            alerts: receiver(alerts::URL)?,
            heartbeat: receiver(alerts::HEARTBEAT_URL)?,
            ledger_updated: Notify::new(),
        })
    }

    pub(super) const fn has_url(&self) -> bool {
        self.alerts.is_some()
    }

    fn failure(&self, now: Now) -> Option<String> {
        self.alerts
            .iter()
            .chain(&self.heartbeat)
            .find_map(|receiver| {
                let (_, error) = receiver
                    .failure
                    .lock()
                    .clone()
                    .filter(|(at_ms, _)| now.is_within(FAILURE_ROUNDS, *at_ms))?;
                Some(format!("{} failed: {error}", receiver.setting))
            })
    }

    pub(super) fn rank(&self, now: Now, node: NodeId, is_serving: bool) -> Rank {
        Rank {
            lacks_url: !self.has_url(),
            cannot_deliver: self.failure(now).is_some(),
            lacks_heartbeat_url: self.heartbeat.is_none(),
            is_not_serving: !is_serving,
            node: node.get(),
        }
    }

    pub(super) fn finding(&self, now: Now, node: NodeId) -> Option<Finding> {
        Some(Finding::new(
            code::ALERTS_FAILING,
            Subject::node(node),
            format!("the last request of node {node} to {}", self.failure(now)?),
        ))
    }
}

impl Receiver {
    /// Posts the message, or sends a GET request if there is no message.
    async fn request(&self, message: Option<Message>) -> Result<(), Failed> {
        let failed = |error: String| Failed {
            error,
            pause: Duration::ZERO,
        };
        let mut client =
            download::client(self.url.is_https(), &TlsSettings::default(), &self.proxies)
                .await
                .map_err(failed)?;
        client.timeout = REQUEST_MAX;
        let response = match message {
            Some(message) => client.post(&self.url, &message.headers, message.body).await,
            None => client.get_following_redirects(&self.url).await,
        };
        let response = response.map_err(|error| match error.to_string() {
            text if text.contains("InvalidContentType") => {
                failed(format!("the server does not use TLS; try http:// ({text})"))
            }
            text => failed(text),
        })?;
        match response.status {
            200..300 => Ok(()),
            status => Err(Failed {
                error: format!("HTTP status {status}"),
                pause: response.retry_after.unwrap_or_default().min(PAUSE_MAX),
            }),
        }
    }
}

impl Diagnostics {
    /// Sends at most one message per round. Alerts that cannot be delivered stay unsent in the ledger.
    pub(super) async fn keep_sending(&self) {
        let Some(receiver) = &self.receivers.alerts else {
            return;
        };
        loop {
            self.receivers.ledger_updated.notified().await;
            let now_ms = self.now().ms;
            let mut unsent = {
                let state = self.state.lock();
                let is_paused = (1..=PAUSE_MAX.as_millis() as i64)
                    .contains(&state.ledger.paused_until_ms.saturating_sub(now_ms));
                if is_paused || !state.is_watcher {
                    Vec::new()
                } else {
                    state.ledger.unsent(now_ms)
                }
            };
            if !unsent.is_empty() {
                let message = self.compose(receiver, |sender| sender.message(&mut unsent));
                let result = self.deliver(receiver, Some(message)).await;
                self.with_ledger(|ledger| match result {
                    Ok(()) => ledger.mark_sent(&unsent),
                    Err(failed) => {
                        ledger.paused_until_ms = self.now().ms + failed.pause.as_millis() as i64
                    }
                });
            }
        }
    }

    pub(super) async fn keep_sending_heartbeats(&self) {
        let Some(receiver) = &self.receivers.heartbeat else {
            return;
        };
        loop {
            tokio::time::sleep(self.interval() * HEARTBEAT_ROUNDS).await;
            if self.state.lock().is_watcher {
                // The result is ignored, because `deliver` already logs a failure and records the failure so that it is
                // reported as a finding.
                let _ = self.deliver(receiver, None).await;
            }
        }
    }

    /// Sends a test request to each URL that is configured on this node.
    pub(crate) async fn test(&self) -> Vec<Delivery> {
        let test = async |receiver: &Option<Receiver>, has_message: bool| {
            let receiver = receiver.as_ref()?;
            let message = has_message.then(|| self.compose(receiver, |sender| sender.test()));
            let result = Box::pin(self.deliver(receiver, message)).await;
            Some(Delivery {
                setting: receiver.setting.to_owned(),
                error: result.err().map(|failed| failed.error),
            })
        };
        let (alerts, heartbeat) = tokio::join!(
            biased; test(&self.receivers.alerts, true),
            test(&self.receivers.heartbeat, false)
        );
        alerts.into_iter().chain(heartbeat).collect()
    }

    fn compose(&self, receiver: &Receiver, write: impl FnOnce(&Sender<'_>) -> Message) -> Message {
        let cluster = match self.node.config.text(alerts::CLUSTER_NAME) {
            "" => self
                .node
                .cluster_id()
                .map(|id| id.to_string())
                .unwrap_or_default(),
            name => cut(name, 64),
        };
        write(&Sender {
            format: receiver.format,
            cluster: &cluster,
            node: self.node.config.node_id.get(),
            bytes_max: text_bytes_max(receiver.format, receiver.url.host()),
        })
    }

    async fn deliver(&self, receiver: &Receiver, message: Option<Message>) -> Result<(), Failed> {
        let result = receiver.request(message).await;
        let error = result.as_ref().err().map(|failed| failed.error.clone());
        let before = std::mem::replace(
            &mut *receiver.failure.lock(),
            error.clone().map(|error| (self.now().ms, error)),
        );
        if let Some(error) = error.filter(|error| before.is_none_or(|(_, known)| known != *error)) {
            tracing::warn!(
                event = "alert_not_sent",
                setting = receiver.setting,
                error,
                "cannot deliver an alert or a heartbeat; retrying"
            );
        }
        result
    }
}
