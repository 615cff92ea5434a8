//! `chronik cluster recreate-partitions`: recreates partitions that have lost all their replicas as empty partitions.
//!
//! Out of scope: checks in the command itself; the controller refuses the operation if a named node is running.

use chronik_client::{ClientOptions, Operation};
use chronik_types::NodeId;
use clap::{ArgMatches, Command};

use super::super::connection::Target;
use super::super::output::{self, note};
use super::super::{Outcome, confirm};
use super::moves::ids;
use super::operate::plan::{counted, moves_table};
use super::operate::{self, Mode, json_flag};
use super::{address, connect_to};
use crate::args::{args_of, parsed};
use crate::confirm::YesFlag;
use clap::value_parser;

const HELP: &str = "\
Only offline partitions whose replicas are all on the named nodes are recreated.
They get new replicas on running nodes, and start again at offset 0. A named node
that returns keeps its old logs as stray directories.
Example: chronik cluster recreate-partitions --lost-nodes 2,3 --dry-run";

#[derive(clap::Args)]
struct Options {
    /// The nodes whose data is lost
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = value_parser!(i32).range(0..))]
    #[arg(required = true)]
    lost_nodes: Vec<i32>,
    /// Only this topic; may be repeated [default: all]
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Show the partitions and their new replicas, and change nothing
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn command() -> Command {
    Command::new("recreate-partitions")
        .about("Recreate partitions without records, after all their replicas are lost for good")
        .after_help(HELP)
        .args(args_of::<Options>())
        .arg(confirm::yes_flag())
        .arg(json_flag())
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let options: Options = parsed(args);
    let client = connect_to(target, ClientOptions::default()).await?;
    let topics = options.topic.iter();
    let lost = ids(&options.lost_nodes, NodeId::new);
    let operation = Operation::RecreatePartitions {
        lost,
        topics: topics.cloned().collect(),
    };
    let mut mode = if options.dry_run {
        Mode::DryRun
    } else {
        Mode::Submit
    };
    if mode == Mode::DryRun {
        note("chronik: warning: without --dry-run, each listed partition loses all its records");
    }
    if mode == Mode::Submit && !parsed::<YesFlag>(args).yes {
        let plan = client.operate(&operation, true).await;
        let plan = plan.map_err(operate::explain)?;
        if plan.refusal.is_some() || plan.moves.is_empty() {
            // The plan is refused or empty, so the operator is not prompted. Switch to a dry run, so that nothing is
            // recreated without confirmation if the cluster has changed since the plan was made.
            mode = Mode::DryRun;
        } else {
            let table = moves_table(&plan.moves);
            let count = plan.moves.len();
            let text = format!(
                "{table}\nall records of {} will be lost",
                counted(count, "partition")
            );
            confirm::confirm(&text, "recreate them")?;
        }
    }
    operate::run(&client, &operation, mode, output::is_json(args)).await
}
