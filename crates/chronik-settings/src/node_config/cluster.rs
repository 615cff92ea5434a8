//! The settings of the cluster that a node belongs to: the nodes that form it, the address on which this node listens
//! for other nodes, and the secret that proves membership.
//!
//! Settings that could never work are rejected here, with a one-line error that explains why. Examples are an address
//! that other nodes cannot reach, and a missing secret when other machines can connect. The voter list may omit this
//! node if the node sets its own internal address. Whether such a node may start depends on its data directory. Out of
//! scope: reading the secret's file, which the binary does; and the membership of an existing cluster, which is in its
//! metadata log.

use std::path::{Path, PathBuf};

use chronik_config::name::{
    CLUSTER_PREVIOUS_SECRET, CLUSTER_PREVIOUS_SECRET_FILE, INTERNAL_LISTENER, JOIN, VOTERS,
};
use chronik_config::{Endpoint, Listed, Voter, check_secret, name, parse_voters};
use chronik_types::NodeId;
use chronik_types::words::shell_word;

use crate::node_config::NodeConfig;
use crate::reader::Reader;
use crate::setting::InvalidSetting;

const ADVERTISED: &str = name::INTERNAL_ADVERTISED_LISTENER;
/// The value of the previous secret for a cluster that had no secret. It is too short to be mistaken for a real secret.
const NO_SECRET: &[u8] = b"none";
/// The default internal address of a node that is not in the voter list.
const INTERNAL_DEFAULT: &str = "127.0.0.1:9192";
/// The same for a node that joins a cluster on other machines.
const INTERNAL_DEFAULT_TO_JOIN: &str = ":9192";

/// A node's addresses for connections from other nodes.
struct InternalAddresses {
    /// The address that the node listens on.
    internal: Endpoint,
    /// The address that other nodes connect to, if the settings determine it.
    reached_at: Option<Endpoint>,
}

/// The validated cluster settings.
#[derive(Debug)]
pub(crate) struct ClusterSettings {
    pub(crate) voters: Vec<Voter>,
    pub(crate) join: Vec<String>,
    pub(crate) internal: Endpoint,
    pub(crate) internal_advertised: Option<Endpoint>,
    pub(crate) secret_file: Option<PathBuf>,
}

impl NodeConfig {
    /// Sets the previous secret from the value of `chronik.cluster.previous.secret`, or from the content of its file.
    pub fn take_previous_secret(&mut self, bytes: &[u8]) -> Result<(), String> {
        let is_loopback = self.internal.as_ref().is_none_or(Endpoint::is_loopback);
        let previous = match bytes.trim_ascii() {
            [] => return Err("is empty; write `none` if the cluster had no secret".to_owned()),
            NO_SECRET if is_loopback => &[][..],
            NO_SECRET => {
                return Err("is `none`, which would let other machines connect without a secret; keep the internal \
                            listener on loopback until this setting is removed".to_owned());
            }
            same if same == self.cluster_secret => {
                return Err(
                    "equals the current secret; set the new secret in chronik.cluster.secret or \
                            its file"
                        .to_owned(),
                );
            }
            previous => previous,
        };
        check_secret(previous)?;
        self.previous_cluster_secret = Some(previous.to_vec());
        Ok(())
    }

    /// Returns the path in `chronik.cluster.previous.secret.file`. The caller reads the file.
    pub fn previous_secret_file(&self) -> Option<&Path> {
        let path = self.text(CLUSTER_PREVIOUS_SECRET_FILE);
        (!path.is_empty()).then(|| Path::new(path))
    }

    /// Whether the node listens for other nodes according to its settings alone: they list other voters, a cluster to
    /// join, or an internal listener.
    pub fn has_internal_listener(&self) -> bool {
        self.voters
            .iter()
            .any(|voter| voter.node_id != self.node_id)
            || !self.join.is_empty()
            || self.given(name::INTERNAL_LISTENER).is_some()
    }

    /// Whether a cluster secret is set, even if its file has not been read yet.
    pub(crate) fn has_cluster_secret(&self) -> bool {
        !self.cluster_secret.is_empty() || self.cluster_secret_file.is_some()
    }

    pub(crate) fn with_previous_secret(mut self) -> Result<Self, InvalidSetting> {
        let value = self
            .unmasked(CLUSTER_PREVIOUS_SECRET)
            .unwrap_or_default()
            .to_owned();
        let name = match (value.is_empty(), self.previous_secret_file()) {
            (true, None) => return Ok(self),
            (true, Some(_)) => CLUSTER_PREVIOUS_SECRET_FILE,
            (false, None) => CLUSTER_PREVIOUS_SECRET,
            (false, Some(_)) => {
                let problem =
                    format!("{CLUSTER_PREVIOUS_SECRET_FILE} is also set; set only one of them");
                return Err(self.invalid(CLUSTER_PREVIOUS_SECRET, problem));
            }
        };
        if !self.has_cluster_secret() {
            let problem = "needs the new secret too; set chronik.cluster.secret.file";
            return Err(self.invalid(name, problem));
        }
        if name == CLUSTER_PREVIOUS_SECRET {
            let taken = self.take_previous_secret(value.as_bytes());
            taken.map_err(|problem| self.invalid(name, problem))?;
        }
        Ok(self)
    }
}

impl Reader<'_> {
    /// Reads and validates the cluster settings. If the cluster spans several machines, each wildcard listener without
    /// an advertised address gets an entry in `advertised`, with the host under which the other nodes reach this node.
    pub(crate) fn cluster(
        &self,
        node_id: NodeId,
        has_secret: bool,
        listeners: &[Endpoint],
        advertised: &mut Vec<Endpoint>,
    ) -> Result<ClusterSettings, InvalidSetting> {
        let listed = parse_voters(self.text(VOTERS)).map_err(|why| self.invalid(VOTERS, &why))?;
        let join = self.endpoints(JOIN)?;
        let has_listener = !self.text(INTERNAL_LISTENER).is_empty();
        let addresses = match listed.iter().find(|voter| voter.node_id == node_id) {
            Some(own) => self.listed_addresses(&own.endpoint)?,
            None if listed.is_empty() || has_listener || !join.is_empty() => {
                self.own_addresses(&join)?
            }
            None => return Err(self.not_listed(node_id, &listed)),
        };
        let opened_for = match (listed.len(), join.is_empty()) {
            (2.., _) => Some(VOTERS),
            (_, false) => Some(JOIN),
            _ => Some(INTERNAL_LISTENER).filter(|_| has_listener),
        };
        let secret_file = self.secret_file(has_secret, opened_for, &addresses.internal)?;
        let others = listed.iter().map(|voter| &voter.endpoint).chain(&join);
        let mut remote = others.filter(|other| !other.is_loopback());
        let has_others = listed.iter().any(|v| v.node_id != node_id) || !join.is_empty();
        if let Some(other) = remote.next().filter(|_| has_others) {
            if let Some(own) = addresses
                .reached_at
                .as_ref()
                .filter(|own| own.is_loopback())
            {
                let text = format!(
                    "{other} cannot reach the loopback address {own}; pass --internal-listen with a routable address \
                     of this machine"
                );
                return Err(self.invalid(INTERNAL_LISTENER, &text));
            }
            self.derive_advertised(addresses.reached_at.as_ref(), listeners, advertised)?;
        }
        Ok(ClusterSettings {
            voters: listed
                .iter()
                .map(|voter| Voter {
                    node_id: voter.node_id,
                    address: voter.endpoint.address(),
                })
                .collect(),
            join: join.iter().map(Endpoint::address).collect(),
            internal: addresses.internal,
            internal_advertised: addresses.reached_at,
            secret_file,
        })
    }

    /// Returns the secret's file, if the secret is not given directly. A secret is required if the internal listener is
    /// opened and other machines can reach it. `opened_for` is the setting that causes the listener to be opened.
    fn secret_file(
        &self,
        has_secret: bool,
        opened_for: Option<&str>,
        internal: &Endpoint,
    ) -> Result<Option<PathBuf>, InvalidSetting> {
        let file = self.text(name::CLUSTER_SECRET_FILE);
        match (has_secret, file, opened_for) {
            (true, "", _) => Ok(None),
            (true, ..) => {
                let text = "chronik.cluster.secret.file is also set; set only one of them";
                Err(self.invalid(name::CLUSTER_SECRET, text))
            }
            (false, "", Some(setting)) if !internal.is_loopback() => {
                let text = format!(
                    "the internal listener {internal} is reachable from other machines, so nodes must authenticate \
                     each other: give all nodes the same cluster secret (--cluster-secret-file FILE)"
                );
                Err(self.invalid(setting, &text))
            }
            (false, "", _) => Ok(None),
            (false, file, _) => Ok(Some(PathBuf::from(file))),
        }
    }

    fn not_listed(&self, node_id: NodeId, listed: &[Listed]) -> InvalidSetting {
        let ids: Vec<_> = listed.iter().map(|v| v.node_id.to_string()).collect();
        let text = format!(
            "node {node_id} is not among the voters ({}): pass one of these IDs with --node-id, or add this node to \
             the list; to add a broker to an existing cluster, pass --join",
            ids.join(", ")
        );
        self.invalid(VOTERS, &text)
    }

    /// Returns the addresses of a node that is not in the voter list. `join` has the addresses of `chronik.join`.
    fn own_addresses(&self, join: &[Endpoint]) -> Result<InternalAddresses, InvalidSetting> {
        let given = self.endpoints(INTERNAL_LISTENER)?.pop();
        let mut advertised = self.endpoints(ADVERTISED)?.pop();
        let joins_other_machines = join.iter().any(|address| !address.is_loopback());
        let default = if joins_other_machines {
            INTERNAL_DEFAULT_TO_JOIN
        } else {
            INTERNAL_DEFAULT
        };
        let internal = given.map_or_else(|| Endpoint::parse(default), Ok);
        let internal =
            internal.map_err(|error| self.invalid(INTERNAL_LISTENER, &error.to_string()))?;
        if joins_other_machines && internal.is_wildcard() && advertised.is_none() {
            // The machine's own name may be missing from DNS, so the host that clients use is the better guess.
            let for_clients = self.endpoints(name::ADVERTISED_LISTENERS)?;
            let host = for_clients
                .into_iter()
                .find(|endpoint| !endpoint.is_loopback());
            advertised = host.map(|endpoint| Endpoint {
                host: endpoint.host,
                ..internal.clone()
            });
        }
        let reached_at =
            advertised.or_else(|| Some(internal.clone()).filter(|address| !address.is_wildcard()));
        Ok(InternalAddresses {
            internal,
            reached_at,
        })
    }

    /// Returns the addresses of a node whose entry in the voter list is `own`.
    fn listed_addresses(&self, own: &Endpoint) -> Result<InternalAddresses, InvalidSetting> {
        let given = self.endpoints(INTERNAL_LISTENER)?.pop();
        let advertised = self.endpoints(ADVERTISED)?.pop();
        if let Some(advertised) = advertised
            .as_ref()
            .filter(|advertised| advertised.address() != own.address())
        {
            let text =
                format!("{advertised} differs from this node's address in chronik.voters, {own}");
            return Err(self.invalid(ADVERTISED, &text));
        }
        let internal = given.unwrap_or_else(|| listen_address_for(own));
        let is_reached =
            internal.port == own.port && (own.is_loopback() || !internal.is_loopback());
        if !is_reached && advertised.is_none() {
            let text = format!(
                "{internal} differs from the address that other nodes connect to, {own}; behind NAT or port \
                 forwarding, pass --internal-advertise {}",
                shell_word(own)
            );
            return Err(self.invalid(INTERNAL_LISTENER, &text));
        }
        Ok(InternalAddresses {
            internal,
            reached_at: Some(own.clone()),
        })
    }

    /// Derives the missing advertised addresses from `own`, the address at which other nodes reach this node, if it is
    /// known. Fails if all client listeners are on loopback, because clients must be able to reach every node, not only
    /// the one that they bootstrap from.
    fn derive_advertised(
        &self,
        own: Option<&Endpoint>,
        listeners: &[Endpoint],
        advertised: &mut Vec<Endpoint>,
    ) -> Result<(), InvalidSetting> {
        let is_advertised =
            |listener: &&Endpoint| advertised.iter().any(|a| a.name == listener.name);
        let unadvertised = listeners
            .iter()
            .filter(|l| l.is_wildcard() && !is_advertised(l));
        let guessed = own.into_iter().flat_map(|own| {
            unadvertised.clone().map(|listener| Endpoint {
                host: own.host.clone(),
                ..listener.clone()
            })
        });
        let guessed: Vec<_> = guessed.collect();
        advertised.extend(guessed);
        let is_local = |listener: &Endpoint| {
            let entry = advertised.iter().find(|a| a.name == listener.name);
            entry.unwrap_or(listener).is_loopback()
        };
        if let Some(listener) = listeners.first().filter(|_| listeners.iter().all(is_local)) {
            let text = format!(
                "{listener} is a loopback address, but the cluster spans several machines and clients must reach \
                 every broker; pass --listen 0.0.0.0:{}",
                listener.port
            );
            return Err(self.invalid(name::LISTENERS, &text));
        }
        Ok(())
    }
}

/// Returns the address to listen on for the voter address `own`. If `own` has a host name, returns the wildcard
/// address, because the name may resolve to a different address or IP family on this machine than on the others.
fn listen_address_for(own: &Endpoint) -> Endpoint {
    let mut internal = own.clone();
    if !own.is_loopback() && own.host.parse::<std::net::IpAddr>().is_err() {
        internal.host.clear();
    }
    internal
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::super::Source;
    use super::*;

    const LOCAL: &str = "1@127.0.0.1:9192,2@127.0.0.1:9193,3@127.0.0.1:9194";
    const REMOTE: &str = "1@a:9192,2@B:9192,3@10.0.0.3:9192";

    fn resolve(given: &[(&str, &str)]) -> Result<NodeConfig, String> {
        let given = given.iter();
        let given = given.map(|(n, v)| ((*n).to_owned(), (*v).to_owned(), Source::Flag));
        NodeConfig::resolve(given).map_err(|problems| problems[0].to_string())
    }

    fn refused(given: &[(&str, &str)], expected: &Expect) {
        expected.assert_eq(&resolve(given).unwrap_err());
    }

    #[test]
    fn three_nodes_on_one_machine_need_the_list_and_their_ids_only() {
        let config = resolve(&[("chronik.voters", LOCAL), ("node.id", "2")]).unwrap();
        let voters: Vec<String> = config.voters.iter().map(ToString::to_string).collect();
        assert_eq!(voters.join(","), LOCAL);
        assert_eq!(config.internal.unwrap().address(), "127.0.0.1:9193");
    }

    #[test]
    fn a_node_in_a_multi_machine_cluster_advertises_its_voter_host_to_clients() {
        let given = |id| {
            resolve(&[
                ("chronik.voters", REMOTE),
                ("node.id", id),
                ("listeners", "0.0.0.0:9092"),
                ("chronik.cluster.secret.file", "secret"),
            ])
        };
        let config = given("2").unwrap();
        assert_eq!(config.internal.unwrap().address(), "[::]:9192");
        assert_eq!(config.advertised[0].address(), "b:9092");
        assert_eq!(config.cluster_secret_file, Some(PathBuf::from("secret")));
        // A voter that is listed by IP address listens on exactly that address.
        let config = given("3").unwrap();
        assert_eq!(config.internal.unwrap().address(), "10.0.0.3:9192");
    }

    #[test]
    fn a_list_that_could_not_work_is_refused_with_the_reason() {
        let voters = |text| [("chronik.voters", text)];
        refused(
            &voters("1@a:1,a:2"),
            &expect![[
                r#"chronik.voters (command line): "1@a:1,a:2": "a:2" is not a valid voter; expected ID@HOST:PORT, separated by commas"#
            ]],
        );
        refused(
            &voters("1@a:1,1@b:1"),
            &expect![[r#"chronik.voters (command line): "1@a:1,1@b:1": node 1 is listed twice"#]],
        );
        refused(
            &voters("1@a:1,2@A:1"),
            &expect![[
                r#"chronik.voters (command line): "1@a:1,2@A:1": nodes 1 and 2 have the same address, a:1"#
            ]],
        );
        refused(
            &voters("1@0.0.0.0:1"),
            &expect![[
                r#"chronik.voters (command line): "1@0.0.0.0:1": "1@0.0.0.0:1" has a wildcard host or port 0, which other nodes cannot connect to"#
            ]],
        );
        refused(
            &voters("1@localhost:1,2@b:1"),
            &expect![[
                r#"chronik.voters (command line): "1@localhost:1,2@b:1": node 2 at b:1 cannot reach node 1 at localhost:1, which is a loopback address"#
            ]],
        );
        refused(
            &voters("2@a:1,3@b:1"),
            &expect![
                "chronik.voters (command line): node 1 is not among the voters (2, 3): pass one of these IDs with \
                 --node-id, or add this node to the list; to add a broker to an existing cluster, pass --join"
            ],
        );
    }

    #[test]
    fn a_reachable_internal_listener_needs_a_secret_which_is_never_printed() {
        let remote = ("chronik.voters", REMOTE);
        let open = ("listeners", "0.0.0.0:9092");
        refused(
            &[remote, open],
            &expect![
                "chronik.voters (command line): the internal listener [::]:9192 is reachable from other machines, so \
                 nodes must authenticate each other: give all nodes the same cluster secret \
                 (--cluster-secret-file FILE)"
            ],
        );
        let secret = ("chronik.cluster.secret", "fifteen letters");
        refused(
            &[remote, open, secret],
            &expect![
                "chronik.cluster.secret (command line): is too short (15 bytes, the minimum is 16); generate one \
                 with `head -c 32 /dev/urandom | base64`"
            ],
        );
        let secret = ("chronik.cluster.secret", "nobody else knows it");
        refused(
            &[remote, open, secret, ("chronik.cluster.secret.file", "f")],
            &expect![
                "chronik.cluster.secret (command line): chronik.cluster.secret.file is also set; set only one of them"
            ],
        );
        let config = resolve(&[remote, open, secret]).unwrap();
        assert_eq!(config.cluster_secret, b"nobody else knows it");
        let shown = format!("{config:?} {:?}", config.values);
        assert!(!shown.contains("nobody"), "{shown}");
        assert!(config.given("chronik.cluster.secret").is_some());
    }

    #[test]
    fn a_previous_secret_needs_a_different_current_one_and_none_needs_loopback() {
        let local = ("chronik.voters", LOCAL);
        let new = ("chronik.cluster.secret", "nobody else knows it");
        let previous = |value| {
            let config = resolve(&[local, new, (CLUSTER_PREVIOUS_SECRET, value)]);
            config.map(|config| config.previous_cluster_secret)
        };
        assert_eq!(previous(""), Ok(None));
        assert_eq!(previous("none"), Ok(Some(Vec::new())));
        assert_eq!(
            previous("nobody else knew it\n"),
            Ok(Some(b"nobody else knew it".to_vec()))
        );
        let none = (CLUSTER_PREVIOUS_SECRET, "none");
        let file = (CLUSTER_PREVIOUS_SECRET_FILE, "f");
        let remote = [
            ("chronik.voters", REMOTE),
            ("listeners", ":9092"),
            new,
            none,
        ];
        for (given, cause) in [
            (&[local, none][..], "needs the new secret"),
            (&[local, file], "needs the new secret"),
            (&[local, new, none, file], "only one"),
            (
                &[local, new, (CLUSTER_PREVIOUS_SECRET, new.1)],
                "equals the current",
            ),
            (
                &[local, new, (CLUSTER_PREVIOUS_SECRET, "nobody")],
                "too short",
            ),
            (&remote, "other machines"),
        ] {
            let error = resolve(given).unwrap_err();
            assert!(
                error.contains(cause) && !error.contains("nobody"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_joining_node_needs_a_routable_internal_listener_and_a_secret() {
        let join = ("chronik.join", "a:9192");
        let secret = ("chronik.cluster.secret.file", "f");
        let open = ("listeners", "0.0.0.0:9092");
        refused(
            &[
                join,
                secret,
                open,
                ("chronik.internal.listener", "127.0.0.1:9192"),
            ],
            &expect![
                "chronik.internal.listener (command line): a:9192 cannot reach the loopback address 127.0.0.1:9192; \
                 pass --internal-listen with a routable address of this machine"
            ],
        );
        let listener = ("chronik.internal.listener", "d:9192");
        refused(
            &[join, listener, open],
            &expect![
                "chronik.join (command line): the internal listener d:9192 is reachable from other machines, so \
                 nodes must authenticate each other: give all nodes the same cluster secret \
                 (--cluster-secret-file FILE)"
            ],
        );
        let config = resolve(&[join, listener, open, secret]).unwrap();
        assert_eq!(config.join, ["a:9192"]);
        assert_eq!(config.advertised[0].address(), "d:9092");
        // A standalone node opens the internal listener only if that listener is set explicitly.
        assert!(resolve(&[("chronik.voters", "1@a:9192")]).is_ok());
        refused(
            &[listener],
            &expect![
                "chronik.internal.listener (command line): the internal listener d:9192 is reachable from other \
                 machines, so nodes must authenticate each other: give all nodes the same cluster secret \
                 (--cluster-secret-file FILE)"
            ],
        );
    }

    #[test]
    fn an_added_node_may_use_the_voter_list_of_the_original_nodes() {
        let shared = [
            ("chronik.voters", REMOTE),
            ("chronik.cluster.secret.file", "f"),
            ("listeners", "0.0.0.0:9092"),
            ("node.id", "4"),
            ("chronik.internal.listener", "d:9192"),
        ];
        let joins = [&shared[..], &[("chronik.join", "a:9192")]].concat();
        // After the node has joined, its data directory identifies the cluster, so `chronik.join` is no longer needed.
        for given in [&joins[..], &shared] {
            let config = resolve(given).unwrap();
            assert_eq!(config.voters.len(), 3);
            assert_eq!(config.internal.unwrap().address(), "d:9192");
            assert_eq!(config.advertised[0].address(), "d:9092");
        }
    }

    #[test]
    fn addresses_that_others_could_not_reach_are_refused() {
        let local = ("chronik.voters", LOCAL);
        refused(
            &[local, ("chronik.internal.listener", "127.0.0.1:9999")],
            &expect![
                "chronik.internal.listener (command line): 127.0.0.1:9999 differs from the address that other nodes \
                 connect to, 127.0.0.1:9192; behind NAT or port forwarding, pass --internal-advertise 127.0.0.1:9192"
            ],
        );
        let advertised = "chronik.internal.advertised.listener";
        refused(
            &[local, (advertised, "127.0.0.1:9999")],
            &expect![
                "chronik.internal.advertised.listener (command line): 127.0.0.1:9999 differs from this node's \
                 address in chronik.voters, 127.0.0.1:9192"
            ],
        );
        let forwarded = [
            local,
            ("chronik.internal.listener", "127.0.0.1:9999"),
            (advertised, "127.0.0.1:9192"),
        ];
        assert!(resolve(&forwarded).is_ok());
        refused(
            &[
                ("chronik.voters", REMOTE),
                ("chronik.cluster.secret.file", "f"),
            ],
            &expect![
                "listeners (default): 127.0.0.1:9092 is a loopback address, but the cluster spans several machines \
                 and clients must reach every broker; pass --listen 0.0.0.0:9092"
            ],
        );
    }

    #[test]
    fn a_node_that_joins_other_machines_listens_on_all_interfaces_and_advertises_its_name() {
        for listener in ["", "0.0.0.0:9192"] {
            let given = [
                ("node.id", "4"),
                ("listeners", ":9092"),
                ("advertised.listeners", "kafka-4:9092"),
                (VOTERS, "1@kafka-1:9192"),
                (JOIN, "kafka-1:9192"),
                (INTERNAL_LISTENER, listener),
                ("chronik.cluster.secret", "0123456789abcdef"),
            ];
            let given =
                given.map(|(name, value)| (name.to_owned(), value.to_owned(), crate::Source::File));
            let config = NodeConfig::resolve(given).unwrap();
            assert!(config.internal.unwrap().is_wildcard(), "{listener}");
            assert_eq!(
                config.internal_advertised.unwrap().address(),
                "kafka-4:9192"
            );
        }
    }
}
