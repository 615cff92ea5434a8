//! The standard `process_*` metrics of Prometheus. They have no prefix, so common dashboards find them.

use chronik_io::ProcessUsage;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

/// The OpenMetrics text of the values that the operating system reports, without the closing `# EOF`.
pub(crate) fn render(usage: &ProcessUsage, open_files_max: usize) -> String {
    let mut registry = Registry::with_prefix("process");
    if let Some(cpu) = usage.cpu {
        let seconds = ConstCounter::new(cpu.as_secs_f64());
        registry.register("cpu_seconds", "User and system CPU time", seconds);
    }
    if let Some(started) = usage.started {
        let help = "Start time of the process since the Unix epoch";
        let seconds = ConstGauge::new(started.as_secs_f64());
        registry.register("start_time_seconds", help, seconds);
    }
    let files_max = Some(open_files_max as u64);
    let is_countable = usage.resident_bytes.is_some_and(|bytes| bytes < 3 << 30);
    let heap_bytes = is_countable
        .then(chronik_io::allocator::allocated_bytes)
        .flatten();
    for (name, help, value) in [
        (
            "heap_bytes",
            "Memory that is allocated and not freed",
            heap_bytes,
        ),
        (
            "resident_memory_bytes",
            "Resident memory",
            usage.resident_bytes,
        ),
        (
            "virtual_memory_bytes",
            "Virtual memory",
            usage.virtual_bytes,
        ),
        ("threads", "Threads of the process", usage.threads),
        ("open_fds", "Open file descriptors", usage.open_files),
        ("max_fds", "Limit on open file descriptors", files_max),
    ] {
        if let Some(value) = value {
            let value = i64::try_from(value).unwrap_or(i64::MAX);
            registry.register(name, help, ConstGauge::new(value));
        }
    }
    let mut page = String::new();
    encode_registry(&mut page, &registry).expect("writing to a string does not fail");
    page
}
