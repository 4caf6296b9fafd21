//! Fields of `HostConfig` that the engine cannot honour.

use serde_json::Value;

use crate::error::{Error, Result};

/// The fields, and their flags of `docker run`.
const FIELDS: [(&str, &str); 20] = [
    ("BlkioDeviceReadBps", "--device-read-bps"),
    ("BlkioDeviceReadIOps", "--device-read-iops"),
    ("BlkioDeviceWriteBps", "--device-write-bps"),
    ("BlkioDeviceWriteIOps", "--device-write-iops"),
    ("BlkioWeight", "--blkio-weight"),
    ("BlkioWeightDevice", "--blkio-weight-device"),
    ("Cgroup", "the cgroup of another container"),
    ("CgroupParent", "--cgroup-parent"),
    ("CpuCount", "--cpu-count"),
    ("CpuPercent", "--cpu-percent"),
    ("CpuRealtimePeriod", "--cpu-rt-period"),
    ("CpuRealtimeRuntime", "--cpu-rt-runtime"),
    ("DeviceRequests", "--gpus"),
    ("DiskQuota", "a disk quota"),
    ("IOMaximumBandwidth", "--io-maxbandwidth"),
    ("IOMaximumIOps", "--io-maxiops"),
    ("KernelMemory", "--kernel-memory"),
    ("KernelMemoryTCP", "a limit of TCP buffers"),
    ("OomKillDisable", "--oom-kill-disable"),
    ("StorageOpt", "--storage-opt"),
];

/// Refuses the first such field that is set. Clients send zero values for all of them.
pub(super) fn check(host_config: &Value) -> Result<()> {
    let mut set = host_config.as_object().into_iter().flatten().filter(|(_, value)| !is_zero(value));
    let refused = set.find_map(|(key, _)| FIELDS.iter().find(|(field, _)| field.eq_ignore_ascii_case(key)));
    refused.map_or(Ok(()), |(field, flag)| Err(Error::unsupported(format!("{flag} (HostConfig.{field})"))))
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(entries) => entries.is_empty(),
    }
}
