//! Spawns the background tasks of a node.

use crate::listener::sessions;
use chronik_types::Principal;
use std::sync::Arc;

use chronik_io::task::Owners;
use chronik_raft::RaftNode;

use crate::listener::internal_client::InternalClient;
use crate::metadata::broker_sessions::BrokerSessions;
use crate::metadata::successor::Successors;
use crate::metadata::{clock_check, clock_jumps, lost_voters, membership};
use crate::services::Services;
use crate::tasks::lifecycle::{self, PreviousRun};
use crate::tasks::{
    alter_partition, cleanup, credentials, elections, history, liveness_probe, memory, moves,
    partition_maintenance, rebuilds, repair, retention, scrub, share, tls_renewal,
    transaction_markers, vote_offer,
};
use crate::telemetry::stalls;

/// Spawns the tasks that keep the node in its cluster and its replicas in sync.
pub(super) fn spawn_cluster_tasks(
    services: &Arc<Services>,
    raft: &RaftNode,
    sessions: Arc<BrokerSessions>,
    previous_run: &Arc<PreviousRun>,
    tasks: &mut Owners,
) {
    let health = || Arc::clone(&services.cluster_health);
    tasks.spawn("health", health().run(raft.clone(), sessions.timing()));
    let broker = &services.broker;
    let env = &broker.env;
    let replicas = &broker.replicas;
    let node = || Arc::clone(broker);
    let lifecycle = lifecycle::run(
        node(),
        Arc::clone(previous_run),
        raft.clone(),
        Arc::clone(&sessions),
    );
    tasks.spawn("lifecycle", lifecycle);
    tasks.spawn(
        "liveness probe",
        liveness_probe::probe_suspects(node(), sessions),
    );
    tasks.spawn("alter partition", alter_partition::run(node()));
    let successors = Successors::new(raft.clone(), broker.assessment.subscribe());
    let membership = membership::run(
        env.clock.clone(),
        broker.image.clone(),
        raft.clone(),
        successors,
    );
    tasks.spawn("membership", membership);
    let maintenance = partition_maintenance::run(node(), health(), raft.clone());
    tasks.spawn("partition maintenance", maintenance);
    let high_watermarks = Arc::clone(&replicas.replication().high_watermarks);
    tasks.spawn(
        "high watermark checkpoint",
        high_watermarks.keep(Arc::clone(replicas)),
    );
    tasks.spawn("elections", elections::run(node(), raft.clone()));
    tasks.spawn("moves", moves::run(node(), raft.clone()));
    tasks.spawn("replica lag", Arc::clone(replicas).watch_deadlines());
    let path = broker.data_dir.path.clone();
    let peers = Arc::clone(&broker.peers);
    let watch = lost_voters::watch(env.clone(), path, raft.clone(), peers);
    tasks.spawn("lost voters", watch);
    let check = clock_check::run(env.clock.clone(), raft.clone(), Arc::clone(&broker.peers));
    tasks.spawn("clock check", check);
    let store = clock_jumps::keep_storing(env.clone(), broker.data_dir.path.clone());
    tasks.spawn("clock file", store);
}

/// Spawns the tasks that need only the broker and its services.
pub(super) fn spawn_local_tasks(services: &Arc<Services>, tasks: &mut Owners) {
    let Services {
        broker,
        remote,
        shares,
        ..
    } = &**services;
    let node = Arc::clone(broker);
    tasks.spawn("disk space", async move { node.disk_space.watch().await });
    let node = Arc::clone(broker);
    tasks.spawn("audit", async move {
        node.security.audit.report_dropped().await
    });
    if !broker.security.tls.listeners().is_empty() {
        tasks.spawn("tls reload", tls_renewal::run(Arc::clone(broker)));
    }
    tasks.spawn(
        "node settings",
        crate::tasks::node_settings::share(Arc::clone(broker)),
    );
    tasks.spawn("vote offer", vote_offer::run(Arc::clone(broker)));
    tasks.spawn("credentials", credentials::run(Arc::clone(broker)));
    if broker.security.oidc.is_some() {
        tasks.spawn(
            "session refresh",
            sessions::refresh::run(Arc::clone(broker)),
        );
    }
    for (listener, jwks) in &broker.security.sasl.jwks {
        tasks.spawn("jwks", Arc::clone(jwks).refresh(listener.clone()));
    }
    tasks.spawn(
        "transaction markers",
        transaction_markers::run(Arc::clone(broker)),
    );
    tasks.spawn("share groups", share::maintain(Arc::clone(shares)));
    tasks.spawn(
        "dead letters",
        share::write_dead_letters(Arc::clone(shares)),
    );
    if remote.has_store() {
        tasks.spawn("backup", crate::remote::run(Arc::clone(remote)));
        tasks.spawn(
            "evicted segments",
            retention::free_evicted(Arc::clone(broker)),
        );
    }
    let node = Arc::clone(services);
    let source = InternalClient::new(services, Principal::table_writer());
    tasks.spawn(
        "tables",
        async move { node.tables.run(Arc::new(source)).await },
    );
    // Diagnostics use the same principal as the client that applies the `chronik.apply` files. They have no principal
    // of their own, because older nodes would deny an unknown principal during a rolling upgrade.
    let access = Arc::new(InternalClient::new(services, Principal::startup_files()));
    tasks.spawn("trash", crate::tasks::trash::run(Arc::clone(broker)));
    let merges = crate::tasks::merge::run(Arc::clone(broker), access.clone());
    tasks.spawn("merges", merges);
    tasks.spawn("diagnostics", Arc::clone(&services.diagnostics).run(access));
    tasks.spawn("memory", memory::run(Arc::clone(broker)));
    tasks.spawn("scrub", scrub::run(Arc::clone(broker)));
    tasks.spawn("cleanup", cleanup::run(Arc::clone(broker)));
    tasks.spawn("rebuilds", rebuilds::run(Arc::clone(broker)));
    tasks.spawn("repair", repair::run(Arc::clone(services)));
    let node = Arc::clone(broker);
    tasks.spawn("traffic history", history::sample_traffic(node));
    tasks.spawn("group history", history::sample_groups(Arc::clone(broker)));
    tasks.spawn("stalls", stalls::log(broker.env.clone()));
    let node = Arc::clone(broker);
    tasks.spawn("retention", async move { retention::run(&node).await });
    tasks.spawn(
        "full disks",
        crate::tasks::full_disks::run(Arc::clone(broker)),
    );
    tasks.spawn("disk room", retention::make_room(Arc::clone(broker)));
    let node = Arc::clone(broker);
    tasks.spawn("producer expiry", async move {
        retention::expire_producers(&node).await
    });
}
