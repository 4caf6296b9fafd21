//! CPU time of other processes. It includes ended threads.

use std::fs;
use std::time::Duration;

use anyhow::Context;
use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;

/// Clock ticks per second, on all architectures that Linux has today.
const TICKS_PER_SECOND: u32 = 100;

/// CPU time of a process.
pub(crate) fn of_process(process: u32) -> anyhow::Result<Duration> {
    let time = clock_getcpuclockid(Pid::from_raw(i32::try_from(process)?)).and_then(ClockId::now);
    Ok(time.with_context(|| format!("cannot read the CPU time of process {process}"))?.into())
}

/// CPU time of a process and its ended children, in whole clock ticks (see proc_pid_stat(5)).
pub(crate) fn with_children(process: u32) -> anyhow::Result<Duration> {
    let path = format!("/proc/{process}/stat");
    let stat = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    // The name, field 2, ends at the last parenthesis; fields 14 to 17 are times: own in user and kernel, children's likewise.
    let (_, rest) = stat.rsplit_once(") ").with_context(|| format!("no name in {path}"))?;
    let ticks: u32 = rest.split(' ').skip(11).take(4).filter_map(|field| field.parse::<u32>().ok()).sum();
    Ok(Duration::from_secs(1) * ticks / TICKS_PER_SECOND)
}

/// CPU time of the whole machine since its boot, in whole clock ticks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineTime {
    /// Time in user space.
    pub(crate) user: Duration,
    /// Time in the kernel, including interrupts.
    pub(crate) kernel: Duration,
}

/// Reads the CPU time of the machine (see proc_stat(5)).
pub(crate) fn of_machine() -> anyhow::Result<MachineTime> {
    let stat = fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).map_while(|field| field.parse().ok()).collect();
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = ticks[..] else {
        anyhow::bail!("/proc/stat does not begin with the CPU times");
    };

    let time = |ticks| Duration::from_secs(ticks) / TICKS_PER_SECOND;
    Ok(MachineTime { user: time(user + nice), kernel: time(system + irq + softirq) })
}
