//! Replication, failover and leader election.

use super::*;

rows! {
    Node REPLICA_SELECTOR_CLASS = "replica.selector.class":
        String = choice("|org.apache.kafka.common.replica.RackAwareReplicaSelector"),
        "Set to Kafka's RackAwareReplicaSelector to let consumers fetch from an in-sync follower in their own rack; \
         unset, they fetch from the leader.";
    Topic | Node MIN_INSYNC_REPLICAS = "min.insync.replicas": u64 = int(1, MAX).default("1").live().unset_on_nodes(),
        "Minimum ISR size for writes with acks=all; in a node's configuration it only initialises the cluster-wide \
         value. Default: 2 for a replication factor of 3 or more, otherwise 1.";
    Node BROKER_HEARTBEAT_INTERVAL_MS = "broker.heartbeat.interval.ms": Duration = int(1, MAX).default("200"),
        "Interval between a broker's heartbeats to the controller, in milliseconds; capped at a third of \
         broker.session.timeout.ms.";
    Node BROKER_SESSION_TIMEOUT_MS = "broker.session.timeout.ms": Duration = int(1, MAX).default("1500"),
        "Time without a heartbeat after which the controller fences a broker and its partitions fail over, in \
         milliseconds; identical on every node. If not set, it is at least 20 times chronik.quorum.round.trip.max.ms \
         and 4.5 times broker.heartbeat.interval.ms.";
    Node QUORUM_ROUND_TRIP_MAX_MS = "chronik.quorum.round.trip.max.ms": Duration = int(75, 250).default("75"),
        "Maximum round-trip time between quorum voters, in milliseconds; identical on every voter. Raise it for \
         voters in several regions: controller failover takes 5 to 15 times this value.";
    Node REPLICA_LAG_TIME_MAX_MS = "replica.lag.time.max.ms": Duration = long(1, MAX).default("30000"),
        "Time without catching up after which a follower is removed from the ISR, in milliseconds.";
    Node REPLICA_ABSENCE_MAX_MS = "chronik.replica.absence.max.ms": Duration = long(1, MAX).default("604800000").live(),
        "Time for which compaction keeps tombstones and transaction markers for a replica that is down or makes no \
         progress, in milliseconds. A replica that returns later is rebuilt from its leader.";
    Node STEP_ASIDE_ENABLE = "chronik.step.aside.enable": bool = boolean().default("true").live(),
        "Whether a node that holds up the others steps aside, and whether a node that is cut off sends its clients to \
         other nodes. Faults are reported either way.";
    Node MOVES_BYTES_PER_SECOND = "chronik.moves.bytes.per.second": u64 = long(0, MAX).default("52428800").live(),
        "Throttle for the replicas that Chronik's own moves add (drain, rebalance, reassign), in bytes per second \
         that each node sends and that each node receives; 0 is unlimited. Unless it is set, records that are written \
         during a move do not count.";
    Node REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS = "replica.high.watermark.checkpoint.interval.ms":
        Duration = long(1, MAX).default("5000"),
        "Delay between a change of a high watermark and its checkpoint to disk, in milliseconds.";
    Node AUTO_LEADER_REBALANCE_ENABLE = "auto.leader.rebalance.enable": bool = boolean().default("true"),
        "Whether leadership returns automatically to the preferred replica.";
    Node LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS = "leader.imbalance.check.interval.seconds":
        u64 = long(1, MAX).default("300"),
        "Interval between automatic preferred leader elections, in seconds.";
    Node AUTO_REBALANCE = "chronik.auto.rebalance": bool = boolean().default("false").live(),
        "Whether the controller rebalances replicas by itself when a node joins, or has been down for \
         chronik.auto.rebalance.dead.ms.";
    Node AUTO_REBALANCE_DEAD_MS = "chronik.auto.rebalance.dead.ms": u64 = long(1, MAX).default("900000").live(),
        "Time that a node must be down before an automatic rebalance moves its replicas to other nodes, in \
         milliseconds.";
    Node MOVES_CONCURRENT_MAX = "chronik.moves.concurrent.max": u32 = int(1, MAX).default("32").live(),
        "Maximum number of partitions that Chronik's own moves replicate at a time in the whole cluster; the others \
         are queued.";
    Node FOLLOWER_REPLICATION_THROTTLED_RATE = "follower.replication.throttled.rate":
        Option<u64> = long(0, MAX).live().cluster_only(),
        "Bytes per second that a broker receives for its out-of-sync replicas in \
         follower.replication.throttled.replicas; unset is unlimited, and 0 pauses them.";
    Node LEADER_REPLICATION_THROTTLED_RATE = "leader.replication.throttled.rate":
        Option<u64> = long(0, MAX).live().cluster_only(),
        "Bytes per second that a broker sends to out-of-sync followers of the partitions in \
         leader.replication.throttled.replicas; unset is unlimited, and 0 pauses them.";
    Topic | Node UNCLEAN_LEADER_ELECTION_ENABLE = "unclean.leader.election.enable":
        bool = boolean().default("false").live().cluster_only().can_delete(),
        "Whether a replica outside the ISR can be elected leader as a last resort (unclean election), which can lose \
         records.";
    Topic FOLLOWER_REPLICATION_THROTTLED_REPLICAS = "follower.replication.throttled.replicas": String = replicas(),
        "Replicas whose replication is throttled on the follower: partition:broker pairs, or *.";
    Topic LEADER_REPLICATION_THROTTLED_REPLICAS = "leader.replication.throttled.replicas": String = replicas(),
        "Replicas whose replication is throttled on the leader: partition:broker pairs, or *.";
}
