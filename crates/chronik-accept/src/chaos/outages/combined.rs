//! Outages with a load that saturates a link, or with faults on several nodes. In these cases it could be harmful for a
//! node to step aside, that is, to hand its leaderships to other nodes (I23).
//!
//! Writes to a partition may stall for at most the time of a leadership handover, plus any time in which the cluster
//! has no majority.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use chronik_testkit::finding_texts;
use chronik_testkit::process::supervised;

use super::traffic::{TOPIC, Traffic};
use super::{INTERNAL_PORT, Testbed, WAIT_LIMIT, require};
use crate::Failure;
use crate::chaos::client::Library;
use crate::chaos::processes::Program;

const HANDOVER: Duration = Duration::from_secs(15);
/// How long the clients are observed. The time is long enough to detect writes that have not resumed after a leadership
/// handover.
const OBSERVATION: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub(super) enum Combined {
    Replay,
    AllLinks,
    UnrelatedLink,
    DiskAndPort { is_disk_first: bool },
    Zone,
    DeathBesideSlowDisk,
}

impl Combined {
    pub(super) const fn nodes(self) -> usize {
        match self {
            Self::UnrelatedLink | Self::Zone => 5,
            Self::Replay
            | Self::AllLinks
            | Self::DiskAndPort { .. }
            | Self::DeathBesideSlowDisk => 3,
        }
    }

    pub(super) fn run(self, testbed: &mut Testbed<'_>) -> Result<String, Failure> {
        let controller = testbed.controller()?;
        let mut nodes: Vec<_> = testbed.network().ids().collect();
        nodes.sort_by_key(|node| *node != controller);
        match self {
            Self::Replay => replay(testbed, &nodes),
            Self::AllLinks => all_links(testbed, &nodes),
            Self::UnrelatedLink => unrelated_link(testbed, &nodes),
            Self::DiskAndPort { is_disk_first } => disk_and_port(testbed, &nodes, is_disk_first),
            Self::Zone => zone(testbed, &nodes),
            Self::DeathBesideSlowDisk => death_beside_slow_disk(testbed, &nodes),
        }
    }
}

/// Creates a topic with the given replicas for each partition. The first replica of each partition becomes its leader.
fn create(testbed: &Testbed<'_>, topic: &str, partitions: &[&[usize]]) -> Result<(), Failure> {
    testbed.command(
        1,
        &format!("topic create {topic} --partitions {}", partitions.len()),
    )?;
    for (partition, replicas) in partitions.iter().enumerate() {
        let replicas = Vec::from_iter(replicas.iter().map(ToString::to_string)).join(",");
        testbed.command(
            1,
            &format!(
                "cluster reassign {topic} --partition {partition} --replicas {replicas} --wait"
            ),
        )?;
    }
    testbed.command(1, "cluster elect-leaders").map(drop)
}

fn start_traffic(testbed: &Testbed<'_>, node: usize, partitions: u64) -> Result<Traffic, Failure> {
    let mut traffic = Traffic::start(
        testbed.options,
        testbed.cluster.addresses.kafka_of(node),
        partitions,
    )?;
    traffic.warm_up(WAIT_LIMIT)?;
    Ok(traffic)
}

fn start(testbed: &Testbed<'_>, program: &str, args: &[&str]) -> Result<Program, Failure> {
    Program::start(
        program.to_owned(),
        supervised(program).args(args),
        testbed.options,
        drop,
    )
}

/// Returns what a shell command prints.
fn shell(script: &str) -> Result<String, Failure> {
    let output = supervised("sh")
        .args(["-c", script])
        .output()
        .map_err(Failure::io(script))?;
    require(
        output.status.success(),
        format!("{script}: {}", String::from_utf8_lossy(&output.stderr)),
    )?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Delays each `fdatasync` of the node by half a second, for as long as the returned program runs.
fn slow_down_disk(testbed: &Testbed<'_>, node: usize) -> Result<Program, Failure> {
    let process = format!("-p{}", testbed.cluster.node(node)?.pid());
    start(
        testbed,
        "strace",
        &[
            "-fq",
            "-o/dev/null",
            "-efdatasync,io_submit",
            // Without asynchronous writes, the journal uses `fdatasync` too.
            "-einject=io_submit:error=EAGAIN",
            "-einject=fdatasync:delay_enter=500ms",
            &process,
        ],
    )
}

fn cut(testbed: &Testbed<'_>, one_side: &[usize], other_side: &[usize]) -> Result<(), Failure> {
    for one in one_side {
        for other in other_side.iter().filter(|other| *other != one) {
            testbed.network().filter(*one, *other, "drop")?;
            testbed.network().filter(*other, *one, "drop")?;
        }
    }
    Ok(())
}

fn count_events(testbed: &Testbed<'_>, event: &str) -> usize {
    let name = format!("event=\"{event}\"");
    let logs = testbed
        .cluster
        .logs
        .iter()
        .map(|(_, log)| log.lock().expect("the log's reader does not panic"));
    logs.map(|lines| lines.iter().filter(|line| line.contains(&name)).count())
        .sum()
}

/// Waits until all records are acknowledged and read. Fails if any library's writes stalled for longer than `limit`.
fn check_writes(traffic: &mut Traffic, limit: Duration) -> Result<String, Failure> {
    traffic.drain(HANDOVER * 2)?;
    let mut longest = BTreeMap::<Library, Duration>::new();
    for ((library, _), writes) in &traffic.writes {
        let known = longest.entry(*library).or_default();
        *known = writes.longest_outage.max(*known);
    }
    let times = longest
        .iter()
        .map(|(library, time)| format!("{library} {time:.1?}"));
    let summary = format!(
        "writes were back after [{}]",
        Vec::from_iter(times).join(", ")
    );
    require(longest.values().all(|time| *time <= limit), summary.clone())?;
    Ok(summary)
}

/// Runs the same replay twice: first with `chronik.step.aside.enable` off, then with it on.
fn replay(testbed: &Testbed<'_>, nodes: &[usize]) -> Result<String, Failure> {
    let [first, second, busy] = [nodes[0], nodes[1], nodes[2]];
    create(
        testbed,
        TOPIC,
        &[
            &[first, second, busy],
            &[second, busy, first],
            &[busy, first, second],
        ],
    )?;
    create(testbed, "old", &[&[busy, first, second]])?;
    let address = testbed.cluster.addresses.kafka_of(first);
    shell(&format!(
        "head -c 60M /dev/urandom | base64 -w 20000 | kcat -b {address} -P -t old"
    ))?;
    let mut traffic = start_traffic(testbed, first, 3)?;
    for node in nodes {
        testbed.network().throttle_outbound(*node, "40mbit")?;
    }
    let reader = [
        "-b",
        address,
        "-Cq",
        "-t",
        "old",
        "-o",
        "beginning",
        "-f",
        "%o\n",
        "-X",
        "client.id=replay",
    ];
    let mut problems = String::new();
    let mut slowest_of_others = [Duration::ZERO; 2];
    for (index, (is_enabled, seconds)) in [(false, 40), (true, 75)].into_iter().enumerate() {
        testbed.command(
            first,
            &format!("config set --cluster chronik.step.aside.enable={is_enabled}"),
        )?;
        let readers = (0..12)
            .map(|_| start(testbed, "kcat", &reader))
            .collect::<Result<Vec<_>, _>>()?;
        // Writes 600 kB/s, which is more than the bandwidth that replication gets on the saturated link.
        let mut writer = start(testbed, "kcat", &["-b", address, "-P", "-t", "old"])?;
        let mut input = writer.child.stdin.take().expect("it is piped");
        for tick in 1..=seconds * 10 {
            writeln!(input, "{}", "x".repeat(60_000)).map_err(Failure::io("kcat"))?;
            traffic.run_for(Duration::from_millis(100))?;
            // The status is sampled every 5 s, because replication stalls only at times, depending on how much of the
            // link the readers use.
            if tick % 50 == 0 {
                problems += &finding_texts(&testbed.status(first)?, "problem").to_string();
            }
        }
        drop((readers, writer));
        traffic.drain(WAIT_LIMIT)?;
        let writes = std::mem::take(&mut traffic.writes);
        let of_others = writes.iter().filter(|((_, partition), _)| *partition < 2);
        slowest_of_others[index] = of_others
            .map(|(_, writes)| writes.slowest)
            .max()
            .unwrap_or_default();
    }
    let moves = count_events(testbed, "broker_stepped_aside");
    let [off, on] = slowest_of_others;
    let summary = format!(
        "{moves} moves; the other leaders' slowest write took {on:.1?}, and {off:.1?} with the setting off"
    );
    require(
        moves <= 1 && on <= off * 2 + Duration::from_secs(1),
        summary.clone(),
    )?;
    require(
        problems.contains("(full)") && problems.contains("client replay"),
        format!("the status is wrong: {problems}"),
    )?;
    Ok(summary)
}

fn all_links(testbed: &Testbed<'_>, nodes: &[usize]) -> Result<String, Failure> {
    const OUTAGE: Duration = Duration::from_secs(12);
    testbed.command(1, &format!("topic create {TOPIC} --partitions 36"))?;
    let mut traffic = start_traffic(testbed, nodes[1], 36)?;
    cut(testbed, nodes, nodes)?;
    traffic.run_for(OUTAGE)?;
    testbed.network().repair()?;
    traffic.run_for(OBSERVATION)?;
    check_writes(&mut traffic, OUTAGE + HANDOVER)
}

fn unrelated_link(testbed: &mut Testbed<'_>, nodes: &[usize]) -> Result<String, Failure> {
    create(
        testbed,
        TOPIC,
        &[&[nodes[0], nodes[1]], &[nodes[0], nodes[2]]],
    )?;
    testbed.command(
        1,
        &format!("config set --topic {TOPIC} min.insync.replicas=1"),
    )?;
    let mut traffic = start_traffic(testbed, nodes[3], 2)?;
    cut(testbed, &[nodes[1]], &[nodes[2]])?;
    traffic.run_for(HANDOVER)?;
    require(
        count_events(testbed, "broker_stepped_aside") > 0,
        "no node has stepped aside".to_owned(),
    )?;
    testbed.cluster.take(nodes[0])?.kill()?;
    traffic.run_for(OBSERVATION)?;
    check_writes(&mut traffic, HANDOVER)
}

fn disk_and_port(
    testbed: &Testbed<'_>,
    nodes: &[usize],
    is_disk_first: bool,
) -> Result<String, Failure> {
    testbed.command(1, &format!("topic create {TOPIC} --partitions 6"))?;
    let mut traffic = start_traffic(testbed, nodes[0], 6)?;
    let mut _slow_disk = None;
    for is_disk in [is_disk_first, !is_disk_first] {
        if is_disk {
            _slow_disk = Some(slow_down_disk(testbed, nodes[1])?);
        } else {
            for from in &nodes[..2] {
                testbed.network().filter(
                    *from,
                    nodes[2],
                    &format!("tcp dport {INTERNAL_PORT} drop"),
                )?;
            }
        }
        traffic.run_for(OBSERVATION)?;
    }
    check_writes(&mut traffic, HANDOVER)
}

/// Cuts off the controller and one more node, which leads the clients' partitions. The clients bootstrap only from
/// these two nodes.
fn zone(testbed: &Testbed<'_>, nodes: &[usize]) -> Result<String, Failure> {
    const LINES_PER_SECOND: u64 = 20;
    const LINES: u64 = 22 * LINES_PER_SECOND;
    for topic in [TOPIC, "acks-1"] {
        create(testbed, topic, &[&nodes[1..4]])?;
    }
    let mut traffic = start_traffic(testbed, nodes[1], 1)?;
    let address = [nodes[0], nodes[1]]
        .map(|node| testbed.cluster.addresses.kafka_of(node))
        .join(",");
    // Each line is 1 KiB long, because kcat reads its input in blocks of that size.
    let lines = format!("for n in $(seq {LINES}); do printf '%01023d\\n' $n; sleep 0.05; done");
    let mut producer = start(
        testbed,
        "sh",
        &[
            "-c",
            &format!("{lines} | kcat -b {address} -P -t acks-1 -X acks=1"),
        ],
    )?;
    traffic.run_for(Duration::from_secs(2))?;
    cut(testbed, &nodes[..2], &nodes[2..])?;
    traffic.run_for(OBSERVATION)?;
    let summary = check_writes(&mut traffic, HANDOVER)?;
    let status = producer.child.wait().map_err(Failure::io("kcat"))?;
    let address = testbed.cluster.addresses.kafka_of(nodes[2]);
    let kept = shell(&format!(
        "kcat -b {address} -Ceq -t acks-1 | sort -u | wc -l"
    ))?;
    let lost = LINES - kept.parse().unwrap_or(0);
    let summary = format!("{summary}; with acks=1, {lost} of {LINES} records were lost");
    require(status.success() && lost == 0, summary.clone())?;
    Ok(summary)
}

fn death_beside_slow_disk(testbed: &mut Testbed<'_>, nodes: &[usize]) -> Result<String, Failure> {
    testbed.command(1, &format!("topic create {TOPIC} --partitions 6"))?;
    let mut traffic = start_traffic(testbed, nodes[2], 6)?;
    let _slow_disk = slow_down_disk(testbed, nodes[1])?;
    traffic.run_for(HANDOVER)?;
    let term = |testbed: &Testbed<'_>| {
        Ok::<_, Failure>(testbed.status(nodes[2])?["metadata"]["epoch"].as_u64())
    };
    let before = term(testbed)?;
    testbed.cluster.take(nodes[0])?.kill()?;
    traffic.run_for(OBSERVATION)?;
    let terms = term(testbed)?
        .zip(before)
        .map(|(after, before)| after - before);
    let terms = terms.ok_or_else(|| Failure::new("there is no controller"))?;
    let summary = format!(
        "{}; {terms} Raft terms",
        check_writes(&mut traffic, HANDOVER)?
    );
    require(terms <= 5, summary.clone())?;
    Ok(summary)
}
