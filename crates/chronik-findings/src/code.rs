//! The codes of findings. A released code never changes its meaning. `docs/findings.md` is generated from this file.

use crate::Severity;

/// One kind of finding.
#[derive(Debug)]
pub struct Code {
    pub name: &'static str,
    /// The default severity. An individual finding may have another.
    pub severity: Severity,
    /// The number of further evaluation rounds (`chronik.findings.interval.ms`) for which a finding must persist before
    /// it becomes an alert. `None` if it never becomes an alert.
    pub delay: Option<u32>,
    /// The section of the reference page. Like `meaning` and `remedy`, it is Markdown.
    pub section: &'static str,
    pub meaning: &'static str,
    /// The default remedy. An individual finding may have a more specific one.
    pub remedy: &'static str,
}

impl Code {
    /// Whether the code is about security settings or ACLs.
    pub fn is_about_security(&self) -> bool {
        self.section == SECURITY_SETTINGS_DIFFER.section
    }
}

/// The findings that show that a node is down or unhealthy.
pub(crate) const OF_UNHEALTHY_NODE: &[&Code] = &[NODE_DOWN, NODE_UNHEALTHY, NO_CONTROLLER];
/// The findings that send no alert beside one of [`OF_UNHEALTHY_NODE`].
pub(crate) const CAUSED_BY_UNHEALTHY_NODE: &[&Code] = &[PARTITIONS_UNDER_REPLICATED];
/// The findings whose consequences may appear one round later.
pub(crate) const LEADING: &[&Code] = &[NODE_DOWN];
/// The findings that follow each other when a group is abandoned.
pub(crate) const OF_ABANDONED_GROUP: &[&Code] = &[
    GROUP_STOPPED,
    RECORDS_AT_RISK,
    RECORDS_LOST,
    OFFSETS_EXPIRING,
    OFFSETS_EXPIRED,
];
/// The findings that tell an operator that a group has stopped.
pub(crate) const OF_STOPPED_GROUP: &[&Code] = &[GROUP_STOPPED];
/// The findings that show that a group has no members.
pub(crate) const OF_IDLE_GROUP: &[&Code] = &[GROUP_STOPPED, OFFSETS_EXPIRING, OFFSETS_EXPIRED];

pub fn by_name(name: &str) -> Option<&'static Code> {
    ALL.iter().copied().find(|code| code.name == name)
}

macro_rules! codes {
    ($($section:literal {
        $($id:ident = $name:literal, $severity:ident, $delay:expr, $meaning:literal, $remedy:literal;)*
    })*) => {
        $($(pub const $id: &Code = &Code {
            name: $name,
            severity: Severity::$severity,
            delay: $delay,
            section: $section,
            meaning: $meaning,
            remedy: $remedy,
        };)*)*
        /// All codes, in the order in which findings of the same severity are listed.
        pub const ALL: &[&Code] = &[$($($id,)*)*];
    };
}

codes! {
    "The cluster" {
        NO_CONTROLLER = "no_controller", Problem, Some(2),
            "The metadata quorum has no leader.",
            "start the voters that are down, or repair the network between them; `chronik cluster status` names them";
        NODE_DOWN = "node_down", Problem, Some(4),
            "A node is fenced.",
            "start the node; if it runs, check its log and its network";
        NODE_UNHEALTHY = "node_unhealthy", Problem, Some(4),
            "A node is not ready, is behind, has stepped aside, or has a full or faulty disk.",
            "run `chronik cluster status`, and `chronik cluster events` for the node's warnings";
        NODE_CRASHING = "node_crashing", Problem, Some(0),
            "A node has started three times within 15 minutes without having been shut down. Three times within a day \
             are a warning. It ends when the node has run half again as long as between its crashes.",
            "look for the cause in the node's log and the system's, such as a memory limit or a failing liveness probe";
        OTHER_CLUSTER = "other_cluster", Problem, Some(2),
            "An address leads to a node of another cluster.",
            "correct the address in --bootstrap, or advertised.listeners of that node";
        NODES_MISSING = "nodes_missing", Problem, Some(4),
            "Fewer nodes have registered than `--nodes` requires.",
            "start the other nodes";
        LINK_FAULT = "link_fault", Problem, Some(4),
            "A link between two nodes fails. It is a warning if the link still works.",
            "check the firewall, the MTU and DNS between the two nodes";
        PARTITIONS_OFFLINE = "partitions_offline", Problem, Some(4),
            "Partitions have no working leader.",
            "start the nodes that hold them; `chronik cluster status` lists each partition with its reason";
        PARTITIONS_READ_ONLY = "partitions_read_only", Problem, Some(4),
            "A full disk makes partitions refuse writes.",
            "free disk space, or shorten a topic's retention with `chronik topic alter`";
        PARTITIONS_UNDER_MIN_ISR = "partitions_under_min_isr", Problem, Some(4),
            "Partitions refuse writes with `acks=all`.",
            "start the nodes that hold their other replicas; `chronik cluster status` lists them";
        PARTITIONS_STALLED = "partitions_stalled", Problem, Some(4),
            "Writes do not commit.",
            "`chronik cluster status` names the nodes that the partitions wait for";
        PARTITIONS_UNDER_REPLICATED = "partitions_under_replicated", Problem, Some(30),
            "Replicas are out of sync. It sends no alert while a node is down or unhealthy.",
            "`chronik cluster status` lists each replica with its reason";
        DUPLICATE_ADDRESS = "duplicate_address", Problem, Some(1),
            "Two nodes advertise the same address.",
            "give each node its own advertised.listeners";
        ADDRESS_UNREACHABLE = "address_unreachable", Warning, Some(4),
            "A node's advertised address takes no connections, while most others do. Only nodes with \
             `chronik.alerts.url` try that.",
            "correct advertised.listeners, or open the port";
        CERTIFICATE_EXPIRED = "certificate_expired", Problem, Some(0),
            "A certificate in the key store of a listener has expired.",
            "replace the file, which needs no restart; `chronik tls renew` renews Chronik's own certificates";
        CERTIFICATE_EXPIRING = "certificate_expiring", Warning, Some(0),
            "A certificate in the key store of a listener expires within 30 days, and within a fifth of its \
             validity. For a trust store, both codes are notes.",
            "replace the file, which needs no restart; `chronik tls renew` renews Chronik's own certificates";
        DISK_FILLING = "disk_filling", Warning, Some(2),
            "A disk will be full within 36 hours, in spite of retention. It is a note until the growth has lasted \
             for a twelfth of the time that is left.",
            "shorten the retention of the topic that grows, or enlarge the disk";
        UNCLEAN_ELECTION = "unclean_election", Warning, Some(0),
            "In the last day, a replica that may lack acknowledged records became a leader.",
            "send the lost records again from their source; `chronik cluster events --kind unclean_leader --since \
             1d` lists the partitions";
        COMPACTION_FAILING = "compaction_failing", Warning, Some(10),
            "A corrupt segment has stopped compaction.",
            "see `chronik topic salvage --dry-run`";
        REGISTRY_READ_ONLY = "registry_read_only", Warning, Some(1),
            "The schema registry refuses changes, because `_schemas` has unreadable records.",
            "`chronik cluster events --kind registry_read_only --since 7d` says why";
        BUDGET_USED = "budget_used", Warning, Some(10),
            "A node uses 90 % of a [budget](monitoring.md#budgets). A used-up one can be a problem.",
            "`chronik cluster status` lists the budgets that are nearly used up";
        BACKUP_FAILING = "backup_failing", Problem, Some(10),
            "The backup fails or is behind. A node without a store is a warning.",
            "see `chronik backup status`";
        TABLE_FAILING = "table_failing", Problem, Some(16),
            "A table is not written. One that is behind or has a gap is a warning.",
            "see `chronik table status`";
        TRANSACTION_HANGING = "transaction_hanging", Problem, Some(4),
            "A transaction that no coordinator will end blocks consumers.",
            "abort it with the command that `chronik txn find-hanging` prints";
        SINGLE_POINT_OF_FAILURE = "single_point_of_failure", Warning, Some(60),
            "The loss of one voter or one rack would stop the cluster or a partition.",
            "spread three voters, and the replicas, over three nodes or racks";
        CLOCK_SKEW = "clock_skew", Warning, Some(10),
            "A node's clock is so far off that it deletes nothing by time. Half a second is a note.",
            "synchronize the clocks";
        CLOCK_JUMPED = "clock_jumped", Warning, Some(2),
            "A node's clock has jumped by over 5 minutes, or the cluster was stopped for over an hour. The node \
             deletes nothing by time for 6 hours.",
            "if the node's clock is wrong, correct it now; otherwise wait";
        RETENTION_DIFFERS = "retention_differs", Warning, Some(60),
            "The nodes have different values of a setting that deletes data, so the safest one applies.",
            "give all nodes the same value, and restart them";
        FILES_NOT_APPLIED = "files_not_applied", Warning, Some(30),
            "The cluster does not match the files of `chronik.apply`.",
            "see `chronik diff`";
        ALERTS_FAILING = "alerts_failing", Warning, None,
            "Alerts or heartbeats cannot be delivered.",
            "check the receiver and its URL, then run `chronik alerts test`";
        UPGRADE_PENDING = "upgrade_pending", Note, None,
            "A rolling upgrade is unfinished.",
            "restart every node with the new binary, then run `chronik cluster upgrade`";
        DRAIN_STALLED = "drain_stalled", Note, None,
            "A drain does not proceed.",
            "see `chronik cluster moves`";
        NODE_UNREGISTERED = "node_unregistered", Note, None,
            "A node has the metadata, and is not a broker.",
            "wait until it has joined or left";
        TOPICS_UNREPLICATED = "topics_unreplicated", Note, None,
            "Topics have one replica in a cluster of three nodes or more.",
            "add replicas with `chronik topic alter`";
        NEXT_STEP = "next_step", Note, None,
            "Advice about nodes that are down.",
            "follow it, then run `chronik cluster status` again";
        NOT_CHECKED = "not_checked", Note, None,
            "Something could not be checked, or is not shown. `chronik security check` fails on it.",
            "try again once all nodes respond and run this release, or describe a single group";
    }
    "Security" {
        SECURITY_SETTINGS_DIFFER = "security_settings_differ", Problem, Some(4),
            "Nodes have different security settings. It is a problem if a node lets clients in that the others keep \
             out, and otherwise a warning. It is a note for 30 minutes after a restart, as in a rolling change, \
             unless an open node was restarted later than a closed one, or a closed one not at all.",
            "give all nodes the same settings, and restart the changed ones";
        PLACEHOLDER_SECRET = "placeholder_secret", Warning, Some(4),
            "A password or secret in the settings is an unexpanded placeholder such as `${NAME}`. A new node refuses \
             to start with it.",
            "replace the secret";
        ANONYMOUS_LISTENER = "anonymous_listener", Note, Some(4),
            "A Kafka listener needs no authentication. It is a warning if the listener has no protocol and a key \
             store is set.",
            "use SASL, or require a client certificate";
        ANONYMOUS_HTTP = "anonymous_http", Note, None,
            "Other machines can use the HTTP listener or the schema registry without a login.",
            "use SASL, or move the listener to loopback";
        OPEN_METRICS = "open_metrics", Note, None,
            "Other machines can read `/metrics` without a login.",
            "remove chronik.http.metrics.open";
        ANONYMOUS_REGISTRY = "anonymous_registry", Note, Some(120),
            "The schema registry serves clients without a login or TLS. It is a warning once every Kafka listener \
             authenticates.",
            "remove chronik.registry.allow.anonymous";
        UNENCRYPTED_CREDENTIALS = "unencrypted_credentials", Warning, Some(4),
            "PLAIN, OAUTHBEARER or HTTP logins come from other machines without TLS, or a URL of single sign-on is \
             not `https`.",
            "use SASL_SSL, chronik.http.tls and https";
        UNENCRYPTED_LISTENER = "unencrypted_listener", Note, None,
            "A Kafka listener serves other machines without TLS.",
            "use SSL or SASL_SSL";
        UNENCRYPTED_INTERNAL = "unencrypted_internal", Note, None,
            "Traffic between nodes on different machines may lack TLS.",
            "bring chronik.internal.tls to require";
        UNENCRYPTED_JWKS = "unencrypted_jwks", Warning, Some(4),
            "The JWKS comes from another machine over plain HTTP.",
            "use an https URL";
        JWKS_UNAVAILABLE = "jwks_unavailable", Warning, Some(20),
            "A listener cannot fetch its signing keys.",
            "see jwks_failed in the log";
        OIDC_UNAVAILABLE = "oidc_unavailable", Warning, Some(30),
            "The provider of single sign-on does not respond. Nodes check that \
             every 10 minutes; `chronik security check` also tries the client secret.",
            "check the provider and the chronik.oidc settings";
        OIDC_INCOMPLETE = "oidc_incomplete", Note, None,
            "Single sign-ons lack their name, their groups or a refresh token.",
            "correct the claims at the provider";
        OIDC_BROAD_RIGHTS = "oidc_broad_rights", Note, None,
            "`Oidc:*` may do more than read named resources, or has any right with Google.",
            "grant the rights to a group";
        ESCAPABLE_DENY = "escapable_deny", Note, None,
            "A person can escape a DENY with another name, or with a token that has the rights of `User:*`.",
            "deny a group, or remove the broad grant";
        NO_AUTHORIZER = "no_authorizer", Note, Some(4),
            "ACLs do not apply. It is a warning if `super.users`, `chronik.admin.credentials.file` or \
             `allow.everyone.if.no.acl.found=false` is set.",
            "set authorizer.class.name";
        ANONYMOUS_SUPER_USER = "anonymous_super_user", Note, None,
            "Clients without authentication are super users.",
            "remove User:ANONYMOUS from super.users";
        ALLOW_EVERYONE = "allow_everyone", Note, None,
            "Every client may use a resource that no ACL covers.",
            "remove allow.everyone.if.no.acl.found";
        UNMATCHABLE_ACL = "unmatchable_acl", Note, None,
            "A stored ACL can match no request: its host is a name or an invalid network, its principal is no \
             `User:` or `Group:`, [groups](single-sign-on.md#rights-for-groups) are off, or its topic name \
             contains `*`.",
            "remove or correct the ACL";
        INTERNAL_TOPICS_UNPROTECTED = "internal_topics_unprotected", Note, None,
            "A principal that is no administrator has all rights on internal topics.",
            "deny it those topics";
        NO_CLUSTER_SECRET = "no_cluster_secret", Note, Some(120),
            "Nodes do not authenticate each other. It is a warning with authentication or an authorizer.",
            "add a cluster secret";
        PREVIOUS_CLUSTER_SECRET = "previous_cluster_secret", Warning, Some(60),
            "A rotation of the cluster secret is unfinished. It is a note for 30 minutes after a restart.",
            "remove chronik.cluster.previous.secret in another rolling restart";
        NO_HOST_NAME_CHECK = "no_host_name_check", Note, None,
            "A node's certificate need not name its host.",
            "remove ssl.endpoint.identification.algorithm";
        NO_HTTP_LOGIN = "no_http_login", Warning, Some(4),
            "No [HTTP login](users.md#logins-over-http) can meet what the Kafka listeners require.",
            "have the HTTP listener request client certificates";
        HTTP_CERTIFICATE_LOGIN = "http_certificate_login", Warning, Some(4),
            "A certificate alone is an HTTP login, but no Kafka listener accepts it as one.",
            "remove ssl.client.auth from the HTTP listener";
        UNUSED_SETTING = "unused_setting", Warning, Some(4),
            "A key store, the first admin, the token key or `ssl.client.auth` has no listener for clients.",
            "give a listener the protocol SASL_SSL";
        WORLD_READABLE = "world_readable", Warning, Some(4),
            "Every user of the machine can read a private key, a password file, a cluster secret, or a configuration \
             file with a secret.",
            "restrict the file with chmod";
    }
    "Consumer groups" {
        RECORDS_LOST = "records_lost", Warning, Some(0),
            "Retention deleted records that a group had not read. It lasts until an hour after the group has moved on.",
            "send the records again from their source, and raise the topic's retention";
        RECORDS_AT_RISK = "records_at_risk", Warning, Some(0),
            "A group's oldest unread records have used up three quarters of their retention, and the group is not \
             catching up.",
            "raise the topic's retention, and start or add consumers";
        GROUP_STUCK = "group_stuck", Warning, Some(0),
            "A running group has committed nothing on a partition with unread records for 5 minutes, or for three \
             times its usual pause there.",
            "fix the consumer, or skip the record";
        GROUP_BLOCKED = "group_blocked", Warning, Some(0),
            "An open transaction has held a group back for that long.",
            "`chronik txn find-hanging --all` names the producer; make it finish, or end the transaction with \
             `chronik txn abort`";
        GROUP_STOPPED = "group_stopped", Warning, Some(0),
            "A group has had no members for 5 minutes while records arrive. It is a note for [jobs and console \
             consumers](monitoring.md#find-out-why-a-group-lags).",
            "start the consumers, or delete the group";
        GROUP_FALLING_BEHIND = "group_falling_behind", Warning, Some(0),
            "The lag has grown for 30 minutes, or for 6 hours if the rate of writes has doubled or was never \
             matched. It is a note after 5 minutes.",
            "add consumers or make them faster; `chronik quota list` shows whether a quota limits them";
        REBALANCE_LOOP = "rebalance_loop", Warning, Some(0),
            "Members joined and left three times in a row within 30 minutes, or the same members keep rebalancing. \
             It is a note if the group keeps up, and no member reports a poll timeout.",
            "check the consumers for restarts, and for batches that take longer than max.poll.interval.ms";
        TOPIC_UNASSIGNED = "topic_unassigned", Warning, Some(0),
            "For 6 minutes, no member has been assigned a topic that one subscribes to.",
            "give each application its own group.id; if there is only one, check that its user may describe the topic";
        OFFSETS_EXPIRING = "offsets_expiring", Warning, Some(0),
            "The offsets of a group without members expire within a day, or a quarter of `offsets.retention.minutes` \
             if that is less. It is a note if the group has read everything.",
            "start the consumers, or delete the group";
        OFFSETS_EXPIRED = "offsets_expired", Warning, Some(0),
            "The offsets of a group expired in the last hour.",
            "set the offsets before the consumers start";
        JOBS_FAILED = "jobs_failed", Warning, Some(0),
            "A share group has jobs that were rejected or are out of delivery attempts. It lasts until they are \
             retried or discarded, or retention deletes their records.",
            "read the workers' logs, and then retry or discard the jobs";
        KEY_BLOCKS_PARTITION = "key_blocks_partition", Warning, Some(4),
            "In a share group with key order, the records of a slow or failing key fill a partition's window of record \
             locks, so that other keys wait too.",
            "make the workers accept or reject the records of that key";
        DEAD_LETTERS_DROPPED = "dead_letters_dropped", Problem, Some(0),
            "A share group's dead-letter topic has refused letters. Their jobs are kept as failed.",
            "correct the settings of the dead-letter topic";
        DEAD_LETTERS_AT_RISK = "dead_letters_at_risk", Warning, Some(4),
            "A share group's dead-letter topic takes no records, so letters wait.",
            "create its dead-letter topic, or correct errors.deadletterqueue.topic.name";
    }
    "Clients" {
        RECORDS_TOO_LARGE = "records_too_large", Warning, Some(0),
            "A batch was larger than its topic allows.",
            "raise the topic's max.message.bytes, or send smaller records";
        TIMESTAMPS_REFUSED = "timestamps_refused", Warning, Some(0),
            "A batch was refused for its timestamps.",
            "send timestamps in milliseconds, and check the producer's clock";
        TIMESTAMPS_IN_SECONDS = "timestamps_in_seconds", Warning, Some(0),
            "Records have timestamps in seconds, so searches by time and consumers take them for decades old.",
            "send timestamps in milliseconds";
        RECORDS_REFUSED = "records_refused", Warning, Some(0),
            "A batch was refused as invalid, for example for a missing key or schema.",
            "correct the producer's records";
        TRANSACTIONAL_ID_SHARED = "transactional_id_shared", Warning, Some(0),
            "Producers with one transactional id were fenced on four connections.",
            "give each running producer its own transactional.id; if there is only one, raise its \
             transaction.timeout.ms";
        TLS_FAILING = "tls_failing", Warning, Some(2),
            "Five TLS handshakes from one address have failed, or went to a listener without TLS.",
            "give the client the listener's security.protocol; if it has that, correct its trust store or its \
             certificate";
        SASL_MISMATCH = "sasl_mismatch", Warning, Some(2),
            "Five connections from one address lacked SASL, or used it or a mechanism that the listener does not have.",
            "give the client the listener's security.protocol, and one of its sasl.enabled.mechanisms as \
             sasl.mechanism";
        LOGINS_FAILING = "logins_failing", Warning, Some(2),
            "Five logins from one address have failed within half an hour, on any nodes.",
            "correct the client's user name and password, or its token; `chronik user list` shows the users";
        REQUESTS_DENIED = "requests_denied", Warning, Some(2),
            "ACLs denied ten requests of a producer or consumer.",
            "grant it all that it needs with `chronik acl add`, which has --producer and --consumer for that";
        TOPIC_MISSING = "topic_missing", Warning, Some(2),
            "A producer has been asking for a topic that does not exist for a minute. It is a note for consumers, for \
             clients that do not ask for automatic creation, and for librdkafka after the topic was deleted.",
            "correct the name in the client, or create the topic";
        TOPIC_TYPO = "topic_typo", Warning, Some(0),
            "A client automatically created a topic whose name is one typo from another's. It lasts for an hour.",
            "correct the name in the client, and delete the topic";
        TOPIC_DELETED = "topic_deleted_in_use", Warning, Some(0),
            "A topic was deleted while connected clients were reading or writing it. It lasts for an hour, or until \
             the topic leaves the trash.",
            "run `chronik undo topic` if that was a mistake, or else stop the clients";
        TOPIC_RECREATED = "topic_recreated", Warning, Some(0),
            "A client automatically created a topic within an hour of its deletion, and the topic has lost its \
             partition count or its settings. It is a note if the topic had the defaults. It lasts for an hour.",
            "stop the client and delete the topic again, or run `chronik undo topic`";
        TRANSACTION_OPEN = "transaction_open", Note, Some(0),
            "A transaction has been open for 10 s. It is a warning while a group is blocked.",
            "make its producer finish, or end it with `chronik txn abort`";
        PRODUCER_CHURN = "producer_churn", Note, None,
            "A client opened 30 connections for one or two writes each.",
            "create one producer when the application starts, and share it";
        COMMIT_STORM = "commit_storm", Note, None,
            "A consumer commits more than 20 times a second.",
            "commit after each batch or at intervals, or limit the client with `chronik quota set`";
        HOT_PARTITION = "hot_partition", Note, None,
            "One of three or more partitions has 70 % of a topic's records.",
            "use keys with more distinct values, or no key; more partitions do not spread one key";
    }
    "Only in the description of a group" {
        REBALANCING = "rebalancing", Note, None,
            "The group is rebalancing.",
            "wait until it is stable";
        NOT_READY = "not_ready", Note, None,
            "A Streams group lacks a topic, or has one with the wrong number of partitions.",
            "create or correct the topic";
        NO_MEMBERS = "no_members", Note, None,
            "The group has unread records and no members.",
            "start its consumers";
        OFFLINE = "offline", Note, None,
            "The leader of a partition does not respond.",
            "see `chronik cluster status`";
        OPEN_TRANSACTION = "open_transaction", Note, None,
            "The group has read up to an open transaction.",
            "see `chronik txn find-hanging --all`";
        UNASSIGNED = "unassigned", Note, None,
            "A partition with unread records has no member.",
            "subscribe to the topic, or run `chronik group delete-offsets`";
        RECORDS_DELETED = "records_deleted", Note, None,
            "The committed offset is before the start of the log.",
            "choose where the group continues with `chronik group reset-offsets`";
        BEYOND_END = "beyond_end", Note, None,
            "The committed offset is beyond the end of the log.",
            "choose where the group continues with `chronik group reset-offsets`";
        NO_COMMIT = "no_commit", Note, None,
            "An assigned partition has no committed offset.",
            "wait for the first commit, or turn commits on";
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "# Findings

<!-- Generated from crates/chronik-findings/src/code.rs: UPDATE_EXPECT=1 cargo t -p chronik-findings reference -->

Each [finding](monitoring.md#findings) has one of these codes. After the code come its severity, and how long it must \
last before an alert is sent. A finding about a client ends 10 minutes after the fault was last seen, or after up to \
an hour if the fault keeps returning.

`chronik security check` lists the findings under *Security* and those about certificates, and fails on any of them.
";

    #[test]
    fn the_reference_is_current() {
        let mut page = HEAD.to_owned();
        for codes in ALL.chunk_by(|code, other| code.section == other.section) {
            page += &format!("\n## {}\n\n", codes[0].section);
            for Code {
                name,
                severity,
                delay,
                meaning,
                remedy,
                ..
            } in codes
            {
                let alert = match delay {
                    None => "no alert".to_owned(),
                    Some(0) => "at once".to_owned(),
                    Some(rounds) => crate::text::span(i64::from(*rounds) * 30_000),
                };
                page += &format!(
                    "- `{name}` ({}, {alert}): {meaning} Remedy: {remedy}.\n",
                    severity.name()
                );
            }
        }
        expect_test::expect_file!["../../../docs/findings.md"].assert_eq(&page);
    }
}
