//! DescribeSecurity: v0, a Chronik extension. Lists this node's network entry points, its certificates, and the
//! weaknesses of its security configuration.
//!
//! Behaviour: a certificate is reported as a finding if it expires within the request's `expiry_warning_ms`. A node
//! that runs Chronik 0.1.0 does not know this request, and closes the connection.

use std::ops::RangeInclusive;
use std::sync::Arc;

use chronik_controller::acl::AclOperation;
use chronik_io::task;
use chronik_protocol::generated::DescribeSecurityRequest as Request;
use chronik_protocol::generated::describe_security_response::{
    DescribeSecurityResponse as Response, DescribedCertificate, DescribedEntryPoint,
    DescribedFinding,
};
use chronik_security::oidc::check::escape_as_user;
use chronik_security::tls::first_to_expire;
use chronik_settings::EntryPoint;

use super::super::{Access, Context, Handled, Handler, message};
use crate::broker::Broker;

const DAY_MS: i64 = 86_400_000;

pub(in crate::api) struct DescribeSecurity;

impl Handler for DescribeSecurity {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> =
        Access::cluster(AclOperation::DescribeConfigs, |_, _, error| Response {
            error_code: error.code.code(),
            error_message: message(error.message),
            ..Response::default()
        });

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let node = &context.node;
        let of_provider = Box::pin(single_sign_on(node)).await;
        let config = Arc::clone(&node.config);
        let has_internal = node.addresses.internal.is_some();
        let weaknesses = task::blocking(move || config.weaknesses(has_internal)).await;
        let weaknesses = weaknesses.into_iter().map(|weakness| DescribedFinding {
            code: weakness.code.into(),
            message: weakness.message.into(),
        });
        let certificates = certificates(node);
        let now = node.env.clock.wall().as_millis();
        let expiring = certificates
            .iter()
            .filter_map(|certificate| expiry(certificate, now, request.expiry_warning_ms));
        let findings = weaknesses.chain(expiring).chain(of_provider).collect();
        let entry_points = node.config.entry_points(has_internal).into_iter();
        Response {
            node_id: node.config.node_id.get(),
            entry_points: entry_points.map(describe).collect(),
            certificates,
            findings,
            ..Response::default()
        }
        .into()
    }
}

async fn single_sign_on(node: &Broker) -> Vec<DescribedFinding> {
    let image = node.image();
    let jwks = &node.security.sasl.jwks;
    let sasl = &node.config.sasl;
    let issuers = Vec::from_iter(
        sasl.listeners
            .values()
            .filter_map(|listener| Some(listener.oauth.as_ref()?.issuer.as_str())),
    );
    let has_groups = sasl.has_groups;
    let mut found = match (&node.security.oidc, node.check_single_sign_on_level()) {
        (None, _) => Vec::new(),
        (Some(oidc), Ok(())) => oidc.findings(image.acls(), &issuers).await,
        (Some(_), Err(cause)) => vec![(
            "oidc_unavailable",
            format!("no single sign-on can succeed: {cause}"),
        )],
    };
    if !jwks.is_empty() {
        found.extend(task::blocking(move || escape_as_user(image.acls(), has_groups)).await);
    }
    for (listener, _) in jwks.iter().filter(|(_, keys)| keys.is_failing()) {
        found.push((
            "jwks_unavailable",
            format!(
                "the listener {listener} cannot fetch its signing keys; jwks_failed \
            in the log says why"
            ),
        ));
    }
    let found = found.into_iter();
    found
        .map(|(code, message)| DescribedFinding {
            code: code.into(),
            message: message.into(),
        })
        .collect()
}

fn describe(entry: EntryPoint) -> DescribedEntryPoint {
    DescribedEntryPoint {
        kind: entry.kind.into(),
        name: entry.name.into(),
        address: entry.address.address().into(),
        encrypted: entry.is_encrypted,
        requires: entry.requires.into(),
    }
}

/// Returns one certificate from each key store and trust store of the TLS listeners: the certificate that expires
/// first.
fn certificates(node: &Broker) -> Vec<DescribedCertificate> {
    let mut described = Vec::new();
    for listener in node.config.tls_listeners() {
        let Some(context) = node.security.tls.context(listener) else {
            continue;
        };
        for (store, first) in first_to_expire(&context.credentials()) {
            described.push(DescribedCertificate {
                listener: listener.into(),
                store: store.into(),
                subject: first.subject().into(),
                expiry_ms: i64::try_from(first.not_after().saturating_mul(1000))
                    .unwrap_or(i64::MAX),
            });
        }
    }
    described
}

fn expiry(
    certificate: &DescribedCertificate,
    now: i64,
    warning_ms: i64,
) -> Option<DescribedFinding> {
    let (code, when) = match certificate.expiry_ms.saturating_sub(now) {
        ..0 => ("certificate_expired", "has expired".to_owned()),
        left if left > warning_ms => return None,
        0..DAY_MS => ("certificate_expiring", "expires within a day".to_owned()),
        left => (
            "certificate_expiring",
            format!("expires in {} days", left / DAY_MS),
        ),
    };
    let DescribedCertificate {
        listener,
        store,
        subject,
        ..
    } = certificate;
    let message = format!(
        "{} in the {} of the listener {} {when}; replace the file, which needs no restart",
        subject.as_str(),
        store.as_str(),
        listener.as_str()
    );
    Some(DescribedFinding {
        code: code.into(),
        message: message.into(),
    })
}
