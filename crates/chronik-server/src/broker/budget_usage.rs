//! Reports a node's usage of its long-lived resource budgets, for `chronik cluster status`, the console and `/metrics`.
//!
//! Out of scope: the memory for requests, responses and codecs. Those budgets are routinely exhausted whenever clients
//! are faster than the node, so only a long wait for them is reported, as a stall (`telemetry::stalls`).

use std::time::Duration;

use chronik_config::name;
use chronik_io::{ProcessUsage, task};
use chronik_metrics::Scrape;
use prometheus_client::metrics::MetricType;

use super::Broker;

/// Limits the wait for the coordinator shards, so that a hanging disk does not block a status request.
const SHARDS_WAIT_MAX: Duration = Duration::from_millis(500);

/// The usage and limit of one budget.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BudgetUsage {
    pub(crate) name: &'static str,
    pub(crate) used: u64,
    pub(crate) limit: u64,
    /// Whether exhausting the budget blocks new producers or consumers, or keeps a replica out of sync.
    pub(crate) is_critical: bool,
    pub(crate) remedy: &'static str,
}

impl BudgetUsage {
    const fn new((name, used, limit): (&'static str, usize, usize), remedy: &'static str) -> Self {
        Self {
            name,
            used: used as u64,
            limit: limit as u64,
            is_critical: false,
            remedy,
        }
    }

    const fn critical(self) -> Self {
        Self {
            is_critical: true,
            ..self
        }
    }
}

impl Broker {
    /// Every budget that has a limit on this node.
    pub(crate) async fn budget_usage(&self) -> Vec<BudgetUsage> {
        let mut all = self.coordinator_budgets().await;
        let (used, limit) = self.replicas.logs().producer_memory();
        all.push(BudgetUsage::new(
            ("producer_memory", used, limit),
            "reuse producers, lower producer.id.expiration.ms, or raise chronik.memory.budget.bytes",
        ));
        all.extend(self.connection_budgets());
        all.extend(self.metadata_budgets());
        all.extend(self.disk_budget().await);
        all.extend(self.rebuild_budget());
        let open_files = task::blocking(ProcessUsage::read).await.open_files;
        all.extend(open_files.map(|used| BudgetUsage {
            used,
            ..BudgetUsage::new(
                ("open_files", 0, chronik_io::open_files_max()),
                "raise the open file limit",
            )
        }));
        all.retain(|budget| budget.limit > 0);
        all
    }

    async fn coordinator_budgets(&self) -> Vec<BudgetUsage> {
        let ids = self.transactions.memory();
        let groups = self.groups.memory();
        let mut all = vec![
            BudgetUsage::new(
                ("transaction_memory", ids.used(), ids.max()),
                "reuse transactional ids, or raise chronik.memory.budget.bytes",
            ),
            BudgetUsage::new(
                ("group_memory", groups.used(), groups.max()),
                "delete unused groups, or raise chronik.memory.budget.bytes",
            ),
        ];
        let shards = tokio::time::timeout(SHARDS_WAIT_MAX, self.groups.shard_limit_usage());
        let shards = shards.await.into_iter().flatten();
        all.extend(shards.map(|usage| BudgetUsage::new(usage, "delete or shrink consumer groups")));
        all.into_iter().map(BudgetUsage::critical).collect()
    }

    fn connection_budgets(&self) -> [BudgetUsage; 5] {
        let image = self.image();
        let slots = &self.budgets.connection_slots.regular;
        let pool = &self.budgets.connections;
        let shares = &self.budgets.share_sessions;
        let max = self.in_force(&image).broker(name::MAX_CONNECTIONS);
        let max = max.and_then(|max| max.text.trim().parse().ok());
        let open = self.security.quotas.connection_count();
        let sessions = self.fetch_sessions.count();
        [
            BudgetUsage::new(
                ("connection_memory", slots.used(), slots.total()),
                "close idle clients, or raise chronik.memory.budget.bytes and the open file limit",
            )
            .critical(),
            BudgetUsage::new(
                ("connections", open, max.unwrap_or(0)),
                "close idle clients, or raise max.connections",
            ),
            BudgetUsage::new(
                ("fetch_sessions", sessions, self.config.fetch_sessions_max),
                "raise max.incremental.fetch.session.cache.slots",
            ),
            BudgetUsage::new(
                ("share_sessions", shares.used(), shares.total()),
                "raise group.share.max.share.sessions",
            ),
            BudgetUsage::new(
                ("fetch_session_memory", pool.used(), pool.total()),
                "raise chronik.memory.budget.bytes",
            ),
        ]
    }

    /// Returns the usage of the metadata limits. Every node reports its own partition limit, but only the controller
    /// reports the cluster-wide limits.
    fn metadata_budgets(&self) -> Vec<BudgetUsage> {
        let image = self.image();
        let config = &self.config;
        let replicas = image.replica_count(config.node_id);
        let mut all = vec![BudgetUsage::new(
            ("partitions", replicas, config.partitions_per_node_max),
            "add a node and rebalance, or raise chronik.partitions.per.node.max",
        )];
        if self.quorum.is_led_here() {
            let remedy = "delete those that are no longer needed";
            all.extend(
                image
                    .limit_usage()
                    .map(|usage| BudgetUsage::new(usage, remedy)),
            );
        }
        all
    }

    /// The disk space for rebuilding replicas. This budget is reported only when a lack of space blocks every rebuild.
    fn rebuild_budget(&self) -> Option<BudgetUsage> {
        let (needed, available) = (*self.replicas.replication().rebuild_shortage.read())?;
        Some(BudgetUsage {
            name: "rebuild_space",
            used: needed,
            limit: available.max(1),
            is_critical: true,
            remedy: "grow the volume, or delete the -stale directory that the node's log names (rebuild_lacks_space) \
                     while the other replicas of that partition are in sync",
        })
    }

    /// Returns the disk budget: its usage is the size of the logs, and its limit is the size that they can grow to.
    /// Other programs' files on the volume are not counted in either number.
    async fn disk_budget(&self) -> Option<BudgetUsage> {
        let usable = self.disk_space.usable(self.disk_space.latest()?);
        let used = self.disk_space.log_bytes().await;
        Some(BudgetUsage {
            name: "disk_space",
            used,
            limit: used.saturating_add(usable),
            is_critical: false,
            remedy: "lower the retention, delete records, or grow the volume",
        })
    }
}

/// Adds the gauges of the budgets to a scrape of `/metrics`.
pub(crate) fn add_metrics(scrape: &mut Scrape, budgets: &[BudgetUsage]) {
    let help = "The used part of a budget, in bytes or entries.";
    let used = scrape.family(MetricType::Gauge, "budget_used", help);
    for budget in budgets {
        used.add(&[("budget", budget.name)], budget.used);
    }
    let help = "The size of a budget, in bytes or entries.";
    let limit = scrape.family(MetricType::Gauge, "budget_limit", help);
    for budget in budgets {
        limit.add(&[("budget", budget.name)], budget.limit);
    }
}
