//! Collects this node's findings about security, for both `chronik security check` and the cluster's status.
//!
//! The check fails on every finding. In the status, only a likely mistake is a warning and sends an alert.

use std::sync::Arc;

use chronik_controller::acl::{Acl, review};
use chronik_findings::security::{self, Exposure, NodeSecurity, ROLLING_CHANGE_ROUNDS, Value};
use chronik_findings::{Finding, Severity, code};
use chronik_io::sync::Mutex;
use chronik_io::task;
use chronik_security::oidc::check::escape_as_user;
use chronik_security::tls::first_to_expire;
use chronik_settings::sasl::groups_requirement;
use chronik_settings::{Endpoint, Weakness};
use chronik_types::Instant;

use crate::broker::Broker;

/// The number of rounds between two requests to the provider of single sign-on.
const PROVIDER_ROUNDS: u64 = 20;

/// The security checks of one node, and their latest results.
pub(crate) struct SecurityChecks {
    node: Arc<Broker>,
    restarted_at: Option<Instant>,
    latest: Mutex<Latest>,
}

#[derive(Default)]
struct Latest {
    rounds: u64,
    of_settings: Vec<Weakness>,
    of_provider: Vec<Weakness>,
    of_acls: Vec<Weakness>,
}

/// The certificate that expires first in one store of one listener.
pub(crate) struct FirstToExpire<'a> {
    pub(crate) listener: &'a str,
    pub(crate) store: &'static str,
    pub(crate) subject: String,
    pub(crate) validity_ms: [i64; 2],
}

impl SecurityChecks {
    /// Checks the settings at once, so that the status has their findings before the first round.
    pub(super) fn new(node: Arc<Broker>, is_restart: bool) -> Self {
        let latest = Latest {
            of_settings: node.config.weaknesses(node.addresses.internal.is_some()),
            ..Latest::default()
        };
        Self {
            restarted_at: is_restart.then(|| node.env.clock.now()),
            node,
            latest: Mutex::new(latest),
        }
    }

    pub(super) async fn run_round(&self) {
        let round = {
            let mut latest = self.latest.lock();
            latest.rounds += 1;
            latest.rounds
        };
        self.check_settings().await;
        self.check_acls().await;
        if round % PROVIDER_ROUNDS == 1 {
            self.check_provider(false).await;
        }
    }

    /// Runs the checks for `chronik security check`. That command reviews the ACLs itself, because it has to do so for
    /// older nodes too.
    pub(crate) async fn check_now(&self) -> Vec<Weakness> {
        self.check_settings().await;
        self.check_acls().await;
        self.check_provider(true).await;
        let latest = self.latest.lock();
        latest
            .of_settings
            .iter()
            .chain(&latest.of_provider)
            .cloned()
            .collect()
    }

    async fn check_settings(&self) {
        let node = Arc::clone(&self.node);
        let found = task::blocking(move || {
            let mut found = node.config.weaknesses(node.addresses.internal.is_some());
            let jwks = &node.security.sasl.jwks;
            if !jwks.is_empty() {
                found.extend(
                    escape_as_user(node.image().acls(), node.config.sasl.has_groups).map(weakness),
                );
            }
            for (listener, _) in jwks.iter().filter(|(_, keys)| keys.is_failing()) {
                let message = format!(
                    "the listener {listener} cannot fetch its signing keys; jwks_failed in the log says why"
                );
                found.push(weakness((code::JWKS_UNAVAILABLE.name, message)));
            }
            found
        });
        let found = found.await;
        self.latest.lock().of_settings = found;
    }

    async fn check_acls(&self) {
        if self.node.config.authorizer.is_none() {
            return;
        }
        let node = Arc::clone(&self.node);
        let found = task::blocking(move || {
            let image = node.image();
            let acls: Vec<Acl> = image.acls().iter().cloned().collect();
            let has_only_sign_ons =
                node.security.oidc.is_some() && node.security.sasl.jwks.is_empty();
            let has_groups = node.config.sasl.has_groups || has_only_sign_ons;
            let mut unmatchable = review::unmatchable(&acls);
            if !has_groups {
                unmatchable.extend(review::needing_groups(&acls, &groups_requirement()));
            }
            let unmatchable = unmatchable
                .into_iter()
                .map(|message| (code::UNMATCHABLE_ACL.name, message));
            let unprotected = review::editors_of_internal_topics(&acls).into_iter();
            let unprotected =
                unprotected.map(|message| (code::INTERNAL_TOPICS_UNPROTECTED.name, message));
            unmatchable.chain(unprotected).map(weakness).collect()
        });
        let found = found.await;
        self.latest.lock().of_acls = found;
    }

    async fn check_provider(&self, tries_secret: bool) {
        let node = &self.node;
        let Some(oidc) = &node.security.oidc else {
            return;
        };
        let provider = if tries_secret {
            oidc.probe().await
        } else {
            oidc.reach().await
        };
        let listeners = node.config.sasl.listeners.values();
        let issuers: Vec<_> = listeners
            .filter_map(|listener| Some(listener.oauth.as_ref()?.issuer.as_str()))
            .collect();
        let found = oidc.findings(provider, node.image().acls(), &issuers);
        self.latest.lock().of_provider = found.into_iter().map(weakness).collect();
    }

    /// Returns the results of the latest checks for the status, with one finding for each code.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let config = &self.node.config;
        let latest = self.latest.lock();
        let all = latest
            .of_settings
            .iter()
            .chain(&latest.of_provider)
            .chain(&latest.of_acls);
        let exposure = Exposure {
            restricts_clients: config.restricts_clients(),
            is_local: config.listeners.iter().all(Endpoint::is_loopback),
            has_just_restarted: self.restarted_ms_ago().is_some(),
        };
        let all = all.map(|weakness| {
            (
                weakness.code,
                weakness.message.as_str(),
                weakness.is_likely_mistake,
            )
        });
        security::weaknesses(config.node_id, exposure, all)
    }

    /// Returns the settings that the status compares between the nodes.
    pub(super) fn settings(&self) -> NodeSecurity {
        let settings = self.node.config.shared_security().into_iter();
        let settings = settings.map(|setting| {
            (
                setting.name,
                Value {
                    is_open: setting.is_open,
                    text: setting.value,
                },
            )
        });
        NodeSecurity {
            settings: settings.collect(),
            restarted_ms_ago: self.restarted_ms_ago(),
        }
    }

    /// How long ago this node restarted, if that is recent enough to be a step of a rolling change.
    fn restarted_ms_ago(&self) -> Option<i64> {
        let ago = self.node.env.clock.now().since(self.restarted_at?);
        let rolling_ms = self.node.clients.now().rounds(ROLLING_CHANGE_ROUNDS);
        i64::try_from(ago.as_millis())
            .ok()
            .filter(|ms| *ms < rolling_ms)
    }

    pub(crate) fn certificates(&self) -> Vec<FirstToExpire<'_>> {
        let mut found = Vec::new();
        for listener in self.node.config.tls_listeners() {
            let Some(context) = self.node.security.tls.context(listener) else {
                continue;
            };
            for (store, first) in first_to_expire(&context.credentials()) {
                found.push(FirstToExpire {
                    listener,
                    store,
                    subject: first.subject(),
                    validity_ms: first.validity_ms(),
                });
            }
        }
        found
    }
}

/// Converts a code and a message. The code's default severity decides whether it is a likely mistake.
fn weakness((name, message): (&'static str, String)) -> Weakness {
    Weakness {
        code: name,
        message,
        is_likely_mistake: code::by_name(name).is_some_and(|code| code.severity < Severity::Note),
    }
}
