//! Resources, converted between CRI (shares, quotas, page sizes) and our contract.

use crate::v1::{HugepageLimit, LinuxContainerResources};
use runtime_contract::Limits;
use tonic::Status;

use crate::field_errors::{invalid, refuse_if, unsupported};

/// CPU period in microseconds: the default of messages, and always that of ours.
const CPU_PERIOD: u64 = 100_000;
/// Shares of a core (the kubelet's `MilliCPUToShares`).
const SHARES_PER_CORE: u64 = 1024;
/// Thousandths of a core.
const MILLI_PER_CORE: u64 = 1000;
/// Huge page sizes, as in CRI.
const PAGES_2MI: &str = "2MB";
const PAGES_1GI: &str = "1GB";

/// Applies a message to existing limits: 0 keeps a limit, -1 removes it.
pub(crate) fn from_cri(resources: &LinuxContainerResources, current: Limits) -> Result<Limits, Status> {
    let LinuxContainerResources { cpu_period, cpu_quota, cpu_shares, memory_limit_in_bytes: memory, .. } = *resources;
    refuse_if(!resources.cpuset_cpus.is_empty(), "cpuset_cpus", "pin containers to CPUs")?;
    refuse_if(!resources.cpuset_mems.is_empty(), "cpuset_mems", "pin containers to memory nodes")?;
    if let Some(name) = resources.unified.keys().next() {
        return Err(unsupported(&format!("unified[{name}]"), "write cgroup files"));
    }
    let swap = resources.memory_swap_limit_in_bytes;
    refuse_if(swap != 0 && swap != memory, "memory_swap_limit_in_bytes", "let a container with a memory limit swap")?;
    let period = if cpu_period == 0 { CPU_PERIOD } else { positive("cpu_period", cpu_period)?.unwrap_or(CPU_PERIOD) };
    let update = |field: &str, value: i64, current: Option<u64>, convert: fn(u64, u64) -> u64| match value {
        0 => Ok(current),
        value => Ok::<_, Status>(positive(field, value)?.map(|value| convert(value, period))),
    };
    let mut limits = Limits {
        cpu_limit_milli: update("cpu_quota", cpu_quota, current.cpu_limit_milli, |quota, period| {
            quota.saturating_mul(MILLI_PER_CORE).checked_div(period).unwrap_or(0).max(1)
        })?,
        cpu_request_milli: update("cpu_shares", cpu_shares, current.cpu_request_milli, |shares, _| {
            shares.saturating_mul(MILLI_PER_CORE).div_ceil(SHARES_PER_CORE)
        })?,
        memory: update("memory_limit_in_bytes", memory, current.memory, |bytes, _| bytes)?,
        ..current
    };
    for HugepageLimit { page_size, limit } in &resources.hugepage_limits {
        match page_size.as_str() {
            PAGES_2MI => limits.huge_2mi = Some(*limit),
            PAGES_1GI => limits.huge_1gi = Some(*limit),
            // A kubelet lists all page sizes of its machine.
            _ if *limit == 0 => {}
            other => return Err(unsupported(&format!("hugepage_limits[{other}]"), "limit huge pages of this size")),
        }
    }
    Ok(limits)
}

/// Returns a positive number, or none for -1.
fn positive(field: &str, value: i64) -> Result<Option<u64>, Status> {
    match value {
        -1 => Ok(None),
        value => u64::try_from(value).map(Some).map_err(|_| invalid(field, format!("{value} is below 0"))),
    }
}

/// Converts limits to CRI's message.
pub(crate) fn to_cri(limits: &Limits, oom_score_adj: i32) -> LinuxContainerResources {
    let or_zero = |value: Option<u64>| value.map_or(0, |value| i64::try_from(value).unwrap_or(i64::MAX));
    let pages = [(PAGES_2MI, limits.huge_2mi), (PAGES_1GI, limits.huge_1gi)];
    let pages = pages.into_iter().filter_map(|(size, limit)| Some((size.to_owned(), limit?)));
    LinuxContainerResources {
        cpu_period: or_zero(limits.cpu_limit_milli.map(|_| CPU_PERIOD)),
        cpu_quota: or_zero(limits.cpu_limit_milli.map(|milli| milli.saturating_mul(CPU_PERIOD) / MILLI_PER_CORE)),
        cpu_shares: or_zero(
            limits.cpu_request_milli.map(|milli| milli.saturating_mul(SHARES_PER_CORE) / MILLI_PER_CORE),
        ),
        memory_limit_in_bytes: or_zero(limits.memory),
        memory_swap_limit_in_bytes: or_zero(limits.memory),
        oom_score_adj: oom_score_adj.into(),
        hugepage_limits: pages.map(|(page_size, limit)| HugepageLimit { page_size, limit }).collect(),
        ..LinuxContainerResources::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_survive_the_conversion_to_cri_and_back() {
        let limits = Limits {
            cpu_request_milli: Some(250),
            cpu_limit_milli: Some(1500),
            memory: Some(64 << 20),
            pids: None,
            huge_2mi: Some(4 << 20),
            huge_1gi: None,
        };
        let message = to_cri(&limits, 999);
        assert_eq!((message.cpu_quota, message.cpu_shares, message.oom_score_adj), (150_000, 256, 999));
        assert_eq!(from_cri(&message, Limits::default()).unwrap(), limits);
        let empty = LinuxContainerResources::default();
        assert_eq!(from_cri(&empty, limits).unwrap(), limits, "unset fields keep their limits");
        let unlimited = LinuxContainerResources { cpu_quota: -1, ..empty };
        assert_eq!(from_cri(&unlimited, limits).unwrap(), Limits { cpu_limit_milli: None, ..limits });
    }

    #[test]
    fn unsupported_limits_are_refused_by_name() {
        let check = |resources: LinuxContainerResources, name: &str| {
            let error = from_cri(&resources, Limits::default()).unwrap_err();
            assert!(error.message().starts_with(name), "{error}");
        };
        let empty = LinuxContainerResources::default;
        check(LinuxContainerResources { cpuset_cpus: "0-1".to_owned(), ..empty() }, "cpuset_cpus: this runtime cannot");
        check(LinuxContainerResources { memory_swap_limit_in_bytes: 9, ..empty() }, "memory_swap_limit_in_bytes: ");
        check(LinuxContainerResources { cpu_quota: -7, ..empty() }, "cpu_quota: -7 is below 0");
        let unified = [("memory.high".to_owned(), "1".to_owned())].into();
        check(LinuxContainerResources { unified, ..empty() }, "unified[memory.high]: ");
    }
}
