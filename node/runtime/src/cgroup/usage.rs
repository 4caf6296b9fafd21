//! Resource usage of a cgroup, from the kernel's counters.

use std::path::Path;

use runtime_contract::Usage;

use super::hierarchy::CgroupMounts;
use super::{CgroupError, Controller, files};

/// Names of the counters in a cgroup version.
#[derive(Clone, Copy, Debug)]
pub(super) struct CounterNames {
    /// Controller that counts CPU time.
    pub(super) cpu: Controller,
    current: &'static str,
    inactive: &'static str,
    anonymous: &'static str,
    cache: &'static str,
    /// File with the swap usage, if `memory.stat` lacks it.
    swap_file: Option<&'static str>,
    faults: &'static str,
    major_faults: &'static str,
    kills: &'static str,
}

impl CounterNames {
    pub(super) fn of(mounts: &CgroupMounts) -> Result<Self, CgroupError> {
        match mounts {
            CgroupMounts::Unified { .. } => Ok(Self::UNIFIED),
            CgroupMounts::Legacy { .. } => Ok(Self::LEGACY),
            CgroupMounts::Unprivileged => Err(CgroupError::Unprivileged),
        }
    }

    /// Version 2.
    pub(super) const UNIFIED: Self = Self {
        cpu: Controller::Cpu,
        current: "memory.current",
        inactive: "inactive_file",
        anonymous: "anon",
        cache: "file",
        swap_file: Some("memory.swap.current"),
        faults: "pgfault",
        major_faults: "pgmajfault",
        kills: "memory.events",
    };
    /// Version 1, where `total_` includes the cgroups below.
    pub(super) const LEGACY: Self = Self {
        cpu: Controller::Cpuacct,
        current: "memory.usage_in_bytes",
        inactive: "total_inactive_file",
        anonymous: "total_rss",
        cache: "total_cache",
        swap_file: None,
        faults: "total_pgfault",
        major_faults: "total_pgmajfault",
        kills: "memory.oom_control",
    };
}

/// Reads the CPU time. Version 1 has a separate file for it.
pub(super) fn cpu_nanos(dir: &Path) -> Result<u64, CgroupError> {
    if let Ok(text) = files::read(&dir.join("cpuacct.usage")) {
        return Ok(number(&text));
    }
    let text = files::read(&dir.join("cpu.stat"))?;
    Ok(files::flat_keyed_value(&text, "usage_usec").unwrap_or(0).saturating_mul(1000))
}

/// Adds the counters of the CPU limit. A kernel without CPU bandwidth control has none.
pub(super) fn with_throttling(usage: Usage, dir: &Path) -> Usage {
    parse_throttling(usage, &files::read(&dir.join("cpu.stat")).unwrap_or_default())
}

fn parse_throttling(usage: Usage, stat: &str) -> Usage {
    let value = |key| files::flat_keyed_value(stat, key);
    // Version 2 counts microseconds, and version 1 nanoseconds.
    let nanos = value("throttled_usec").map(|micros| micros.saturating_mul(1000)).or_else(|| value("throttled_time"));
    Usage {
        cpu_periods: value("nr_periods").unwrap_or(0),
        cpu_throttled_periods: value("nr_throttled").unwrap_or(0),
        cpu_throttled_nanos: nanos.unwrap_or(0),
        ..usage
    }
}

/// Reads the number of processes and threads.
pub(super) fn pids(dir: &Path) -> Result<u64, CgroupError> {
    Ok(number(&files::read(&dir.join("pids.current"))?))
}

/// Reads the number of processes that the kernel has killed for lack of memory.
pub(super) fn oom_kills(dir: &Path, names: CounterNames) -> Result<u64, CgroupError> {
    Ok(files::flat_keyed_value(&files::read(&dir.join(names.kills))?, "oom_kill").unwrap_or(0))
}

/// Reads all values about memory.
pub(super) fn memory(dir: &Path, names: CounterNames) -> Result<Usage, CgroupError> {
    let current = number(&files::read(&dir.join(names.current))?);
    let stat = files::read(&dir.join("memory.stat"))?;
    // A kernel without swap accounting has neither value.
    let swap = match names.swap_file {
        Some(file) => files::read(&dir.join(file)).map_or(0, |text| number(&text)),
        None => files::flat_keyed_value(&stat, "total_swap").unwrap_or(0),
    };
    Ok(Usage { oom_kills: oom_kills(dir, names)?, swap, ..parse(current, &stat, names) })
}

fn parse(current: u64, stat: &str, names: CounterNames) -> Usage {
    let value = |key| files::flat_keyed_value(stat, key).unwrap_or(0);
    Usage {
        memory_usage: current,
        memory_working_set: current.saturating_sub(value(names.inactive)),
        rss: value(names.anonymous),
        cache: value(names.cache),
        page_faults: value(names.faults),
        major_page_faults: value(names.major_faults),
        ..Usage::default()
    }
}

fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(stat: &str, names: CounterNames) {
        let expected = Usage {
            memory_usage: 1000,
            memory_working_set: 700,
            rss: 40,
            cache: 500,
            page_faults: 5,
            major_page_faults: 6,
            ..Usage::default()
        };
        assert_eq!(parse(1000, stat, names), expected);
    }

    #[test]
    fn throttling_counters_of_both_versions_are_parsed() {
        let expected =
            Usage { cpu_periods: 9, cpu_throttled_periods: 4, cpu_throttled_nanos: 7000, ..Usage::default() };
        for time in ["throttled_usec 7", "throttled_time 7000"] {
            assert_eq!(
                parse_throttling(Usage::default(), &format!("nr_periods 9\nnr_throttled 4\n{time}\n")),
                expected
            );
        }
    }

    #[test]
    fn memory_counters_of_both_versions_are_parsed() {
        check("anon 40\nfile_mapped 9\nfile 500\ninactive_file 300\npgfault 5\npgmajfault 6\n", CounterNames::UNIFIED);
        let total = "total_rss 40\ntotal_cache 500\ntotal_inactive_file 300\ntotal_pgfault 5\ntotal_pgmajfault 6\n";
        check(&format!("rss 1\ninactive_file 2\npgfault 3\n{total}"), CounterNames::LEGACY);
    }
}
