//! The summary that `chronik config check` prints: how a node would start with its settings.
//!
//! Out of scope: the metadata of an existing cluster, which takes precedence over `chronik.voters`.

use chronik_settings::{InternalTls, NodeConfig, Voter};
use chronik_types::SecurityProtocol;
use chronik_types::words::{shell_word, span};

/// Describes the data directory, the listeners, the cluster membership and the backup, in one sentence each.
pub(super) fn of(config: &NodeConfig) -> String {
    let node = config.node_id;
    let mut text = format!(
        "Node {node} stores its data in {}.\n",
        config.data_dir.display()
    );
    for listener in &config.listeners {
        let advertised = config.advertised_endpoint(listener);
        let secured = match config.protocol_of(&listener.name) {
            SecurityProtocol::Plaintext => String::new(),
            protocol => format!(" ({protocol})"),
        };
        text += &if advertised == listener {
            format!("Client listener: {listener}{secured}.\n")
        } else {
            format!("Client listener: {listener}{secured}, advertised as {advertised}.\n")
        };
    }
    let scheme = if config.http_tls { "HTTPS" } else { "HTTP" };
    if let Some(http) = &config.http {
        let reach = if http.is_loopback() {
            ", for this machine only"
        } else {
            ""
        };
        text += &format!("Console, probes and metrics: {scheme} on {http}{reach}.\n");
    }
    if let Some(registry) = &config.registry {
        text += &format!("Schema registry: {scheme} on {registry}.\n");
    }
    text += &cluster(config);
    text += match config.internal_tls {
        InternalTls::Off => "",
        InternalTls::Accept => {
            "It accepts TLS from other nodes, but connects to them in plaintext.\n"
        }
        InternalTls::Connect => {
            "It connects to other nodes with TLS, but still accepts plaintext.\n"
        }
        InternalTls::Require => "All connections between nodes use TLS.\n",
    };
    if let Some(url) = &config.remote_url {
        let interval = span(config.upload_interval);
        text += &format!(
            "It backs up to {url} every {interval}; `chronik backup check --url {}` tries the store.\n",
            shell_word(url)
        );
    }
    if let Some(url) = &config.table_url {
        text += &format!("It writes the tables of topics with chronik.table to {url}.\n");
    }
    text
}

fn cluster(config: &NodeConfig) -> String {
    let node = config.node_id;
    let count = config.voters.len();
    let is_own = |voter: &Voter| voter.node_id == node;
    if config.join.is_empty() && config.voters.iter().all(is_own) {
        return "It runs as a single-node cluster: chronik.voters lists no other node.\n"
            .to_owned();
    }
    let forms = config.join.is_empty() && config.voters.iter().any(is_own);
    let listening = match &config.internal {
        Some(internal) => format!("listening on {internal}"),
        None => String::new(),
    };
    let mut text = match config.join.as_slice() {
        [] if !forms => format!(
            "It restarts as a member of an existing cluster, {listening}. With an empty data directory it needs \
             --join, because node {node} is not a voter.\n"
        ),
        [] => {
            let majority = count / 2 + 1;
            let needed = if majority == count {
                "all of them".to_owned()
            } else {
                format!("{majority} of them")
            };
            format!(
                "With an empty data directory it forms a cluster of {count} voters; the metadata quorum needs \
                 {needed}:\n"
            )
        }
        join => format!(
            "With an empty data directory it joins the cluster at {}, {listening}.\n",
            join.join(" or ")
        ),
    };
    for voter in config.voters.iter().filter(|_| forms) {
        text += &if is_own(voter) {
            format!("  {voter}  this node, {listening}\n")
        } else {
            format!("  {voter}\n")
        };
    }
    if forms && config.form_with_majority {
        text += &format!(
            "The cluster forms once {} voters are up; the others can join later (--form-with-majority, first start \
             only).\n",
            count / 2 + 1
        );
    }
    text += &match (&config.cluster_secret_file, config.cluster_secret.len()) {
        (Some(file), length) => format!(
            "Nodes authenticate each other with the cluster secret in {} ({length} bytes).\n",
            file.display()
        ),
        (None, 0) => "Nodes do not authenticate each other: no cluster secret is set, and the internal listener is \
                      on loopback.\n".to_owned(),
        (None, length) => format!("Nodes authenticate each other with a cluster secret of {length} bytes.\n"),
    };
    text
}

#[cfg(test)]
mod tests {
    use chronik_settings::Source;
    use expect_test::{Expect, expect};

    use super::*;

    fn check(given: &[(&str, &str)], expected: &Expect) {
        let given = given.iter();
        let given = given.map(|(n, v)| ((*n).to_owned(), (*v).to_owned(), Source::File));
        expected.assert_eq(&of(&NodeConfig::resolve(given).unwrap()));
    }

    #[test]
    fn the_summary_distinguishes_a_single_node_from_a_cluster_member() {
        check(
            &[],
            &expect![[r#"
                Node 1 stores its data in ./chronik-data.
                Client listener: 127.0.0.1:9092.
                Console, probes and metrics: HTTP on 127.0.0.1:9080, for this machine only.
                It runs as a single-node cluster: chronik.voters lists no other node.
            "#]],
        );
        check(
            &[("chronik.remote.url", "s3://backups/chronik")],
            &expect![[r#"
                Node 1 stores its data in ./chronik-data.
                Client listener: 127.0.0.1:9092.
                Console, probes and metrics: HTTP on 127.0.0.1:9080, for this machine only.
                It runs as a single-node cluster: chronik.voters lists no other node.
                It backs up to s3://backups/chronik every 5 min; `chronik backup check --url s3://backups/chronik` tries the store.
            "#]],
        );
        let three = [
            ("node.id", "2"),
            ("listeners", "0.0.0.0:9092"),
            ("chronik.voters", "1@a:9192,2@b:9192,3@c:9192"),
            ("chronik.cluster.secret", "nobody else knows it"),
        ];
        check(
            &three,
            &expect![[r#"
                Node 2 stores its data in ./chronik-data.
                Client listener: 0.0.0.0:9092, advertised as b:9092.
                Console, probes and metrics: HTTP on 127.0.0.1:9080, for this machine only.
                With an empty data directory it forms a cluster of 3 voters; the metadata quorum needs 2 of them:
                  1@a:9192
                  2@b:9192  this node, listening on [::]:9192
                  3@c:9192
                Nodes authenticate each other with a cluster secret of 20 bytes.
            "#]],
        );
        let joins = [
            ("node.id", "4"),
            ("chronik.join", "127.0.0.1:9192"),
            ("chronik.internal.listener", "127.0.0.1:9195"),
        ];
        check(
            &joins,
            &expect![[r#"
                Node 4 stores its data in ./chronik-data.
                Client listener: 127.0.0.1:9092.
                Console, probes and metrics: HTTP on 127.0.0.1:9080, for this machine only.
                With an empty data directory it joins the cluster at 127.0.0.1:9192, listening on 127.0.0.1:9195.
                Nodes do not authenticate each other: no cluster secret is set, and the internal listener is on loopback.
            "#]],
        );
        let shared = [
            ("node.id", "4"),
            ("chronik.voters", "1@127.0.0.1:9192,2@127.0.0.1:9193"),
            ("chronik.internal.listener", "127.0.0.1:9195"),
        ];
        check(
            &shared,
            &expect![[r#"
                Node 4 stores its data in ./chronik-data.
                Client listener: 127.0.0.1:9092.
                Console, probes and metrics: HTTP on 127.0.0.1:9080, for this machine only.
                It restarts as a member of an existing cluster, listening on 127.0.0.1:9195. With an empty data directory it needs --join, because node 4 is not a voter.
                Nodes do not authenticate each other: no cluster secret is set, and the internal listener is on loopback.
            "#]],
        );
        let two = [("chronik.voters", "1@127.0.0.1:9192,2@127.0.0.1:9193")];
        check(
            &two,
            &expect![[r#"
                Node 1 stores its data in ./chronik-data.
                Client listener: 127.0.0.1:9092.
                Console, probes and metrics: HTTP on 127.0.0.1:9080, for this machine only.
                With an empty data directory it forms a cluster of 2 voters; the metadata quorum needs all of them:
                  1@127.0.0.1:9192  this node, listening on 127.0.0.1:9192
                  2@127.0.0.1:9193
                Nodes do not authenticate each other: no cluster secret is set, and the internal listener is on loopback.
            "#]],
        );
        let majority = [
            (
                "chronik.voters",
                "1@127.0.0.1:9192,2@127.0.0.1:9193,3@127.0.0.1:9194",
            ),
            ("chronik.form.with.majority", "true"),
        ];
        check(
            &majority,
            &expect![[r#"
                Node 1 stores its data in ./chronik-data.
                Client listener: 127.0.0.1:9092.
                Console, probes and metrics: HTTP on 127.0.0.1:9080, for this machine only.
                With an empty data directory it forms a cluster of 3 voters; the metadata quorum needs 2 of them:
                  1@127.0.0.1:9192  this node, listening on 127.0.0.1:9192
                  2@127.0.0.1:9193
                  3@127.0.0.1:9194
                The cluster forms once 2 voters are up; the others can join later (--form-with-majority, first start only).
                Nodes do not authenticate each other: no cluster secret is set, and the internal listener is on loopback.
            "#]],
        );
    }
}
