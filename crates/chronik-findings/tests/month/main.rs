//! Simulates a month of a cluster with healthy applications, in rounds of 30 s, and counts the messages.
//!
//! The rules and the ledger are the real ones. The applications, the logs and the nodes are models.

mod application;
mod cluster;

use chronik_findings::blocking_keys::BlockedPartition;
use chronik_findings::clients::Identity;
use chronik_findings::faults::Fault;
use chronik_findings::{Subject, code};

use self::application::{Application, Behaviour, DAY, HOUR, MINUTE};
use self::cluster::Cluster;

const MONTH: i64 = 30 * DAY;

/// A number that depends on the arguments in no regular way.
fn scatter(seed: i64, round: i64) -> i64 {
    let mixed =
        (seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ round).wrapping_mul(0x1b87_3593_cc9e_2d51);
    (mixed >> 24) & 0xffff_ffff
}

fn service(app: &mut Application, _: i64) {
    app.set_running(true);
    app.write(0, 100);
    app.commit_all(0);
}

const HEALTHY: [(&str, Behaviour); 9] = [
    ("sink-of-idle-transactions", |app, round| {
        app.set_running(true);
        if round % (10 * DAY) < HOUR {
            app.write(0, 10);
            app.write_unreadable(0, 2);
        }
        app.commit_all(0);
    }),
    ("reader-of-aborted-transactions", |app, round| {
        app.set_running(true);
        if round % DAY < HOUR {
            app.write(0, 10);
        } else if round % DAY < 2 * HOUR {
            app.write_unreadable(0, 500);
        }
        app.commit_all(0);
    }),
    ("commits-its-own-offset", |app, round| {
        app.set_running(true);
        if round % (9 * DAY) < 8 * HOUR {
            app.write(0, 3);
        }
        app.commit_upto(0, app.readable_end(0) - 1);
    }),
    ("job", |app, round| {
        app.set_running(round % (20 * MINUTE) < 4 * MINUTE);
        app.write(0, 100);
        app.commit_all(0);
    }),
    ("nightly-job", |app, round| {
        app.set_running((20 * HOUR..21 * HOUR).contains(&(round % DAY)));
        app.write(0, 100);
        app.commit_all(0);
    }),
    ("sink-of-files", |app, round| {
        service(app, round);
        // A file has 100 records, which take about half an hour by day and five hours by night.
        let is_night = round % DAY >= 16 * HOUR;
        app.write(
            1,
            if is_night {
                i64::from(round % 6 == 0)
            } else {
                scatter(1, round) % 4
            },
        );
        app.commit_upto(1, app.readable_end(1) / 100 * 100);
    }),
    ("paused-retries", |app, round| {
        service(app, round);
        // Failed records come in bursts, and each is retried after a quarter of an hour.
        app.write(
            1,
            i64::from(scatter(2, round / HOUR) % 3 == 0 && scatter(3, round) % 4 == 0),
        );
        app.commit_upto(1, app.end_before(1, 15 * MINUTE));
    }),
    ("orders-1-StreamThread-1-consumer", |app, round| {
        // It is deployed every three days, and then restores its state for seven minutes.
        let since_deployment = (round + 100) % (3 * DAY);
        if since_deployment == 0 {
            app.set_running(false);
        }
        app.set_running(true);
        app.write(0, 100);
        if since_deployment > 7 * MINUTE {
            app.commit_all(0);
        }
    }),
    ("commits-every-five-minutes", |app, round| {
        app.set_running(true);
        app.write(0, 100);
        if round % (5 * MINUTE) == 0 {
            app.commit_all(0);
        }
    }),
];

fn healthy_cluster() -> Cluster {
    Cluster::new(
        HEALTHY
            .map(|(name, behaviour)| Application::new(name, behaviour))
            .into(),
    )
}

/// Restarts the three nodes, two minutes apart, twice a week.
fn restart_sometimes(cluster: &mut Cluster, seed: i64) {
    let period = 3 * DAY + 12 * HOUR;
    let start = 2 * HOUR + scatter(seed, cluster.round / period) % (3 * DAY);
    let elapsed = cluster.round % period - start;
    if [0, 2 * MINUTE, 4 * MINUTE].contains(&elapsed) {
        cluster.restart_node(1 + (elapsed / (2 * MINUTE)) as i32, MINUTE);
    }
}

#[test]
fn a_healthy_month_with_rolling_restarts_sends_two_messages() {
    let mut cluster = healthy_cluster();
    for _ in 0..MONTH {
        restart_sometimes(&mut cluster, 1);
        cluster.step();
    }
    // The first stop of a job that has kept up for four minutes looks like that of a service.
    assert_eq!(
        cluster.messages(),
        ["+group_stopped job", "-group_stopped job"]
    );
}

/// What an incident does in each of its rounds, given the number of rounds since its start.
type Incident = fn(&mut Cluster, i64);

fn client_fault(cluster: &mut Cluster, node: i64, fault: Fault, subject: Subject) {
    let now = cluster.now();
    cluster.faults[node as usize % 3].record(now, fault, subject, Identity::default(), "");
}

const INCIDENTS: [(&code::Code, Incident); 11] = [
    (code::GROUP_STUCK, |cluster, _| {
        cluster.victim().behaviour = |app, _| app.write(0, 100)
    }),
    (code::GROUP_STOPPED, |cluster, elapsed| {
        // The service dies when its coordinator restarts.
        if elapsed == 0 {
            cluster.restart_node(1, MINUTE);
        }
        cluster.victim().behaviour = |app, _| {
            app.vanish();
            app.write(0, 100);
        };
    }),
    (code::GROUP_BLOCKED, |cluster, _| {
        cluster.victim().behaviour = |app, _| app.write_uncommitted(0, 100)
    }),
    (code::REBALANCE_LOOP, |cluster, _| {
        cluster.victim().behaviour = |app, round| {
            app.set_running(round % (2 * MINUTE) != 0);
            app.write(0, 100);
        }
    }),
    (code::NODE_DOWN, |cluster, _| {
        cluster.down = Some((2, cluster.round + 2))
    }),
    (code::NODE_CRASHING, |cluster, elapsed| {
        if elapsed % (2 * MINUTE) == 0 {
            cluster.crash_node(3);
        }
    }),
    (code::LOGINS_FAILING, |cluster, elapsed| {
        // Kubernetes doubles the pause between the restarts of a container.
        if let Some(attempt) = [0, 1, 2, 4, 8, 14].iter().position(|at| *at == elapsed) {
            client_fault(
                cluster,
                attempt as i64,
                Fault::LoginFailed,
                Subject::Client("User:shop".to_owned()),
            );
        }
    }),
    (code::TOPIC_MISSING, |cluster, _| {
        for _ in 0..30 {
            client_fault(
                cluster,
                0,
                Fault::MissingTopicWritten,
                Subject::Topic("x".into()),
            )
        }
    }),
    (code::RECORDS_TOO_LARGE, |cluster, _| {
        client_fault(cluster, 0, Fault::TooLarge, Subject::Topic("x".into()))
    }),
    (code::KEY_BLOCKS_PARTITION, |cluster, _| {
        let now = cluster.now();
        let blocked = BlockedPartition {
            topic: "jobs".to_owned(),
            partition: 0,
            offset: 7,
            records: 2000,
            locks_max: 2000,
            lacks_memory: false,
        };
        cluster.blocking_keys.record(now, "workers", blocked);
    }),
    (code::JOBS_FAILED, |cluster, _| {
        cluster.victim().has_failed_job = true
    }),
];

#[test]
fn each_incident_at_a_random_time_of_that_month_is_sent_within_ten_minutes() {
    let mut cluster = healthy_cluster();
    cluster
        .applications
        .push(Application::new("victim", service));
    // Each incident occurs three times, and lasts for a quarter of an hour.
    for (day, (code, incident)) in (0..).zip(INCIDENTS.iter().cycle().take(30)) {
        let start = day * DAY + HOUR + scatter(7, day) % (20 * HOUR);
        while cluster.round < (day + 1) * DAY {
            restart_sometimes(&mut cluster, 2);
            match cluster.round - start {
                elapsed if (0..15 * MINUTE).contains(&elapsed) => incident(&mut cluster, elapsed),
                _ => {
                    cluster.victim().behaviour = service;
                    cluster.victim().has_failed_job = false;
                }
            }
            cluster.step();
        }
        let sent = cluster.first_alert(code, start);
        assert!(
            sent.is_some_and(|round| round - start <= 10 * MINUTE),
            "{} at {start}: {sent:?}",
            code.name
        );
    }
}

#[test]
fn a_job_that_misses_its_next_run_is_sent() {
    let mut cluster = Cluster::new(vec![Application::new("job", HEALTHY[3].1)]);
    cluster.run(DAY);
    cluster.victim().behaviour = |app, _| app.write(0, 100);
    cluster.run(HOUR);
    assert!(
        cluster
            .first_alert(code::GROUP_STOPPED, DAY)
            .is_some_and(|round| round < DAY + 20 * MINUTE)
    );
}

#[test]
fn an_abandoned_group_costs_two_alerts_and_one_end() {
    let mut cluster = Cluster::new(vec![Application::new("old", service)]);
    cluster.victim().retention = 3 * DAY;
    cluster.run(DAY);
    cluster.victim().behaviour = |app, _| {
        app.set_running(false);
        app.write(0, 100);
    };
    for _ in 0..10 * DAY {
        restart_sometimes(&mut cluster, 3);
        cluster.step();
    }
    let expected = [
        "+group_stopped old",
        "+records_at_risk old",
        "-group_stopped old, -records_at_risk old",
    ];
    assert_eq!(cluster.messages(), expected);
}
