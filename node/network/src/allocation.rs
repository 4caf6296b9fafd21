//! Addresses and interfaces of pods. Everything here is pure except [`Allocations::load`] and [`Allocations::save`].

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::SystemTime;

use api::ip_range::IpRange;
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use serde::{Deserialize, Serialize};

use super::config::{NetworkConfig, nth};
use super::containers::Segment;
use super::error::NetworkError;

/// Version of the file that this release reads and writes.
const VERSION: u32 = 1;
/// Largest file that is read; that of a node with 10,000 pods has about 2 MB.
const FILE_MAX: u64 = 64 << 20;

/// Addresses and interface of one pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Allocation {
    /// Name of the node's end of the pair.
    pub(crate) interface: String,
    /// One address per family.
    pub(crate) addresses: Vec<IpAddr>,
}

/// All allocations of a node: the content of the allocation file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Allocations {
    version: u32,
    /// Position from which the search for a free address continues, per range. A freed address is the last to be
    /// reused, so that late packets and stale endpoints do not reach another pod.
    next: BTreeMap<String, u128>,
    pods: BTreeMap<String, Allocation>,
    /// The addresses of all pods.
    #[serde(skip)]
    used: HashSet<IpAddr>,
    /// The last known ranges of the node, for a start without a connection to the cluster.
    #[serde(default)]
    pub(crate) ranges: Vec<IpRange>,
    /// Whether pods were added or removed since the file was written.
    #[serde(skip)]
    is_modified: bool,
    /// The networks of Docker containers, whose engine stores them.
    #[serde(skip)]
    pub(crate) container_segments: Vec<Segment>,
}

impl Default for Allocations {
    fn default() -> Self {
        Self {
            version: VERSION,
            next: BTreeMap::new(),
            pods: BTreeMap::new(),
            used: HashSet::new(),
            ranges: Vec::new(),
            is_modified: false,
            container_segments: Vec::new(),
        }
    }
}

impl Allocations {
    /// Reads the file. A missing one counts as empty.
    pub(crate) fn load(path: &Path) -> Result<Self, NetworkError> {
        let attempt = format!("read {}", path.display());
        let bytes = match fs::metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Ok(metadata) if metadata.len() > FILE_MAX => {
                return Err(NetworkError::Invalid(format!("{} has more than {FILE_MAX} bytes", path.display())));
            }
            result => result.and_then(|_| fs::read(path)).map_err(NetworkError::io(attempt))?,
        };
        let mut allocations: Self = match serde_json::from_slice(&bytes) {
            Err(_) if is_of_an_earlier_boot(path) => Self::default(),
            allocations => allocations.map_err(|source| NetworkError::Damaged { path: path.to_owned(), source })?,
        };
        if allocations.version > VERSION {
            return Err(NetworkError::Version { path: path.to_owned(), found: allocations.version, known: VERSION });
        }

        allocations.used = allocations.all().flat_map(|allocation| &allocation.addresses).copied().collect();
        Ok(allocations)
    }

    /// Replaces the file atomically, so a crash of this process leaves the old or the new one. It is not synced, since
    /// that would cost each pod a commit of the file system where `/run` is on a disk. A power cut may therefore damage
    /// the file, but also leaves no pod attached.
    pub(crate) fn save(&mut self, path: &Path) -> Result<(), NetworkError> {
        let write = || {
            let text = serde_json::to_vec(self)?;
            let new_file = path.with_extension("new");
            fs::write(&new_file, text)?;
            // ext4 starts to write a file to the disk when it is renamed over another, which takes a millisecond.
            match renameat2(AT_FDCWD, &new_file, AT_FDCWD, path, RenameFlags::RENAME_EXCHANGE) {
                Ok(()) => fs::remove_file(&new_file),
                // There is no earlier file, or the file system cannot exchange names.
                Err(_) => fs::rename(&new_file, path),
            }
        };
        write().map_err(NetworkError::io::<io::Error>(format!("write {}", path.display())))?;
        self.is_modified = false;
        Ok(())
    }

    /// Saves the file, unless it has the current pods.
    pub(crate) fn save_if_modified(&mut self, path: &Path) -> Result<(), NetworkError> {
        if self.is_modified { self.save(path) } else { Ok(()) }
    }

    pub(crate) fn get(&self, pod: &str) -> Option<&Allocation> {
        self.pods.get(pod)
    }

    pub(crate) fn pods(&self) -> impl Iterator<Item = &String> {
        self.pods.keys()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Allocation> {
        self.pods.values()
    }

    /// Whether the address belongs to a pod or a Docker container of this node.
    pub(crate) fn has_address(&self, address: IpAddr) -> bool {
        let mut subnets = self.container_segments.iter().flat_map(|segment| &segment.subnets);
        self.used.contains(&address) || subnets.any(|subnet| subnet.contains(address))
    }

    pub(crate) fn interfaces(&self) -> impl Iterator<Item = &str> {
        self.all().map(|allocation| allocation.interface.as_str())
    }

    /// Allocates addresses and an interface for a pod, or returns those that it has.
    pub(crate) fn allocate(&mut self, config: &NetworkConfig, pod: &str) -> Result<Allocation, NetworkError> {
        if let Some(allocation) = self.pods.get(pod) {
            return Ok(allocation.clone());
        }

        let mut next = self.next.clone();
        let mut addresses = Vec::new();
        for &range in &config.pod_cidrs {
            let cursor = next.entry(range.to_string()).or_insert(FIRST);
            let address = search(range, cursor, &self.used);
            addresses.push(address.ok_or_else(|| NetworkError::Exhausted(range.to_string()))?);
        }

        let allocation = Allocation { interface: self.interface_name(&config.name, pod), addresses };
        self.next = next;
        self.used.extend(&allocation.addresses);
        self.pods.insert(pod.to_owned(), allocation.clone());
        self.is_modified = true;
        Ok(allocation)
    }

    pub(crate) fn release(&mut self, pod: &str) {
        let Some(allocation) = self.pods.remove(pod) else { return };
        for address in &allocation.addresses {
            self.used.remove(address);
        }
        self.is_modified = true;
    }

    /// Returns an interface name that is derived from the pod's and is not in use.
    fn interface_name(&self, prefix: &str, pod: &str) -> String {
        let mut hash = fnv(pod.as_bytes());
        loop {
            let name = format!("{prefix}{:08x}", hash & 0xffff_ffff);
            if self.interfaces().all(|used| used != name) {
                return name;
            }
            hash = hash.wrapping_add(1);
        }
    }
}

/// First offset for pods: offset 0 is the network itself, and 1 is the node's address.
const FIRST: u128 = 2;

/// Whether the file was written before the last boot. If its age is unknown, it was not.
fn is_of_an_earlier_boot(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    let age = modified.and_then(|modified| SystemTime::now().duration_since(modified).ok());
    let uptime = nix::sys::sysinfo::sysinfo().map(|machine| machine.uptime()).ok();
    age.zip(uptime).is_some_and(|(age, uptime)| age > uptime)
}

/// Returns the next free address after the cursor, and wraps around at the end of the range.
fn search(range: IpRange, cursor: &mut u128, used: &HashSet<IpAddr>) -> Option<IpAddr> {
    // The last address is the broadcast address of IPv4. Of ranges larger than 2^32, only the beginning is searched.
    let last = (1_u128 << u32::from(range.address_bits() - range.prefix_length).min(32)) - 2;
    let span = last.checked_sub(FIRST)? + 1;
    // One of `used.len() + 1` addresses must be free.
    let steps = span.min(used.len() as u128 + 1);
    let start = if (FIRST..=last).contains(cursor) { *cursor } else { FIRST };
    let offset =
        (0..steps).map(|step| FIRST + (start - FIRST + step) % span).find(|n| !used.contains(&nth(range, *n)))?;
    *cursor = offset + 1;
    Some(nth(range, offset))
}

/// FNV-1a hash. Unlike the standard library's hashers, it is the same in all releases.
pub(crate) fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(cidr: &str) -> NetworkConfig {
        NetworkConfig {
            run: "/run/x".into(),
            pod_cidrs: vec![IpRange::parse(cidr).unwrap()],
            service_cidrs: vec![],
            name: "br".to_owned(),
            pod_mtu: None,
        }
    }

    #[test]
    fn a_damaged_file_is_refused_unless_it_is_older_than_the_last_boot() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("allocations.json");
        fs::write(&path, "").unwrap();
        let refused = Allocations::load(&path).unwrap_err().to_string();
        assert!(refused.contains("allocations.json"), "{refused}");

        let file = fs::File::options().write(true).open(&path).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(Allocations::load(&path).unwrap(), Allocations::default());
    }

    /// Runs the steps `+pod` (allocate) and `-pod` (release), and compares the address of each `+`.
    fn check(cidr: &str, script: &str, expected: &[&str]) {
        let mut allocations = Allocations::default();
        let mut addresses = Vec::new();
        for step in script.split_whitespace() {
            let (sign, pod) = step.split_at(1);
            if sign == "+" {
                let result = allocations.allocate(&config(cidr), pod);
                addresses.push(result.map_or_else(|error| error.to_string(), |a| a.addresses[0].to_string()));
            } else {
                allocations.release(pod);
            }
        }
        assert_eq!(addresses, expected, "{script}");
    }

    #[test]
    fn a_freed_address_is_the_last_to_be_reused() {
        check("10.1.0.0/29", "+a +b +a -a +c", &["10.1.0.2", "10.1.0.3", "10.1.0.2", "10.1.0.4"]);
        check(
            "10.1.0.0/29",
            "+a +b +c +d -a +e -b +f",
            &["10.1.0.2", "10.1.0.3", "10.1.0.4", "10.1.0.5", "10.1.0.6", "10.1.0.2"],
        );
        check("fd00::/64", "+a -a +b", &["fd00::2", "fd00::3"]);
    }

    #[test]
    fn a_full_range_gives_an_error() {
        check("10.1.0.0/30", "+a +b", &["10.1.0.2", "no free pod address in 10.1.0.0/30: too many pods on this node"]);
    }

    #[test]
    fn changes_are_saved_by_the_next_attempt_after_a_failure() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run/allocations.json");
        let mut allocations = Allocations::default();
        let saved_pods = |allocations: &mut Allocations| {
            allocations.save_if_modified(&path).unwrap();
            Allocations::load(&path).unwrap().pods().cloned().collect::<Vec<_>>()
        };

        allocations.allocate(&config("10.1.0.0/24"), "a").unwrap();
        allocations.save_if_modified(&path).unwrap_err();
        fs::create_dir(dir.path().join("run")).unwrap();
        allocations.allocate(&config("10.1.0.0/24"), "a").unwrap();
        assert_eq!(saved_pods(&mut allocations), ["a"]);

        allocations.allocate(&config("10.1.0.0/24"), "b").unwrap();
        assert_eq!(saved_pods(&mut allocations), ["a", "b"]);
        allocations.release("a");
        assert_eq!(saved_pods(&mut allocations), ["b"]);
    }

    #[test]
    fn after_a_restart_addresses_stay_taken_until_they_are_released() {
        let dir = tempfile::tempdir().unwrap();
        let (path, config) = (dir.path().join("allocations.json"), config("10.1.0.0/30"));
        let mut before = Allocations::default();
        let address = before.allocate(&config, "a").unwrap().addresses[0];
        before.save(&path).unwrap();

        let mut after = Allocations::load(&path).unwrap();
        assert!(after.has_address(address));
        assert!(matches!(after.allocate(&config, "b"), Err(NetworkError::Exhausted(_))));

        after.release("a");
        assert!(!after.has_address(address));
        assert_eq!(after.allocate(&config, "b").unwrap().addresses, [address]);
    }

    #[test]
    fn a_saved_file_can_be_read_and_a_newer_version_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("allocations.json");
        let mut allocations = Allocations::load(&path).unwrap();
        let allocation = allocations.allocate(&config("10.1.0.0/24"), "pod").unwrap();
        assert!(allocation.interface.len() <= 15 && allocation.interface.starts_with("br"), "{allocation:?}");
        allocations.save(&path).unwrap();
        assert_eq!(Allocations::load(&path).unwrap(), allocations);
        fs::write(&path, r#"{"version":2,"next":{},"pods":{}}"#).unwrap();
        assert!(matches!(Allocations::load(&path), Err(NetworkError::Version { found: 2, .. })));
    }
}
