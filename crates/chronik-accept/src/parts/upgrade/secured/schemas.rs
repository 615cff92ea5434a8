//! The schema registry of the upgraded cluster: each phase registers a schema, and every node must serve
//! all earlier ones under their ids.

use chronik_testkit::Reserved;
use serde_json::Value;

use super::security::{Security, eventually};
use crate::cluster::{Cluster, NODES, index};
use crate::{Failure, Outcome};

const FILE: &str = "schema.avsc";

pub(super) struct Schemas {
    /// The registry's listeners, in the order of the node ids.
    listeners: Vec<Reserved>,
    /// The id and the text of each registered schema.
    registered: Vec<(Value, Value)>,
}

impl Schemas {
    /// Configures a registry listener for each node, which takes effect at the node's next start.
    pub(super) fn configure(cluster: &mut Cluster) -> Result<Self, Failure> {
        let listeners = Reserved::consecutive(NODES.len())?;
        for (id, listener) in NODES.into_iter().zip(&listeners) {
            let launcher = cluster.nodes.launcher_mut(index(id));
            launcher.setting("chronik.registry.listener", listener.address.to_string());
        }
        Ok(Self {
            listeners,
            registered: Vec::new(),
        })
    }

    pub(super) async fn check(
        &mut self,
        security: &Security<'_>,
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let call = async |listener: &Reserved, words: &str| {
            let url = format!("--registry-url http://{}", listener.address);
            let words = format!("schema {words} {url} --registry-kafka-login");
            eventually(|| security.json_as_admin(&words)).await
        };
        let number = self.registered.len();
        let text = format!(r#"{{"type":"fixed","name":"F{number}","size":1}}"#);
        std::fs::write(security.path(FILE), &text).map_err(Failure::io(FILE))?;
        let listeners = &self.listeners;
        let through = &listeners[number % listeners.len()];
        let new = call(through, &format!("register subject-{number} {FILE}")).await?;
        self.registered.push((new["id"].clone(), text.into()));
        let mut faults = Vec::new();
        for (node, listener) in NODES.into_iter().zip(listeners) {
            for (id, text) in &self.registered {
                let found = call(listener, &format!("get --id {id}")).await?;
                if found["schema"] != *text {
                    faults.push(format!("node {node} has {found} under the id {id}"));
                }
            }
        }
        outcome.check_target(
            format!("schemas with {phase}"),
            "every node serves each under its id",
            if faults.is_empty() {
                format!("{} schemas", self.registered.len())
            } else {
                faults.join("; ")
            },
            faults.is_empty(),
        );
        Ok(())
    }
}
