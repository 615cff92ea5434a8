//! The state of a cluster's Iceberg tables, for `chronik table status`, `chronik health` and the console.

use std::collections::{BTreeMap, BTreeSet};

use chronik_findings::{Finding, Severity, Subject, code};
use chronik_protocol::generated::DescribeTablesResponse as Response;
use chronik_protocol::generated::describe_tables_response::{DescribedTable, TableReport};
use chronik_types::words::some_of;
use chronik_types::{CollectBTree, NodeId, Timestamp, TopicId, Uuid};
use serde::{Serialize, Serializer};

use super::cluster_finding;

/// A gap in a table's offsets is reported as a warning for this long after the gap was found. The table itself records
/// the gap for longer.
const GAP_WARNING_MS: i64 = 86_400_000;

/// The tables that a user may describe, at one moment.
#[derive(Clone, Debug, Default, Serialize)]
pub struct TablesStatus {
    /// The `chronik.table.url` of the first node that has one.
    pub url: Option<String>,
    /// Whether every node that writes a table has a schema registry. Without a registry, the rows have no typed
    /// columns.
    pub has_registry: bool,
    /// The tables, ordered by topic name.
    pub tables: Vec<TableStatus>,
    /// The nodes that did not respond.
    pub silent_nodes: Vec<i32>,
    /// The problems, each as a sentence.
    pub problems: Vec<String>,
    /// The warnings, each as a sentence.
    pub warnings: Vec<String>,
    /// The findings for the cluster's status, from which `problems` and `warnings` are rendered.
    #[serde(skip)]
    pub(super) findings: Vec<Finding>,
}

/// The status of one Iceberg table. A numeric field is `None` until the node that writes the table knows its value.
#[derive(Clone, Debug, Serialize)]
pub struct TableStatus {
    /// The table's topic.
    pub topic: String,
    /// The worst state that applies.
    pub state: TableState,
    /// The node that writes the table.
    pub writer: Option<i32>,
    /// The table's `chronik.table.interval.ms`.
    pub interval_ms: i64,
    /// The number of rows, including the bad ones.
    pub rows: Option<i64>,
    /// The rows that were written with a `kafka_error`.
    pub bad_rows: Option<i64>,
    /// The number of committed offsets that were not yet in the table at the writer's last update.
    pub lag_offsets: Option<i64>,
    /// The table's lag in milliseconds. The table contains every record that was committed longer ago than this.
    pub lag_ms: Option<i64>,
    /// The commit time of the table's newest version.
    pub committed_ms: Option<i64>,
    /// The reason, if the table is failing or stopped.
    pub error: Option<String>,
    /// The error of the latest maintenance task: a merge, a removal of expired rows or a sweep. Such an error does not
    /// stop new rows from being added.
    pub upkeep_error: Option<String>,
    /// The most recent gaps.
    pub gaps: Vec<Gap>,
    /// The extra columns that were added because the definition of a field changed. Some rows store such a field in its
    /// original column, and other rows store it in the extra column.
    pub second_columns: Vec<SecondColumn>,
    /// Old files may still contain erased rows. This is the time at which those files expire, or `None` once all of
    /// them are deleted.
    pub erased_until_ms: Option<i64>,
    /// If the table is stopped, the id of the earlier topic that the table's rows came from.
    #[serde(skip)]
    pub former_topic: Option<TopicId>,
    /// Whether the topic was created by a restore or a migration.
    #[serde(skip)]
    pub is_imported: bool,
}

/// A range of offsets in which a table differs from its topic. A gap is recorded when the table's read position is
/// found to be outside the topic's log.
#[derive(Clone, Debug, Serialize)]
pub struct Gap {
    partition: i32,
    from: i64,
    to: i64,
    found_ms: i64,
    /// A sentence on how the gap affects the rows.
    pub text: String,
}

/// An additional column for a field that has changed. A query of the field must read both columns.
#[derive(Clone, Debug, Serialize)]
pub struct SecondColumn {
    name: String,
    first_column: String,
    /// The explanation as a sentence.
    pub text: String,
}

/// What a table is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TableState {
    /// The table has recently caught up completely: at most two intervals plus one minute ago.
    Current,
    /// The writer took over the table recently, and has not caught up yet.
    Starting,
    /// Records are being added, but more than two intervals plus one minute have passed since the table last caught up.
    Behind,
    /// The table's topic is being imported.
    Waiting,
    /// Writing has failed, and is being retried.
    Failing,
    /// The table holds the rows of an earlier topic with the same name. Writing is stopped until an operator runs
    /// `chronik table resume`.
    Stopped,
    /// The table's writer does not respond.
    Unknown,
}

impl SecondColumn {
    fn of(column: &chronik_protocol::generated::describe_tables_response::SecondColumn) -> Self {
        let name = column.name.to_string();
        let first_column = column.first_column.to_string();
        let text = format!(
            "the field of column {first_column} has changed, and some rows have it in column {name}"
        );
        Self {
            name,
            first_column,
            text,
        }
    }
}

impl TableState {
    /// The state's name in text and JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Starting => "starting",
            Self::Behind => "behind",
            Self::Waiting => "waiting",
            Self::Failing => "failing",
            Self::Stopped => "stopped",
            Self::Unknown => "unknown",
        }
    }
}

impl Serialize for TableState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl TablesStatus {
    /// Combines the nodes' responses. The entry of a node that did not respond is `None`.
    pub(crate) fn of(responses: &BTreeMap<NodeId, Option<Response>>, now: Timestamp) -> Self {
        let responding = responses
            .iter()
            .filter_map(|(id, response)| Some((id.get(), response.as_ref()?)));
        let responding: BTreeMap<_, _> = responding.collect_btree();
        // During a leadership change, the nodes may disagree about which node writes a table. Prefer the response of a
        // node that names itself as the writer.
        let mut described = BTreeMap::new();
        let mut reports = BTreeMap::new();
        for (id, response) in &responding {
            reports.extend(
                response
                    .reports
                    .iter()
                    .map(|report| ((*id, &*report.name), report)),
            );
            for table in &response.tables {
                if table.writer_id == *id || !described.contains_key(&*table.name) {
                    described.insert(&*table.name, table);
                }
            }
        }
        let tables = described.into_iter().map(|(name, table)| {
            let report = reports.get(&(table.writer_id, name)).copied();
            TableStatus::of(table, report, responding.contains_key(&table.writer_id))
        });
        let mut writers = responding
            .values()
            .filter(|response| !response.reports.is_empty());
        let silent = responses.iter().filter(|(_, response)| response.is_none());
        let mut status = Self {
            url: responding
                .values()
                .find_map(|response| Some(response.url.as_ref()?.to_string())),
            has_registry: writers.all(|writer| writer.has_registry),
            tables: tables.collect(),
            silent_nodes: silent.map(|(id, _)| id.get()).collect(),
            ..Self::default()
        };
        if !status.tables.is_empty() {
            status.check_stores(&responding);
            status.check_tables(now);
        }
        for finding in &status.findings {
            // A finding with the severity `Note` means that a table's writer does not respond. The table status lists
            // this as a problem. The cluster status shows it only as a note, because the writer may be unreachable only
            // from this machine.
            let lines = match finding.severity {
                Severity::Problem | Severity::Note => &mut status.problems,
                Severity::Warning => &mut status.warnings,
            };
            lines.push(finding.cause.clone());
        }
        status
    }

    fn check_stores(&mut self, responses: &BTreeMap<i32, &Response>) {
        let without = responses
            .iter()
            .filter(|(_, response)| response.url.is_none() && !response.tables.is_empty());
        let without = some_of(without.map(|(id, _)| id));
        if !without.is_empty() {
            let text =
                "has no chronik.table.url, so a table fails while that node leads its partition 0";
            self.findings
                .push(warning(format!("node {without} {text}")));
        }
        let [with, without] = [true, false].map(|has_registry| {
            let nodes = responses.iter().filter(|(_, response)| {
                response.url.is_some() && response.has_registry == has_registry
            });
            some_of(nodes.map(|(id, _)| id))
        });
        if !with.is_empty() && !without.is_empty() {
            let text = "has no schema registry, which tables need on every node; see chronik.console.registry.url";
            self.findings
                .push(warning(format!("node {without} {text}")));
        }
        let urls = responses
            .values()
            .filter_map(|response| response.url.as_deref());
        let urls: BTreeSet<_> = urls.collect_btree();
        if urls.len() > 1 {
            let urls = some_of(urls);
            self.findings.push(cluster_finding(code::TABLE_FAILING, format!(
                "the nodes write tables to different stores ({urls}): chronik.table.url must be the same on all"
            )));
        }
    }

    fn check_tables(&mut self, now: Timestamp) {
        let tables = &self.tables;
        let naming = |text: &str, is_affected: &dyn Fn(&TableStatus) -> bool| {
            let names = some_of(
                tables
                    .iter()
                    .filter(|table| is_affected(table))
                    .map(|table| &table.topic),
            );
            (!names.is_empty()).then(|| format!("{text}: {names}"))
        };
        let is_recent = |gap: &Gap| now.as_millis().saturating_sub(gap.found_ms) < GAP_WARNING_MS;
        let gaps = "tables with a gap from the last day, which `chronik table status` shows";
        let unchecked = naming("tables whose writer does not respond", &|table| {
            table.state == TableState::Unknown
        });
        let behind = naming("tables that are behind", &|table| {
            table.state == TableState::Behind
        });
        let with_gaps = naming(gaps, &|table| table.gaps.iter().any(is_recent));
        let findings = &mut self.findings;
        findings.extend(first_errors(tables, Severity::Problem, |table| {
            &table.error
        }));
        findings.extend(unchecked.map(|cause| cluster_finding(code::NOT_CHECKED, cause)));
        findings.extend(first_errors(tables, Severity::Warning, |table| {
            &table.upkeep_error
        }));
        findings.extend(behind.into_iter().chain(with_gaps).map(warning));
    }
}

fn warning(cause: String) -> Finding {
    cluster_finding(code::TABLE_FAILING, cause).with_severity(Severity::Warning)
}

/// Returns a finding for each of the first few table errors, and one finding that summarizes the rest. The limit is
/// needed because a single outage makes every table fail, each with its own message.
fn first_errors(
    tables: &[TableStatus],
    severity: Severity,
    of: fn(&TableStatus) -> &Option<String>,
) -> Vec<Finding> {
    const NAMED_MAX: usize = 5;
    let failed = tables
        .iter()
        .filter_map(|table| Some((&table.topic, of(table).as_ref()?)));
    let others = some_of(failed.clone().skip(NAMED_MAX).map(|(topic, _)| topic));
    let others = (!others.is_empty()).then(|| {
        cluster_finding(
            code::TABLE_FAILING,
            format!("more tables have errors: {others}"),
        )
    });
    let named = failed.take(NAMED_MAX).map(|(topic, error)| {
        let subject = Subject::Topic(topic.clone());
        Finding::new(
            code::TABLE_FAILING,
            subject,
            format!("table {topic}: {error}"),
        )
    });
    named
        .chain(others)
        .map(|finding| finding.with_severity(severity))
        .collect()
}

impl TableStatus {
    fn of(table: &DescribedTable, report: Option<&TableReport>, writer_responds: bool) -> Self {
        let known = |value: i64| (value >= 0).then_some(value);
        let unread = TableReport::default();
        let report = report.unwrap_or(&unread);
        let writer = table.writer_id;
        let unavailable = some_of(&report.unavailable_partitions);
        let former_topic = Some(report.other_topic_id).filter(|id| *id != Uuid::ZERO);
        let failing = |error: String| (TableState::Failing, Some(error));
        let (state, error) = match &report.error {
            _ if table.is_importing => (TableState::Waiting, None),
            _ if writer < 0 => {
                failing("it has no writer, because partition 0 has no leader".to_owned())
            }
            _ if !writer_responds => (TableState::Unknown, None),
            Some(error) if former_topic.is_some() => (TableState::Stopped, Some(error.to_string())),
            Some(error) => failing(error.to_string()),
            None if !unavailable.is_empty() => {
                failing(format!("no leader responds for partition {unavailable}"))
            }
            None if report.is_behind => (TableState::Behind, None),
            None if !report.has_caught_up => (TableState::Starting, None),
            None => (TableState::Current, None),
        };
        let gaps = report.gaps.iter().map(|gap| {
            let partition = gap.partition;
            let from = gap.from;
            let to = gap.to;
            let text = if from < to {
                format!(
                    "the table lacks offsets {from} to {} of partition {partition}, or those of them that the log \
                     had deleted",
                    to - 1
                )
            } else {
                format!(
                    "the table keeps rows for offsets {to} to {} of partition {partition}, which the log has lost",
                    from.saturating_sub(1)
                )
            };
            Gap { partition, from, to, found_ms: gap.found_ms, text }
        });
        Self {
            topic: table.name.to_string(),
            state,
            writer: (writer >= 0).then_some(writer),
            interval_ms: table.interval_ms,
            rows: known(report.rows),
            bad_rows: known(report.bad_rows),
            lag_offsets: known(report.lag_offsets),
            lag_ms: known(report.complete_age_ms),
            committed_ms: known(report.committed_ms),
            error,
            upkeep_error: report.upkeep_error.as_ref().map(ToString::to_string),
            gaps: gaps.collect(),
            second_columns: report.second_columns.iter().map(SecondColumn::of).collect(),
            erased_until_ms: known(report.erased_until_ms),
            former_topic: former_topic.map(TopicId::new),
            is_imported: table.is_imported,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Health;

    /// A response in which node 1 writes table `a`, and node 2 writes table `b`.
    fn response(url: &str, report: TableReport) -> Option<Response> {
        let tables = [("a", 1), ("b", 2)].map(|(name, writer_id)| DescribedTable {
            name: name.into(),
            writer_id,
            ..DescribedTable::default()
        });
        Some(Response {
            url: Some(url.into()),
            has_registry: url.ends_with("lake"),
            tables: tables.into(),
            reports: vec![report],
        })
    }

    fn current(name: &str) -> TableReport {
        TableReport {
            name: name.into(),
            has_caught_up: true,
            ..TableReport::default()
        }
    }

    fn evaluate(responses: [Option<Response>; 2]) -> (TablesStatus, Health) {
        let responses = [1, 2].map(NodeId::new).into_iter().zip(responses).collect();
        let status = TablesStatus::of(&responses, Timestamp::default());
        let health = Health {
            findings: status.findings.clone(),
            ..Health::default()
        };
        (status, health)
    }

    #[test]
    fn a_silent_writer_and_a_failed_sweep_leave_the_cluster_healthy_and_are_named() {
        let mut report = current("a");
        report.upkeep_error = Some("sweep: refused".into());
        let (status, health) = evaluate([response("s3://lake", report), None]);
        assert_eq!(status.problems, ["tables whose writer does not respond: b"]);
        assert_eq!(health.lines(Severity::Problem), [""; 0]);
        assert_eq!(health.lines(Severity::Warning), ["table a: sweep: refused"]);
        assert_eq!(health.lines(Severity::Note), status.problems);
    }

    #[test]
    fn nodes_that_differ_in_their_store_or_registry_are_named() {
        let (status, health) = evaluate([
            response("s3://lake", current("a")),
            response("s3://other", current("b")),
        ]);
        assert!(
            status
                .tables
                .iter()
                .all(|table| table.state == TableState::Current)
        );
        assert!(
            health.lines(Severity::Problem)[0].contains("different stores (s3://lake, s3://other)")
        );
        assert!(health.lines(Severity::Warning)[0].starts_with("node 2 has no schema registry"));
    }
}
