//! Memory of the processes of a cluster, as PSS: a page that several processes share counts in part for each.

use std::collections::BTreeMap;
use std::fs;

use anyhow::Context;

/// PSS of each role's process, in KiB.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Memory {
    pub(crate) up: u64,
    pub(crate) server: u64,
    pub(crate) agent: u64,
    pub(crate) zygote: u64,
    /// Number of running pods. The more there are, the less of the shared memory counts for each.
    pub(crate) pods: usize,
    /// Median of the shims of Linux pods.
    pub(crate) linux_shim: u64,
    /// Median of the shims of Wasm pods.
    pub(crate) wasm_shim: u64,
    /// Median of the processes of Wasm containers, including the guests' memory.
    pub(crate) wasm_worker: u64,
}

#[derive(Debug)]
struct Process {
    parent: u32,
    name: String,
}

/// PSS of the server process of `bireme up`, in bytes.
pub(crate) fn server(up: u32) -> anyhow::Result<u64> {
    let all = processes()?;
    let server = all.iter().find(|(_, process)| process.parent == up && process.name == "server-role");
    let (id, _) = server.with_context(|| format!("process {up} has no child server-role"))?;
    Ok(pss(*id)? * 1024)
}

/// Ids of the processes of a cluster, by role.
struct ClusterProcesses {
    server: u32,
    agent: u32,
    zygote: u32,
    linux_shims: Vec<u32>,
    wasm_shims: Vec<u32>,
    workers: Vec<u32>,
}

impl ClusterProcesses {
    fn find(up: u32) -> anyhow::Result<Self> {
        let all = processes()?;
        let child = |parent: u32, name: &str| {
            let child = all.iter().find(|(_, process)| process.parent == parent && process.name == name);
            child.map(|(id, _)| *id).with_context(|| format!("process {parent} has no child {name}"))
        };
        let (server, agent) = (child(up, "server-role")?, child(up, "node-role")?);
        let zygote = child(agent, "bireme-zygote")?;
        let shims = all.iter().filter(|(_, process)| process.parent == zygote && process.name == "bireme-shim");
        let (wasm_shims, linux_shims): (Vec<u32>, Vec<u32>) =
            shims.map(|(id, _)| *id).partition(|id| child(*id, "bireme-wasm").is_ok());
        let workers: Vec<u32> =
            wasm_shims.iter().map(|shim| child(*shim, "bireme-wasm")).collect::<anyhow::Result<_>>()?;
        Ok(Self { server, agent, zygote, linux_shims, wasm_shims, workers })
    }
}

/// Reads the memory of a cluster with Linux and Wasm pods.
pub(crate) fn read(up: u32) -> anyhow::Result<Memory> {
    let processes = ClusterProcesses::find(up)?;
    Ok(Memory { linux_shim: median("shims of Linux pods", &processes.linux_shims)?, ..without_linux(up, &processes)? })
}

/// Reads the memory of a cluster with only Wasm pods.
pub(crate) fn read_wasm(up: u32) -> anyhow::Result<Memory> {
    without_linux(up, &ClusterProcesses::find(up)?)
}

fn without_linux(up: u32, processes: &ClusterProcesses) -> anyhow::Result<Memory> {
    Ok(Memory {
        up: pss(up)?,
        server: pss(processes.server)?,
        agent: pss(processes.agent)?,
        zygote: pss(processes.zygote)?,
        pods: processes.wasm_shims.len() + processes.linux_shims.len(),
        linux_shim: 0,
        wasm_shim: median("shims of Wasm pods", &processes.wasm_shims)?,
        wasm_worker: median("Wasm workers", &processes.workers)?,
    })
}

/// Number of Wasm workers, and the PSS of all of them with their shims, in bytes.
pub(crate) fn wasm_processes(up: u32) -> anyhow::Result<(usize, u64)> {
    let processes = ClusterProcesses::find(up)?;
    let total =
        processes.wasm_shims.iter().chain(&processes.workers).map(|id| pss(*id)).sum::<anyhow::Result<u64>>()?;
    Ok((processes.workers.len(), total * 1024))
}

/// Id of the worker of the only running Wasm container.
pub(crate) fn only_worker(up: u32) -> anyhow::Result<u32> {
    match ClusterProcesses::find(up)?.workers[..] {
        [worker] => Ok(worker),
        ref workers => anyhow::bail!("there are {} Wasm workers, not one", workers.len()),
    }
}

/// Id of the child of `bireme up` with a role.
pub(crate) fn child(up: u32, role: &str) -> anyhow::Result<u32> {
    let all = processes()?;
    let child = all.iter().find(|(_, process)| process.parent == up && process.name == role);
    child.map(|(id, _)| *id).with_context(|| format!("process {up} has no child {role}"))
}

/// Median PSS of the shims of Linux pods, in bytes.
pub(crate) fn linux_shim(up: u32) -> anyhow::Result<u64> {
    let zygote = child(child(up, "node-role")?, "bireme-zygote")?;
    let shims =
        processes()?.into_iter().filter(|(_, process)| process.parent == zygote && process.name == "bireme-shim");
    Ok(median("shims", &shims.map(|(id, _)| id).collect::<Vec<_>>())? * 1024)
}

/// PSS of a process and all its descendants, in bytes. Processes that exit meanwhile count as zero.
pub(crate) fn tree(root: u32) -> anyhow::Result<u64> {
    let all = processes()?;
    let (mut total, mut next) = (0, vec![root]);
    while let Some(id) = next.pop() {
        total += pss(id).unwrap_or_default();
        next.extend(all.iter().filter(|(_, process)| process.parent == id).map(|(id, _)| *id));
    }
    Ok(total * 1024)
}

fn median(description: &str, processes: &[u32]) -> anyhow::Result<u64> {
    let mut all = processes.iter().map(|id| pss(*id)).collect::<anyhow::Result<Vec<u64>>>()?;
    all.sort_unstable();
    all.get(all.len() / 2).copied().with_context(|| format!("there are no {description}"))
}

/// All processes by id. The name of a child of `bireme up` is its role.
fn processes() -> anyhow::Result<BTreeMap<u32, Process>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(id) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // A process may exit while it is read.
        let (Ok(stat), Ok(command)) =
            (fs::read_to_string(entry.path().join("stat")), fs::read(entry.path().join("cmdline")))
        else {
            continue;
        };
        // proc(5): the name is in parentheses and may contain some itself; after it come the state and the parent.
        let Some((head, tail)) = stat.rsplit_once(')') else { continue };
        let Some(parent) = tail.split_whitespace().nth(1).and_then(|parent| parent.parse().ok()) else { continue };
        let command_name = head.split_once('(').map_or("", |(_, name)| name);
        let role = command.split(|byte| *byte == 0).nth(1).and_then(|word| std::str::from_utf8(word).ok());
        let name = role.filter(|role| role.ends_with("-role")).unwrap_or(command_name).to_owned();
        found.insert(id, Process { parent, name });
    }
    Ok(found)
}

pub(crate) fn pss(id: u32) -> anyhow::Result<u64> {
    let sum = rollup(id, "Pss:")?;
    sum.with_context(|| format!("process {id} has no Pss"))
}

/// Private memory of a process, in KiB. Unlike the PSS it does not depend on other processes.
pub(crate) fn private(id: u32) -> anyhow::Result<u64> {
    let sum = rollup(id, "Private_")?;
    sum.with_context(|| format!("process {id} has no private memory"))
}

/// Sum of the lines of `/proc/<pid>/smaps_rollup` (proc_pid_smaps(5)) that begin with `name`, in KiB; `None` if there is none.
fn rollup(id: u32, name: &str) -> anyhow::Result<Option<u64>> {
    let path = format!("/proc/{id}/smaps_rollup");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    let lines = text.lines().filter(|line| line.starts_with(name));
    let numbers = lines.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
    Ok(numbers.reduce(|sum, number| sum + number))
}

/// Available memory of the machine, in bytes.
pub(crate) fn available() -> anyhow::Result<u64> {
    let text = fs::read_to_string("/proc/meminfo").context("cannot read /proc/meminfo")?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"));
    let number = line.and_then(|line| line.split_whitespace().next()).and_then(|number| number.parse::<u64>().ok());
    Ok(number.context("/proc/meminfo has no MemAvailable")? * 1024)
}
