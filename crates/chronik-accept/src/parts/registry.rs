//! Measures the schema registry with 100,000 versions on three nodes, and its cost to a node that does not use it.
//!
//! - `versions`: the registry's contents.
//! - `http`: the HTTP client.
//! - `serving`: lookups and failover.
//! - `checking`: produce throughput with id checks.
//! - `unused`: memory with the registry off.

mod checking;
mod serving;
mod unused;
mod versions;

use std::time::{Duration, Instant};

use chronik_client::Connection;
use chronik_testkit::Reserved;
use chronik_testkit::http::{self, Response};

use self::versions::Versions;
use super::Part;
use crate::cli::Cli;
use crate::cluster::{Cluster, NODES, System, View, index};
use crate::requests::{GIVE_UP, PRODUCE, check_produced, produce_request};
use crate::{Failure, Setup, Size};

pub(super) const PARTS: &[Part] = &[
    Part {
        name: "serving",
        about: "lookups by id, and the failover of the registry's leader",
        run: serving::run,
    },
    Part {
        name: "checking",
        about: "produce throughput with and without the check of schema ids",
        run: checking::run,
    },
    Part {
        name: "unused",
        about: "memory at rest with the registry off",
        run: unused::run,
    },
];

pub(super) const NOTES: &str = "\
Three nodes and the client share one machine. The registry takes over a `_schemas` with ten versions for
each subject. docs/contributing/measuring.md describes the method.

";

const TOPIC: &str = "_schemas";
const LISTENER: &str = "chronik.registry.listener";
const POLL_PAUSE: Duration = Duration::from_millis(5);

/// Three nodes that serve a filled registry.
struct Registry {
    cluster: Cluster,
    /// The registry's listeners, in the order of [`NODES`].
    listeners: Vec<Reserved>,
    versions: Versions,
}

impl Registry {
    /// Starts a cluster, fills `_schemas` as another registry would have, and hands the topic over to Chronik's
    /// registry.
    async fn start(setup: &Setup, size: Size, name: &str) -> Result<Self, Failure> {
        let mut cluster = Cluster::of(setup, System::Chronik, name)?;
        let mut listeners = Vec::new();
        for id in NODES {
            let port = Reserved::new()?;
            let launcher = cluster.nodes.launcher_mut(index(id));
            launcher.setting(LISTENER, port.address.to_string());
            listeners.push(port);
        }
        cluster.start_all()?;
        cluster.wait_until_in_sync().await?;
        cluster.create(TOPIC, 1).await?;
        cluster.wait_until_in_sync().await?;
        let registry = Self {
            cluster,
            listeners,
            versions: Versions::of_subjects(size.pick(10_000, 100)),
        };
        let leader = registry.cluster.address(registry.leader().await?);
        let connection = Connection::connect(leader).await?;
        for batch in registry.versions.batches() {
            let request = produce_request(TOPIC, 0, batch?);
            check_produced(&connection.call(&request, PRODUCE).await?)?;
        }
        let cli = Cli {
            binary: setup.chronik(),
            bootstrap: registry.cluster.bootstrap(),
        };
        cli.run("config set --topic _schemas chronik.registry.owned=true")?;
        for id in NODES {
            registry.wait_until_served(id).await?;
        }
        Ok(registry)
    }

    async fn leader(&self) -> Result<i32, Failure> {
        let view = View::of_topic(self.cluster.address(NODES[0]), TOPIC).await?;
        let leader = view.leader(TOPIC, 0);
        leader.ok_or_else(|| Failure::new(format!("{TOPIC} has no leader")))
    }

    fn connect(&self, node: i32) -> Result<http::Connection, Failure> {
        let address = self.listeners[index(node) - 1].address.to_string();
        http::Connection::open(&address).map_err(Failure::io(address))
    }

    /// Waits until a node returns the newest schema.
    async fn wait_until_served(&self, node: i32) -> Result<(), Failure> {
        let id = self.versions.count();
        let mut http = self.connect(node)?;
        let response =
            until_available(|| http.send(&format!("GET /schemas/ids/{id}"), "", "")).await?;
        versions::check(id, &response)
    }
}

/// Repeats a request while its status is 5xx, which is the only correct status while the registry has no leader.
async fn until_available(
    mut request: impl FnMut() -> std::io::Result<Response>,
) -> Result<Response, Failure> {
    let begun = Instant::now();
    loop {
        let response = request().map_err(Failure::io("a request to the registry"))?;
        if response.status() < Some(500) || begun.elapsed() > GIVE_UP {
            return Ok(response);
        }
        tokio::time::sleep(POLL_PAUSE).await;
    }
}
