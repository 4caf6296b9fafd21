//! Fields of `HostConfig` that the engine cannot honour.

use serde_json::{Value, json};

use crate::error::{Error, Result};

/// The fields, and their flags of `docker run`.
const FIELDS: [(&str, &str); 18] = [
    ("BlkioDeviceReadBps", "--device-read-bps"),
    ("BlkioDeviceReadIOps", "--device-read-iops"),
    ("BlkioDeviceWriteBps", "--device-write-bps"),
    ("BlkioDeviceWriteIOps", "--device-write-iops"),
    ("BlkioWeight", "--blkio-weight"),
    ("BlkioWeightDevice", "--blkio-weight-device"),
    ("Cgroup", "the cgroup of another container"),
    ("CpuCount", "--cpu-count"),
    ("CpuPercent", "--cpu-percent"),
    ("CpuRealtimePeriod", "--cpu-rt-period"),
    ("CpuRealtimeRuntime", "--cpu-rt-runtime"),
    ("DiskQuota", "a disk quota"),
    ("IOMaximumBandwidth", "--io-maxbandwidth"),
    ("IOMaximumIOps", "--io-maxiops"),
    ("KernelMemory", "--kernel-memory"),
    ("KernelMemoryTCP", "a limit of TCP buffers"),
    ("OomKillDisable", "--oom-kill-disable"),
    ("StorageOpt", "--storage-opt"),
];

/// The parent that buildx asks for on behalf of each of its builders, although its user has not.
const BUILDX_CGROUP: &str = "/docker/buildx";

/// Refuses a parent cgroup, whose limits would not apply.
pub(super) fn check_cgroup_parent(parent: &str) -> Result<()> {
    match parent {
        "" | BUILDX_CGROUP => Ok(()),
        _ => Err(Error::unsupported("--cgroup-parent (HostConfig.CgroupParent)")),
    }
}

/// Returns the fields as Docker shows them when they are not set. Clients compare these with what they have sent.
pub(crate) fn zero_values() -> Value {
    json!({
        "BlkioDeviceReadBps": [], "BlkioDeviceReadIOps": [], "BlkioDeviceWriteBps": [], "BlkioDeviceWriteIOps": [],
        "BlkioWeight": 0, "BlkioWeightDevice": [], "Cgroup": "", "CpuCount": 0, "CpuPercent": 0, "CpuRealtimePeriod": 0,
        "CpuRealtimeRuntime": 0, "IOMaximumBandwidth": 0, "IOMaximumIOps": 0, "OomKillDisable": false,
    })
}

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
