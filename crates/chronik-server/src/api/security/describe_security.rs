//! DescribeSecurity: v0, a Chronik extension. Lists this node's network entry points, its certificates, and the
//! weaknesses of its security configuration.
//!
//! Behaviour: a certificate is reported as a finding if it expires within the request's `expiry_warning_ms`, or
//! with `use_default_warning` within the threshold of the cluster's status.

use std::ops::RangeInclusive;

use chronik_controller::acl::AclOperation;
use chronik_findings::nodes::expiry_notice_ms;
use chronik_protocol::generated::DescribeSecurityRequest as Request;
use chronik_protocol::generated::describe_security_response::{
    DescribeSecurityResponse as Response, DescribedCertificate, DescribedEntryPoint,
    DescribedFinding,
};
use chronik_settings::EntryPoint;

use super::super::{Access, Context, Handled, Handler, message};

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
        let checks = &node.diagnostics.security;
        let has_internal = node.addresses.internal.is_some();
        let weaknesses = Box::pin(checks.check_now()).await;
        let weaknesses = weaknesses.into_iter().map(|weakness| DescribedFinding {
            code: weakness.code.into(),
            message: weakness.message.into(),
        });
        let mut findings: Vec<_> = weaknesses.collect();
        let mut certificates = Vec::new();
        let now = node.env.clock.wall().as_millis();
        for first in checks.certificates() {
            let warning_ms = if request.use_default_warning {
                expiry_notice_ms(first.validity_ms)
            } else {
                request.expiry_warning_ms
            };
            let certificate = DescribedCertificate {
                listener: first.listener.into(),
                store: first.store.into(),
                subject: first.subject.into(),
                expiry_ms: first.validity_ms[1],
            };
            findings.extend(expiry(&certificate, now, warning_ms));
            certificates.push(certificate);
        }
        let entry_points = node.config.entry_points(has_internal).into_iter();
        Response {
            node_id: node.config.node_id.get(),
            entry_points: entry_points.map(describe).collect(),
            certificates,
            findings,
            protections: node
                .image()
                .protections()
                .optional_names()
                .map(Into::into)
                .collect(),
            ..Response::default()
        }
        .into()
    }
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
