//! TLS of a node's listeners: loads their stores, and reports rejected files and expiry.
//!
//! Out of scope: connections, which `chronik-tls` encrypts, and the decision about a changed file, which
//! `tasks::tls_renewal` makes.

mod principal_mapping;

use std::sync::Arc;
use std::time::Duration;

use chronik_config::name;
use chronik_io::sync::Mutex;
use chronik_io::{Clock, task};
use chronik_metrics::Scrape;
use chronik_settings::{HTTP_LISTENER, INTERNAL_LISTENER, InternalTls, NodeConfig};
use chronik_tls::{Certificate, Credentials, Role, StoreKind, TlsContext, TlsSettings};
use chronik_types::Principal;
use prometheus_client::metrics::MetricType;
use tokio::sync::{Notify, watch};

use self::principal_mapping::PrincipalMapping;

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// How long a status request waits for files that have just changed to be checked.
const CHECK_MAX: Duration = Duration::from_millis(700);
const DAY_SECONDS: u64 = 86_400;
/// Expiry warnings begin this long before a certificate expires, or in the last fifth of its validity if that is
/// shorter.
const WARNING_SECONDS: u64 = 30 * DAY_SECONDS;

/// The listeners that have TLS.
pub struct NodeTls {
    /// The internal listener comes first.
    listeners: Vec<Arc<TlsListener>>,
    /// The digests of all TLS files, as they were at the start of the latest completed check.
    checked: watch::Sender<Vec<u8>>,
    is_check_wanted: Notify,
    /// Whether `chronik.internal.tls` is `connect` or `require`.
    pub connects_with_tls: bool,
}

/// A listener that has TLS.
pub struct TlsListener {
    pub name: String,
    pub context: Arc<TlsContext>,
    mapping: PrincipalMapping,
    logged: Mutex<Logged>,
}

/// What has already been logged about a listener.
#[derive(Default)]
struct Logged {
    /// Why the listener's changed files are rejected.
    rejections: Vec<String>,
    /// The name and the key identifier of the issuer of the listener's certificate.
    issuer: Option<(String, Vec<u8>)>,
    /// When the next expiry warning is due, in seconds since 1970.
    next_warning: u64,
}

/// The state of a node's TLS files, as far as it affects a restart.
#[derive(PartialEq, Eq, Debug)]
pub struct TlsStatus {
    /// The reasons why changed files were rejected. Each is phrased to follow the node's name in a sentence.
    pub faults: Vec<String>,
    /// Whether `faults` describes the files as they are now.
    pub is_checked: bool,
    /// Whether the certificate for inter-node connections has expired, in which case no new connection to another node
    /// succeeds.
    pub has_expired: bool,
}

/// The wall clock in seconds since 1970, the unit of a certificate's validity.
pub fn unix_seconds(clock: &Clock) -> u64 {
    u64::try_from(clock.wall().as_millis() / 1000).unwrap_or(0)
}

/// The name of the trust store in reports.
pub const TRUST_STORE: &str = "truststore";

/// Returns the name of each non-empty store, with the certificate in it that expires first.
pub fn first_to_expire(
    credentials: &Credentials,
) -> impl Iterator<Item = (&'static str, Certificate<'_>)> {
    let stores = [
        ("keystore", credentials.chain()),
        (TRUST_STORE, credentials.trusted()),
    ];
    stores.into_iter().filter_map(|(store, certificates)| {
        let parsed = certificates
            .iter()
            .filter_map(|der| Certificate::parse(der));
        Some((store, parsed.min_by_key(Certificate::not_after)?))
    })
}

impl NodeTls {
    /// Reads all stores; without TLS it reads nothing. Blocks on the file system.
    pub fn load(config: &NodeConfig) -> Result<Self, String> {
        let clients = config
            .listeners
            .iter()
            .map(|listener| listener.name.as_str());
        let mut names: Vec<_> = clients
            .filter(|name| config.protocol_of(name).has_tls())
            .collect();
        names.extend((config.internal_tls != InternalTls::Off).then_some(INTERNAL_LISTENER));
        names.extend(config.has_tls(HTTP_LISTENER).then_some(HTTP_LISTENER));
        let listeners = names.into_iter().map(|name| {
            let listener = TlsListener::load(config, name).map(Arc::new);
            let setting = format!("{name}.tls");
            let is_implied = config.inferred_settings().contains(&setting.as_str());
            let origin = if is_implied {
                format!(" ({setting} is not set, and follows from the cluster's TLS)")
            } else {
                String::new()
            };
            listener
                .map_err(|why| format!("cannot set up TLS for the listener {name}{origin}: {why}"))
        });
        let mut listeners: Vec<_> = listeners.collect::<Result<_, _>>()?;
        if let Some(internal) = listeners
            .iter()
            .position(|listener| listener.name == INTERNAL_LISTENER)
        {
            listeners.swap(0, internal);
        }
        Ok(Self {
            listeners,
            checked: watch::Sender::default(),
            is_check_wanted: Notify::new(),
            connects_with_tls: config.internal_tls >= InternalTls::Connect,
        })
    }

    /// Reads the stores with which the node would connect to other nodes, whatever `chronik.internal.tls` says.
    pub fn load_for_peers(config: &NodeConfig) -> Result<Arc<TlsContext>, String> {
        TlsListener::load(config, INTERNAL_LISTENER).map(|listener| listener.context)
    }

    /// Returns the listeners, with the internal listener first.
    pub fn listeners(&self) -> &[Arc<TlsListener>] {
        &self.listeners
    }

    /// `None` for a listener without TLS.
    pub fn listener(&self, name: &str) -> Option<Arc<TlsListener>> {
        self.listeners
            .iter()
            .find(|listener| listener.name == name)
            .cloned()
    }

    /// Returns only the TLS context, for a listener that does not map certificates to principals. `None` without TLS.
    pub fn context(&self, name: &str) -> Option<Arc<TlsContext>> {
        self.listener(name)
            .map(|listener| Arc::clone(&listener.context))
    }

    /// The digests of all files as they are now.
    pub async fn digests(&self) -> Vec<u8> {
        let listeners = self.listeners.clone();
        task::blocking(move || {
            let settings = listeners.iter().map(|listener| listener.context.settings());
            let digests = settings.flat_map(|listener_settings| {
                StoreKind::ALL.map(|kind| listener_settings.digest(kind))
            });
            digests.flatten().collect()
        })
        .await
    }

    /// Records that the files with these digests have been checked, and waits until the next check is due.
    pub async fn wait_for_next_check(&self, digests: Vec<u8>) {
        self.checked.send_replace(digests);
        // The timeout is ignored, because it only means that the next periodic check is due.
        let _ = tokio::time::timeout(RELOAD_INTERVAL, self.is_check_wanted.notified()).await;
    }

    /// Returns the status of the TLS files. Changed files are checked first, because a script may request a restart
    /// right after replacing a file.
    pub async fn status(&self, clock: &Clock) -> TlsStatus {
        let check = async {
            let digests = self.digests().await;
            let mut checked = self.checked.subscribe();
            while *checked.borrow_and_update() != digests {
                self.is_check_wanted.notify_one();
                checked.changed().await.expect("the sender is a field");
            }
        };
        let is_checked = tokio::time::timeout(CHECK_MAX, check).await.is_ok();
        let mut faults = Vec::new();
        for listener in &self.listeners {
            for why in &listener.logged.lock().rejections {
                let fault =
                    format!("has rejected a changed TLS file, which a restart would load ({why})");
                if !faults.contains(&fault) {
                    faults.push(fault);
                }
            }
        }
        let internal = self
            .context(INTERNAL_LISTENER)
            .filter(|_| self.connects_with_tls);
        let has_expired =
            internal.is_some_and(|context| context.stores().has_expired(unix_seconds(clock)));
        TlsStatus {
            faults,
            is_checked,
            has_expired,
        }
    }

    pub fn add_metrics(&self, scrape: &mut Scrape) {
        if self.listeners.is_empty() {
            return;
        }
        let help = "Earliest expiry of a certificate in a listener's key store or trust store, in seconds since 1970.";
        let expiry = scrape.family(
            MetricType::Gauge,
            "tls_certificate_expiry_timestamp_seconds",
            help,
        );
        for listener in &self.listeners {
            let credentials = listener.context.credentials();
            for (store, first) in first_to_expire(&credentials) {
                expiry.add(
                    &[("listener", &listener.name), ("store", store)],
                    first.not_after(),
                );
            }
        }
        let help = "1 while a listener's changed key store or trust store is rejected, else 0.";
        let reloads = scrape.family(MetricType::Gauge, "tls_reload_failed", help);
        for listener in &self.listeners {
            let has_failed = !listener.logged.lock().rejections.is_empty();
            reloads.add(&[("listener", &listener.name)], u64::from(has_failed));
        }
        let help = "Failed TLS handshakes of accepted connections.";
        let failures = scrape.family(MetricType::Counter, "tls_handshake_failures", help);
        for listener in &self.listeners {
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
                "ssl.key.location" => config.tls_text(name, name::SSL_KEY_LOCATION),
                _ => config.tls_text(name, setting),
            })
        });
        let role = match name {
            INTERNAL_LISTENER => Role::Peer,
            _ => Role::Server,
        };
        let context =
            settings.and_then(|settings| TlsContext::new(settings, config.client_auth(name), role));
        let mapping =
            PrincipalMapping::parse(config.listener_text(name, name::SSL_PRINCIPAL_MAPPING_RULES));
        Ok(Self {
            name: name.to_owned(),
            mapping: mapping.map_err(|why| format!("ssl.principal.mapping.rules: {why}"))?,
            context: Arc::new(context.map_err(|error| error.to_string())?),
            logged: Mutex::default(),
        })
    }

    /// The principal of a client certificate; `None` if no mapping rule matches.
    pub fn principal(&self, subject: &str) -> Option<Principal> {
        self.mapping
            .apply(subject)
            .map(|name| Principal::user(&name))
    }

    /// Records the outcome of a reload for each store: whether it was replaced, or why it was rejected. Logs only what
    /// has not been logged yet.
    pub fn record(&self, outcomes: [Result<bool, String>; 2], now: u64) {
        let listener = &self.name;
        let stores = self.context.stores();
        let mut logged = self.logged.lock();
        if outcomes.contains(&Ok(true)) {
            logged.next_warning = 0;
            tracing::info!(
                target: "chronik_server::security::tls",
                event = "tls_reloaded",
                %listener,
                "reloaded a changed TLS key store or trust store"
            );
        }
        let rejections: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
        for error in rejections
            .iter()
            .filter(|why| !logged.rejections.contains(why))
        {
            tracing::warn!(
                target: "chronik_server::security::tls",
                event = "tls_reload_failed",
                %listener,
                %error,
                "rejected a changed TLS file; its previous content stays in use, so correct it before a restart"
            );
        }
        logged.rejections = rejections;
        let leaf = stores
            .chain()
            .first()
            .and_then(|der| Certificate::parse(der));
        let leaf = leaf.expect("a server has a certificate");
        let issuer = leaf.issuer();
        let key = leaf.authority_key_identifier().to_vec();
        let previous = logged.issuer.replace((issuer.clone(), key));
        if previous.is_some() && previous != logged.issuer && listener != INTERNAL_LISTENER {
            tracing::warn!(
                target: "chronik_server::security::tls",
                event = "tls_issuer_changed",
                %listener,
                %issuer,
                "the new certificate has another issuer; clients that do not trust it cannot connect"
            );
        }
        if now >= logged.next_warning && self.warn_of_expiry(now) {
            logged.next_warning = now + DAY_SECONDS;
        }
    }

    /// Warns that a node with the same settings would reject the certificate that this node started with, and logs the
    /// reason.
    pub fn warn_of_refusal(&self, why: &str) {
        tracing::warn!(
            target: "chronik_server::security::tls",
            event = "tls_certificate_unusable",
            listener = %self.name,
            "this node's certificate {why}, so other nodes are likely to refuse it; correct the file and restart \
             the node"
        );
    }

    /// Warns if a certificate of the chain expires soon, and returns whether it did.
    fn warn_of_expiry(&self, now: u64) -> bool {
        let credentials = self.context.credentials();
        let chain = credentials
            .chain()
            .iter()
            .filter_map(|der| Certificate::parse(der));
        let expiring = chain.filter(|certificate| {
            let validity = certificate
                .not_after()
                .saturating_sub(certificate.not_before());
            now + WARNING_SECONDS.min(validity / 5) >= certificate.not_after()
        });
        let Some(certificate) = expiring.min_by_key(Certificate::not_after) else {
            return false;
        };
        let when = match certificate.not_after().checked_sub(now) {
            None => "has expired".to_owned(),
            Some(left @ ..DAY_SECONDS) => format!("expires in {} minutes", left / 60),
            Some(left) => format!("expires in {} days", left / DAY_SECONDS),
        };
        tracing::warn!(
            target: "chronik_server::security::tls",
            event = "certificate_expiring",
            listener = %self.name,
            subject = certificate.subject(),
            "a TLS certificate of this node {when}; replace its file, which needs no restart"
        );
        true
    }
}
