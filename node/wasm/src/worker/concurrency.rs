//! The numbers of requests and connections that a server takes at a time.

use std::num::NonZeroU32;
use std::sync::OnceLock;

use nix::sys::resource::{Resource, getrlimit};
use wasm_types::{WorkerExit, WorkerSpec};
use wasmtime::component::Component;

/// Concurrent requests of a container without the setting: a thousand open streams, and room for other requests.
const DEFAULT_CONCURRENCY: usize = 1_200;

/// Instances that all guests of a shared worker run at a time. One with several memories counts once for each.
pub(super) const SHARED_INSTANCES: usize = 3_000;

/// Minimum length of the queue of waiting requests, which is otherwise as long as the concurrency.
const MIN_WAITING: usize = 256;

/// Connections beyond those of running and waiting requests, so that probes and refusals are always possible.
const SPARE_CONNECTIONS: usize = 64;

/// Open connections that a server allows if its memory limit does, however low its concurrency is.
const DEFAULT_CONNECTIONS: usize = 4_096;

/// Open connections that a server allows however low its memory limit is.
const MIN_CONNECTIONS: usize = 384;

/// Memory of a connection with a waiting request, in the worker and the kernel. Connections get half of the limit.
const CONNECTION_BYTES: u64 = 24 << 10;

/// File descriptors of a worker beside those of clients.
const RESERVED_DESCRIPTORS: usize = 256;

/// Memory mappings of a linear memory: zeros, the image and zeros, between two guards.
const MAPPINGS_PER_MEMORY: usize = 5;

/// Memory mappings of an instance's stacks and their guards. An asynchronous component usually has two stacks.
const STACK_MAPPINGS: usize = 4;

/// The sysctl that limits the memory mappings of a process, its default, and its value on current distributions.
const MAX_MAP_COUNT: &str = "/proc/sys/vm/max_map_count";
const DEFAULT_MAPPINGS: usize = 65_530;
const RAISED_MAPPINGS: usize = 1 << 20;

/// Memory mappings of a worker beside those of running requests.
const RESERVED_MAPPINGS: usize = 3_000;

/// The kernel's limit of memory mappings for each process.
static MAX_MAPPINGS: OnceLock<usize> = OnceLock::new();

/// Reads the kernel's limit of memory mappings before the worker's confinement hides it. For a container with more than
/// the default concurrency, it first raises a low limit, if this process may.
pub fn prepare_mappings(concurrency: Option<NonZeroU32>) {
    if concurrency.is_some_and(|wanted| wanted.get() as usize > DEFAULT_CONCURRENCY)
        && read_max_mappings() < RAISED_MAPPINGS
        && let Err(error) = std::fs::write(MAX_MAP_COUNT, RAISED_MAPPINGS.to_string())
    {
        tracing::debug!(%error, "cannot raise vm.max_map_count; a concurrency that needs it is refused");
    }
    MAX_MAPPINGS.get_or_init(read_max_mappings);
}

fn read_max_mappings() -> usize {
    std::fs::read_to_string(MAX_MAP_COUNT).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(DEFAULT_MAPPINGS)
}

/// Returns the number of linear memories of a component's instance, and at least one.
pub(super) fn memories(component: &Component) -> u32 {
    component.resources_required().map_or(1, |required| required.num_memories.max(1))
}

/// The resources that bound the number of a container's instances.
#[derive(Clone, Copy, Debug)]
pub(super) struct InstanceRoom {
    /// Linear memories of the largest instance.
    pub(super) memories: u32,
    /// Maximum number of instances for each request, on average.
    pub(super) instances_per_request: usize,
    pub(super) is_shared: bool,
}

/// The limits of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ServerLimits {
    /// Maximum number of running requests.
    pub(super) running: usize,
    /// Maximum number of running and waiting requests together.
    pub(super) admitted: usize,
    pub(super) connections: usize,
}

/// A concurrency that this worker cannot provide.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{wanted} is more than the {maximum} that {bound}")]
struct TooConcurrent {
    wanted: usize,
    maximum: usize,
    bound: &'static str,
}

impl ServerLimits {
    /// Returns the limits of a container, or the exit for a concurrency that cannot be honoured.
    pub(super) fn new(spec: &WorkerSpec, room: InstanceRoom) -> Result<Self, WorkerExit> {
        let descriptors = getrlimit(Resource::RLIMIT_NOFILE).ok().and_then(|(limit, _)| usize::try_from(limit).ok());
        Self::within(spec, room, *MAX_MAPPINGS.get_or_init(read_max_mappings), descriptors.unwrap_or(usize::MAX))
            .map_err(|error| WorkerExit::not_started("provide the configured concurrency", error))
    }

    fn within(
        spec: &WorkerSpec,
        room: InstanceRoom,
        mappings: usize,
        descriptors: usize,
    ) -> Result<Self, TooConcurrent> {
        let memories = room.memories as usize;
        let sockets = descriptors.saturating_sub(RESERVED_DESCRIPTORS).max(2 * SPARE_CONNECTIONS);
        let by_sockets = (sockets - SPARE_CONNECTIONS, "the limit of open files allows: raise it for Bireme's process");
        let by_instances = if room.is_shared {
            (SHARED_INSTANCES / memories, "a dense pod allows: lower it, or use another runtime class")
        } else {
            let per_request = (memories * MAPPINGS_PER_MEMORY + STACK_MAPPINGS) * room.instances_per_request;
            let maximum = mappings.saturating_sub(RESERVED_MAPPINGS) / per_request;
            (maximum, "the node allows for this component: lower it, or raise the node's sysctl vm.max_map_count")
        };
        let (maximum, bound) = by_sockets.min(by_instances);
        let maximum = maximum.max(1);

        let running = spec.concurrency.map_or(DEFAULT_CONCURRENCY.min(maximum), |wanted| wanted.get() as usize);
        if running > maximum {
            return Err(TooConcurrent { wanted: running, maximum, bound });
        }

        let admitted = running + running.max(MIN_WAITING);
        let by_memory = spec.memory_limit.and_then(|limit| usize::try_from(limit / 2 / CONNECTION_BYTES).ok());
        let connections = (admitted + SPARE_CONNECTIONS).max(DEFAULT_CONNECTIONS);
        let connections = connections.min(by_memory.unwrap_or(usize::MAX).max(MIN_CONNECTIONS)).min(sockets);
        Ok(Self { running, admitted: admitted.min(connections - SPARE_CONNECTIONS), connections })
    }
}

#[cfg(test)]
mod tests {
    use wasm_types::{BinaryFormat, EntryPoint};

    use super::*;

    const ROOM: InstanceRoom = InstanceRoom { memories: 1, instances_per_request: 1, is_shared: false };

    fn limits(concurrency: u32, memory_limit: Option<u64>, room: InstanceRoom) -> Result<[usize; 3], String> {
        let spec = WorkerSpec::without_grants(BinaryFormat::Component, EntryPoint::Http, "test");
        let spec = WorkerSpec { concurrency: NonZeroU32::new(concurrency), memory_limit, ..spec };
        let limits = ServerLimits::within(&spec, room, 65_530, 65_536).map_err(|error| error.to_string())?;
        Ok([limits.running, limits.admitted, limits.connections])
    }

    #[test]
    fn requests_never_use_all_connections() {
        assert_eq!(limits(0, None, ROOM), Ok([1_200, 2_400, 4_096]));
        assert_eq!(limits(1, None, ROOM), Ok([1, 257, 4_096]));
        assert_eq!(limits(5_000, None, ROOM), Ok([5_000, 10_000, 10_064]));
        assert_eq!(limits(0, Some(128 << 20), ROOM), Ok([1_200, 2_400, 2_730]));
        assert_eq!(limits(0, Some(8 << 20), ROOM), Ok([1_200, 320, 384]));
    }

    #[test]
    fn a_concurrency_that_cannot_be_provided_is_refused_and_the_default_is_lowered() {
        let error = limits(20_000, None, ROOM).unwrap_err();
        assert!(error.starts_with("20000 is more than the 6947 ") && error.contains("vm.max_map_count"), "{error}");
        assert!(limits(3_001, None, InstanceRoom { is_shared: true, ..ROOM }).unwrap_err().contains("dense pod"));
        assert_eq!(limits(0, None, InstanceRoom { memories: 20, ..ROOM }), Ok([601, 1_202, 4_096]));
    }
}
