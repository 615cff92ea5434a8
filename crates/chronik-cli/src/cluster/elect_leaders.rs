//! `chronik cluster elect-leaders`: preferred and unclean leader elections.
//!
//! By default it elects each partition's preferred replica, the first in the replica list, which may have lost the
//! leadership in a restart. With `--unclean` it elects the replica with the longest log for partitions that have no
//! in-sync replica left.

use std::collections::BTreeMap;

use chronik_client::{Client, ClientError, ClientOptions, Election, IfMissing};
use chronik_io::ExitCode;
use chronik_types::{CollectBTree, ErrorCode, NodeId, PartitionId};
use clap::{ArgMatches, Command, value_parser};
use serde_json::json;

use super::super::connection::Target;
use super::super::output::{self, Output, table};
use super::super::{Failure, Outcome};
use super::{address, connect_to, explain, words};
use crate::args::{args_of, parsed};

#[derive(clap::Args)]
struct Options {
    /// Unclean election: for offline partitions, elect the running replica with the most records. Records that it lacks
    /// are lost
    #[arg(long)]
    unclean: bool,
    /// Only this topic [default: all]
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only this partition of the topic
    #[arg(long, value_name = "N", requires = "topic", value_parser = value_parser!(i32).range(0..))]
    partition: Option<i32>,
}

pub(super) fn command() -> Command {
    Command::new("elect-leaders")
        .about("Run a preferred leader election, or an unclean election with --unclean")
        .args(args_of::<Options>())
        .arg(output::json_flag().help("Print one line of JSON instead of a table"))
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let options: Options = parsed(args);
    let client = connect_to(target, ClientOptions::default()).await?;
    let chosen = match &options.topic {
        Some(topic) => Some(vec![chosen(&client, topic, &options).await?]),
        None => None,
    };
    let unclean = options.unclean;
    let elections = client.elect_leaders(unclean, chosen.as_deref()).await;
    let elections = elections.map_err(explain)?;
    let leaders = leaders(&client, &elections).await;
    let mut out = Output::new();
    if output::is_json(args) {
        let elections = elections.iter().map(|election| {
            json!({
                "topic": election.topic,
                "partition": election.partition.get(),
                "leader": leader(&leaders, election).map(NodeId::get),
                "result": outcome(election),
            })
        });
        out.json(&elections.collect::<Vec<_>>())?;
    } else if elections.is_empty() {
        out.line("no partition needs an election")?;
    } else {
        let rows = elections.iter().map(|election| {
            let leader = leader(&leaders, election);
            vec![
                election.topic.clone(),
                election.partition.to_string(),
                leader.map_or_else(|| "-".to_owned(), |leader| leader.to_string()),
                outcome(election),
            ]
        });
        let header = ["TOPIC", "PARTITION", "LEADER", "RESULT"];
        out.line(&table(&header, &[1, 2], rows))?;
    }
    out.flush()?;
    match elections.iter().filter(|e| !has_desired_leader(e)).count() {
        0 => Ok(()),
        failed => Err(Failure::new(
            ExitCode::Failure,
            format!("{failed} of {} elections failed", elections.len()),
        )),
    }
}

/// Returns the selected partitions of a topic. The protocol requires each partition to be listed by its number.
async fn chosen(
    client: &Client,
    topic: &str,
    options: &Options,
) -> Result<(String, Vec<PartitionId>), Failure> {
    let partitions = match &options.partition {
        Some(partition) => vec![PartitionId::new(*partition)],
        None => super::super::partitions::select(client, topic, &[]).await?,
    };
    Ok((topic.to_owned(), partitions))
}

type Leaders = BTreeMap<String, BTreeMap<PartitionId, Option<NodeId>>>;

/// Returns the current leaders of the partitions. Topics whose metadata cannot be fetched have no entries.
async fn leaders(client: &Client, elections: &[Election]) -> Leaders {
    let mut leaders = Leaders::new();
    for election in elections {
        if leaders.contains_key(&election.topic) {
            continue;
        }
        let known = client.topic(&election.topic, IfMissing::Fail).await;
        let partitions = known.map(|topic| topic.partitions).unwrap_or_default();
        let led = partitions.into_iter().map(|(id, known)| (id, known.leader));
        leaders.insert(election.topic.clone(), led.collect_btree());
    }
    leaders
}

fn leader(leaders: &Leaders, election: &Election) -> Option<NodeId> {
    *leaders.get(&election.topic)?.get(&election.partition)?
}

fn has_desired_leader(election: &Election) -> bool {
    match &election.result {
        Ok(()) => true,
        Err(error) => error.code() == Some(ErrorCode::ElectionNotNeeded),
    }
}

fn outcome(election: &Election) -> String {
    match &election.result {
        Ok(()) => "elected".to_owned(),
        Err(_) if has_desired_leader(election) => "not needed".to_owned(),
        // The message alone is enough, because the table row already names the partition.
        Err(ClientError::Refused {
            message: Some(message),
            ..
        }) => message.clone(),
        Err(error) => words(error),
    }
}
