//! `chronik cluster recreate-partitions`: gives up the records of partitions that have no replica left.
//!
//! Absent: any check of its own; the controller refuses a node that is running.

use chronik_client::{ClientOptions, Operation};
use chronik_types::NodeId;
use clap::{Arg, ArgAction, ArgMatches, Command};

use super::super::connection::Target;
use super::super::{Outcome, confirm};
use super::moves::{id_list, ids};
use super::operate::plan::{counted, moves_table};
use super::operate::{self, Mode, flag, json_flag};
use super::{address, connect_to};

const HELP: &str = "\
Only offline partitions whose replicas are all on the named nodes are recreated.
They get new replicas on running nodes, and start again at offset 0. A named node
that returns keeps its old logs as stray directories.
Example: chronik cluster recreate-partitions --lost-nodes 2,3 --dry-run";

pub(super) fn command() -> Command {
    Command::new("recreate-partitions")
        .about("Recreate partitions without records, after all their replicas are lost for good")
        .after_help(HELP)
        .arg(
            id_list("lost-nodes")
                .required(true)
                .help("The nodes whose data is lost"),
        )
        .arg(
            Arg::new("topic")
                .long("topic")
                .value_name("NAME")
                .action(ArgAction::Append)
                .help("Only this topic; may be repeated [default: all]"),
        )
        .arg(flag(
            "dry-run",
            "Show the partitions and their new replicas, and change nothing",
        ))
        .arg(confirm::yes_flag())
        .arg(json_flag())
        .args(address::options())
}

pub(super) async fn run(args: &ArgMatches, target: &Target) -> Outcome {
    let client = connect_to(target, ClientOptions::default()).await?;
    let topics = args.get_many::<String>("topic").into_iter().flatten();
    let operation = Operation::RecreatePartitions {
        lost: ids(args, "lost-nodes", NodeId::new),
        topics: topics.cloned().collect(),
    };
    let mut mode = match args.get_flag("dry-run") {
        true => Mode::DryRun,
        false => Mode::Submit,
    };
    if mode == Mode::Submit && !args.get_flag("yes") {
        let plan = client.operate(&operation, true).await;
        let plan = plan.map_err(operate::explain)?;
        if plan.refusal.is_some() || plan.moves.is_empty() {
            // There is nothing to confirm, so nothing may change even if the cluster has meanwhile.
            mode = Mode::DryRun;
        } else {
            let (table, count) = (moves_table(&plan.moves), plan.moves.len());
            let text = format!(
                "{table}\nall records of {} will be lost",
                counted(count, "partition")
            );
            confirm::confirm(&text, "recreate them")?;
        }
    }
    operate::run(&client, &operation, mode, args.get_flag("json")).await
}
