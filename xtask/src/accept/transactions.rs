//! `cargo xtask accept transactions`: the command that measures transactions beside Kafka.

use super::compare::KAFKA_COMPARED;
use super::{Args, TRANSACTIONS, build_for_foreign_load, commit, existing, runs, write_results};
use crate::process::target;
use crate::{kafka, setup};
use std::process::Command;

pub(super) fn runner(args: &Args) -> Result<Command, String> {
    let binary = build_for_foreign_load(args)?;
    let mut run = runs(
        TRANSACTIONS,
        "debug",
        Some(binary),
        "work-transactions",
        None,
    )?;
    if let Some(path) = &args.old_binary {
        run.arg("--old-chronik").arg(existing(path)?);
    }
    if !args.without_kafka {
        setup::kafka_release(KAFKA_COMPARED, &target().join("accept/kafka.log"))?;
        run.env(setup::KAFKA_VERSION_VARIABLE, KAFKA_COMPARED);
        run.arg("--kafka").arg(kafka::task_runner()?);
    }
    if args.quick {
        run.arg("--quick");
    } else {
        // The commit does not determine the binaries, so no earlier result is reused.
        run.args(["--again", "--commit", &commit()?]);
        write_results(&mut run, TRANSACTIONS, None);
    }
    Ok(run)
}
