//! Sends alerts to `chronik.alerts.url` and heartbeats to `chronik.alerts.heartbeat.url`. Errors and log lines never
//! contain a URL's path.

use std::time::Duration;

use chronik_config::name;
use chronik_findings::ledger::Rank;
use chronik_findings::message::{Format, Message, Sender, text_bytes_max};
use chronik_findings::nodes;
use chronik_findings::report::Delivery;
use chronik_findings::text::cut;
use chronik_findings::{Finding, Now};
use chronik_http::{Proxies, Url};
use chronik_io::sync::Mutex;
use chronik_security::sasl::download;
use chronik_settings::NodeConfig;
use chronik_tls::TlsSettings;
use chronik_types::{AnyError, NodeId};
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
    /// The `Authorization` header, if the URL had a user name.
    authorization: Option<String>,
    format: Format,
    /// PagerDuty's integration key.
    routing_key: Option<String>,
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
    pub(crate) fn of(config: &NodeConfig, proxies: &Proxies) -> Result<Self, AnyError> {
        let receiver = |setting| {
            let Some(text) = config
                .unmasked(setting)
                .map(str::trim)
                .filter(|text| !text.is_empty())
            else {
                return Ok(None);
            };
            let parse = |text: &str| {
                Url::parse_with_login(text).ok_or_else(|| {
                    format!("{setting} must be a URL that begins with https:// or http://, without quotes or spaces")
                })
            };
            let format = if setting == name::ALERTS_URL {
                Format::of(
                    config.text(name::ALERTS_FORMAT),
                    parse(text)?.0.host(),
                    text,
                )
            } else {
                Format::Json
            };
            let (destination, routing_key) = format.destination(text);
            let (url, authorization) = parse(&destination)?;
            Ok::<_, String>(Some(Receiver {
                setting,
                url,
                authorization,
                format,
                routing_key,
                proxies: proxies.clone(),
                failure: Mutex::default(),
            }))
        };
        Ok(Self {
            alerts: receiver(name::ALERTS_URL)?,
            heartbeat: receiver(name::ALERTS_HEARTBEAT_URL)?,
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
        Some(nodes::alerts_failing(node, &self.failure(now)?))
    }
}

impl Receiver {
    /// Posts the message, or sends a GET request if there is no message.
    async fn request(&self, message: Option<Message>) -> Result<(), Failed> {
        let failed = |error: String| Failed {
            error,
            pause: Duration::ZERO,
        };
        if self.format == Format::PagerDuty && self.routing_key.is_none() {
            return Err(failed(
                "the URL lacks PagerDuty's integration key; end it with ?routing_key=KEY"
                    .to_owned(),
            ));
        }
        let mut client =
            download::client(self.url.is_https(), &TlsSettings::default(), &self.proxies)
                .await
                .map_err(failed)?;
        client.timeout = REQUEST_MAX;
        let response = match (message, self.authorization.as_deref()) {
            (Some(message), authorization) => {
                let mut headers: Vec<(&str, &str)> = message.headers;
                headers.extend(authorization.map(|value| ("Authorization", value)));
                client.post(&self.url, &headers, message.body).await
            }
            (None, Some(authorization)) => client.get_authorized(&self.url, authorization).await,
            (None, None) => client.get_following_redirects(&self.url).await,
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
    /// Sends the alerts of each round. Alerts that cannot be delivered stay unsent in the ledger.
    pub(super) async fn keep_sending(&self) {
        let Some(receiver) = &self.receivers.alerts else {
            return;
        };
        loop {
            self.receivers.ledger_updated.notified().await;
            let now = self.now();
            self.forget_isolation();
            let (unsent, announced) = {
                let state = self.state.lock();
                let is_paused = (1..=PAUSE_MAX.as_millis() as i64)
                    .contains(&state.ledger.paused_until_ms.saturating_sub(now.ms));
                if is_paused || !state.is_watcher {
                    continue;
                }
                (
                    state.ledger.unsent(now),
                    Vec::from_iter(state.ledger.announced().cloned()),
                )
            };
            for request in self.compose(receiver, |sender| sender.requests(unsent, &announced)) {
                if request.message.is_some()
                    && let Err(failed) = self.deliver(receiver, request.message).await
                {
                    let until_ms = self.now().ms + failed.pause.as_millis() as i64;
                    self.with_ledger(|ledger| ledger.paused_until_ms = until_ms);
                    break;
                }
                if !request.entries.is_empty() {
                    self.with_ledger(|ledger| ledger.mark_sent(now, &request.entries));
                }
            }
        }
    }

    pub(super) async fn keep_sending_heartbeats(&self) {
        let Some(receiver) = &self.receivers.heartbeat else {
            return;
        };
        loop {
            tokio::time::sleep(self.interval() * HEARTBEAT_ROUNDS).await;
            let is_watcher = self.state.lock().is_watcher;
            if is_watcher && !self.has_undeliverable_alerts() {
                // The result is ignored, because `deliver` already logs a failure and records the failure so that it is
                // reported as a finding.
                let _ = self.deliver(receiver, None).await;
            }
        }
    }

    /// Whether a finding has started that the receiver of alerts does not accept. The heartbeats then stop, so that the
    /// service that expects them raises the alarm instead.
    fn has_undeliverable_alerts(&self) -> bool {
        let has_failed = |receiver: &Receiver| receiver.failure.lock().is_some();
        self.receivers.alerts.as_ref().is_some_and(has_failed)
            && self
                .state
                .lock()
                .ledger
                .unsent(self.now())
                .iter()
                .any(|entry| entry.state.is_open())
    }

    /// Sends a test request to each URL that is configured on this node.
    pub(crate) async fn test(&self) -> Vec<Delivery> {
        let test = async |receiver: &Option<Receiver>, has_message: bool| {
            let receiver = receiver.as_ref()?;
            let messages = if has_message {
                self.compose(receiver, |sender| sender.test())
                    .into_iter()
                    .map(Some)
                    .collect()
            } else {
                vec![None]
            };
            let result = Box::pin(async {
                for message in messages {
                    self.deliver(receiver, message).await?;
                }
                Ok::<_, Failed>(())
            })
            .await;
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

    fn compose<T>(&self, receiver: &Receiver, write: impl FnOnce(&Sender<'_>) -> T) -> T {
        let cluster = match self.node.config.text(name::ALERTS_CLUSTER_NAME) {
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
            routing_key: receiver.routing_key.as_deref().unwrap_or_default(),
            now: self.now(),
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
