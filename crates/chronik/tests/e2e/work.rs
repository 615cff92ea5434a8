//! `chronik work`, with a webhook and with a command.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_testkit::process::supervised;
use chronik_testkit::{Addresses, Cluster};
use serde_json::{Value, json};

use crate::backup::until;
use crate::node::{BINARY, Node, data_dir, ended};

const SECRET: &[u8] = b"a secret of at least 24 bytes";

#[derive(Clone, Debug)]
struct Request {
    headers: BTreeMap<String, String>,
    body: String,
    at: Instant,
}

/// An HTTP server that records its requests. `respond` gets each one, and returns its status and further header lines.
struct Receiver {
    url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Receiver {
    fn start(respond: impl Fn(&Request) -> &'static str + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/hook", listener.local_addr().unwrap());
        let requests = Arc::<Mutex<Vec<_>>>::default();
        let shared = Arc::new((Arc::clone(&requests), respond));
        std::thread::spawn(move || {
            for socket in listener.incoming() {
                let mut socket = BufReader::new(socket.unwrap());
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || {
                    while let Some(request) = read_request(&mut socket) {
                        shared.0.lock().unwrap().push(request.clone());
                        let head = shared.1(&request);
                        let response = format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n");
                        let _ = socket.get_mut().write_all(response.as_bytes());
                    }
                });
            }
        });
        Self { url, requests }
    }

    fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}

fn read_request(socket: &mut BufReader<TcpStream>) -> Option<Request> {
    let lines = socket.by_ref().lines().map_while(Result::ok);
    let lines = lines.take_while(|line| !line.is_empty()).skip(1);
    let headers: BTreeMap<_, _> = lines
        .map(|line| {
            let (name, value) = line.split_once(':').unwrap();
            (name.to_owned(), value.trim().to_owned())
        })
        .collect();
    let length = headers
        .get("content-length")
        .map_or(Some(0), |text| text.parse().ok())?;
    let mut body = String::new();
    socket.take(length).read_to_string(&mut body).ok()?;
    let at = Instant::now();
    (!headers.is_empty()).then_some(Request { headers, body, at })
}

/// The command of a worker of the group `workers`, with arguments that are separated by spaces.
fn worker(bootstrap: &str, arguments: &str) -> Command {
    let mut command = supervised(BINARY);
    command.args([
        "work",
        "jobs",
        "--group",
        "workers",
        "--from-beginning",
        "-b",
        bootstrap,
    ]);
    command
        .args(arguments.split_whitespace())
        .stdin(Stdio::null());
    command
}

fn with_script(node: &Node, arguments: &str, dir: &Path, script: &str) -> Child {
    let mut command = worker(&node.kafka, arguments);
    command.args(["--", "sh", "-c", script]).current_dir(dir);
    command.spawn().unwrap()
}

fn start_with_jobs(dir: &Path, lines: &str, settings: &str) -> Node {
    let lowest_lock = ["--set", "group.share.min.record.lock.duration.ms=1000"];
    let node = Node::start_with(&dir.join("data"), &lowest_lock);
    node.run("topic create jobs -p 1", "");
    node.run("produce jobs --json", lines);
    let no_backoff = "config set --group workers share.release.backoff.mode=off";
    node.run(format!("{no_backoff} {settings}").trim(), "");
    node
}

fn failed_jobs(node: &Node) -> Vec<Value> {
    let listed = node.run("group jobs workers --failed --json", "");
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let jobs = listed["jobs"].as_array().unwrap().iter();
    jobs.map(|job| json!([job["offset"], job["attempts"], job["reason"]]))
        .collect()
}

fn terminate(worker: &Child) {
    let kill = Command::new("kill").arg(worker.id().to_string()).status();
    assert!(kill.unwrap().success());
}

#[test]
fn a_request_is_signed_keeps_its_id_on_a_retry_and_gets_no_header_from_the_record() {
    let dir = data_dir();
    let headers = json!({ "trace": "a b", "x\r\nwebhook-id": "1\r\nAuthorization: forged" });
    let job = json!({ "key": "k\n", "value": { "cents": 500 }, "headers": headers });
    let lines = format!("{{\"value\":{{\"cents\":1}}}}\n{job}\n");
    let node = start_with_jobs(dir.path(), &lines, "");
    let receiver = Receiver::start(|request| match &*request.headers["chronik-attempt"] {
        "1" => "307 Moved\r\nLocation: /elsewhere",
        _ => "204 No Content",
    });
    let mut command = worker(
        &node.kafka,
        &format!("-n 1 --filter cents>100 --post {}", receiver.url),
    );
    command.env(
        "CHRONIK_WEBHOOK_SECRET",
        format!("whsec_{}", STANDARD.encode(SECRET)),
    );
    assert_eq!(ended(&mut command.spawn().unwrap()), Some(0));

    let [first, second] = &receiver.requests()[..] else {
        panic!("{:?}", receiver.requests());
    };
    assert_eq!(first.headers["webhook-id"], second.headers["webhook-id"]);
    let Request { headers, body, .. } = second;
    assert_eq!(body, r#"{"cents":500}"#);
    let signed = format!(
        "{}.{}.{body}",
        headers["webhook-id"], headers["webhook-timestamp"]
    );
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET);
    let signature = STANDARD.encode(ring::hmac::sign(&key, signed.as_bytes()));
    assert_eq!(headers["webhook-signature"], format!("v1,{signature}"));
    for (name, value) in [
        ("content-type", "application/json"),
        ("chronik-key", "k%0A"),
        ("chronik-header-trace", "a%20b"),
        (
            "chronik-header-x%0d%0awebhook-id",
            "1%0D%0AAuthorization:%20forged",
        ),
    ] {
        assert_eq!(headers[name], value);
    }
    assert!(!headers.contains_key("authorization"));
    let described: Value =
        serde_json::from_str(&node.run("group describe workers --json", "")).unwrap();
    assert_eq!(described["partitions"][0]["lag"], 0);
}

#[test]
fn an_outage_and_restarts_use_no_attempt_but_a_job_that_causes_it_fails() {
    let dir = data_dir();
    let lines =
        ["poison", "a", "b", "c", "d", "e", "f"].map(|value| json!({ "value": value }).to_string());
    let node = start_with_jobs(
        dir.path(),
        &lines.join("\n"),
        "share.delivery.count.limit=2",
    );
    let down = Receiver::start(|_| "503 Unavailable\r\nRetry-After: 1");
    for run in 1..=3 {
        let mut worker = worker(&node.kafka, &format!("--post {}", down.url))
            .spawn()
            .unwrap();
        until("two more requests", || down.requests().len() >= 2 * run);
        terminate(&worker);
        assert_eq!(ended(&mut worker), Some(0));
    }
    let requests = down.requests();
    assert!(requests[1].at - requests[0].at >= Duration::from_secs(1));
    assert!(
        requests
            .iter()
            .all(|request| request.headers["chronik-attempt"] == "1")
    );

    let up = Receiver::start(|request| match &*request.body {
        "poison" => "502 Bad Gateway",
        _ => "200 OK",
    });
    let mut worker = worker(&node.kafka, &format!("--post {}", up.url))
        .spawn()
        .unwrap();
    until("the poison fails", || {
        node.run("produce jobs", "more\n");
        !failed_jobs(&node).is_empty()
    });
    assert_eq!(
        failed_jobs(&node),
        [json!([0, 2, "out of attempts: HTTP status 502"])]
    );
    until("the others are done", || {
        up.requests().iter().any(|request| request.body == "f")
    });
    terminate(&worker);
    assert_eq!(ended(&mut worker), Some(0));
}

#[test]
fn a_command_gets_the_record_as_data_and_its_failure_is_shown_with_the_job() {
    let dir = data_dir();
    let lines = [
        json!({ "key": "fails", "value": "v" }),
        json!({ "key": "hangs", "value": "v" }),
        json!({ "key": "$(touch injected)", "value": "`touch injected`", "headers": { "trace-id": "7" } }),
    ];
    let lines = lines.map(|line| line.to_string()).join("\n");
    let node = start_with_jobs(dir.path(), &lines, "share.delivery.count.limit=2");
    let mut missing = worker(&node.kafka, "-- ./no-such-program").spawn().unwrap();
    assert_eq!(ended(&mut missing), Some(1));

    let script = r#"case "$JOB_KEY" in fails) exit 3;; hangs) sleep 600;; esac
        echo "$JOB_ATTEMPT $JOB_KEY $JOB_HEADER_TRACE_ID $(cat)" >>done"#;
    let mut worker = with_script(&node, "--concurrency 3 --timeout 2s", dir.path(), script);
    until("two jobs fail", || failed_jobs(&node).len() == 2);
    terminate(&worker);
    assert_eq!(ended(&mut worker), Some(0));
    let expected = [
        json!([0, 2, "out of attempts: exit code 3"]),
        json!([1, 2, "out of attempts: timed out"]),
    ];
    assert_eq!(failed_jobs(&node), expected);
    let done = std::fs::read_to_string(dir.path().join("done")).unwrap();
    assert_eq!(done, "1 $(touch injected) 7 `touch injected`\n");
    assert!(!dir.path().join("injected").exists());
}

#[test]
fn a_slow_job_keeps_its_lock_and_finishes_after_sigterm() {
    let dir = data_dir();
    let node = start_with_jobs(dir.path(), "{}", "share.record.lock.duration.ms=3000");
    let script = "echo started >>log; sleep 5; echo ended >>log";
    let mut worker = with_script(&node, "--concurrency 2", dir.path(), script);
    until("the job starts", || dir.path().join("log").exists());
    terminate(&worker);
    assert_eq!(ended(&mut worker), Some(0));
    let log = std::fs::read_to_string(dir.path().join("log")).unwrap();
    assert_eq!(log, "started\nended\n");
    let described: Value =
        serde_json::from_str(&node.run("group describe workers --json", "")).unwrap();
    assert_eq!(described["partitions"][0]["lag"], 0);
}

#[test]
fn every_job_arrives_in_the_order_of_its_key_when_a_node_and_a_worker_are_killed() {
    const KEYS: usize = 12;
    const JOBS: usize = 30;
    let dir = data_dir();
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, BINARY.as_ref(), dir.path());
    cluster.start_all().unwrap();
    let first = Node(cluster.node(1).unwrap());
    first.run("topic create jobs -p 3 -r 3", "");
    let lines = (0..KEYS * JOBS).map(|job| format!("{}:{}\n", job % KEYS, job / KEYS));
    first.run("produce jobs --key-separator :", &String::from_iter(lines));
    let receiver = Receiver::start(|_| {
        std::thread::sleep(Duration::from_millis(20));
        "200 OK"
    });
    let bootstrap = cluster.bootstrap();
    let start = || {
        worker(
            &bootstrap,
            &format!("--concurrency 8 --post {}", receiver.url),
        )
        .spawn()
        .unwrap()
    };
    let mut killed = start();
    until("some jobs", || receiver.requests().len() > 40);
    cluster.take(2).unwrap().kill().unwrap();
    until("more jobs", || receiver.requests().len() > 160);
    killed.kill().unwrap();
    killed.wait().unwrap();
    let mut second = start();
    let by_key = || {
        let mut by_key = BTreeMap::<String, Vec<usize>>::new();
        for Request { headers, body, .. } in receiver.requests() {
            by_key
                .entry(headers["chronik-key"].clone())
                .or_default()
                .push(body.parse().unwrap());
        }
        // A job may be repeated, but never after the next one of its key.
        by_key.values_mut().for_each(Vec::dedup);
        by_key.into_values().collect::<Vec<_>>()
    };
    until("all jobs", || by_key().concat().len() >= KEYS * JOBS);
    terminate(&second);
    ended(&mut second);
    assert_eq!(by_key(), vec![Vec::from_iter(0..JOBS); KEYS]);
}

#[test]
fn a_group_is_not_consumed_into_a_pipe_unless_a_flag_says_whether_to_commit() {
    let dir = data_dir();
    let node = start_with_jobs(dir.path(), r#"{"value":"job"}"#, "");
    for kind in ["--group", "--share-group"] {
        let (code, text) = node.command(&["consume", "jobs", kind, "g"]);
        assert!(code == Some(2) && text.contains("--commit"), "{text}");
    }
    let read = |flag| node.run(&format!("consume jobs -g g --from-beginning -e {flag}"), "");
    let printed = ["--no-commit", "--commit", "--no-commit"].map(read);
    assert_eq!(printed, ["job\n", "job\n", ""]);
}
