//! A writer and a reader of the schema registry on each node, and the check of their responses (I17).
//!
//! The clients run in the node's process, because the simulation has no HTTP. They therefore keep using their node even
//! when it is cut off from the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use chronik_io::Rng;
use chronik_server::{Node, RegistryRequest};

use crate::machine_fault::{coin, millis};
use crate::recorder::Recorder;

/// The registry clients of all nodes. Clones share their state, which outlives the nodes.
#[derive(Clone)]
pub(crate) struct RegistryClients {
    ledger: Arc<Mutex<Ledger>>,
    recorder: Recorder,
    rng: Rng,
}

/// What the clients are currently doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Phase {
    #[default]
    Waiting,
    Working,
    /// Each node's reader compares all ids once.
    Comparing,
}

#[derive(Default)]
struct Ledger {
    phase: Phase,
    attempts: u64,
    /// The name of every acknowledged id.
    names: BTreeMap<u32, String>,
    /// The machines whose reader has compared all ids.
    compared: BTreeSet<usize>,
}

impl RegistryClients {
    pub(crate) fn new(seed: u64, recorder: &Recorder) -> Self {
        Self {
            ledger: Arc::default(),
            recorder: recorder.clone(),
            rng: Rng::seeded(seed ^ 0x005c_4e3a),
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.ledger().phase = phase;
    }

    /// The number of acknowledged ids.
    pub(crate) fn acknowledged(&self) -> usize {
        self.ledger().names.len()
    }

    /// The number of nodes through which all ids were compared.
    pub(crate) fn compared(&self) -> usize {
        self.ledger().compared.len()
    }

    /// Runs the clients of the machine `at` until the future is dropped.
    pub(crate) async fn run(&self, node: &Node, at: usize) {
        tokio::join!(self.write(node), self.read(node, at));
    }

    async fn pause(&self) -> Phase {
        tokio::time::sleep(millis(&self.rng, 5, 120)).await;
        self.ledger().phase
    }

    async fn write(&self, node: &Node) {
        loop {
            if self.pause().await != Phase::Working {
                continue;
            }
            // Each name is registered twice, often through two nodes at once.
            let name = {
                let mut ledger = self.ledger();
                ledger.attempts += 1;
                format!("s{}", ledger.attempts / 2)
            };
            match call(node, "POST", &name).await {
                (200, id) => self.acknowledge(id.parse().expect("the stand-in returns ids"), name),
                (500.., _) => {}
                (status, _) => self.violation(&format!("registering {name} gets {status}")),
            }
        }
    }

    fn acknowledge(&self, id: u32, name: String) {
        self.recorder.note(format_args!("{name} has the id {id}"));
        let mut ledger = self.ledger();
        let conflict = ledger
            .names
            .iter()
            .find(|(other_id, other)| (**other_id == id) != (**other == name))
            .map(|(other_id, other)| format!("{name} got the id {id}, and {other} {other_id}"));
        match conflict {
            Some(conflict) => self.violation(&conflict),
            None => {
                ledger.names.insert(id, name);
            }
        }
    }

    async fn read(&self, node: &Node, at: usize) {
        loop {
            let phase = self.pause().await;
            let is_compared = self.ledger().compared.contains(&at);
            match phase {
                Phase::Working => self.read_one(node).await,
                Phase::Comparing if !is_compared => self.compare(node, at).await,
                Phase::Waiting | Phase::Comparing => {}
            }
        }
    }

    async fn read_one(&self, node: &Node) {
        let Some((id, name)) = self.pick() else {
            return;
        };
        match call(node, "GET", &id.to_string()).await {
            (200, found) if found == name => {}
            (500.., _) => {}
            (status, found) => {
                self.violation(&format!(
                    "the id {id} of {name} is read as {status} {found}"
                ));
            }
        }
    }

    /// Picks an acknowledged id. Half of the time it picks the newest id, which a deposed leader would lack.
    fn pick(&self) -> Option<(u32, String)> {
        let ledger = self.ledger();
        let (newest, _) = ledger.names.last_key_value()?;
        let from = if coin(&self.rng) {
            *newest
        } else {
            u32::try_from(self.rng.below(u64::from(*newest) + 1)).ok()?
        };
        let (id, name) = ledger.names.range(from..).next()?;
        Some((*id, name.clone()))
    }

    async fn compare(&self, node: &Node, at: usize) {
        let acknowledged = self.ledger().names.clone();
        let (200, all) = call(node, "GET", "").await else {
            return;
        };
        for (id, name) in acknowledged {
            let line = format!("{id} {name}");
            if !all.lines().any(|stored| stored == line) {
                self.violation(&format!("the id {id} of {name} is lost"));
            }
        }
        self.ledger().compared.insert(at);
    }

    fn violation(&self, what: &str) {
        self.recorder.violation(format_args!("I17: {what}"));
    }
}

async fn call(node: &Node, method: &str, path: &str) -> (u16, String) {
    let request = RegistryRequest {
        method: method.to_owned(),
        path: path.to_owned(),
        query: String::new(),
        body: Bytes::new(),
    };
    let response = node.call_registry(request).await;
    let body = String::from_utf8_lossy(&response.body).into_owned();
    (response.status, body)
}
