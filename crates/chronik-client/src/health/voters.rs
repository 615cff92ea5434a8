//! How many failures the metadata quorum tolerates.

use super::counted;
use super::overview::Overview;

/// The voters of a quorum that has a leader.
#[derive(Clone, Copy, Debug)]
pub struct Voters {
    pub count: usize,
    down: usize,
}

impl Voters {
    pub fn of(overview: &Overview) -> Option<Self> {
        let replicas = overview.quorum.as_ref().ok()?.replicas.iter();
        let voters = replicas.filter(|replica| replica.voter);
        Some(Self {
            count: voters.clone().count(),
            down: voters.filter(|voter| overview.is_down(voter)).count(),
        })
    }

    /// How many further voters may fail before the majority is lost.
    pub const fn failures_tolerated(self) -> usize {
        (self.count - self.down).saturating_sub(self.count / 2 + 1)
    }

    pub fn text(self) -> String {
        let down = match self.down {
            0 => String::new(),
            down => format!(", {down} down"),
        };
        let failures = counted(self.failures_tolerated(), "failure");
        format!(
            "{}{down}, tolerates {failures}",
            counted(self.count, "voter")
        )
    }
}

/// Warns if several nodes depend on a quorum that tolerates no failure even with all voters running.
pub(super) fn single_point_of_failure(overview: &Overview) -> Option<String> {
    let voters = Voters::of(overview)?.count;
    let nodes = overview.nodes.values();
    let brokers = nodes.filter(|node| node.registered.is_some()).count();
    if brokers < 2 || voters > 2 {
        return None;
    }
    let advice = match (overview.is_chronik(), brokers) {
        (false, _) => "",
        (true, 2) => {
            "; add a third node, and make all three voters with `chronik cluster add-voter`"
        }
        (true, _) => "; make three nodes voters with `chronik cluster add-voter`",
    };
    Some(format!(
        "single point of failure: the metadata quorum has {}, so the loss of one leaves the cluster without a controller{advice}",
        counted(voters, "voter")
    ))
}
