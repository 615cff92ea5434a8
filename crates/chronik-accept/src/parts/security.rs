//! Measures the cost of security for a node's clients, with many ACLs and with a flood of failing logins.
//!
//! The load is `chronik bench` of the measured binary, which reads back what it wrote.

use std::process::Command;
use std::time::Duration;

use chronik_bench::report::{Measurement, Report};
use chronik_client::{Client, Connection, ConnectionOptions, Sasl, Secret, Security};
use chronik_testkit::stats::median;
use chronik_testkit::{Node, Reserved};
use chronik_types::{AclBinding, Principal};
use tokio::task::JoinSet;

use super::{baseline, interleaved, is_within, millis, times};
use crate::setup::{block_on, progress};
use crate::{Failure, Outcome, Setup, Size, bench, tools};

const AUTHORIZER: (&str, &str) = (
    "CHRONIK_AUTHORIZER_CLASS_NAME",
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
);
/// The minimum ratio of the throughput with ACLs to the throughput without an authorizer.
const THROUGHPUT_MIN: f64 = 0.95;
const ACLS_PER_REQUEST: usize = 1000;

// Kafka's codes for resource types, pattern types, operations and permissions.
const TOPIC: i8 = 2;
const CLUSTER: i8 = 4;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALL: i8 = 2;
const ALLOW: i8 = 3;

const ADMIN: &str = "admin";
const PASSWORD: &str = "only for this run";
const LOGINS_PER_SECOND: u32 = 1000;
const LATENCY_TIMES_MAX: u32 = 2;

/// Measures the produce throughput of two nodes in turn, one without an authorizer and one with many ACLs.
pub(super) fn acls(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    let count = size.pick(10_000, 1000);
    let pairs = size.pick(9, 1);
    let folders = (setup.folder("open")?, setup.folder("acls")?);
    let at = Reserved::new()?;
    let at_guarded = Reserved::new()?;
    let open = setup.node(folders.0.path(), &at, &[]).start()?;
    let settings = [
        AUTHORIZER,
        ("CHRONIK_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true"),
    ];
    let guarded = setup.node(folders.1.path(), &at_guarded, &settings);
    let guarded = guarded.start()?;
    block_on(create_acls(&guarded, count))?;
    // The requests are small, because the cost of authorization is per request.
    let load = [
        "--record-size=100",
        "--batch-size=4KiB",
        "--duration=2s",
        "--warmup=500ms",
    ];
    let mut rates = [Vec::new(), Vec::new()];
    for kind in interleaved(2, pairs) {
        let measured = produce(setup, &[&open, &guarded][kind].kafka, &load)?;
        rates[kind].push(measured.records_per_second);
    }
    let ratios = rates[1].iter().zip(&rates[0]);
    let mut ratios: Vec<f64> = ratios.map(|(with, without)| with / without).collect();
    progress(format_args!("acls: ratios {ratios:.2?}"));
    let ratio = median(&mut ratios);
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!("produce throughput with {count} ACLs, median of {pairs} pairs"),
        format!("at least {THROUGHPUT_MIN} of that without an authorizer"),
        format!("{ratio:.2}"),
        ratio >= size.pick(THROUGHPUT_MIN, 0.2),
    );
    Ok(outcome)
}

/// Creates `count` ACLs. Two of them allow the load, and the rest are for other users and topics.
async fn create_acls(node: &Node, count: usize) -> Result<(), Failure> {
    let acl = |resource_type, pattern_type, name: &str, principal: String| AclBinding {
        resource_type,
        pattern_type,
        name: name.to_owned(),
        principal,
        host: "*".to_owned(),
        operation: ALL,
        permission: ALLOW,
    };
    let anonymous = || Principal::anonymous().to_string();
    let mut acls = vec![
        acl(CLUSTER, LITERAL, "kafka-cluster", anonymous()),
        acl(TOPIC, PREFIXED, "chronik", anonymous()),
    ];
    acls.extend((acls.len()..count).map(|n| {
        let (pattern, name) = match n % 3 {
            0 => (LITERAL, format!("topic-{n}")),
            1 => (PREFIXED, format!("chronik-{n}")),
            _ => (PREFIXED, "chronik".to_owned()),
        };
        acl(TOPIC, pattern, &name, format!("User:user-{n}"))
    }));
    let client = Client::connect(std::slice::from_ref(&node.kafka)).await?;
    for chunk in acls.chunks(ACLS_PER_REQUEST) {
        client.create_acls(chunk).await?;
    }
    Ok(())
}

/// Measures the latency of an authenticated client, with and without concurrent failing logins.
pub(super) fn logins(setup: &Setup, size: Size) -> Result<Outcome, Failure> {
    tools::raise_open_files()?;
    let folder = setup.folder("logins")?;
    let at = Reserved::new()?;
    let settings = [
        ("CHRONIK_ADMIN_PASSWORD", PASSWORD),
        ("CHRONIK_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512,PLAIN"),
        ("CHRONIK_HTTP_METRICS_OPEN", "true"),
    ];
    let mut launcher = setup.node(folder.path(), &at, &settings);
    let address = at.address.to_string();
    let node = launcher
        .listen(format!("SASL_PLAINTEXT://{address}"))
        .start()?;
    let password = folder.path().join("password");
    std::fs::write(&password, PASSWORD).map_err(Failure::io(password.display()))?;
    let (pairs, seconds) = size.pick((5, 4), (1, 1));
    let load = [
        "--rate=2000",
        "--linger=0s",
        "--warmup=1s",
        &format!("--duration={seconds}s"),
        &format!("--sasl-username={ADMIN}"),
        &format!("--sasl-password-file={}", password.display()),
    ];
    let mut latencies = [Vec::new(), Vec::new()];
    let mut rates = Vec::new();
    let produced = || node.metrics()?.sum("chronik_produced_bytes");
    for kind in interleaved(2, pairs) {
        let before = produced()?;
        let measured = std::thread::scope(|scope| {
            let load = scope.spawn(|| produce(setup, &address, &load));
            if kind == 1 {
                // The flood starts once the load is in its warm-up. If it started earlier, the load's own logins would
                // queue behind it.
                while produced()? == before && !load.is_finished() {
                    std::thread::sleep(Duration::from_millis(20));
                }
                rates.push(block_on(fail_logins(&address, || load.is_finished()))?);
            }
            load.join().expect("the load does not panic")
        })?;
        latencies[kind].push(bench::percentile(&measured, size.percentile()));
    }
    progress(format_args!("logins: without and with {latencies:.1?}"));
    let calm = baseline(&latencies[0]);
    let flooded = median(&mut latencies[1]);
    let mut outcome = Outcome::default();
    outcome.check_target(
        format!(
            "produce latency p{} beside {:.0} failing logins a second, median of {pairs}",
            size.percentile(),
            median(&mut rates)
        ),
        format!("at most {LATENCY_TIMES_MAX} times that without"),
        format!(
            "{:.2} times: {}, {} without",
            times(flooded, calm),
            millis(flooded),
            millis(calm)
        ),
        is_within(size, flooded, LATENCY_TIMES_MAX, calm),
    );
    Ok(outcome)
}

/// Logs in with a wrong password at a fixed rate, on a new connection each time. Returns the number of failed logins
/// per second. The logins use PLAIN, so that the node does the costly key derivation. With SCRAM, this process would do
/// that work.
async fn fail_logins(address: &str, is_done: impl Fn() -> bool) -> Result<f64, Failure> {
    let sasl = Sasl::Plain {
        user: ADMIN.to_owned(),
        password: Secret::new("wrong"),
    };
    let options = ConnectionOptions {
        security: Security {
            tls: None,
            sasl: Some(sasl),
        },
        ..ConnectionOptions::default()
    };
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / LOGINS_PER_SECOND);
    let began = tokio::time::Instant::now();
    let mut logins = JoinSet::new();
    while !is_done() {
        ticks.tick().await;
        let address = address.to_owned();
        let options = options.clone();
        logins.spawn(async move { Connection::connect_with(&address, options).await.is_ok() });
    }
    let rate = logins.len() as f64 / began.elapsed().as_secs_f64();
    if logins.join_all().await.contains(&true) {
        Err(Failure::new("a wrong password was accepted"))
    } else {
        Ok(rate)
    }
}

fn produce(setup: &Setup, address: &str, flags: &[&str]) -> Result<Measurement, Failure> {
    let mut bench = Command::new(setup.chronik());
    bench.args([
        "bench",
        "produce",
        "--json",
        "--quiet",
        "--bootstrap",
        address,
    ]);
    let output = tools::run(bench.args(flags))?;
    let report = serde_json::from_str::<Report>(&output);
    let report = report.map_err(|error| Failure::new(format!("the bench report: {error}")))?;
    let missing = || Failure::new("the bench report has no produce figures");
    report.produce.ok_or_else(missing)
}
