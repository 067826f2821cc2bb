//! Metrics that the operating system provides for this process, under the usual names of Prometheus
//! exporters. They are read at each scrape.

use nix::sys::{
    resource::{Resource, UsageWho, getrlimit, getrusage},
    time::TimeValLike as _,
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
};
use std::{
    fmt, fs,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// The start time of this process, since the Unix epoch.
#[derive(Debug)]
pub struct ProcessMetrics {
    started: Duration,
}

impl ProcessMetrics {
    /// Must be called when the process starts.
    #[must_use]
    pub fn starting() -> Self {
        Self { started: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() }
    }

    /// The resident memory of this process.
    #[must_use]
    pub fn resident_bytes() -> Option<u64> {
        status_bytes(&fs::read_to_string("/proc/self/status").ok()?, "VmRSS:")
    }
}

impl Collector for ProcessMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let out = &mut encoder;
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let memory = |field| status_bytes(&status, field);
        let limit = |resource| getrlimit(resource).ok().map(|(soft, _)| soft);
        let open = fs::read_dir("/proc/self/fd").ok().map(|open| open.count() as u64);
        let most = limit(Resource::RLIMIT_NOFILE);
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory size in bytes", memory("VmRSS:")),
            ("process_virtual_memory_bytes", "Virtual memory size in bytes", memory("VmSize:")),
            ("process_open_fds", "Number of open file descriptors", open),
            ("process_max_fds", "Maximum number of open file descriptors", most),
            // etcd also has these metrics under its own names.
            ("os_fd_used", "Number of open file descriptors", open),
            ("os_fd_limit", "Maximum number of open file descriptors", most),
        ] {
            encode_metric(out, name, help, value.map(ConstGauge::new))?;
        }
        // Without a limit, the value is a number that only a float can hold.
        let virtual_bytes = limit(Resource::RLIMIT_AS).map(|bytes| ConstGauge::new(bytes as f64));
        let help = "Maximum amount of virtual memory available in bytes";
        encode_metric(out, "process_virtual_memory_max_bytes", help, virtual_bytes)?;
        let used = getrusage(UsageWho::RUSAGE_SELF).ok().map(|usage| usage.user_time() + usage.system_time());
        let used =
            used.and_then(|time| u64::try_from(time.num_microseconds()).ok()).map(Duration::from_micros);
        let used = used.map(|time| ConstCounter::new(time.as_secs_f64()));
        encode_metric(out, "process_cpu_seconds", "Total user and system CPU time spent in seconds", used)?;
        let traffic = fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
        let traffic = |field| ip_bytes(&traffic, field).map(ConstCounter::new);
        let help = "Bytes received in the network namespace of the process";
        encode_metric(out, "process_network_receive_bytes", help, traffic("InOctets"))?;
        let help = "Bytes sent in the network namespace of the process";
        encode_metric(out, "process_network_transmit_bytes", help, traffic("OutOctets"))?;
        let started = ConstGauge::new(self.started.as_secs_f64());
        let help = "Start time of the process since unix epoch in seconds";
        encode_metric(out, "process_start_time_seconds", help, Some(started))
    }
}

/// A metric that cannot be read is omitted, because a zero would look like a measurement.
fn encode_metric<M: EncodeMetric>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    metric: Option<M>,
) -> fmt::Result {
    let Some(metric) = metric else { return Ok(()) };
    metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
}

/// A field of `/proc/self/status`. Its values are in KiB.
fn status_bytes(status: &str, field: &str) -> Option<u64> {
    let rest = status.lines().find_map(|line| line.strip_prefix(field))?;
    rest.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1 << 10)
}

/// A field of `/proc/self/net/netstat`, where a line with names comes before the line with their values.
fn ip_bytes(netstat: &str, field: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let names = lines.next()?;
    let values = lines.next()?;
    names.split(' ').zip(values.split(' ')).find(|(name, _)| *name == field)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::{encoding::text::encode, registry::Registry};

    #[test]
    fn process_metrics_have_plausible_values() {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(ProcessMetrics::starting()));
        let mut text = String::new();
        encode(&mut text, &registry).expect("encodes");
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse::<f64>().ok()).unwrap_or_else(|| panic!("no {name} in {text}"))
        };
        assert!(value("process_resident_memory_bytes") > 65_536.0);
        assert!(value("process_virtual_memory_bytes") >= value("process_resident_memory_bytes"));
        assert!(value("process_open_fds") >= 1.0 && value("process_open_fds") <= value("process_max_fds"));
        assert!(value("process_cpu_seconds_total") >= 0.0);
        assert!(value("process_network_receive_bytes_total") >= 0.0);
        assert!(value("process_network_transmit_bytes_total") >= 0.0);
        assert!(value("process_start_time_seconds") > 1.7e9);
    }
}
