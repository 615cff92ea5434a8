//! The entry points, certificates and weaknesses that `chronik security check` lists.

use std::collections::BTreeMap;

use chronik_client::address_of;
use chronik_client::each_node::describe_error;
use chronik_types::ErrorCode;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::{Call, Outcome};
use crate::cluster::NODE_TIMEOUT;

pub(super) async fn run(call: &Call) -> Outcome {
    let client = &call.cluster.client;
    let nodes = client.poll_operations(false).await?.nodes;
    let reports = nodes.keys().map(async |node| {
        (
            *node,
            tokio::time::timeout(
                NODE_TIMEOUT,
                client.security_report_at(&address_of(*node), None),
            )
            .await,
        )
    });
    let mut findings = BTreeMap::<(String, String), Vec<i32>>::new();
    let mut entry_points = Vec::new();
    let mut certificates = Vec::new();
    for (node, report) in join_all(Vec::from_iter(reports)).await {
        let node = node.get();
        let mut add = |code: &str, message: String| {
            findings
                .entry((code.to_owned(), message))
                .or_default()
                .push(node)
        };
        match report {
            Ok(Ok(report)) => {
                for finding in &report.findings {
                    add(&finding.code, finding.message.to_string());
                }
                entry_points.extend(report.entry_points.iter().map(|entry| {
                    json!({
                        "node": node,
                        "kind": &*entry.kind,
                        "name": &*entry.name,
                        "address": &*entry.address,
                        "tls": entry.encrypted,
                        "requires": &*entry.requires
                    })
                }));
                certificates.extend(report.certificates.iter().map(|certificate| {
                    json!({
                        "node": node,
                        "listener": &*certificate.listener,
                        "store": &*certificate.store,
                        "subject": &*certificate.subject,
                        "expiry_ms": certificate.expiry_ms
                    })
                }));
            }
            Ok(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(error.into());
            }
            Ok(Err(error)) => add("not_checked", describe_error(&error)),
            Err(_) => add("not_checked", "the node does not respond".to_owned()),
        }
    }
    // The findings about stored ACLs, and the comparison of the nodes, are in no node's own report.
    let mut reported = client.findings(None).await.findings;
    reported.retain(|finding| {
        finding.is_about_security() && findings.keys().all(|(code, _)| *code != finding.code)
    });
    for finding in reported {
        findings.insert(
            (
                finding.code,
                format!("{}; {}", finding.cause, finding.remedy),
            ),
            Vec::new(),
        );
    }
    let findings = findings.into_iter().map(
        |((code, message), nodes)| json!({ "code": code, "message": message, "nodes": nodes }),
    );
    Ok(
        json!({ "findings": findings.collect::<Value>(), "entry_points": entry_points, "certificates": certificates }),
    )
}
