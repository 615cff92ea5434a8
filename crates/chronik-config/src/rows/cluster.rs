//! Node, listeners and cluster membership.

use super::*;

rows! {
    Node LOG_DIRS = "log.dirs": String = path().reported_as(List).default("./chronik-data").flag("data-dir", "DIR"),
        "Data directory for all partition logs, the journal and the metadata log; created with mode 0750 if missing.";
    Node LISTENERS = "listeners": String = endpoints().default("127.0.0.1:9092").flag("listen", "[NAME=]HOST:PORT"),
        "Addresses to listen on for Kafka clients; the flag is repeatable. An empty host (:9092) binds all IPv4 and \
         IPv6 interfaces, and port 0 picks a free port.";
    Node ADVERTISED_LISTENERS = "advertised.listeners":
        String = endpoints().flag("advertise", "[NAME=]HOST:PORT").live().mode(PerBroker),
        "Addresses advertised to clients, matched to listeners by name. Default: the listener's address; for a \
         wildcard listener, this node's internal host in a multi-machine cluster, otherwise the host name.";
    Node INTERNAL_LISTENER = "chronik.internal.listener": String = endpoints().flag("internal-listen", "HOST:PORT"),
        "Address to listen on for inter-broker and controller traffic; a single node opens it only if this is set. \
         Default: this node's entry in chronik.voters, on all interfaces if that entry is a host name; port 9192 on \
         all interfaces for a node that joins other machines.";
    Node INTERNAL_ADVERTISED_LISTENER = "chronik.internal.advertised.listener":
        String = endpoints().flag("internal-advertise", "HOST:PORT"),
        "Internal address that other nodes connect to, if it differs from the internal listener (NAT, port \
         forwarding); must equal this node's entry in chronik.voters.";
    Node VOTERS = "chronik.voters": String = voters().flag("voters", "ID@HOST:PORT,..."),
        "Controller quorum voters that form a new cluster, with their internal addresses; identical on every voter. \
         Once the cluster exists, its metadata log defines the membership. Unset, the node is a single-node cluster.";
    Node FORM_WITH_MAJORITY = "chronik.form.with.majority":
        bool = boolean().default("false").flag("form-with-majority", "BOOL"),
        "Form a new cluster with a majority of the voters instead of waiting for all. Use for the first start only: \
         otherwise voters that lose their disks could form a second cluster.";
    Node JOIN = "chronik.join": String = endpoints().flag("join", "HOST:PORT"),
        "Internal addresses of an existing cluster to join as a broker that does not vote in the quorum. Used only \
         with an empty data directory, and takes precedence over chronik.voters.";
    Node CLUSTER_SECRET_FILE = "chronik.cluster.secret.file": String = path().flag("cluster-secret-file", "FILE"),
        "File with the shared secret (at least 16 bytes, identical on every node) that nodes authenticate each other \
         with; required unless the internal listener is on loopback, and to add a node to a cluster with \
         authentication or ACLs.";
    Node HTTP_LISTENER = "chronik.http.listener":
        String = endpoints().default("127.0.0.1:9080").flag("http", "HOST:PORT"),
        "HTTP address for the web console, the health checks (/livez, /readyz), Prometheus metrics (/metrics) and \
         /groups; an empty value disables it.";
    Node REGISTRY_LISTENER = "chronik.registry.listener": String = endpoints().flag("registry", "HOST:PORT"),
        "HTTP address of the schema registry, which is off by default. The flag alone means port 8081 on the host of \
         the first Kafka listener.";
    Node NODE_ID = "node.id": u64 = int(0, MAX).default("1").flag("node-id", "ID"),
        "Broker ID of this node, unique in the cluster.";
    Node NODE_ID_FROM_HOSTNAME = "chronik.node.id.from.hostname":
        bool = boolean().default("false").flag("node-id-from-hostname", "BOOL"),
        "Take node.id from the number that ends the host name, as in the pod chronik-2 of a StatefulSet. A node whose \
         ID is not in chronik.voters joins the cluster of those voters.";
    Node CREATE_TOPICS = "chronik.create.topics": String = text().flag("create-topic", "NAME[:PARTITIONS[:REPLICAS]]"),
        "Topics to create at every start unless they exist, separated by commas; the flag is repeatable. Topic \
         settings may follow after further colons, as in users:3::cleanup.policy=compact.";
    Node APPLY = "chronik.apply": String = path().flag("apply", "PATH"),
        "A YAML file, or a directory of them, for `chronik apply`. A start applies what has changed in them. Changes \
         that need a confirmation are refused.";
    Node BROKER_RACK = "broker.rack": String = text().flag("rack", "RACK"),
        "Rack of this broker, for rack-aware replica placement.";
    Topic | Node DURABILITY = "chronik.durability":
        String = choice("quorum-fsync|quorum-memory").default("quorum-fsync").flag("durability", "MODE"),
        "Durability of acknowledged writes: quorum-fsync (synced to disk) or quorum-memory (in the page cache, as in \
         Kafka). A node's value becomes the default of topics when the cluster is formed.";
    Node LOG_LEVEL = "chronik.log.level": String = text().default("info").flag("log-level", "LEVEL"),
        "Level of the server log: error, warn, info, debug, trace, or a filter such as \
         info,chronik_log::journal=debug.";
    Node LOG_FORMAT = "chronik.log.format": String = choice("text|json").default("text").flag("log-format", "FORMAT"),
        "Format of the server log on standard error: text or json.";
    Node CLUSTER_SECRET = "chronik.cluster.secret": String = secret(),
        "The cluster secret as a value, for use in an environment variable instead of chronik.cluster.secret.file; \
         never displayed or logged.";
    Node CLUSTER_PREVIOUS_SECRET = "chronik.cluster.previous.secret": String = password(),
        "The cluster secret that is being replaced, or `none` while a cluster gets its first one. Set it with the new \
         secret for one rolling restart, and remove it in a second one.";
    Node CLUSTER_PREVIOUS_SECRET_FILE = "chronik.cluster.previous.secret.file": String = path(),
        "File that contains chronik.cluster.previous.secret.";
    Node INITIAL_BROKER_REGISTRATION_TIMEOUT_MS = "initial.broker.registration.timeout.ms":
        Duration = int(1, MAX).default("60000"),
        "Time a node waits while another process is registered with its node.id before it exits with code 7, in \
         milliseconds; it waits at least twice broker.session.timeout.ms.";
    Node PATHS_RELATIVE_TO_FILE = "chronik.paths.relative.to.file": bool = boolean().default("false"),
        "Whether the relative paths in the configuration file start at that file's directory, instead of the working \
         directory.";
}
