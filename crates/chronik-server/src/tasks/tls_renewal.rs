//! Checks changed TLS files, and starts using them only if every node and client could still connect.
//!
//! The trust store is checked first, and the key store is checked separately afterwards. A new CA and a certificate
//! signed by that CA may therefore arrive together. For the internal listener, this node asks the other brokers to
//! verify the certificates. If a broker does not respond, this node verifies the certificates with its own stores
//! instead. Out of scope: the trust stores of clients, which a node cannot know.

use std::sync::Arc;

use chronik_io::task;
use chronik_security::tls::{TlsListener, unix_seconds};
use chronik_settings::{HTTP_LISTENER, INTERNAL_LISTENER};
use chronik_tls::{StoreKind, Stores};
use chronik_types::{AnyError, NodeId};

use crate::broker::Broker;
use crate::broker::tls_reports::{Candidate, Verdict};

const OTHER_CA: &str = "to replace the CA, first add the new one to the trust store of every node";

/// Runs until the task is aborted.
pub(crate) async fn run(broker: Arc<Broker>) {
    let tls = &broker.security.tls;
    if let Some(first) = tls.listeners().first().filter(|_| tls.connects_with_tls)
        && let Some(host) = internal_host(&broker, first)
    {
        let stores = first.context.stores();
        let now = unix_seconds(&broker.env.clock);
        let own = task::blocking(move || stores.check_peer(stores.chain(), Some(&host), now));
        if let Err(why) = own.await {
            first.warn_of_refusal(&why);
        }
    }
    loop {
        let digests = tls.digests().await;
        let mut internal_rejection = None;
        for listener in tls.listeners() {
            let trust = renew_trust_store(&broker, listener).await;
            let key = renew_key_store(&broker, listener, internal_rejection.as_ref()).await;
            let [trust, key] = [trust, key].map(|result| result.map_err(|why| why.to_string()));
            if listener.name == INTERNAL_LISTENER {
                internal_rejection = key.clone().err();
            }
            listener.record([trust, key], unix_seconds(&broker.env.clock));
        }
        tls.wait_for_next_check(digests).await;
    }
}

/// Returns whether the trust store was replaced, or why the changed trust store is rejected.
async fn renew_trust_store(broker: &Broker, listener: &TlsListener) -> Result<bool, AnyError> {
    let Some(next) = read_changed(listener, StoreKind::Trust).await? else {
        return Ok(false);
    };
    if let Some(host) = internal_host(broker, listener) {
        let current = listener.context.stores();
        let changed = Arc::clone(&next);
        let chain = current.chain().to_vec();
        let verdicts = broker.verdicts(&Candidate { host, chain }).await;
        let now = unix_seconds(&broker.env.clock);
        task::blocking(move || {
            for (node, verdict) in &verdicts {
                let (whose, chain) = match verdict {
                    Some(verdict) => (format!("node {node}"), &verdict.chain[..]),
                    None => ("this node".to_owned(), current.chain()),
                };
                if let Err(why) = changed.check_peer(chain, None, now)
                    && current.check_peer(chain, None, now).is_ok()
                {
                    return Err(format!("with the new trust store, the certificate of {whose} {why}; keep a CA until \
                                        no node uses it"));
                }
            }
            Ok(())
        })
        .await?;
    }
    listener.context.replace(next);
    Ok(true)
}

/// Returns whether the key store was replaced, or why the changed key store is rejected.
async fn renew_key_store(
    broker: &Broker,
    listener: &TlsListener,
    internal_rejection: Option<&String>,
) -> Result<bool, AnyError> {
    let Some(next) = read_changed(listener, StoreKind::Key).await? else {
        return Ok(false);
    };
    let current = listener.context.stores();
    if next.chain() != current.chain() {
        // If this listener shares its key store with the internal listener, keep the old certificate until the internal
        // listener has accepted the new one. A certificate that the other nodes reject is likely to fail for clients
        // too. The internal listener is checked first.
        let internal = broker.security.tls.context(INTERNAL_LISTENER);
        if let Some(internal) = internal.filter(|_| listener.name != INTERNAL_LISTENER)
            && internal
                .settings()
                .has_same_key_as(listener.context.settings())
            && internal.stores().chain() != next.chain()
        {
            return internal_rejection.map_or(Ok(false), |why| Err(why.as_str().into()));
        }
        let now = unix_seconds(&broker.env.clock);
        let checked = next.check_can_replace(&current, &hosts(broker, listener), now);
        checked.map_err(|why| format!("the new certificate {why}"))?;
        if let Some(host) = internal_host(broker, listener) {
            check_with_peers(broker, host, current, &next).await?;
        }
    }
    listener.context.replace(next);
    Ok(true)
}

async fn check_with_peers(
    broker: &Broker,
    host: String,
    current: Arc<Stores>,
    next: &Stores,
) -> Result<(), AnyError> {
    let chain = next.chain().to_vec();
    let candidate = Candidate { host, chain };
    let verdicts = broker.verdicts(&candidate).await;
    let refusal = |verifier: &str, why: &str| {
        if why.contains(chronik_tls::UNKNOWN_ISSUER) {
            format!("for {verifier}, the new certificate {why}; {OTHER_CA}")
        } else {
            format!("for {verifier}, the new certificate {why}")
        }
    };
    // A problem is a reason to reject the new certificate only if the current certificate does not have the same
    // problem. This rule also applies to this node's own check below.
    if objections(&verdicts).next().is_some() {
        let host = candidate.host.clone();
        let chain = current.chain().to_vec();
        let known = broker.verdicts(&Candidate { host, chain }).await;
        let is_new =
            |objection: &(NodeId, &str)| objections(&known).all(|known| known != *objection);
        if let Some((node, why)) = objections(&verdicts).find(is_new) {
            return Err(refusal(&format!("node {node}"), why).into());
        }
    }
    if verdicts.iter().all(|(_, verdict)| verdict.is_some()) {
        return Ok(());
    }
    let now = unix_seconds(&broker.env.clock);
    Ok(task::blocking(move || {
        let check = |chain| current.check_peer(chain, Some(&candidate.host), now);
        match check(&candidate.chain[..]) {
            Err(why) if check(current.chain()).is_ok() => Err(refusal("this node", &why)),
            _ => Ok(()),
        }
    })
    .await?)
}

fn objections(verdicts: &[(NodeId, Option<Verdict>)]) -> impl Iterator<Item = (NodeId, &str)> {
    let verdicts = verdicts.iter();
    verdicts.filter_map(|(node, verdict)| Some((*node, verdict.as_ref()?.objection.as_deref()?)))
}

async fn read_changed(
    listener: &TlsListener,
    kind: StoreKind,
) -> Result<Option<Arc<Stores>>, AnyError> {
    let context = Arc::clone(&listener.context);
    let changed = task::blocking(move || context.read_changed(kind)).await;
    Ok(changed?)
}

/// Returns the host at which other nodes reach a listener. Returns `None` if the listener is not the internal listener,
/// or if the internal listener is not open.
fn internal_host(broker: &Broker, listener: &TlsListener) -> Option<String> {
    let endpoint = broker.addresses.internal.as_ref()?;
    (listener.name == INTERNAL_LISTENER).then(|| endpoint.host.clone())
}

/// The host names that a listener's clients may expect in its certificate.
fn hosts(broker: &Broker, listener: &TlsListener) -> Vec<String> {
    if listener.name == INTERNAL_LISTENER {
        let is_verified = !listener.context.settings().skip_host_name_check;
        return Vec::from_iter(internal_host(broker, listener).filter(|_| is_verified));
    }
    // The broker's registration takes precedence, because the advertised address may have been changed at run time.
    let image = broker.image();
    let is_http = listener.name == HTTP_LISTENER;
    let registration = image.broker(broker.config.node_id);
    let advertised = broker.addresses.advertised.iter();
    let advertised = advertised.filter(|endpoint| is_http || endpoint.name == listener.name);
    let advertised = advertised.map(|endpoint| {
        let registered = registration.and_then(|own| own.listener(&endpoint.name));
        registered.map_or(&endpoint.host, |registered| &registered.host)
    });
    let http = broker.config.http.iter().chain(&broker.config.registry);
    let http = http.filter(|_| is_http);
    let hosts = advertised.chain(http.map(|endpoint| &endpoint.host));
    hosts.cloned().collect()
}
