//! The schema registry through all nodes, while the leader of `_schemas` is killed.

use std::sync::Mutex;
use std::time::Instant;

use super::*;
use crate::registry::{Registry, schema};

const WRITERS: usize = 6;
const SCHEMAS_EACH: usize = 20;

/// Registers through one node after the other, until one responds with an id.
fn register(nodes: &[Registry], first: usize, name: &str) -> i64 {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut attempts = nodes.iter().cycle().skip(first);
    loop {
        match attempts.next().unwrap().register(name, name) {
            Ok((200, body)) => return body["id"].as_i64().unwrap(),
            Ok((status, body)) => assert!(status >= 500, "{status} {body}"),
            Err(_) => {}
        }
        assert!(Instant::now() < deadline, "{name} was not registered");
    }
}

#[tokio::test]
async fn concurrent_registrations_keep_their_ids_through_a_kill_of_the_leader() {
    let mut cluster = Cluster::start_with("chronik.registry.listener = \"127.0.0.1:0\"\n");
    let nodes = [1, 2, 3].map(|id| Registry::of(&cluster.node(id)));
    assert_eq!(register(&nodes, 0, "First"), 1);
    let is_replicated = |told: &Told| told.in_sync(3);
    cluster
        .until_all_tell(&[1, 2, 3], &["_schemas"], is_replicated)
        .await;
    let metadata = cluster.metadata(1, &["_schemas"]).await;
    let leader = usize::try_from(metadata.topics[0].partitions[0].leader_id).unwrap();

    let ids = Mutex::new(BTreeMap::from([(1, "First".to_owned())]));
    let (progress, registered) = std::sync::mpsc::sync_channel(0);
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (nodes, ids, progress) = (&nodes, &ids, progress.clone());
            scope.spawn(move || {
                for number in 0..SCHEMAS_EACH {
                    let name = format!("S{writer}_{number}");
                    let id = register(nodes, writer, &name);
                    assert_eq!(ids.lock().unwrap().insert(id, name), None, "id {id}");
                    // Fails once the leader is killed.
                    let _ = progress.send(());
                }
            });
        }
        drop(progress);
        let count = WRITERS * SCHEMAS_EACH / 3;
        assert_eq!(registered.into_iter().take(count).count(), count);
        cluster.kill(leader);
    });

    cluster.restart(leader);
    let ids = ids.into_inner().unwrap();
    assert_eq!(ids.len(), 1 + WRITERS * SCHEMAS_EACH);
    for registry in [1, 2, 3].map(|id| Registry::of(&cluster.node(id))) {
        for (id, name) in &ids {
            let (status, body) = registry.call(&format!("GET /schemas/ids/{id}"));
            assert_eq!((status, &body["schema"]), (200, &schema(name).into()));
        }
        assert_eq!(registry.call("GET /schemas/ids/9999").0, 404);
    }
}
