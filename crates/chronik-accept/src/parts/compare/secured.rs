//! TLS and SCRAM for the clients of three nodes, and TLS for their replication.
//!
//! The plaintext listener remains for the test harness. Kafka's controllers also stay on plaintext, because they carry
//! no records.

use std::path::PathBuf;
use std::process::Command;

use chronik_testkit::Reserved;

use crate::cluster::{Cluster, NODES, System, index};
use crate::{Failure, Setup, tools};

const USER: &str = "measured";
const PASSWORD: &str = "known-to-this-run";
const LOGIN_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";

pub(super) struct Secured {
    pki: PathBuf,
    /// Two ports for each node: one for its clients and one for Kafka's replication.
    ports: Vec<Reserved>,
}

impl Secured {
    /// Creates certificates and configures the nodes. The caller must not have started any node yet.
    pub(super) fn configure(
        setup: &Setup,
        system: System,
        cluster: &mut Cluster,
    ) -> Result<Self, Failure> {
        let pki = cluster.folder().join("pki");
        let ports = Reserved::consecutive(2 * NODES.len())?;
        tools::run(
            Command::new(setup.chronik())
                .args(["tls", "init", "--dir"])
                .arg(&pki),
        )?;
        for (id, ports) in NODES.into_iter().zip(ports.chunks(2)) {
            for (store, file) in [("keystore", "node-localhost.pem"), ("truststore", "ca.pem")] {
                cluster.set(id, &format!("ssl.{store}.type"), "PEM");
                cluster.set(
                    id,
                    &format!("ssl.{store}.location"),
                    &pki.join(file).to_string_lossy(),
                );
            }
            cluster.set(id, "sasl.enabled.mechanisms", "SCRAM-SHA-512");
            let listeners = format!(
                "PLAINTEXT://{},SASL_SSL://{}",
                cluster.address(id),
                ports[0].address
            );
            if system == System::Chronik {
                cluster.nodes.launcher_mut(index(id)).listen(listeners);
                cluster.set(id, "chronik.cluster.secret", PASSWORD);
                cluster.set(id, "chronik.internal.tls", "require");
                cluster.set(id, "chronik.http.tls", "false");
                continue;
            }
            let controller = &cluster.nodes.addresses.internal[index(id) - 1];
            let listeners = format!(
                "{listeners},SSL://{},CONTROLLER://{controller}",
                ports[1].address
            );
            cluster.set(id, "listeners", &listeners);
            cluster.set(id, "advertised.listeners", &listeners);
            cluster.set(id, "inter.broker.listener.name", "SSL");
            cluster.set(
                id,
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL",
            );
            cluster.set(
                id,
                "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config",
                &format!("{LOGIN_MODULE} required;"),
            );
        }
        Ok(Self { pki, ports })
    }

    pub(super) fn create_user(&self, setup: &Setup, cluster: &Cluster) -> Result<(), Failure> {
        let file = self.pki.join("password");
        std::fs::write(&file, PASSWORD).map_err(Failure::io(file.display()))?;
        let words = [
            "user",
            "create",
            USER,
            "--bootstrap",
            &cluster.bootstrap(),
            "--password-file",
        ];
        tools::run(Command::new(setup.chronik()).args(words).arg(file)).map(drop)
    }

    /// Returns the client settings for `Steady.java`. That program splits its input at spaces, so the JAAS
    /// configuration uses tabs instead.
    pub(super) fn client_words(&self) -> String {
        format!(
            "bootstrap.servers={} security.protocol=SASL_SSL ssl.truststore.type=PEM ssl.truststore.location={} \
             sasl.mechanism=SCRAM-SHA-512 \
             sasl.jaas.config={LOGIN_MODULE}\trequired\tusername={USER}\tpassword=\"{PASSWORD}\";",
            self.ports[0].address,
            self.pki.join("ca.pem").display()
        )
    }
}
