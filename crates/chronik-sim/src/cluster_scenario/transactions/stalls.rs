//! Stalls individual connections while the other connections between the same hosts continue, so that requests overtake
//! each other. The simulated network holds back all messages, and each step releases only the messages of the
//! connections that are not stalled.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use chronik_io::Rng;
use turmoil::{Protocol, Segment};

use crate::clients::TRANSACTIONAL_ID_PREFIX;
use crate::machine::INTERNAL_PORT;
use crate::world::{Link, World};

/// Which connections stall.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Target {
    /// On average one connection in this many stalls, in one direction. The choice changes with each period.
    OneIn(u64),
    /// The coordinators' responses to partition leaders are delivered only once per period.
    Verification,
    /// The coordinators' records are delivered to their followers only once per period.
    Replication,
}

pub(super) struct Stalls {
    pub(super) target: Target,
    period_ms: u64,
    seed: u64,
    links: Vec<Link>,
    /// The source and destination address of each TCP stream that was found to carry the traffic that `target` selects.
    slow: BTreeSet<(SocketAddr, SocketAddr)>,
}

impl Stalls {
    pub(super) fn begin(world: &World<'_>, target: Target, period_ms: u64) -> Self {
        world.note(&format!(
            "fault: connections stall: {target:?}, {period_ms} ms"
        ));
        let mut links = Vec::new();
        for (index, machine) in world.nodes().iter().enumerate() {
            let others = world.others(index).into_iter();
            links.extend(others.map(|other| (machine.name, other)));
        }
        for (one, other) in &links {
            world.sim.hold(*one, *other);
        }
        Self {
            target,
            period_ms,
            seed: world.rng.next_u64(),
            links,
            slow: BTreeSet::new(),
        }
    }

    /// Delivers the messages of the connections that are not stalled. Called before each step.
    pub(super) fn deliver(&mut self, world: &World<'_>) {
        let now_ms = world.sim.elapsed().as_millis() as u64;
        world.sim.links(|links| {
            for message in links.flatten() {
                if !self.is_stalled(now_ms, message.pair(), message.protocol()) {
                    message.deliver();
                }
            }
        });
    }

    pub(super) fn end(self, world: &World<'_>) {
        for (one, other) in self.links {
            world.sim.release(one, other);
        }
    }

    fn is_stalled(
        &mut self,
        now_ms: u64,
        (from, to): (SocketAddr, SocketAddr),
        message: &Protocol,
    ) -> bool {
        // The streams to stall are recognised by a transactional id in their bytes. Between nodes, only verification
        // requests and the coordinators' replicated records contain such an id.
        let stream = match self.target {
            Target::OneIn(count) => {
                let ports = u64::from(from.port()) << 16 | u64::from(to.port());
                let period = now_ms / self.period_ms;
                return Rng::seeded(self.seed ^ period << 32 ^ ports).below(count) == 0;
            }
            Target::Verification => (to, from),
            Target::Replication => (from, to),
        };
        if stream.0.port() == INTERNAL_PORT && names_transactional_id(message) {
            self.slow.insert(stream);
        }
        self.slow.contains(&(from, to)) && !now_ms.is_multiple_of(self.period_ms)
    }
}

fn names_transactional_id(message: &Protocol) -> bool {
    let Protocol::Tcp(Segment::Data(_, bytes)) = message else {
        return false;
    };
    let prefix = TRANSACTIONAL_ID_PREFIX.as_bytes();
    bytes.windows(prefix.len()).any(|window| window == prefix)
}
