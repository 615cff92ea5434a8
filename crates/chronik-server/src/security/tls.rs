//! TLS of a node's listeners: loads their stores, reloads changed files, and reports expiry.
//!
//! Absent: connections, which `chronik-tls` encrypts.

mod principal_mapping;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_io::{Clock, task};
use chronik_settings::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls, NodeConfig};
use chronik_tls::{Certificate, Role, TlsContext, TlsSettings};
use chronik_types::Principal;
use prometheus_client::metrics::MetricType;

use self::principal_mapping::PrincipalMapping;
use crate::telemetry::scrape::Scrape;

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const DAY_SECONDS: u64 = 86_400;
/// The expiry warning begins this long before, or in the last fifth of a shorter validity.
const WARNING_SECONDS: u64 = 30 * DAY_SECONDS;

/// The listeners that have TLS.
pub(crate) struct NodeTls(Vec<Arc<TlsListener>>);

/// One of them.
pub(crate) struct TlsListener {
    name: String,
    pub(crate) context: Arc<TlsContext>,
    mapping: PrincipalMapping,
    /// Whether the files differ from what is in use, and cannot be loaded.
    has_reload_failed: AtomicBool,
}

/// Checks that a node could load its TLS settings. Blocks on the file system.
pub fn check_tls(config: &NodeConfig) -> Result<(), String> {
    NodeTls::load(config).map(drop)
}

impl NodeTls {
    /// Reads all stores; without TLS it reads nothing. Blocks on the file system.
    pub(crate) fn load(config: &NodeConfig) -> Result<Self, String> {
        let clients = config
            .listeners
            .iter()
            .map(|listener| listener.name.as_str());
        let mut names: Vec<_> = clients
            .filter(|name| config.protocol_of(name).has_tls())
            .collect();
        names.extend((config.internal_tls != InternalTls::Off).then_some(INTERNAL_LISTENER));
        names.extend((config.http_tls && config.http.is_some()).then_some(HTTP_LISTENER));
        let listeners = names.into_iter().map(|name| {
            let listener = TlsListener::load(config, name).map(Arc::new);
            listener.map_err(|why| format!("cannot set up TLS for the listener {name}: {why}"))
        });
        listeners.collect::<Result<_, _>>().map(Self)
    }

    /// `None` for a listener without TLS.
    pub(crate) fn listener(&self, name: &str) -> Option<Arc<TlsListener>> {
        self.0
            .iter()
            .find(|listener| listener.name == name)
            .cloned()
    }

    /// The same, for a listener that has no principals.
    pub(crate) fn context(&self, name: &str) -> Option<Arc<TlsContext>> {
        self.listener(name)
            .map(|listener| Arc::clone(&listener.context))
    }

    /// One endless task per listener that reloads its files and warns of expiry.
    pub(crate) fn watchers(&self, clock: &Clock) -> Vec<impl Future<Output = ()> + use<>> {
        let listeners = self.0.iter().cloned();
        listeners
            .map(|listener| listener.watch(clock.clone()))
            .collect()
    }

    pub(crate) fn add_metrics(&self, scrape: &mut Scrape) {
        if self.0.is_empty() {
            return;
        }
        let help = "Earliest expiry of a certificate in a listener's key store or trust store, in seconds since 1970.";
        let expiry = scrape.family(
            MetricType::Gauge,
            "tls_certificate_expiry_timestamp_seconds",
            help,
        );
        for listener in &self.0 {
            let credentials = listener.context.credentials();
            for (store, certificates) in [
                ("keystore", credentials.chain()),
                ("truststore", credentials.trusted()),
            ] {
                let parsed = certificates
                    .iter()
                    .filter_map(|der| Certificate::parse(der));
                if let Some(earliest) = parsed.map(|one| one.not_after()).min() {
                    expiry.add(&[("listener", &listener.name), ("store", store)], earliest);
                }
            }
        }
        let help =
            "1 while a listener's changed key store or trust store cannot be loaded, else 0.";
        let reloads = scrape.family(MetricType::Gauge, "tls_reload_failed", help);
        for listener in &self.0 {
            let has_failed = listener.has_reload_failed.load(Ordering::Relaxed);
            reloads.add(&[("listener", &listener.name)], u64::from(has_failed));
        }
        let help = "Failed TLS handshakes of accepted connections.";
        let failures = scrape.family(MetricType::Counter, "tls_handshake_failures", help);
        for listener in &self.0 {
            failures.add(
                &[("listener", &listener.name)],
                listener.context.failed_handshakes(),
            );
        }
    }
}

impl TlsListener {
    fn load(config: &NodeConfig, name: &str) -> Result<Self, String> {
        let settings = TlsSettings::from_properties(|setting| {
            Some(match setting {
                "ssl.key.location" => config.listener_text(name, "chronik.ssl.key.location"),
                _ => config.listener_text(name, setting),
            })
        });
        let role = match name {
            INTERNAL_LISTENER => Role::Peer,
            _ => Role::Server,
        };
        let context =
            settings.and_then(|settings| TlsContext::new(settings, config.client_auth(name), role));
        let mapping =
            PrincipalMapping::parse(config.listener_text(name, "ssl.principal.mapping.rules"));
        Ok(Self {
            name: name.to_owned(),
            mapping: mapping.map_err(|why| format!("ssl.principal.mapping.rules: {why}"))?,
            context: Arc::new(context.map_err(|error| error.to_string())?),
            has_reload_failed: AtomicBool::new(false),
        })
    }

    /// The principal of a client certificate; `None` if no mapping rule matches.
    pub(crate) fn principal(&self, subject: &str) -> Option<Principal> {
        self.mapping
            .apply(subject)
            .map(|name| Principal::user(&name))
    }

    async fn watch(self: Arc<Self>, clock: Clock) {
        let (listener, mut last_error, mut next_warning) = (&self.name, None, 0);
        loop {
            let now = u64::try_from(clock.wall().as_millis() / 1000).unwrap_or(0);
            let context = Arc::clone(&self.context);
            let reloaded = task::blocking(move || context.reload(now)).await;
            self.has_reload_failed
                .store(reloaded.is_err(), Ordering::Relaxed);
            match &reloaded {
                Ok(true) => {
                    next_warning = 0;
                    tracing::info!(event = "tls_reloaded", %listener, "reloaded the TLS key store and trust store");
                }
                Err(error) if last_error.as_ref() != Some(error) => {
                    tracing::warn!(event = "tls_reload_failed", %listener, %error, "cannot load the changed TLS files; the previous ones stay in use");
                }
                Ok(false) | Err(_) => {}
            }
            last_error = reloaded.err();
            if now >= next_warning && self.warn_of_expiry(now) {
                next_warning = now + DAY_SECONDS;
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
        }
    }

    /// Returns whether it logged a warning.
    fn warn_of_expiry(&self, now: u64) -> bool {
        let credentials = self.context.credentials();
        let chain = credentials
            .chain()
            .iter()
            .filter_map(|der| Certificate::parse(der));
        let expiring = chain.filter(|one| {
            let validity = one.not_after().saturating_sub(one.not_before());
            now + WARNING_SECONDS.min(validity / 5) >= one.not_after()
        });
        let Some(certificate) = expiring.min_by_key(Certificate::not_after) else {
            return false;
        };
        let when = match certificate.not_after().checked_sub(now) {
            None => "has expired".to_owned(),
            Some(left @ ..DAY_SECONDS) => format!("expires in {} minutes", left / 60),
            Some(left) => format!("expires in {} days", left / DAY_SECONDS),
        };
        tracing::warn!(event = "certificate_expiring", listener = %self.name, subject = certificate.subject(), "a TLS certificate of this node {when}; replace its file, which needs no restart");
        true
    }
}
