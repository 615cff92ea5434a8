//! Writes many records of 1 KiB with acks=all, and reads every byte back with two clients that share no code: Chronik's
//! own, and librdkafka's kcat.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Instant;

use chronik_bench::{Checked, Written};
use chronik_client::Connection;
use chronik_testkit::Reserved;

use crate::process::Cpu;
use crate::requests::create_topic;
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench, tools};

const TOPIC: &str = "million";
const PARTITIONS: i32 = 16;

pub(super) fn run(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    block_on(million(setup, size.pick(1_000_000, 20_000)))
}

async fn million(setup: &Setup, records: u64) -> Result<Outcome, Failure> {
    let folder = setup.folder("million")?;
    let at = Reserved::new()?;
    let node = setup.node(folder.path(), &at, &[]).start()?;
    create_topic(&Connection::connect(&node.kafka).await?, TOPIC, PARTITIONS).await?;
    let to = [bench::destination(TOPIC, PARTITIONS, 2)];
    let load = bench::connect(&node.kafka, &to, &bench::unthrottled(records)).await?;
    let mut outcome = Outcome::default();
    let before = Cpu::of(node.pid())?;
    let written = bench::run(load).await?;
    let used = Cpu::of(node.pid())?.since(&before);
    progress(format_args!("million: {records} written"));
    let per_second = written.produce.records_per_second;
    let megabytes = written.produce.mb_per_second;
    let cpu = used.as_secs_f64() * 1e9 / bench::value_bytes(records) as f64;
    outcome.figure(
        format!("produce, acks=all, {PARTITIONS} partitions, batches of 128 KiB"),
        format!("{per_second:.0} records/s, {megabytes:.0} MB/s, {cpu:.2} CPU-s/GB of the node"),
    );
    let begun = Instant::now();
    let ours = written.read_back().await.map_err(Failure::new)?;
    let taken = begun.elapsed().as_secs_f64();
    evaluate(&mut outcome, "our client", records, &ours);
    let per_second = ours.counts.read as f64 / taken;
    outcome.figure(
        "the same, reading and checking every byte",
        format!("{per_second:.0} records/s"),
    );
    if tools::is_installed("kcat", "-V") {
        evaluate(&mut outcome, "kcat", records, &kcat(&node.kafka, &written)?)
    } else {
        outcome.skip(setup, "million with kcat", "kcat is not installed")?
    }
    node.terminate()?;
    Ok(outcome)
}

fn evaluate(outcome: &mut Outcome, client: &str, records: u64, checked: &Checked) {
    outcome.check_target(
        format!("{records} records of 1 KiB read back with {client}"),
        "complete, in order, every byte",
        if checked.is_exact() {
            format!("{} records", checked.counts.read)
        } else {
            format!("{checked:?}")
        },
        checked.is_exact() && checked.counts.read == records,
    );
}

/// Reads the topic with kcat, which prints a header line before each record.
fn kcat(kafka: &str, written: &Written) -> Result<Checked, Failure> {
    let mut child = Command::new("kcat")
        .args(["-b", kafka, "-C", "-e", "-q", "-o", "beginning"])
        .args(["-t", TOPIC, "-f", "%p %o %S\n%s"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .map_err(Failure::io("kcat"))?;
    let stdout = child.stdout.take().expect("standard output is piped");
    let mut checker = written.checker();
    let output = BufReader::with_capacity(1 << 20, stdout);
    let reading = parse(output, |partition, value| {
        checker.check(partition, None, value)
    });
    // After a parse failure kcat is killed, because it would block on output that is no longer read.
    if reading.is_err() {
        let _ = child.kill();
    }
    let status = child.wait().map_err(Failure::io("kcat"))?;
    reading?;
    if status.success() {
        Ok(checker.finish())
    } else {
        Err(Failure::new(format!("kcat ended with {status}")))
    }
}

/// Calls `record` with each record's partition and value. The offsets of a partition must count up from 0.
fn parse(mut output: impl BufRead, mut record: impl FnMut(u32, &[u8])) -> Result<(), Failure> {
    let mut next_offsets = BTreeMap::new();
    let mut line = String::new();
    let mut value = Vec::new();
    loop {
        line.clear();
        let read = output.read_line(&mut line);
        if read.map_err(Failure::io("kcat's output"))? == 0 {
            return Ok(());
        }
        let numbers: Vec<u32> = line.split_whitespace().flat_map(str::parse).collect();
        let &[partition, offset, bytes] = numbers.as_slice() else {
            return Err(Failure::new(format!("kcat prints {line:?}")));
        };
        value.resize(bytes as usize, 0);
        output
            .read_exact(&mut value)
            .map_err(Failure::io("kcat's output"))?;
        let next = next_offsets.entry(partition).or_insert(0);
        if offset != *next {
            return Err(Failure::new(format!(
                "kcat prints {line:?} where offset {next} is due"
            )));
        }
        *next += 1;
        record(partition, &value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kcats_output_is_read_record_by_record_whatever_bytes_they_hold() {
        let output = b"0 0 2\na\n1 0 1\n\xff0 1 3\n1 1";
        let mut read = Vec::new();
        parse(&output[..], |partition, value| {
            read.push((partition, value.to_vec()))
        })
        .unwrap();
        assert_eq!(
            read,
            [(0, b"a\n".to_vec()), (1, vec![0xff]), (0, b"1 1".to_vec())]
        );
        assert!(
            parse(&output[..output.len() - 1], |_, _| {}).is_err(),
            "cut short"
        );
        assert!(
            parse(&b"0 0 1\na0 2 1\nb"[..], |_, _| {}).is_err(),
            "an offset is missing"
        );
    }
}
