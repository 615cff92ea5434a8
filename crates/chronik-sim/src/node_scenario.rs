//! One real node on a simulated disk, clients that write and read, and trouble from the seed.
//!
//! ```text
//! start ─► topic ─► clients at work, trouble after trouble ─► all healed ─► groups stable
//!       ─► clients end
//!       ─► every partition takes a write ─► everything is read ─► the checker judges
//! ```
//! Checked: I1, I2, I7, I9, I10 by the checker of `chronik-verify`, contents byte by byte, log
//! ends that never go back, that the node ends itself only where a disk fails, that it always comes
//! back with intact logs (I13), that nothing panics, and that after the last trouble everything ends within bounded time.
//! Absent: other nodes, static members, transactions, retention and bit rot.

use std::time::Duration;

use chronik_types::ChronikVersion;
use tracing::Level;

use crate::clients::Clients;
use crate::machine::{Plan, Variant};
use crate::run::{Load, Report, run as run_scenario};
use crate::settings::Settings;
use crate::trouble::{Trouble, millis};
use crate::world::{Stuck, World};

/// What recovery logs about a log that lacks synced bytes.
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
            // A second journal file would show the node what the first lacks, and this variant tests
            // the checker.
            Variant::LyingJournal => Settings::FIXED.with_journal_file_bytes(32 << 20),
        },
    };
    let load = Load {
        replicas: 1,
        pause_max: 60,
    };
    run_scenario(plan, level, &load, all)
}

fn all(world: &mut World<'_>, clients: &Clients) -> Result<(), Stuck> {
    world.start("admin", clients.clone().create_topic());
    world.until_clients_end("the topic is not created")?;

    world.start_clients(clients);
    for _ in 0..3 + world.rng.below(4) {
        world.run_for(millis(&world.rng, 100, 1200))?;
        let trouble = Trouble::draw(&world.rng);
        world.make(0, trouble)?;
    }
    world.note("no more trouble");
    world.until_ready()?;
    // These faults corrupt nothing that was synced.
    if world.plan.variant == Variant::Honest && world.recorder.has_noted(0, LOG_OFFLINE) {
        return Err(Stuck(
            "I13: recovery finds a log corrupt after a crash".to_owned(),
        ));
    }
    world.run_for(Duration::from_millis(500))?;
    world.until_groups_are_stable(clients)?;
    world.end_clients(clients)
}
