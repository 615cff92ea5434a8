//! Reads a running process's CPU time, memory and I/O counters from `/proc`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use crate::Failure;

/// A snapshot of the CPU time that a process's threads have used.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Cpu {
    /// The CPU time of each live thread, in nanoseconds.
    by_thread: BTreeMap<u32, u64>,
    /// The user and system time of all threads, including those that have exited, in ticks of 10 ms.
    ticks: [u64; 2],
}

impl Cpu {
    /// Reads the current CPU time of a process.
    pub(crate) fn of(pid: u32) -> Result<Self, Failure> {
        let tasks = PathBuf::from(format!("/proc/{pid}/task"));
        let entries = std::fs::read_dir(&tasks).map_err(Failure::io(tasks.display()))?;
        let mut by_thread = BTreeMap::new();
        for entry in entries.flatten() {
            // A thread may exit between the directory listing and this read.
            let nanos = std::fs::read_to_string(entry.path().join("schedstat"));
            let nanos = nanos.ok().and_then(|text| first_number(&text));
            let thread = entry.file_name().to_str().and_then(|id| id.parse().ok());
            by_thread.extend(thread.zip(nanos));
        }
        let stat = read(pid, "stat")?;
        Ok(Self {
            by_thread,
            ticks: ticks(&stat).ok_or_else(|| Failure::new("/proc/PID/stat is unreadable"))?,
        })
    }

    /// Returns the CPU time used since `earlier`. The result is normally the exact sum over the live threads. That sum
    /// misses threads that have exited, so the process's coarser tick count is used instead if it exceeds the sum by
    /// more than the rounding error of 20 ms.
    pub(crate) fn since(&self, earlier: &Self) -> Duration {
        let of_thread = |(thread, nanos): (&u32, &u64)| {
            nanos
                - earlier
                    .by_thread
                    .get(thread)
                    .copied()
                    .unwrap_or(0)
                    .min(*nanos)
        };
        let fine = Duration::from_nanos(self.by_thread.iter().map(of_thread).sum());
        let [user, system] = self.user_and_system_since(earlier);
        if user + system > fine + Duration::from_millis(20) {
            user + system
        } else {
            fine
        }
    }

    /// The part of [`Self::since`] that the compiler threads of a JVM have used.
    pub(crate) fn compiling_since(&self, earlier: &Self, pid: u32) -> Duration {
        let is_compiler = |thread: &u32| {
            read(pid, &format!("task/{thread}/comm"))
                .is_ok_and(|name| name.contains(" CompilerThre"))
        };
        let compilers = self
            .by_thread
            .iter()
            .filter(|(thread, _)| is_compiler(thread));
        let used = compilers.map(|(thread, nanos)| {
            nanos.saturating_sub(earlier.by_thread.get(thread).copied().unwrap_or(0))
        });
        Duration::from_nanos(used.sum())
    }

    /// Returns the user and the system time used since `earlier`, with a resolution of 10 ms.
    pub(crate) fn user_and_system_since(&self, earlier: &Self) -> [Duration; 2] {
        [0, 1].map(|kind| Duration::from_millis(10 * (self.ticks[kind] - earlier.ticks[kind])))
    }
}

/// The CPU ticks of all cores so far, by category (see proc_stat(5)). If Linux does not report the ticks, the shares
/// that are computed from them are NaN.
pub(crate) struct MachineTime([f64; 8]);

impl MachineTime {
    pub(crate) fn now() -> Self {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let mut ticks = stat.split_whitespace().skip(1).flat_map(str::parse);
        Self(std::array::from_fn(|_| ticks.next().unwrap_or(0.0)))
    }

    pub(crate) fn is_known(&self) -> bool {
        self.0.iter().any(|ticks| *ticks > 0.0)
    }

    pub(crate) fn busy_since(&self, earlier: &Self) -> f64 {
        1.0 - self.share(earlier, 3..5)
    }

    pub(crate) fn stolen_since(&self, earlier: &Self) -> f64 {
        self.share(earlier, 7..8)
    }

    fn share(&self, earlier: &Self, columns: Range<usize>) -> f64 {
        let ticks = |columns: Range<usize>| {
            columns
                .map(|column| self.0[column] - earlier.0[column])
                .sum::<f64>()
        };
        ticks(columns) / ticks(0..8)
    }
}

/// Bytes that a process has read since its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BytesRead {
    /// The bytes read through system calls, including from sockets.
    pub(crate) by_calls: u64,
    /// The bytes read from the storage device.
    pub(crate) from_disk: u64,
}

impl BytesRead {
    /// Reads the current counters of a process.
    pub(crate) fn of(pid: u32) -> Result<Self, Failure> {
        let text = read(pid, "io")?;
        let of = |key| labelled(&text, key).ok_or_else(|| Failure::new("no I/O accounting"));
        Ok(Self {
            by_calls: of("rchar:")?,
            from_disk: of("read_bytes:")?,
        })
    }
}

/// Bytes that a process has written through system calls since its start.
pub(crate) fn bytes_written(pid: u32) -> Result<u64, Failure> {
    labelled(&read(pid, "io")?, "wchar:").ok_or_else(|| Failure::new("no I/O accounting"))
}

/// Resident memory in bytes (VmRSS).
pub(crate) fn resident_bytes(pid: u32) -> Result<u64, Failure> {
    status_bytes(pid, "VmRSS:")
}

/// The part of the resident memory that no file backs (RssAnon).
pub(crate) fn anonymous_bytes(pid: u32) -> Result<u64, Failure> {
    status_bytes(pid, "RssAnon:")
}

fn status_bytes(pid: u32, label: &str) -> Result<u64, Failure> {
    labelled(&read(pid, "status")?, label)
        .map(|kib| kib * 1024)
        .ok_or_else(|| Failure::new(format!("/proc/{pid}/status has no line {label}")))
}

fn read(pid: u32, file: &str) -> Result<String, Failure> {
    let path = format!("/proc/{pid}/{file}");
    std::fs::read_to_string(&path).map_err(Failure::io(path))
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

/// The number after a label at the beginning of a line.
fn labelled(text: &str, label: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    first_number(line)
}

/// Parses the user and system time from `/proc/PID/stat`. The command name before them may contain spaces and brackets.
fn ticks(stat: &str) -> Option<[u64; 2]> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some([user, system])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        let stat = "7 (a b) c) S 1 2 3 4 5 6 7 8 9 10 111 22 0 0";
        assert_eq!(ticks(stat), Some([111, 22]));
        assert_eq!(
            labelled("VmHWM:\t 9 kB\nVmRSS:\t 12 kB\n", "VmRSS:"),
            Some(12)
        );
        assert_eq!(first_number("12345 678 9\n"), Some(12345));
    }

    #[test]
    fn cpu_time_is_summed_by_thread_and_falls_back_to_ticks_after_threads_exit() {
        let cpu = |threads: &[(u32, u64)], ticks| Cpu {
            by_thread: threads.iter().copied().collect(),
            ticks: [ticks, 0],
        };
        let before = cpu(&[(1, 100), (2, 5_000)], 10);
        let after = cpu(&[(1, 150), (3, 7)], 10);
        assert_eq!(after.since(&before), Duration::from_nanos(57));
        let ended = cpu(&[(1, 150)], 20);
        assert_eq!(ended.since(&before), Duration::from_millis(100));
    }

    #[test]
    fn our_own_process_has_used_cpu_and_memory() {
        let pid = std::process::id();
        assert!(resident_bytes(pid).unwrap() > 1 << 16);
        assert!(BytesRead::of(pid).unwrap().by_calls > 0);
        assert!(!Cpu::of(pid).unwrap().by_thread.is_empty());
    }
}
