//! `/stats/summary` in the kubelet's format. `usageWindowNanoSeconds` is an addition: the time over which the CPU rate
//! was measured.

use runtime_contract::disk::SpaceUsage;
use runtime_contract::pressure::{self, StallTime};
use runtime_contract::traffic::Interface;
use seam::Timestamp;
use serde_json::{Map, Value, json};
use volumes::FsStats;

use super::snapshot::{ClaimStats, ContainerStats, DiskMeasurement, Measurement, NodeStats, PodStats, UsageSnapshot};

/// The whole document.
pub(super) fn of(snapshot: &UsageSnapshot) -> Value {
    let disk = snapshot.node.as_ref().and_then(|node| node.disk.as_ref());
    let pods: Vec<Value> = snapshot.pods.iter().map(|(uid, stats)| pod(uid, stats, disk)).collect();
    json!({"node": snapshot.node.as_ref().map_or_else(|| json!({}), node), "pods": pods})
}

fn node(node: &NodeStats) -> Value {
    let mut stats = cpu_and_memory(&node.measured, node.booted);
    stats["nodeName"] = node.name.as_str().into();
    stats["memory"]["availableBytes"] = node.available.into();
    if let Some(disk) = &node.disk {
        stats["fs"] = file_system(disk, node.measured.time);
    }
    stats
}

fn file_system(disk: &FsStats, time: Timestamp) -> Value {
    let (inodes, inodes_free) = disk.inodes;
    json!({
        "time": text(time), "capacityBytes": disk.capacity, "availableBytes": disk.available, "usedBytes": disk.used,
        "inodes": inodes, "inodesFree": inodes_free, "inodesUsed": inodes.saturating_sub(inodes_free),
    })
}

/// Usage of a part of a file system.
fn fs_usage(taken: SpaceUsage, disk: Option<&FsStats>, time: Timestamp) -> Value {
    let mut stats = disk.map_or_else(|| json!({"time": text(time)}), |disk| file_system(disk, time));
    stats["usedBytes"] = taken.bytes.into();
    stats["inodesUsed"] = taken.inodes.into();
    stats
}

fn pod(uid: &str, pod: &PodStats, disk: Option<&FsStats>) -> Value {
    let mut stats = cpu_and_memory(&pod.measured, pod.started);
    stats["podRef"] = json!({"name": pod.name, "namespace": pod.namespace, "uid": uid});
    stats["containers"] =
        pod.containers.values().map(|container_stats| container(container_stats, pod.stored.as_ref(), disk)).collect();
    if let Some(DiskMeasurement { time, usage, claims, .. }) = &pod.stored {
        stats["ephemeral-storage"] = fs_usage(usage.total(), disk, *time);
        let volume = |(name, taken): &(String, SpaceUsage)| {
            let mut stats = fs_usage(*taken, disk, *time);
            stats["name"] = name.as_str().into();
            stats
        };
        let claim = |of: &ClaimStats| {
            let mut stats = file_system(&of.disk, *time);
            stats["name"] = of.volume.as_str().into();
            stats["pvcRef"] = json!({"name": of.claim, "namespace": pod.namespace});
            stats
        };
        stats["volume"] = usage.volumes.iter().map(volume).chain(claims.iter().map(claim)).collect();
    }
    stats["process_stats"] = json!({"process_count": pod.measured.usage.pids});
    if let Some((first, _)) = pod.interfaces.split_first() {
        let mut network = interface(first);
        network["time"] = text(pod.measured.time).into();
        network["interfaces"] = pod.interfaces.iter().map(interface).collect();
        stats["network"] = network;
    }
    stats
}

fn interface(interface: &Interface) -> Value {
    json!({
        "name": interface.name, "rxBytes": interface.received.bytes, "rxErrors": interface.received.errors,
        "txBytes": interface.sent.bytes, "txErrors": interface.sent.errors,
    })
}

fn container(container: &ContainerStats, stored: Option<&DiskMeasurement>, disk: Option<&FsStats>) -> Value {
    let mut stats = cpu_and_memory(&container.measured, container.started);
    stats["name"] = container.name.as_str().into();
    if let Some(stored) = stored
        && let Some((_, usage)) = stored.usage.containers.iter().find(|(name, _)| *name == container.name)
    {
        stats["rootfs"] = fs_usage(usage.writable, disk, stored.time);
        stats["logs"] = fs_usage(usage.logs, disk, stored.time);
    }
    stats
}

/// CPU and memory usage, common to all entries.
fn cpu_and_memory(of: &Measurement, started: Option<Timestamp>) -> Value {
    let time = text(of.time);
    let usage = &of.usage;
    let mut cpu = json!({"time": time, "usageCoreNanoSeconds": usage.cpu_nanos});
    if let Some(rate) = of.rate {
        cpu["usageNanoCores"] = rate.nano_cores.into();
        cpu["usageWindowNanoSeconds"] = u64::try_from(rate.window.as_nanos()).unwrap_or(u64::MAX).into();
    }
    let memory = json!({
        "time": time, "usageBytes": usage.memory_usage, "workingSetBytes": usage.memory_working_set,
        "rssBytes": usage.rss, "pageFaults": usage.page_faults, "majorPageFaults": usage.major_page_faults,
    });
    let mut stats = Map::from_iter([("cpu".to_owned(), cpu), ("memory".to_owned(), memory)]);
    stats.extend(started.map(|started| ("startTime".to_owned(), text(started).into())));
    for (resource, pressure) in pressure::RESOURCES.into_iter().zip(usage.pressure.iter().flatten()) {
        let entry = stats.entry(resource).or_insert_with(|| json!({"time": time}));
        entry["psi"] = json!({"some": stall_time(pressure.some), "full": stall_time(pressure.full)});
    }
    stats.into()
}

fn stall_time(time: StallTime) -> Value {
    let [short, medium, long] = time.averages.map(|hundredths| f64::from(hundredths) / 100.0);
    json!({"total": time.total_micros, "avg10": short, "avg60": medium, "avg300": long})
}

fn text(time: Timestamp) -> String {
    api::time::format(time)
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
