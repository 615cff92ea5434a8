//! DescribeDiagnostics and AlterAlerts: v0, Chronik extensions. The request and response bodies are JSON, with the
//! types in `chronik_findings::report`.
//!
//! Behaviour: a user sees a finding, alert or event only with the Describe permission on every resource that it
//! concerns. Items that are not about a group also need Describe on the cluster. Free text could name any resource, so
//! seeing it needs Alter on the cluster. That is enough because a user with Alter can create any ACL anyway.
//! Security settings and the findings about them need DescribeConfigs on the cluster.

use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller::ApiError;
use chronik_controller::acl::{AclOperation, Resource, ResourceType};
use chronik_findings::report::{
    Change, Clients, Delivery, Findings, History, Query, RegistryListener, decode, encode,
};
use chronik_findings::{Subject, code};
use chronik_protocol::generated::{
    AlterAlertsRequest, AlterAlertsResponse, DescribeDiagnosticsRequest,
    DescribeDiagnosticsResponse,
};
use chronik_settings::NodeConfig;
use chronik_types::ErrorCode;

use super::access::{Access, TopicKey};
use super::{Context, Handled, Handler, message};

/// The size limit for a client's request. Requests from nodes may be larger.
const REQUEST_BYTES_MAX: usize = 256 << 10;

pub(super) struct DescribeDiagnostics;

impl Handler for DescribeDiagnostics {
    type Request = DescribeDiagnosticsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> = Access::IN_HANDLER;

    async fn handle(
        context: Context,
        request: Self::Request,
    ) -> Handled<DescribeDiagnosticsResponse> {
        let mut response = DescribeDiagnosticsResponse::default();
        match Box::pin(describe(&context, &request.query)).await {
            Ok(report) => response.report = report.into(),
            Err(error) => {
                (response.error_code, response.error_message) =
                    (error.code.code(), message(error.message))
            }
        }
        response.into()
    }
}

pub(super) struct AlterAlerts;

impl Handler for AlterAlerts {
    type Request = AlterAlertsRequest;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Self::Request> =
        Access::cluster(AclOperation::Alter, |_, _, error| refusal(error));

    async fn handle(context: Context, request: Self::Request) -> Handled<AlterAlertsResponse> {
        let done = Box::pin(alter(&context, &request.change)).await;
        done.map_or_else(refusal, |deliveries| AlterAlertsResponse {
            report: encode(&deliveries).into(),
            ..Default::default()
        })
        .into()
    }
}

fn refusal(error: ApiError) -> AlterAlertsResponse {
    AlterAlertsResponse {
        error_code: error.code.code(),
        error_message: message(error.message),
        ..Default::default()
    }
}

fn invalid(text: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

fn limited<'a>(context: &Context, body: &'a [u8]) -> Result<&'a [u8], ApiError> {
    if body.len() > REQUEST_BYTES_MAX && !context.principal.is_startup_files() {
        return Err(invalid(format!(
            "The request has more than {REQUEST_BYTES_MAX} bytes."
        )));
    }
    Ok(body)
}

async fn alter(context: &Context, body: &[u8]) -> Result<Vec<Delivery>, ApiError> {
    let diagnostics = &context.node.diagnostics;
    match decode(limited(context, body)?).map_err(invalid)? {
        Change::Test => {
            context.audit_change("test alerts", Ok(()));
            Ok(diagnostics.test().await)
        }
        Change::Mute {
            code,
            subject,
            duration_ms,
        } => {
            let now = diagnostics.now();
            diagnostics
                .with_ledger(|ledger| {
                    ledger.mute(now.ms, code.clone(), subject.clone(), duration_ms)
                })
                .map_err(invalid)?;
            context.audit_change(&format!("mute alerts {code} for {duration_ms} ms"), Ok(()));
            tracing::info!(
                event = "alerts_muted",
                code,
                subject,
                duration_ms,
                "a mute of alerts was set or ended"
            );
            // Save the mute setting to disk immediately, because alerts are often muted just before a restart. Ignore a
            // timeout: if this node's disk hangs, the other nodes still have the setting.
            let _ = tokio::time::timeout(Duration::from_secs(1), diagnostics.save()).await;
            Ok(Vec::new())
        }
    }
}

async fn describe(context: &Context, body: &[u8]) -> Result<Vec<u8>, ApiError> {
    let diagnostics = &context.node.diagnostics;
    let require = |operation| {
        context
            .authorize(operation, Resource::CLUSTER)
            .map_err(|code| {
                ApiError::new(
                    code,
                    format!("This needs the {operation} permission on the cluster."),
                )
            })
    };
    Ok(match decode(limited(context, body)?).map_err(invalid)? {
        Query::Findings { group } => encode(&findings(context, group.as_deref())),
        Query::Clients { topics } => encode(&clients(context, topics.as_deref())),
        Query::Events { since_ms } => {
            require(AclOperation::Describe)?;
            encode(&history(context, since_ms))
        }
        Query::Registry => encode(&registry_listener(&context.node.config)),
        Query::Watch => {
            require(AclOperation::Alter)?;
            encode(&diagnostics.watch())
        }
        Query::Logs(topics) => {
            require(AclOperation::Alter)?;
            encode(&diagnostics.logs(topics).await)
        }
    })
}

fn registry_listener(config: &NodeConfig) -> Option<RegistryListener> {
    let registry = config.registry.as_ref()?;
    Some(RegistryListener {
        address: registry.address(),
        is_beside_kafka: registry.is_wildcard()
            || config
                .listeners
                .iter()
                .any(|kafka| kafka.host == registry.host),
        is_https: config.http_tls,
    })
}

fn may_see(context: &Context, subject: &Subject) -> bool {
    let may_describe = |resource| context.may(AclOperation::Describe, resource);
    match subject {
        Subject::Group(name) => may_describe(Resource::group(name)),
        _ if !may_describe(Resource::CLUSTER) => false,
        Subject::Topic(name) => context.may_describe_topic(name),
        Subject::TransactionalId(id) => {
            may_describe(Resource::new(ResourceType::TransactionalId, id))
        }
        Subject::Cluster | Subject::Node(_) | Subject::Listener(_) | Subject::Client(_) => true,
    }
}

fn findings(context: &Context, group: Option<&str>) -> Findings {
    let mut report = context.node.diagnostics.findings(group);
    if !context.may(AclOperation::DescribeConfigs, Resource::CLUSTER) {
        report.security = None;
        report
            .findings
            .retain(|finding| !finding.is_about_security());
        let is_about_security =
            |name: &str| code::by_name(name).is_some_and(code::Code::is_about_security);
        report
            .alerts
            .retain(|alert| !is_about_security(&alert.code));
    }
    let all = report.findings.len();
    report.findings.retain(|finding| {
        may_see(context, &finding.subject)
            && finding
                .topics
                .iter()
                .all(|name| context.may_describe_topic(name))
    });
    if group.is_none() && report.findings.len() < all && may_see(context, &Subject::Cluster) {
        report.findings.push(chronik_findings::nodes::hidden());
    }
    report
        .suspicions
        .retain(|suspicion| may_see(context, &suspicion.finding.subject));
    report
        .alerts
        .retain(|alert| may_see(context, &alert.subject));
    let may_see_group =
        group.is_some_and(|name| may_see(context, &Subject::Group(name.to_owned())));
    report
        .losses
        .retain(|loss| may_see_group && context.may_describe_topic(&loss.topic));
    if !context.may(AclOperation::Alter, Resource::CLUSTER) {
        let may_see_cluster = may_see(context, &Subject::Cluster);
        report.mutes.retain(|mute| {
            mute.subject.as_ref().map_or(may_see_cluster, |name| {
                report
                    .alerts
                    .iter()
                    .any(|alert| alert.subject.parts().1 == name)
            })
        });
    }
    report
}

fn clients(context: &Context, topics: Option<&[String]>) -> Clients {
    let image = context.node.image();
    let ids = topics.map(|names| {
        names
            .iter()
            .filter_map(|name| Some(context.visible_topic(&image, TopicKey::Name(name))?.id))
            .collect()
    });
    let only = (!may_see(context, &Subject::Cluster)).then_some(&context.principal);
    context.node.clients.usage(only, ids.as_ref(), |id| {
        Some(
            context
                .visible_topic(&image, TopicKey::Id(id.get()))?
                .name
                .to_string(),
        )
    })
}

fn history(context: &Context, since_ms: i64) -> History {
    let (mut events, incomplete) = context
        .node
        .diagnostics
        .events
        .read(|events| events.since(since_ms));
    let all = events.len();
    let is_admin = context.may(AclOperation::Alter, Resource::CLUSTER);
    events.retain(|event| {
        event.subjects().map_or(is_admin, |subjects| {
            subjects.iter().all(|subject| may_see(context, subject))
        })
    });
    events
        .iter_mut()
        .filter(|_| !is_admin)
        .for_each(chronik_findings::events::Event::remove_client_reason);
    History {
        hidden: all - events.len(),
        events,
        incomplete,
    }
}
