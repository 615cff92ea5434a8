//! The resource usage of this process, from `/proc`. A value is `None` if the system does not report it.

use std::time::Duration;

/// The unit of times in `/proc` (`USER_HZ`), which Linux keeps at 100 per second.
const TICK_MS: u64 = 10;

/// The resource usage of the process at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessUsage {
    /// User and system time of all threads.
    pub cpu: Option<Duration>,
    /// When the process started, since the Unix epoch.
    pub started: Option<Duration>,
    /// Resident memory.
    pub resident_bytes: Option<u64>,
    /// Virtual memory.
    pub virtual_bytes: Option<u64>,
    /// The number of threads.
    pub threads: Option<u64>,
    /// Open file descriptors.
    pub open_files: Option<u64>,
}

impl ProcessUsage {
    /// Reads the present values. Lists all file descriptors, so it may take milliseconds.
    #[must_use]
    pub fn read() -> Self {
        #[cfg(target_os = "macos")]
        if let Some(usage) = crate::macos::process_usage() {
            return usage;
        }
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let descriptors = std::fs::read_dir("/proc/self/fd").ok();
        Self {
            // The descriptor that the listing itself uses is not counted.
            open_files: descriptors.map(|all| all.count().saturating_sub(1) as u64),
            ..Self::parse(
                &read("/proc/self/stat"),
                &read("/proc/self/status"),
                &read("/proc/stat"),
            )
        }
    }

    fn parse(stat: &str, status: &str, system_stat: &str) -> Self {
        // Fields are numbered as in proc(5). Counting starts after the last `)`, because the second field is the
        // command name, which may contain any character.
        let ticks = |field: usize| {
            let (_, after_command) = stat.rsplit_once(')')?;
            let ticks: u64 = after_command
                .split_whitespace()
                .nth(field - 3)?
                .parse()
                .ok()?;
            Some(Duration::from_millis(ticks.saturating_mul(TICK_MS)))
        };
        let number = |text: &str, name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        };
        let bytes = |name| number(status, name).map(|kib| kib.saturating_mul(1024));
        let booted = number(system_stat, "btime").map(Duration::from_secs);
        Self {
            cpu: ticks(14).zip(ticks(15)).map(|(user, system)| user + system),
            started: booted.zip(ticks(22)).map(|(booted, after)| booted + after),
            resident_bytes: bytes("VmRSS:"),
            virtual_bytes: bytes("VmSize:"),
            threads: number(status, "Threads:"),
            open_files: None,
        }
    }
}
