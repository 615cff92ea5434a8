//! Tests of a process that is replaced before it serves, and of a node that is fenced while it runs.
//! - `behind`: a node that learns of a metadata change later than its clients.

mod behind;

use chronik_controller::{
    ControllerRequest, ControllerResponse, DirectoryState, RegisterBroker, UpdateBrokerStatus,
    WantedStatus,
};
use chronik_io::fs::RealDisk;
use chronik_io::{Clock, Exit, ExitCode, Rng};
use chronik_settings::{Source, features};
use tokio::sync::mpsc;

use super::*;
use crate::metadata::broker_sessions::BrokerSessions;

/// Long enough for a heavily loaded machine.
const DEADLINE: Duration = Duration::from_secs(60);

/// Starts a single node, and returns it with a receiver for its exit code.
async fn start_single_node(dir: &std::path::Path) -> (Node, mpsc::UnboundedReceiver<ExitCode>) {
    let (end, ended) = mpsc::unbounded_channel();
    let env = Env {
        disk: Arc::new(RealDisk::new()),
        clock: Clock::real(),
        rng: Rng::from_entropy(),
        exit: Exit::with(move |code, _| {
            // The receiver is already dropped if the test has failed.
            let _ = end.send(code);
        }),
        waits: chronik_io::Waits::default(),
    };
    let settings = [
        ("log.dirs", dir.display().to_string()),
        ("node.id", "1".to_owned()),
        ("listeners", "127.0.0.1:0".to_owned()),
        ("chronik.http.listener", String::new()),
    ];
    let given = settings.map(|(name, value)| (name.to_owned(), value, Source::Flag));
    let config = NodeConfig::resolve(given).unwrap();
    let node = Box::pin(Node::start(env, config)).await.unwrap();
    (node, ended)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_is_replaced_before_it_serves_ends_and_does_not_register_again() {
    let dir = tempfile::tempdir().unwrap();
    let (mut node, mut ended) = start_single_node(dir.path()).await;
    let ready = tokio::time::timeout(DEADLINE, node.until_ready());
    ready.await.unwrap();
    // The node stays registered, but none of its tasks checks the registration any more.
    node.tasks.shutdown().await;
    let broker = Arc::clone(&node.broker);
    let me = broker.config.node_id;
    let successor = ControllerRequest::RegisterBroker(RegisterBroker {
        node: me,
        cluster_id: broker.cluster_id().unwrap(),
        incarnation_id: broker.env.rng.uuid(),
        directory_id: broker.data_dir.directory_id,
        directory_state: DirectoryState::Intact,
        previous_broker_epoch: None,
        damaged: Vec::new(),
        unsynced: Vec::new(),
        listeners: Vec::new(),
        rack: None,
        features: features::supported(),
    });
    let (_, response) = broker.controller.submit(successor).await.unwrap();
    let ControllerResponse::RegisterBroker(Ok(successor)) = response else {
        panic!("unexpected response: {response:?}")
    };

    // Run the lifecycle again, as if the node were still waiting to be unfenced.
    let sessions = Arc::new(BrokerSessions::new(broker.config.broker_sessions));
    let broker_epoch = tokio::spawn(lifecycle::run(
        broker,
        Arc::clone(&node.previous_run),
        node.raft.clone(),
        sessions,
    ));
    let code = tokio::time::timeout(DEADLINE, ended.recv()).await;
    assert_eq!(code.unwrap(), Some(ExitCode::Replaced));
    broker_epoch.abort();
    let registered = node
        .raft
        .image()
        .borrow()
        .broker(me)
        .map(|b| b.broker_epoch);
    assert_eq!(registered, Some(successor));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_node_lists_itself_as_fenced() {
    let dir = tempfile::tempdir().unwrap();
    let (mut node, _ended) = start_single_node(dir.path()).await;
    let ready = tokio::time::timeout(DEADLINE, node.until_ready());
    ready.await.unwrap();
    // Stop the tasks, because the lifecycle task would request to be unfenced again.
    node.tasks.shutdown().await;
    let broker = &node.broker;
    let are_fenced = || -> Vec<bool> {
        let advertised = broker.brokers(&broker.image(), &broker.addresses.advertised[0].name);
        advertised.iter().map(|broker| broker.is_fenced).collect()
    };
    assert_eq!(are_fenced(), [false]);
    let fence = ControllerRequest::UpdateBrokerStatus(UpdateBrokerStatus {
        node: broker.config.node_id,
        broker_epoch: broker.broker_epoch().unwrap(),
        status: WantedStatus::Fenced,
    });
    let (index, _) = broker.controller.submit(fence).await.unwrap();
    broker.published(index).await;
    assert_eq!(are_fenced(), [true]);
    node.shutdown().await;
}
