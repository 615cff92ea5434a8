//! Tests of client metrics: matching, pacing, ownership, expiry and eviction.

use std::sync::LazyLock;
use std::time::Duration;

use super::*;

static ALICE: LazyLock<Principal> = LazyLock::new(|| Principal::user("alice"));

fn client(id: u8) -> Client<'static> {
    Client {
        instance_id: Uuid::from_bytes([id; 16]),
        principal: &ALICE,
        client_id: "shop-1",
        address: SocketAddr::from(([10, 0, 0, 1], 7)),
        software: None,
    }
}

/// Returns the combined subscription of a client. Each row has one subscription's `metrics`, `interval.ms` and `match`.
fn subscription(rows: &[[&str; 3]]) -> Subscription {
    let mut all = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let names = ["metrics", "interval.ms", "match"].map(str::to_owned);
        let mut configs = BTreeMap::new();
        configs.extend(names.into_iter().zip(row.map(str::to_owned)));
        all.push((index.to_string(), configs));
    }
    let all = all.iter().map(|(name, configs)| (name.as_str(), configs));
    Subscriptions::default().updated(all).of(&client(1))
}

fn push<'a>(subscription: &Subscription, payload: &'a [u8]) -> Push<'a> {
    Push {
        subscription_id: subscription.id,
        is_terminating: false,
        is_compressed: false,
        payload,
        payload_bytes_max: 4000,
    }
}

fn at(ms: u64) -> Instant {
    Instant::default() + Duration::from_millis(ms)
}

#[test]
fn matching_subscriptions_give_the_union_of_prefixes_and_the_smallest_interval() {
    let first = ["a, b", "900", "client_id=shop-.*, client_source_port=7"];
    let second = ["c", "500", r"client_source_address=10\.0\.0\.\d+"];
    let merged = subscription(&[first, second]);
    assert_eq!(Vec::from_iter(&merged.prefixes), ["a", "b", "c"]);
    assert_eq!(merged.interval, Duration::from_millis(500));
    assert_ne!(merged.id, subscription(&[first]).id);
    let all = subscription(&[first, ["*", "900", ""]]);
    assert_eq!(Vec::from_iter(&all.prefixes), ["*"]);
    for other in [
        "client_id=shop",
        "client_id=shop-1,client_software_name=java",
        "client_id=x)|(.*",
        "client_id=.*|((a{99}){99}){99}",
    ] {
        assert_eq!(subscription(&[first, second, ["d", "100", other]]), merged);
    }
}

#[test]
fn a_client_without_a_subscription_takes_no_memory() {
    let metrics = ClientMetrics::new(1 << 20);
    let me = client(1);
    let some = subscription(&[["*", "1000", ""]]);
    let none = subscription(&[]);
    assert_eq!(metrics.subscribe(at(0), &me, &none), Ok(()));
    assert_eq!(metrics.push(at(0), &me, &none, &push(&none, b"x")), Ok(()));
    assert_eq!(metrics.memory().0, 0);
    assert_eq!(metrics.push(at(0), &me, &some, &push(&some, b"x")), Ok(()));
    let outdated = metrics.push(at(1), &me, &none, &push(&some, b"x"));
    assert_eq!(outdated, Err(Rejection::UnknownSubscription));
    assert_eq!(metrics.memory().0, 0);
}

#[test]
fn requests_keep_the_interval_except_after_a_change_and_at_termination() {
    let metrics = ClientMetrics::new(1 << 20);
    let me = client(1);
    let [old, new] = ["a", "b"].map(|prefix| subscription(&[[prefix, "1000", ""]]));
    let subscribe = |ms, current| metrics.subscribe(at(ms), &me, current);
    let send = |ms, current, push| metrics.push(at(ms), &me, current, &push);
    assert_eq!(subscribe(0, &old), Ok(()));
    assert_eq!(subscribe(1, &old), Err(Rejection::TooEarly));
    let mut request = push(&old, b"x");
    assert_eq!(send(1, &old, request), Ok(()));
    assert_eq!(send(1000, &old, request), Err(Rejection::TooEarly));
    assert_eq!(send(1001, &old, request), Ok(()));
    let outdated = send(1002, &new, request);
    assert_eq!(outdated, Err(Rejection::UnknownSubscription));
    assert_eq!(subscribe(1003, &new), Ok(()));
    request.subscription_id = new.id;
    request.is_compressed = true;
    assert_eq!(send(1004, &new, request), Err(Rejection::Compressed));
    assert_eq!(subscribe(1005, &new), Ok(()));
    let large = send(1006, &new, push(&new, &[0; 4001]));
    assert_eq!(large, Err(Rejection::TooLarge));
    assert_eq!(subscribe(1007, &new), Err(Rejection::TooEarly));
    request = push(&new, b"");
    request.is_terminating = true;
    assert_eq!(send(1008, &new, request), Ok(()));
    assert_eq!(send(9000, &new, request), Err(Rejection::Terminated));
    let report = metrics.report_instance(at(9000), me.instance_id);
    assert_eq!(report["items"][0]["payload"], STANDARD.encode("x"));
}

#[test]
fn a_principal_cannot_replace_or_remove_the_instance_of_another() {
    let metrics = ClientMetrics::new(9999);
    let all = subscription(&[["*", "100", ""]]);
    assert_eq!(metrics.subscribe(at(0), &client(1), &all), Ok(()));
    let before = metrics.report(at(500));
    let bob = Principal::user("bob");
    let other = Client {
        principal: &bob,
        ..client(1)
    };
    for current in [all, subscription(&[])] {
        let pushed = metrics.push(at(500), &other, &current, &push(&current, b"x"));
        assert_eq!(pushed, Err(Rejection::OtherPrincipal));
    }
    assert_eq!(metrics.report(at(500)), before);
}

#[test]
fn instances_are_evicted_at_the_limit_and_expire() {
    for (interval, retention) in [("100", 60_000), ("30000", 90_000)] {
        let all = subscription(&[["*", interval, ""]]);
        let metrics = ClientMetrics::new(10_000);
        for id in 1..=50 {
            let pushed = metrics.push(at(id.into()), &client(id), &all, &push(&all, &[0; 4000]));
            assert_eq!(pushed, Ok(()));
            assert!(metrics.memory().0 <= 10_000);
        }
        let count = |ms| metrics.report(at(ms))["items"].as_array().unwrap().len();
        assert_eq!([48, 49, 50].map(|ms| count(retention + ms)), [2, 1, 0]);
        assert_eq!(metrics.memory(), (0, 10_000));
    }
}
