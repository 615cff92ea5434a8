//! Whether a change can be undone.

use std::time::Duration;

use chronik_client::Client;
use chronik_types::words::{counted, span};
use serde::Serialize;

/// Whether a change can be undone, with a sentence that says so.
#[derive(Serialize, Clone, PartialEq, Eq, Debug)]
pub struct Undo {
    pub is_possible: bool,
    pub text: String,
}

impl Undo {
    /// For a deletion of topics or records, which needs room on every node.
    pub async fn of_records(client: &Client) -> Self {
        match client.undo_time().await {
            Ok(kept_ms) => Self::within(kept_ms, ", unless a disk needs the room"),
            Err(obstacle) => Self::impossible(&obstacle),
        }
    }

    /// For a change of a group's offsets.
    pub async fn of_offsets(client: &Client) -> Self {
        match client.trash().await {
            Ok(trash) if trash.kept_ms > 0 => Self::within(trash.kept_ms, ""),
            Ok(trash) => Self::impossible(&trash.obstacle.unwrap_or_default()),
            Err(_) => Self::impossible("this cluster has no trash"),
        }
    }

    /// Adds the loss of a share group's failed jobs to the effects of deleting its offsets.
    pub fn add_failed_jobs(&mut self, effects: &mut Vec<String>, group: &str, jobs: i64) {
        if let Ok(jobs @ 1..) = usize::try_from(jobs) {
            effects.push(format!(
                "this discards {} of group {group}",
                counted(jobs, "failed job")
            ));
            *self = Self::impossible("an undo brings back only the offsets");
        }
    }

    pub fn impossible(cause: &str) -> Self {
        Self {
            is_possible: false,
            text: format!("this cannot be undone: {cause}"),
        }
    }

    fn within(kept_ms: u64, limit: &str) -> Self {
        let time = span(Duration::from_millis(kept_ms));
        Self {
            is_possible: true,
            text: format!("this can be undone for {time}{limit}"),
        }
    }
}
