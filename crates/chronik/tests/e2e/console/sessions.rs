//! Sessions behind a load balancer, which sends each request to a different node.

use chronik_testkit::{Addresses, Cluster};
use serde_json::{Value, json};

use super::Browser;
use crate::node::{BINARY, data_dir};

/// Returns the same browser, directed at another node.
fn at(cluster: &Cluster, id: usize, browser: &Browser) -> Browser {
    Browser {
        address: cluster.node(id).unwrap().http.clone(),
        headers: browser.headers.clone(),
    }
}

fn status(cluster: &Cluster, id: usize, browser: &Browser) -> u16 {
    let browser = at(cluster, id, browser);
    browser.call("GET /session", &Value::Null).0
}

#[test]
fn a_session_works_on_every_node_while_a_majority_holds_it_and_a_logout_ends_it_on_all() {
    let dir = data_dir();
    let addresses = Addresses::loopback(1).unwrap();
    let mut cluster = Cluster::of_voters(addresses, BINARY.as_ref(), dir.path());
    for id in 1..=3 {
        cluster
            .launcher_mut(id)
            .setting("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT")
            .setting("chronik.admin.password", "admin-secret");
    }
    cluster.start_all().unwrap();
    let log_in = |id, user, password| Browser::log_in(cluster.node(id).unwrap(), user, password);
    let statuses = |browser: &Browser| [2, 3, 1].map(|id| status(&cluster, id, browser));
    // A node shares a session only with the nodes that it knows to be active.
    let deadline = std::time::Instant::now() + crate::wire::READ_MAX;
    let shared = || loop {
        let browser = log_in(1, "admin", "admin-secret");
        if browser.headers.contains("Session 1-2-3.") || std::time::Instant::now() > deadline {
            break browser;
        }
    };

    let admin = shared();
    admin.ok("PUT /users?name=alice", json!({ "password": "old" }));
    // A successful login as alice shows that nodes 2 and 3 have applied the metadata that creates this user. Both nodes
    // therefore also know all other nodes.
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

    let ended = shared();
    let first = cluster.node(1).unwrap();
    let kept = shared();
    let mut alone = at(&cluster, 1, &kept);
    alone.headers = alone.headers.replace("Session 1-2-3.", "Session 1.");
    assert_eq!(status(&cluster, 1, &alone), 401);
    first.pause().unwrap();
    at(&cluster, 2, &ended).ok("DELETE /session", Value::Null);
    first.resume().unwrap();
    assert_eq!(statuses(&ended), [401; 3]);

    // The session survives the loss of the node that created it. If only one running node still stores the session,
    // that node rejects the session, because it might have missed a logout.
    cluster.take(1).unwrap().kill().unwrap();
    assert_eq!([2, 3].map(|id| status(&cluster, id, &kept)), [200; 2]);
    cluster.start(1).unwrap();
    assert_eq!(status(&cluster, 1, &kept), 200);
    cluster.take(2).unwrap().kill().unwrap();
    assert_eq!(status(&cluster, 3, &kept), 401);
}
