//! Measures writes, restarts, a failover, a truncation and replica moves on the node that leads the large log.
//!
//! A starting node loads every partition and the state of every live producer, so the costs of a start are proportional
//! to the number of partitions and producers. The costs must not depend on the size of a log.

use std::fs::{DirEntry, read_dir};
use std::time::{Duration, Instant};

use chronik_client::Connection;
use chronik_protocol::generated::ProduceRequest;

use super::costs::Amount::{Bytes, Time};
use super::costs::Growth::{Constant, Proportional};
use super::costs::{Amount, Costs, Growth};
use super::saturator::Saturator;
use super::sending::{RETRY_PAUSE, has_succeeded};
use super::steady::Steady;
use super::{Aged, FOLLOWER, LARGE, LEADER, LOCAL, PRODUCERS, WITNESS};
use crate::Failure;
use crate::cluster::View;
use crate::disk::make_cold;
use crate::load::in_time;
use crate::process::{BytesRead, Cpu, bytes_written};
use crate::requests::{PRODUCE, batch_of_one, produce_request};
use crate::setup::progress;

const MIB: u64 = 1 << 20;
/// The noise floor of steps that may include a controller election.
const SECOND: Amount = Time(Duration::from_secs(1));
const START_TIME: (Growth, Amount) = (Proportional, SECOND);
const START_BYTES: (Growth, Amount) = (Proportional, Bytes(8 * MIB));
/// The size of a journal file. A node may fill a new one with zeros at any time, which counts as bytes written.
const JOURNAL_FILE_BYTES: u64 = 128 * MIB;

impl Aged<'_> {
    pub(super) async fn write_beside_producers(&self, costs: &mut Costs) -> Result<(), Failure> {
        let bytes = self.scaled(216_000_000, 8 * MIB);
        let pid = self.pid()?;
        let before = (bytes_written(pid)?, Cpu::of(pid)?);
        self.append(PRODUCERS, bytes, -1).await?;
        // The limit is twice this floor. That is enough to write each record to both its segment and the journal, and
        // to fill one new journal file with zeros.
        let floor = Bytes(bytes + JOURNAL_FILE_BYTES / 2);
        let what = "bytes written for records to the partition with the producer ids";
        costs.add(
            what,
            (Constant, floor),
            Bytes(bytes_written(pid)? - before.0),
        );
        let floor = Duration::from_millis(500);
        let cpu = Cpu::of(pid)?.since(&before.1);
        costs.add("CPU for those records", (Constant, Time(floor)), Time(cpu));
        Ok(())
    }

    pub(super) async fn restart_and_truncate(
        &mut self,
        steady: &Steady,
        costs: &mut Costs,
    ) -> Result<(), Failure> {
        self.restart(costs).await?;
        costs.gap("a restart", steady.take_gap().await?);
        self.fail_over(costs).await?;
        costs.gap("a failover and the node's return", steady.take_gap().await?);
        self.diverge().await?;
        // This gap is discarded, because pausing a node only sets up the truncation and is not part of it.
        steady.take_gap().await?;
        self.truncate(costs).await?;
        costs.gap("a truncation", steady.take_gap().await?);
        Ok(())
    }

    async fn restart(&mut self, costs: &mut Costs) -> Result<(), Failure> {
        progress("restart");
        let begun = Instant::now();
        self.cluster.terminate(LEADER)?;
        costs.add("shutdown", START_TIME, Time(begun.elapsed()));
        costs.add(
            "start after a shutdown",
            START_TIME,
            Time(self.start_leader()?),
        );
        costs.add("bytes read by that start", START_BYTES, self.bytes_read()?);
        self.settle().await
    }

    async fn fail_over(&mut self, costs: &mut Costs) -> Result<(), Failure> {
        progress("failover");
        let begun = Instant::now();
        self.cluster.kill(LEADER)?;
        self.write_one(LARGE).await?;
        let what = "from `kill -9` of the large log's leader to the next write";
        costs.add(
            what,
            (Constant, Time(Duration::from_millis(500))),
            Time(begun.elapsed()),
        );
        costs.add(
            "start after `kill -9`",
            START_TIME,
            Time(self.start_leader()?),
        );
        costs.add(
            "bytes read by the start after `kill -9`",
            START_BYTES,
            self.bytes_read()?,
        );
        self.settle().await
    }

    /// Kills the leader while it has records that its follower lacks, and waits until the follower becomes the leader.
    async fn diverge(&mut self) -> Result<(), Failure> {
        progress("truncation");
        self.cluster.silence(FOLLOWER)?;
        self.append(LARGE, self.scaled(48 * MIB, 16 * MIB), 1)
            .await?;
        self.append(PRODUCERS, MIB, 1).await?;
        let last = self.write_one(LARGE).await?;
        self.cluster.kill(LEADER)?;
        self.cluster.unsilence(FOLLOWER)?;
        self.write_one(PRODUCERS).await?;
        if self.write_one(LARGE).await? <= last {
            Ok(())
        } else {
            Err(Failure::new(
                "the paused follower has all records, so nothing is truncated",
            ))
        }
    }

    /// Restarts the old leader, which must truncate its diverged logs. Until those logs are in sync again, writes to
    /// the node's `LOCAL` topic and measures the slowest write.
    async fn truncate(&mut self, costs: &mut Costs) -> Result<(), Failure> {
        let begun = Instant::now();
        self.start_leader()?;
        let mut longest = Duration::ZERO;
        let in_sync = async {
            loop {
                let sent = Instant::now();
                self.write_one(LOCAL).await?;
                longest = longest.max(sent.elapsed());
                if self.is_in_sync(LARGE).await && self.is_in_sync(PRODUCERS).await {
                    return Ok::<_, Failure>(());
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        in_time("the truncation", in_sync).await??;
        costs.add(
            "start with a truncation, until in sync",
            START_TIME,
            Time(begun.elapsed()),
        );
        // The floor allows for the recovery, which reads the batch headers of up to one segment.
        let rule = (Proportional, Bytes(self.scaled(64 * MIB, 8 * MIB)));
        costs.add("bytes read until then", rule, self.bytes_read()?);
        costs.gap("a truncation, on the same node", longest);
        self.settle().await
    }

    /// Measures replica moves. A replica of the large log is removed before a new one is added, so that the disk never
    /// holds three replicas of that log.
    pub(super) async fn move_replicas(&self, costs: &mut Costs) -> Result<(), Failure> {
        progress("moves");
        let reassign = |topic, replicas: &str| {
            let begun = Instant::now();
            let words = format!("cluster reassign {topic} --replicas {replicas}");
            self.cli().json(&format!("{words} --wait --timeout 600s"))?;
            Ok::<_, Failure>(Time(begun.elapsed()))
        };
        let time = reassign(LOCAL, &WITNESS.to_string())?;
        costs.add("move of a small partition", (Constant, SECOND), time);
        reassign(LOCAL, &LEADER.to_string())?;
        let time = reassign(LARGE, &LEADER.to_string())?;
        let what = "removal of a replica of the large log";
        costs.add(what, (Constant, SECOND), time);
        in_time("the removed replica's deletion", self.wait_for_deletion()).await?;
        let time = reassign(LARGE, &format!("{LEADER},{FOLLOWER}"))?;
        let what = "a new replica of the large log";
        costs.add(what, (Proportional, SECOND), time);
        self.settle().await
    }

    /// Waits until [`FOLLOWER`] has no directory of the large log, under any name.
    async fn wait_for_deletion(&self) {
        let is_large = |entry: DirEntry| entry.file_name().to_string_lossy().starts_with(LARGE);
        let data_dir = self.data_dir(FOLLOWER);
        while read_dir(&data_dir)
            .into_iter()
            .flatten()
            .flatten()
            .any(is_large)
        {
            tokio::time::sleep(10 * RETRY_PAUSE).await;
        }
    }

    /// Restarts the leader with a cold page cache while disk and CPU are saturated. Returns the time until the node is
    /// ready.
    pub(super) async fn restart_saturated(&mut self) -> Result<Duration, Failure> {
        progress("restart beside a saturating load");
        let file_bytes = self.scaled(128 * MIB, 32 * MIB);
        let saturator = Saturator::start(self.cluster.folder(), file_bytes)?;
        self.cluster.kill(LEADER)?;
        make_cold(&self.data_dir(LEADER))?;
        let time = self.start_leader()?;
        drop(saturator);
        self.settle().await?;
        Ok(time)
    }

    fn bytes_read(&self) -> Result<Amount, Failure> {
        Ok(Bytes(BytesRead::of(self.pid()?)?.by_calls))
    }

    async fn is_in_sync(&self, topic: &str) -> bool {
        let view = View::of_topic(self.cluster.address(WITNESS), topic).await;
        view.is_ok_and(|view| {
            view.partitions
                .values()
                .all(|partition| partition.in_sync == partition.replicas)
        })
    }

    /// Writes a record with acks=1, and retries until a leader accepts it. Returns the record's offset.
    async fn write_one(&self, topic: &str) -> Result<i64, Failure> {
        let request = ProduceRequest {
            acks: 1,
            ..produce_request(topic, 0, batch_of_one(0, 100)?)
        };
        let attempt = async || {
            let view = View::of_topic(self.cluster.address(WITNESS), topic).await;
            let leader = self.cluster.address(view.ok()?.leader(topic, 0)?);
            let connection = Connection::connect(leader).await.ok()?;
            connection.call(&request, PRODUCE).await.ok()
        };
        let written = async {
            loop {
                if let Some(response) = attempt().await
                    && has_succeeded(&response)?
                {
                    return Ok(response.responses[0].partition_responses[0].base_offset);
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        in_time(&format!("a write to {topic}"), written).await?
    }
}
