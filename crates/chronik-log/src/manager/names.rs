//! Tracks the directory names of the logs, so that no two logs share a directory.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::log::PartitionLog;

/// Directory names, compared as the filesystem compares them.
#[derive(Debug, Default)]
pub(super) struct DirectoryNames {
    /// Each name in lower case and in its original spelling.
    names: BTreeSet<(String, String)>,
    ignores_case: bool,
}

impl DirectoryNames {
    pub(super) fn of(logs: &[Arc<PartitionLog>], ignores_case: bool) -> Self {
        let names = logs.iter().map(|log| entry(log.dir_name())).collect();
        Self {
            names,
            ignores_case,
        }
    }

    /// If a log uses the directory `name`, returns that log's spelling of the name.
    pub(super) fn owner(&self, name: &str) -> Option<&str> {
        let folded = name.to_ascii_lowercase();
        let similar = self
            .names
            .range((folded.clone(), String::new())..)
            .take_while(|entry| entry.0 == folded);
        similar
            .map(|entry| entry.1.as_str())
            .find(|other| self.ignores_case || *other == name)
    }

    pub(super) fn insert(&mut self, name: &str) {
        self.names.insert(entry(name));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.names.remove(&entry(name));
    }
}

fn entry(name: &str) -> (String, String) {
    (name.to_ascii_lowercase(), name.to_owned())
}
