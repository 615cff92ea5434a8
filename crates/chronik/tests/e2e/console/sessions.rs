//! Sessions behind a load balancer, which sends each request to another node.

use chronik_testkit::{Addresses, Cluster};
use serde_json::{Value, json};

use super::Browser;
use crate::node::{BINARY, data_dir};

/// The same browser, with its next request at another node.
fn at(cluster: &Cluster, id: usize, browser: &Browser) -> Browser {
    Browser {
        address: cluster.node(id).unwrap().http.clone(),
        headers: browser.headers.clone(),
    }
}

#[test]
fn a_session_works_on_every_node_and_a_logout_also_ends_it_on_a_node_that_missed_it() {
    let dir = data_dir();
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        (cluster.launcher_mut(id))
            .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
            .setting("chronik.admin.password", "admin-secret");
    }
    cluster.start_all().unwrap();
    let log_in = |id, user, password| Browser::log_in(cluster.node(id).unwrap(), user, password);
    let status = |id, browser: &Browser| {
        at(&cluster, id, browser)
            .call("GET /session", &Value::Null)
            .0
    };
    let statuses = |browser: &Browser| [2, 3, 1].map(|id| status(id, browser));
    // A node makes witnesses only of the nodes that it knows to be active.
    let deadline = std::time::Instant::now() + crate::wire::READ_MAX;
    let with_witnesses = || loop {
        let browser = log_in(1, "admin", "admin-secret");
        if browser.headers.contains("Session 1-2-3.") || std::time::Instant::now() > deadline {
            break browser;
        }
    };

    let admin = with_witnesses();
    admin.ok("PUT /users?name=alice", json!({ "password": "old" }));
    // A node that knows the new user also knows all nodes.
    let [_, alice] = [2, 3].map(|id| log_in(id, "alice", "old"));
    assert_eq!(statuses(&admin), [200; 3]);
    let remote = at(&cluster, 2, &admin);
    assert_eq!(
        remote.error("POST /session", json!({})),
        "401 LOGIN_REQUIRED"
    );
    assert_eq!(statuses(&alice), [200; 3]);
    remote.ok("PUT /users?name=alice", json!({ "password": "new" }));
    assert_eq!(statuses(&alice), [401; 3]);
    remote.ok("DELETE /session", Value::Null);
    assert_eq!(statuses(&admin), [401; 3]);

    // This logout does not name the home, which therefore never hears of it, as if it were cut off.
    let missed = with_witnesses();
    for (id, holders) in [(2, "Session 2."), (3, "Session 3.")] {
        let mut browser = at(&cluster, id, &missed);
        browser.headers = browser.headers.replace("Session 1-2-3.", holders);
        assert_eq!(status(1, &missed), 200, "one witness is enough");
        browser.ok("DELETE /session", Value::Null);
    }
    assert_eq!(statuses(&missed), [401; 3]);

    let (paused, home) = (with_witnesses(), cluster.node(1).unwrap());
    home.pause().unwrap();
    at(&cluster, 2, &paused).ok("DELETE /session", Value::Null);
    home.resume().unwrap();
    assert_eq!([1, 2, 3].map(|id| status(id, &paused)), [401; 3]);
}
