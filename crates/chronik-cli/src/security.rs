//! `chronik security check`: lists the entry points of a running cluster, what each requires of a client, and the
//! weaknesses found.
//!
//! Each node reports on itself. A node that cannot report counts as a finding, so that the check never passes with an
//! unchecked node.

mod disable;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::{Client, ClientError};
use chronik_controller::acl::{Acl, review};
use chronik_findings::code::{self, Code};
use chronik_protocol::generated::DescribeSecurityResponse as Report;
use chronik_settings::sasl::groups_requirement;
use chronik_types::{ErrorCode, NodeId};
use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use super::cluster::{self, explain};
use super::output::{self, node_ids, printable, table};
use super::time::{parse_duration, rfc3339};
use super::{Failure, Outcome};
use crate::acl::groups;
use crate::args::{args_of, parsed};
use crate::failure;

/// The affected nodes, keyed by the code and message of each finding.
type Findings = BTreeMap<(String, String), Vec<NodeId>>;

#[derive(clap::Args)]
struct Options {
    /// Report the certificates that expire within this time; by default, only in the last fifth of their validity, as
    /// the status does
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    expires_within: Option<Duration>,
}

pub(crate) fn command() -> Command {
    let check = Command::new("check")
        .about("List every way into the cluster, what each requires, and what is weak or expires soon")
        .after_help("Needs DescribeConfigs and Describe on the cluster. Exits with code 1 if there is a finding.")
        .args(args_of::<Options>());
    Command::new("security")
        .about("Check how a running cluster is secured, and disable its protections")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(cluster::with_json_and_bootstrap(check))
        .subcommand(cluster::with_json_and_bootstrap(disable::command()))
}

pub(crate) fn run(args: &ArgMatches) -> Outcome {
    match args.subcommand().expect("clap requires a subcommand") {
        ("disable", args) => cluster::run(disable::run(args)),
        (_, args) => cluster::run(check(args)),
    }
}

async fn check(args: &ArgMatches) -> Outcome {
    let client = cluster::connect(args).await?;
    let (reports, findings) = collect(&client, parsed::<Options>(args).expires_within).await?;
    output::result(
        args,
        &to_json(&reports, &findings),
        &to_text(&reports, &findings),
    )?;
    match findings.len() {
        0 => Ok(()),
        1 => Err(failure("1 finding")),
        count => Err(failure(format!("{count} findings"))),
    }
}

async fn collect(
    client: &Client,
    expires_within: Option<Duration>,
) -> Result<(Vec<Report>, Findings), Failure> {
    // The nodes are not taken from the Metadata response, because it omits nodes that are fenced or lack the listener
    // of this connection.
    let nodes = client.poll_operations(false).await.map_err(explain)?.nodes;
    let known = client.cluster();
    let mut reports = Vec::new();
    let mut findings = Findings::new();
    for node in nodes.keys() {
        let mut add = |code: &str, message: String| {
            let nodes = findings.entry((code.to_owned(), message)).or_default();
            nodes.push(*node);
        };
        let Some(broker) = known.brokers.get(node) else {
            add(
                "not_checked",
                "the node is down, or lacks the listener of this connection".to_owned(),
            );
            continue;
        };
        match client
            .security_report_at(&broker.addr, expires_within)
            .await
        {
            Ok(report) => {
                for finding in &report.findings {
                    add(&finding.code, finding.message.to_string());
                }
                reports.push(report);
            }
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(explain(error));
            }
            Err(error) => add("not_checked", cluster::words(&error)),
        }
    }
    let all_nodes: Vec<_> = nodes.into_keys().collect();
    let reported = client.findings(None).await.findings;
    for finding in reported
        .iter()
        .filter(|finding| finding.is(code::SECURITY_SETTINGS_DIFFER))
    {
        let message = format!("{}; {}", finding.cause, finding.remedy);
        findings.insert((finding.code.clone(), message), all_nodes.clone());
    }
    if let Err(error) = add_acl_findings(client, &all_nodes, &mut findings).await {
        let message = format!("cannot check the ACLs: {}", cluster::words(&error));
        findings.insert(("not_checked".to_owned(), message), all_nodes);
    }
    Ok((reports, findings))
}

/// Adds a finding for each stored ACL that can match no request, or that lets a principal with the editor role change
/// or delete internal topics.
async fn add_acl_findings(
    client: &Client,
    all_nodes: &[NodeId],
    findings: &mut Findings,
) -> Result<(), ClientError> {
    let acls: Vec<_> = match client.acls().await {
        // There is no authorizer, which the nodes already report as the finding `no_authorizer`.
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return Ok(()),
        acls => acls?.into_iter().filter_map(Acl::from_binding).collect(),
    };
    let without_groups = if acls.iter().any(Acl::is_of_group) {
        groups::nodes_without_groups(client).await?
    } else {
        Vec::new()
    };
    let mut add = |code: &Code, messages: Vec<String>, nodes: &[NodeId]| {
        for message in messages.into_iter().filter(|_| !nodes.is_empty()) {
            findings.insert((code.name.to_owned(), message), nodes.to_vec());
        }
    };
    add(
        code::INTERNAL_TOPICS_UNPROTECTED,
        review::editors_of_internal_topics(&acls),
        all_nodes,
    );
    add(code::UNMATCHABLE_ACL, review::unmatchable(&acls), all_nodes);
    add(
        code::UNMATCHABLE_ACL,
        review::needing_groups(&acls, &groups_requirement()),
        &without_groups,
    );
    Ok(())
}

fn to_text(reports: &[Report], findings: &Findings) -> String {
    let mut entries = Vec::new();
    let mut certificates = Vec::new();
    for report in reports {
        let node = report.node_id.to_string();
        let row = |cells: &[&str]| -> Vec<_> {
            let cells = std::iter::once(node.as_str()).chain(cells.iter().copied());
            cells.map(str::to_owned).collect()
        };
        for one in &report.entry_points {
            let tls = if one.encrypted { "yes" } else { "no" };
            entries.push(row(&[
                &one.kind,
                &one.name,
                &one.address,
                tls,
                &one.requires,
            ]));
        }
        for one in &report.certificates {
            let expiry = rfc3339(one.expiry_ms);
            certificates.push(row(&[&one.listener, &one.store, &expiry, &one.subject]));
        }
    }
    let mut parts = vec![table(
        &["NODE", "KIND", "NAME", "ADDRESS", "TLS", "REQUIRES"],
        &[],
        entries,
    )];
    if !certificates.is_empty() {
        let header = ["NODE", "LISTENER", "STORE", "FIRST EXPIRY", "SUBJECT"];
        parts.push(table(&header, &[], certificates));
    }
    let required = protections(reports);
    if !required.is_empty() {
        parts.push(format!(
            "required of every node: {}",
            printable(&required.join(", "))
        ));
    }
    let lines = findings.iter().map(|((code, message), nodes)| {
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        let nodes = node_ids(nodes.iter().copied());
        let message = printable(message);
        format!("{code} ({noun} {nodes}): {message}")
    });
    parts.push(if findings.is_empty() {
        "no findings".to_owned()
    } else {
        lines.collect::<Vec<_>>().join("\n")
    });
    parts.join("\n\n")
}

/// The protections that the cluster requires. A node of an older release reports none.
fn protections(reports: &[Report]) -> Vec<&str> {
    let mut lists = reports.iter().map(|report| &report.protections);
    let names = lists.find(|names| !names.is_empty()).into_iter().flatten();
    names.map(|name| name.as_str()).collect()
}

fn to_json(reports: &[Report], findings: &Findings) -> Value {
    let nodes = reports.iter().map(|report| {
        let entries = report.entry_points.iter().map(|entry| {
            json!({
                "kind": &*entry.kind,
                "name": &*entry.name,
                "address": &*entry.address,
                "tls": entry.encrypted,
                "requires": &*entry.requires,
            })
        });
        let certificates = report.certificates.iter().map(|certificate| {
            json!({
                "listener": &*certificate.listener,
                "store": &*certificate.store,
                "subject": &*certificate.subject,
                "expiry_ms": certificate.expiry_ms,
            })
        });
        json!({
            "node_id": report.node_id,
            "entry_points": entries.collect::<Value>(),
            "certificates": certificates.collect::<Value>(),
        })
    });
    let listed = findings.iter().map(|((code, message), nodes)| {
        let nodes: Value = nodes.iter().map(|node| node.get()).collect();
        json!({ "code": code, "message": message, "nodes": nodes })
    });
    json!({
        "passed": findings.is_empty(),
        "nodes": nodes.collect::<Value>(),
        "protections": protections(reports),
        "findings": listed.collect::<Value>(),
    })
}
