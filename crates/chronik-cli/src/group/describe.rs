//! `chronik group describe`: state, members, offsets and lag of a group, and why it rebalanced.
//!
//! The group's coordinator keeps the group's recent events only in memory, so they are lost when another node becomes
//! the coordinator. The partition leaders are needed only for the end offsets, so everything else is shown even if they
//! do not respond.

use std::collections::BTreeMap;

use chronik_client::diagnostics::GroupInsight;
use chronik_client::lag::{self, Positions, Progress};
use chronik_client::{Client, DescribedGroup, GroupEvent, GroupMember, ShareDelivery};
use chronik_findings::text::span;
use chronik_findings::{Finding, code};
use chronik_io::ExitCode;
use chronik_types::words::shell_word;
use chronik_types::{CollectBTree, Offset};
use clap::{ArgMatches, Command};

use super::super::output::{self, Output, printable, table};
use super::super::{Failure, Outcome, cluster};
use super::{RESPONSE_TIMEOUT, json_flag, missing};
use crate::args::{args_of, parsed};
use crate::json;
use crate::time::rfc3339;
use cluster::explain;

#[derive(clap::Args)]
struct Options {
    /// Group ID
    #[arg(value_name = "NAME")]
    name: String,
    /// Show only the state
    #[arg(long)]
    state: bool,
    /// Show only the state and the members
    #[arg(long)]
    members: bool,
    /// Show the state, the members and recent events: joins, leaves, session timeouts and the reason for each rebalance
    #[arg(long)]
    events: bool,
}

pub(super) fn command() -> Command {
    Command::new("describe")
        .about(
            "Show a group's state, members, committed offsets, consumer lag and rebalance history",
        )
        .args(args_of::<Options>())
        .arg(json_flag())
        .arg(cluster::bootstrap())
}

/// The optional parts of a group's description. A part is `None` if it was not requested or does not apply.
struct Shown<'a> {
    members: Option<&'a [GroupMember]>,
    rows: Option<Vec<Progress<'a>>>,
    events: Option<&'a [GroupEvent]>,
    /// Set only for a share group.
    delivery: Option<ShareDelivery>,
    insight: GroupInsight,
}

pub(super) async fn run(args: &ArgMatches) -> Outcome {
    let options: Options = parsed(args);
    let group = options.name.clone();
    let client = cluster::connect(args).await?;
    let described = client.describe_group(&group).await.map_err(explain)?;
    let positions = client.group_positions(&described).await.map_err(explain)?;
    if described.state == "Dead" && positions.offsets.is_empty() {
        let findings = Box::pin(client.findings(Some(&group))).await.findings;
        let expired = findings
            .iter()
            .find(|finding| finding.is(code::OFFSETS_EXPIRED));
        return Err(Failure::new(
            ExitCode::Failure,
            expired.map_or_else(|| missing(&group), Finding::line),
        ));
    }
    let [state, with_members, with_events] = [options.state, options.members, options.events];
    let is_whole = !(state || with_members || with_events);
    let mut shown = Shown {
        insight: GroupInsight::default(),
        members: (is_whole || with_members || with_events).then_some(&described.members[..]),
        rows: if is_whole {
            Some(rows(&client, &described, &positions).await)
        } else {
            None
        },
        events: if with_events {
            Some(events(&described)?)
        } else {
            None
        },
        delivery: if described.is_share_group() {
            client.share_delivery(&group, false).await
        } else {
            None
        },
    };
    if let Some(rows) = &shown.rows {
        shown.insight = Box::pin(client.group_insight(&described, rows)).await;
    }
    shown
        .insight
        .findings
        .extend(shown.delivery.as_ref().and_then(ShareDelivery::finding));
    let mut out = Output::new();
    if output::is_json(args) {
        out.json(&as_json(&described, &shown))?;
    } else {
        print(&mut out, &described, &shown)?;
    }
    out.flush()
}

async fn rows<'a>(
    client: &Client,
    described: &'a DescribedGroup,
    positions: &Positions,
) -> Vec<Progress<'a>> {
    let mut rows = lag::partitions(positions, &described.members);
    let partition_keys = rows
        .iter()
        .map(|row| row.partition_key.clone())
        .collect_btree();
    let bounds = client.log_bounds(partition_keys, RESPONSE_TIMEOUT).await;
    lag::set_bounds(&mut rows, &bounds);
    rows
}

/// Returns the group's recent events, as its coordinator reports them.
fn events(described: &DescribedGroup) -> Result<&[GroupEvent], Failure> {
    described.events.as_deref().ok_or_else(|| {
        let text = format!(
            "the coordinator at {} does not report group events: --events needs a Chronik broker",
            described.coordinator
        );
        Failure::new(ExitCode::Failure, text)
    })
}

fn as_json<'a>(described: &'a DescribedGroup, shown: &'a Shown<'_>) -> json::Group<'a> {
    let sharing = shown.delivery.as_ref().map(|delivery| {
        let findings = |is_problem| {
            Vec::from_iter(
                delivery
                    .finding()
                    .map(|finding| finding.cause)
                    .filter(|_| delivery.is_dropping == is_problem),
            )
        };
        json::Sharing {
            problems: findings(true),
            warnings: findings(false),
            delivery: json::Delivery {
                delivered: delivery.delivered,
                redelivered: delivery.redelivered,
                dead_letters_written: delivery.letters_written,
                dead_letters_dropped: delivery.letters_dropped,
            },
        }
    });
    let member = |member: &'a GroupMember| json::Member {
        id: &member.id,
        instance: member.instance.as_deref(),
        client_id: &member.client_id,
        host: &member.host,
    };
    let partition = |row: &'a Progress<'_>| json::GroupPartition {
        topic: &row.partition_key.0,
        partition: row.partition_key.1.get(),
        offset: row.committed.map(Offset::get),
        end: row.end().map(Offset::get),
        lag: row.lag(),
        lag_ms: shown.insight.lag_ms(row),
        lost: shown.insight.lost(row),
        failed_jobs: row.is_shared.then_some(row.jobs.failed),
        members: member_ids(row),
    };
    let event = |event: &'a GroupEvent| json::GroupEvent {
        at_ms: event.at.as_millis(),
        generation: event.generation,
        what: &event.what,
    };
    json::Group {
        group: &described.group,
        state: &described.state,
        protocol_type: &described.protocol_type,
        group_type: &described.group_type,
        protocol: &described.protocol,
        coordinator: &described.coordinator,
        findings: shown.rows.is_some().then_some(&shown.insight.findings),
        sharing,
        members: shown
            .members
            .map(|members| members.iter().map(member).collect()),
        partitions: shown
            .rows
            .as_ref()
            .map(|rows| rows.iter().map(partition).collect()),
        events: shown
            .events
            .map(|events| events.iter().map(event).collect()),
    }
}

fn print(out: &mut Output, described: &DescribedGroup, shown: &Shown<'_>) -> Outcome {
    // The coordinator reports a group that has only committed offsets as Dead. It is shown as Empty.
    let state = match described.state.as_str() {
        "Dead" => "Empty",
        state => state,
    };
    let kind = described.group_type.as_str();
    let protocol = match described.protocol.as_str() {
        "" if kind == "classic" => String::new(),
        "" => format!(", type {}", printable(kind)),
        assignor if kind != "classic" => {
            format!(
                ", type {}, assignor {}",
                printable(kind),
                printable(assignor)
            )
        }
        protocol => format!(", protocol {}", printable(protocol)),
    };
    out.line(&format!(
        "group {}: {state}{protocol}, coordinator {}",
        printable(&described.group),
        described.coordinator
    ))?;
    // Omit the findings whose information the tables and notes below already show.
    let is_shown_below = |finding: &Finding| {
        [
            code::NO_MEMBERS,
            code::NO_COMMIT,
            code::BEYOND_END,
            code::RECORDS_DELETED,
        ]
        .iter()
        .any(|code| finding.is(code))
    };
    for finding in shown
        .insight
        .findings
        .iter()
        .filter(|finding| !is_shown_below(finding))
    {
        let text = if finding.node.is_some() {
            finding.line()
        } else {
            finding.summary()
        };
        out.line(&format!("{}: {text}", finding.severity.name()))?;
    }
    match shown.members {
        None => {}
        Some([]) => out.line("no members")?,
        Some(members) => {
            out.line("")?;
            out.line(&table_of_members(members))?;
        }
    }
    if let Some(rows) = shown.rows.as_ref().filter(|rows| !rows.is_empty()) {
        out.line("")?;
        out.line(&table_of_partitions(
            rows,
            &shown.insight,
            described.is_share_group(),
        ))?;
        let ages = rows
            .iter()
            .filter(|row| row.unread() > Some(0))
            .filter_map(|row| Some((shown.insight.lag_ms(row)?, &row.partition_key)));
        if let Some((age, (topic, partition))) = ages.max() {
            out.line(&format!(
                "lag in time: {}, the age of the oldest unread record, in {topic}-{partition}",
                span(age)
            ))?;
        }
        if rows.iter().any(|row| shown.insight.lost(row) > 0) {
            out.line("LOST is the most records that were deleted before the group had read them")?;
        }
        if rows
            .iter()
            .any(|row| row.committed.is_none() && row.lag() > Some(0))
        {
            out.line("without a committed offset, the lag counts from the start of the partition")?;
        }
        if let Some(advice) = advice(described, rows) {
            out.line(&advice)?;
        }
    }
    if let Some(events) = shown.events {
        let events = events.iter().map(|event| {
            vec![
                rfc3339(event.at.as_millis()),
                event.generation.to_string(),
                event.what.clone(),
            ]
        });
        out.line("")?;
        out.line(&table(&["TIME", "GENERATION", "EVENT"], &[1], events))?;
    }
    Ok(())
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

fn table_of_members(members: &[GroupMember]) -> String {
    let members = members.iter().map(|member| {
        let partitions: usize = member.assigned.values().map(Vec::len).sum();
        vec![
            member.id.clone(),
            or_dash(member.instance.clone()),
            member.client_id.clone(),
            member.host.clone(),
            partitions.to_string(),
        ]
    });
    let header = ["MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"];
    table(&header, &[4], members)
}

fn member_ids<'a>(row: &Progress<'a>) -> Vec<&'a str> {
    row.members.iter().map(|member| &*member.id).collect()
}

fn table_of_partitions(rows: &[Progress<'_>], insight: &GroupInsight, is_shared: bool) -> String {
    let has_losses = rows.iter().any(|row| insight.lost(row) > 0);
    let has_failed = rows.iter().any(|row| row.jobs.failed > 0);
    let rows = rows.iter().map(|row| {
        let number = |offset: Option<Offset>| offset.map(|offset| offset.to_string());
        let mut cells = vec![
            row.partition_key.0.clone(),
            row.partition_key.1.to_string(),
            or_dash(number(row.committed)),
            or_dash(number(row.end())),
            or_dash(row.lag().map(|lag| lag.to_string())),
            or_dash((!row.members.is_empty()).then(|| member_ids(row).join(","))),
        ];
        cells.splice(5..5, has_failed.then(|| row.jobs.failed.to_string()));
        cells.splice(5..5, has_losses.then(|| insight.lost(row).to_string()));
        cells
    });
    let (offset, members) = if is_shared {
        ("START OFFSET", "MEMBERS")
    } else {
        ("CURRENT OFFSET", "MEMBER")
    };
    let mut header = vec!["TOPIC", "PARTITION", offset, "END OFFSET", "LAG"];
    header.extend(has_losses.then_some("LOST"));
    header.extend(has_failed.then_some("FAILED"));
    let numbers = Vec::from_iter(1..header.len());
    header.push(members);
    table(&header, &numbers, rows)
}

/// Returns advice if some committed offsets are beyond the end offset of their partition. The advice says what
/// consumers will do, and gives a command that resets only those partitions to the earliest offset. The command
/// includes `--bootstrap`, so that it runs against the same cluster.
fn advice(described: &DescribedGroup, rows: &[Progress<'_>]) -> Option<String> {
    let mut beyond: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let is_beyond = |row: &&Progress<'_>| row.lag().is_some_and(|lag| lag < 0);
    for row in rows.iter().filter(is_beyond) {
        let of_topic = beyond.entry(&row.partition_key.0).or_default();
        of_topic.push(row.partition_key.1.to_string());
    }
    let count: usize = beyond.values().map(Vec::len).sum();
    let partitions = match count {
        0 => return None,
        1 => "1 partition".to_owned(),
        _ => format!("{count} partitions"),
    };
    let topics = beyond.iter();
    let topics = topics.map(|(topic, ids)| format!("--topic {topic}:{}", ids.join(",")));
    Some(format!(
        "the committed offset is beyond the end of {partitions} and consumers will apply auto.offset.reset; to \
         consume from the beginning: `chronik group reset-offsets {} {} --to earliest --execute --bootstrap {}`",
        shell_word(printable(&described.group)),
        topics.collect::<Vec<_>>().join(" "),
        shell_word(&described.coordinator)
    ))
}

#[cfg(test)]
mod tests {
    use chronik_client::lag::LogBounds;
    use chronik_types::PartitionId;

    use super::*;

    fn row(topic: &str, id: i32, committed: Option<i64>, end: Option<i64>) -> Progress<'static> {
        Progress {
            partition_key: (topic.to_owned(), PartitionId::new(id)),
            committed: committed.map(Offset::new),
            members: Vec::new(),
            is_shared: false,
            jobs: chronik_protocol::FailedCounts::default(),
            reported_lag: None,
            bounds: Some(LogBounds {
                start: None,
                end: end.map(Offset::new),
            }),
        }
    }

    #[test]
    fn the_advice_resets_only_partitions_committed_beyond_the_end_offset() {
        let described = DescribedGroup {
            group: "billing".to_owned(),
            state: "Empty".to_owned(),
            protocol_type: "consumer".to_owned(),
            group_type: "classic".to_owned(),
            protocol: String::new(),
            coordinator: "h:1".to_owned(),
            members: Vec::new(),
            events: None,
        };
        let mut rows = vec![
            row("a", 0, Some(3), Some(3)),
            row("a", 1, Some(5), None),
            row("a", 2, None, Some(0)),
        ];
        assert_eq!(advice(&described, &rows), None);
        rows.push(row("a", 3, Some(5), Some(2)));
        let one = advice(&described, &rows).unwrap();
        assert!(one.contains("the end of 1 partition and "), "{one}");
        rows.extend([row("a", 4, Some(1), Some(0)), row("b", 0, Some(9), Some(8))]);
        let all = advice(&described, &rows).unwrap();
        assert!(all.contains("the end of 3 partitions and "), "{all}");
        let command = "`chronik group reset-offsets billing --topic a:3,4 --topic b:0 --to earliest --execute \
                       --bootstrap h:1`";
        assert!(all.ends_with(command), "{all}");
    }
}
