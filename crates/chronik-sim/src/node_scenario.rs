//! One real node on a simulated disk, clients that write and read, and faults drawn from the seed.
//!
//! ```text
//! start ─► topic ─► clients work, fault after fault ─► faults end ─► groups stable
//!       ─► clients end
//!       ─► every partition takes a write ─► everything is read ─► the history is checked
//! ```
//! A run checks that:
//! - I1, I2, I7, I9 and I10 hold, using the checker of `chronik-verify`;
//! - records are unchanged byte for byte, and log end offsets never decrease;
//! - the node exits only if its disk fails, and always restarts with intact logs (I13);
//! - nothing panics, and everything finishes within a bounded time after the last fault.
//!
//! Out of scope: other nodes, static members, transactions, retention and bit rot.

use std::time::Duration;

use chronik_types::ChronikVersion;
use tracing::Level;

use crate::clients::Clients;
use crate::machine::{Plan, Variant};
use crate::machine_fault::{MachineFault, millis};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::world::{Stuck, World};

/// The event that recovery logs when a log has lost synced bytes.
const LOG_OFFLINE: &str = r#"event="log_offline""#;

/// Runs a seed to its end.
#[must_use]
pub fn run(seed: u64, variant: Variant, level: Level) -> Report {
    let plan = Plan {
        seed,
        variant,
        machines: 1,
        founders: 1,
        initial_level: ChronikVersion::NEWEST,
        settings: match variant {
            Variant::Honest => Settings::draw(seed),
            // Use one large journal file. With a second file, the node itself would detect the data loss in the first
            // file, but this variant tests that the checker detects the loss.
            Variant::LyingJournal => Settings::FIXED.with_journal_file_bytes(32 << 20),
        },
    };
    let load = Load {
        replicas: 1,
        pause_max: 60,
    };
    run_scenario(plan, level, &load, run_steps)
}

fn run_steps(world: &mut World<'_>, clients: &Clients) -> Result<(), Stuck> {
    world.start("admin", clients.clone().create_topic());
    world.until_clients_end("the topic is not created")?;

    world.start_clients(clients);
    for _ in 0..3 + world.rng.below(4) {
        world.run_for(millis(&world.rng, 100, 1200))?;
        let fault = MachineFault::draw(&world.rng);
        world.inject_fault(0, fault)?;
    }
    world.note("no more faults");
    world.until_ready()?;
    // The faults of this scenario never corrupt synced data, so no log may go offline.
    if world.plan.variant == Variant::Honest && world.recorder.has_noted(0, LOG_OFFLINE) {
        return Err(Stuck(
            "I13: recovery finds a log corrupt after a crash".to_owned(),
        ));
    }
    world.run_for(Duration::from_millis(500))?;
    world.until_groups_are_stable(clients)?;
    world.end_clients(clients)
}
