//! Selects one of the scenarios that draw their faults from a seed.

use tracing::Level;

use crate::cluster_scenario::{self, Kind};
use crate::{Report, Variant, damage, liveness, node_scenario};

/// A scenario with random faults.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Scenario {
    /// [`node_scenario`]
    Node,
    /// [`cluster_scenario`]
    Cluster,
    /// [`cluster_scenario::transactions`]
    Transactions,
    /// [`cluster_scenario::absences`]
    Absences,
    /// [`cluster_scenario::groups`]
    Groups,
    /// [`cluster_scenario::registry`]
    Registry,
    /// [`cluster_scenario::backup`]
    Backup,
    /// [`cluster_scenario::migration`]
    Migration,
    /// [`cluster_scenario::flipped_bits`]
    FlippedBits,
    /// [`damage`]
    Damage,
    /// [`damage::lost_tail`]
    LostTail,
    /// An operator's mistake; each seed is a cell of that matrix.
    Mistakes,
    /// [`crate::slips`]
    Slips,
    /// [`crate::undo`]
    Undo,
    /// [`liveness`]
    Liveness,
    /// [`liveness::comparison`]
    Comparison,
    /// [`liveness::flapping`]
    Flapping,
    /// [`liveness::intermittent_loss`]
    IntermittentLoss,
}

impl Scenario {
    /// The scenario's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Cluster => "cluster",
            Self::Transactions => "transactions",
            Self::Absences => "absences",
            Self::Groups => "groups",
            Self::Registry => "registry",
            Self::Backup => "backup",
            Self::Migration => "migration",
            Self::FlippedBits => "flipped-bits",
            Self::Damage => "damage",
            Self::LostTail => "lost-tail",
            Self::Mistakes => "mistakes",
            Self::Slips => "slips",
            Self::Undo => "undo",
            Self::Liveness => "liveness",
            Self::Comparison => "comparison",
            Self::Flapping => "flapping",
            Self::IntermittentLoss => "intermittent-loss",
        }
    }

    /// Runs one seed. `only` limits a cluster's faults to one kind.
    #[must_use]
    pub fn run(self, seed: u64, only: Option<Kind>, level: Level) -> Report {
        match self {
            Self::Node => node_scenario::run(seed, Variant::Honest, level),
            Self::Cluster => cluster_scenario::run(seed, only, level),
            Self::Transactions => cluster_scenario::transactions::run(seed, only, level),
            Self::Absences => cluster_scenario::absences::run(seed, only, level),
            Self::Groups => cluster_scenario::groups::run(seed, only, level),
            Self::Registry => cluster_scenario::registry::run(seed, only, level),
            Self::Backup => cluster_scenario::backup::run(seed, only, level),
            Self::Migration => cluster_scenario::migration::run(seed, only, level),
            Self::FlippedBits => cluster_scenario::flipped_bits::run(seed, level),
            Self::Damage => damage::run(seed, level),
            Self::LostTail => damage::lost_tail::run(seed, level),
            Self::Mistakes => damage::mistakes::run(seed, level),
            Self::Slips => crate::slips::run(seed, level),
            Self::Undo => crate::undo::run(seed, level),
            Self::Liveness => liveness::run(seed, level),
            Self::Comparison => liveness::comparison::run(seed, level).report,
            Self::Flapping => liveness::flapping(seed, level),
            Self::IntermittentLoss => liveness::intermittent_loss(seed, level),
        }
    }
}
