//! Instance of a cluster on this machine: its directories, its names in the kernel, and its slot of addresses.
//!
//! Several clusters may run on one machine. Each has an id, which its data directory holds, and a slot of addresses
//! that no other data directory in use has.

pub(crate) mod holder;
mod records;
pub(super) mod start_checks;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use nix::fcntl::{Flock, FlockArg};
use processes::{Process, boot_id};
use runtime_contract::privileges::Privileges;
use seam::Disk;
use serde::{Deserialize, Serialize};

use super::addresses::Ranges;
use super::network_settings::machine_addresses;

/// Number of address slots: pods in 10.64.0.0/16 and up, Services in 10.128.0.0/16 and up, nodes in 10.192.0.0/24
/// and up.
const SLOTS: u8 = 64;
const FIRST_POD_NETWORK: u8 = 64;
const FIRST_SERVICE_NETWORK: u8 = 128;
const FIRST_NODE_NETWORK: u8 = 192;
/// Directory of the run files and claimed slots of all clusters of root.
pub(crate) const RUN: &str = "/run/bireme";
/// File in the data directory, and the version of its format.
const FILE: &str = "place.json";
const VERSION: u32 = 1;
/// Paths in the data directory that exist only after that file was written.
const CLUSTER_STATE: [&str; 2] = ["server/store", "identity.json"];
/// Advice for a lost or damaged file.
const REMEDY: &str = "restore it from a copy, or write it again as \"Recreating place.json\" in \
                      docs/reference/data-directory.md describes";
/// Length and letters of an instance id.
const ID_LENGTH: usize = 6;
const ID_LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz";

/// Instance of a cluster on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Instance {
    version: u32,
    /// Six letters that identify this cluster on the machine.
    #[serde(rename = "instance")]
    pub(crate) id: String,
    slot: u8,
    /// Privileges of the first `up`. Every later `up` and `down` must have the same.
    #[serde(default = "root")]
    pub(crate) privileges: Privileges,
    /// Address ranges of the cluster that this machine has joined, or of its configuration. Otherwise they follow from
    /// the slot.
    #[serde(default)]
    joined: Option<Ranges>,
    /// Data directory.
    #[serde(skip)]
    pub(crate) data: PathBuf,
}

/// A child of an `up`. After a reboot, another process can have the same id and start time.
#[derive(Debug, Serialize, Deserialize)]
struct ChildRecord {
    #[serde(flatten)]
    process: Process,
    /// Id of the boot, which releases before 0.1.2 did not record.
    #[serde(default)]
    boot: Option<String>,
}

impl Instance {
    /// Begin of the name of an instance's cgroup, and of its names in the network; the id follows.
    pub(crate) const CGROUP_PREFIX: &str = "bireme-";
    pub(crate) const NETWORK_PREFIX: &str = "b";

    /// An instance of root whose data directory is gone. Its run directory stands for that, so that nothing else is
    /// mistaken for the cluster's data.
    pub(crate) fn without_data(id: &str) -> Self {
        let data = Path::new(RUN).join(id);
        Self { version: VERSION, id: id.to_owned(), slot: 0, privileges: Privileges::Root, joined: None, data }
    }

    /// Loads the instance from a data directory, or creates it. Clusters of root claim a slot of addresses. Others need
    /// none, because the kernel never sees their addresses.
    pub(crate) fn open(data: &Path, privileges: Privileges) -> anyhow::Result<Self> {
        fs::create_dir_all(data).with_context(|| format!("cannot create the data directory {}", data.display()))?;
        let data = data.canonicalize().with_context(|| format!("cannot resolve {}", data.display()))?;
        let known = Self::read(&data, privileges)?;
        let id = known.as_ref().map_or_else(random_id, |instance| Ok(instance.id.clone()))?;
        // The lock is held until the file is written, since a claim is valid only with that file.
        let (slot, _claims) = match privileges {
            Privileges::Root => {
                let claims = lock_claims()?;
                let known_slot = known.as_ref().map(|instance| instance.slot);
                let claimed = claim(&data, known_slot)?;
                // Stored objects have addresses of the known slot, so it stays even if another directory has its claim.
                (known_slot.unwrap_or(claimed), Some(claims))
            }
            Privileges::Rootless | Privileges::None => (0, None),
        };
        let joined = known.as_ref().and_then(|instance| instance.joined.clone());
        // Commands without `--rootless` work on a rootless cluster too, and only `up` converts a cluster to that mode.
        let privileges = known.as_ref().map_or(privileges, |instance| instance.privileges);
        let instance = Self { version: VERSION, id, slot, privileges, joined, data };
        if known.is_none() {
            instance.write()?;
        }
        Ok(instance)
    }

    /// Loads the instance from a data directory with a canonical path, and changes nothing. `None` if one can be created.
    pub(crate) fn read(data: &Path, privileges: Privileges) -> anyhow::Result<Option<Self>> {
        let file = data.join(FILE);
        let known = match fs::read(&file) {
            Ok(bytes) => {
                let instance = Self::parse(&bytes, &file)?;
                anyhow::ensure!(
                    instance.version == VERSION,
                    "the data directory {} has format {}, and this version reads {VERSION}: use the version of \
                     bireme that created it, or another --data-dir",
                    data.display(),
                    instance.version,
                );
                instance.check_privileges(privileges, data)?;
                Some(instance.with_data_dir(data.to_owned()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // With a new id and slot, pods would run beside their old processes, and Services would lose their range.
                anyhow::ensure!(
                    !has_cluster(data),
                    "{} is missing, but its directory belongs to a cluster: {REMEDY}",
                    file.display()
                );
                if privileges == Privileges::Root {
                    records::check_mounted(data)?;
                }
                None
            }
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        Ok(known)
    }

    /// Records the slot and the disk of the data directory on this machine, for after a reboot.
    pub(crate) fn remember(&self) -> anyhow::Result<()> {
        match self.privileges {
            Privileges::Root => records::save(&self.data, self.slot),
            Privileges::Rootless | Privileges::None => Ok(()),
        }
    }

    fn parse(bytes: &[u8], file: &Path) -> anyhow::Result<Self> {
        serde_json::from_slice(bytes).with_context(|| format!("{} is damaged: {REMEDY}", file.display()))
    }

    fn write(&self) -> anyhow::Result<()> {
        let file = self.data.join(FILE);
        let write = || Disk::real().write_durably(&file, &serde_json::to_vec(self)?);
        write().with_context(|| format!("cannot write {}", file.display()))
    }

    /// Turns a cluster that ran only Wasm containers into a rootless one. None of its pods may be running.
    pub(crate) fn make_rootless(&mut self) -> anyhow::Result<()> {
        self.privileges = Privileges::Rootless;
        self.write()
    }

    /// Saves the ranges of the cluster, if they differ from those of the slot.
    pub(crate) fn set_ranges(&mut self, ranges: Ranges) -> anyhow::Result<()> {
        if ranges == self.ranges() {
            return Ok(());
        }
        self.joined = Some(ranges);
        self.write()
    }

    /// Refuses users who could not stop the pods, or would leave files that the owner cannot remove.
    fn check_privileges(&self, privileges: Privileges, data: &Path) -> anyhow::Result<()> {
        let data = data.display();
        match (self.privileges, privileges) {
            (Privileges::Root, Privileges::Rootless | Privileges::None) => {
                anyhow::bail!(
                    "the cluster in {data} belongs to root: run this command as root, or choose another --data-dir"
                )
            }
            (Privileges::Rootless | Privileges::None, Privileges::Root) => anyhow::bail!(
                "the cluster in {data} was created without root: run this command as the user who created it, or choose another --data-dir"
            ),
            _ => Ok(()),
        }
    }

    /// Locks the data directory against every other `up` and `down`, until the lock is dropped.
    pub(crate) fn lock(&self) -> anyhow::Result<Flock<File>> {
        let path = lock_file(&self.data);
        let file = File::options().create(true).truncate(false).read(true).write(true).open(&path);
        let file = file.with_context(|| format!("cannot open {}", path.display()))?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(mut lock) => {
                lock.set_len(0)?;
                lock.write_all(std::process::id().to_string().as_bytes())?;
                Ok(lock)
            }
            Err((_, nix::errno::Errno::EWOULDBLOCK)) => {
                let holder = fs::read_to_string(&path).unwrap_or_default();
                anyhow::bail!(
                    "the data directory {} is in use by process {holder}: stop that process, or choose another --data-dir",
                    self.data.display(),
                )
            }
            Err((_, error)) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
        }
    }

    /// Waits for the children of an earlier `up` that was killed. They exit by themselves, but not at once.
    pub(crate) fn wait_for_earlier(&self) -> anyhow::Result<()> {
        match fs::read(self.children()) {
            Ok(bytes) => {
                let earlier: Vec<ChildRecord> = serde_json::from_slice(&bytes).unwrap_or_default();
                let boot = boot_id();
                let mut of_this_boot = earlier.iter().filter(|child| child.boot.is_none() || child.boot == boot);
                of_this_boot.try_for_each(|child| child.process.wait())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error).context("cannot read the list of children"),
        }
    }

    /// Saves the children, for [`Instance::wait_for_earlier`] of the next `up`.
    pub(crate) fn note_children(&self, pids: &[u32]) -> anyhow::Result<()> {
        let processes = pids.iter().filter_map(|pid| Process::of(i32::try_from(*pid).ok()?));
        let children: Vec<ChildRecord> = processes.map(|process| ChildRecord { process, boot: boot_id() }).collect();
        fs::write(self.children(), serde_json::to_vec(&children)?).context("cannot write the list of children")
    }

    fn children(&self) -> PathBuf {
        self.data.join("children.json")
    }

    /// Directory that only the server reads.
    pub(crate) fn server_dir(&self) -> PathBuf {
        self.data.join("server")
    }

    /// Directory of the node: images, volumes, logs of pods.
    pub(crate) fn node_dir(&self) -> PathBuf {
        self.data.join("node")
    }

    /// Directory of the access log where log collectors find it. Only root can write there.
    pub(crate) fn shared_access_log_dir(&self) -> Option<PathBuf> {
        (self.privileges == Privileges::Root).then(|| Path::new("/var/log/bireme-ingress").join(&self.id))
    }

    /// The Docker engine's copy of the admin kubeconfig. The original may be a file that its user edits.
    pub(crate) fn swarm_kubeconfig(&self) -> PathBuf {
        self.run_dir().join("swarm/kubeconfig")
    }

    /// Directory of the Docker engine: containers, volumes and networks.
    pub(crate) fn docker_dir(&self) -> PathBuf {
        self.node_dir().join("docker")
    }

    /// Directory of files that need not survive a reboot. Without root it is in the data directory, where a `down` in
    /// another session finds it too; files of before a reboot count as those of dead pods.
    pub(crate) fn run_dir(&self) -> PathBuf {
        match self.privileges {
            Privileges::Root => Path::new(RUN).join(&self.id),
            Privileges::Rootless | Privileges::None => self.data.join("run"),
        }
    }

    /// Directory of the container runtime's run files.
    pub(crate) fn runtime_run_dir(&self) -> PathBuf {
        self.run_dir().join("runtime")
    }

    /// Name of the cgroup at the top of each hierarchy.
    pub(crate) fn cgroup(&self) -> String {
        format!("{}{}", Self::CGROUP_PREFIX, self.id)
    }

    /// Prefix of interfaces, and name of the nftables tables.
    pub(crate) fn network_name(&self) -> String {
        format!("{}{}", Self::NETWORK_PREFIX, self.id)
    }

    /// Returns the address ranges of the cluster.
    pub(crate) fn ranges(&self) -> Ranges {
        let range = |first: u8| vec![(IpAddr::V4(Ipv4Addr::new(10, first + self.slot, 0, 0)), 16)];
        let from_slot = || Ranges { pods: range(FIRST_POD_NETWORK), services: range(FIRST_SERVICE_NETWORK) };
        self.joined.clone().unwrap_or_else(from_slot)
    }

    /// Returns the range of addresses for nodes, if there are several on this machine.
    pub(crate) fn node_range(&self) -> (Ipv4Addr, u8) {
        (Ipv4Addr::new(10, FIRST_NODE_NETWORK + self.slot, 0, 0), 24)
    }

    /// Releases the slot. Nothing of the cluster may be left on the machine.
    pub(crate) fn release(&self) -> io::Result<()> {
        if self.privileges != Privileges::Root {
            return Ok(());
        }
        let file = claims().join(self.slot.to_string());
        match fs::read(&file) {
            Ok(owner) if owner == self.data.as_os_str().as_encoded_bytes() => fs::remove_file(file),
            _ => Ok(()),
        }
    }

    /// Sets the data directory. A child needs this, because its launch data has the directory apart.
    pub(crate) fn with_data_dir(mut self, data: PathBuf) -> Self {
        self.data = data;
        self
    }
}

/// Default for files from before clusters could have nodes without root.
fn root() -> Privileges {
    Privileges::Root
}

/// Whether a data directory belongs to a cluster, even if it has lost the file of its instance.
pub(crate) fn has_cluster(data: &Path) -> bool {
    [FILE].iter().chain(&CLUSTER_STATE).any(|path| data.join(path).exists())
}

/// Whether a directory has a cluster, or the volumes that survive its deletion because they are mounted. The pods of those
/// still use the slot's addresses, and `bireme down --leftovers` finds the mounts by the claim.
fn needs_slot(data: &Path) -> bool {
    has_cluster(data) || data.join("node/pods").exists()
}

fn random_id() -> anyhow::Result<String> {
    let mut bytes = [0; ID_LENGTH];
    io::Read::read_exact(&mut File::open("/dev/urandom").context("cannot open /dev/urandom")?, &mut bytes)?;
    Ok(bytes.iter().map(|byte| char::from(ID_LETTERS[usize::from(*byte) % ID_LETTERS.len()])).collect())
}

/// Whether a text can be the id of an instance.
pub(crate) fn is_id(text: &str) -> bool {
    text.len() == ID_LENGTH && text.bytes().all(|byte| ID_LETTERS.contains(&byte))
}

/// File that makes a directory the data directory of an instance.
pub(crate) fn file(data: &Path) -> PathBuf {
    data.join(FILE)
}

/// Id of the instance with this data directory; `None` if it is not one.
pub(crate) fn id_of(data: &Path) -> anyhow::Result<Option<String>> {
    let file = file(data);
    let attempt = || format!("cannot read {}", file.display());
    match fs::read(&file) {
        Ok(bytes) => Ok(Some(Instance::parse(&bytes, &file)?.id)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(error).with_context(attempt),
    }
}

/// File by which a process locks a data directory.
pub(crate) fn lock_file(data: &Path) -> PathBuf {
    data.join("lock")
}

/// Claims of address slots: their files, and the data directories that have them.
pub(crate) fn claimed_directories() -> anyhow::Result<Vec<(PathBuf, PathBuf)>> {
    let files = (0..SLOTS).map(|slot| claims().join(slot.to_string()));
    let claim = |file: PathBuf| match fs::read(&file) {
        Ok(owner) => Some(PathBuf::from(OsString::from_vec(owner)))
            .filter(|data| data.is_absolute())
            .map(|data| Ok((file, data))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => Some(Err(error).with_context(|| format!("cannot read {}", file.display()))),
    };
    files.filter_map(claim).collect()
}

fn claims() -> PathBuf {
    Path::new(RUN).join("slots")
}

/// Locks the slots against claims of other processes.
pub(crate) fn lock_claims() -> anyhow::Result<Flock<File>> {
    let dir = claims();
    fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let lock = File::create(dir.join("lock")).context("cannot open the lock of address slots")?;
    Flock::lock(lock, FlockArg::LockExclusive).map_err(|(_, cause)| cause).context("cannot lock the address slots")
}

/// Returns the slots in whose ranges none of these addresses lies.
fn slots_apart_from(addresses: &[IpAddr]) -> impl Iterator<Item = u8> {
    let is_in_slot = |address: &IpAddr, slot: u8| {
        let IpAddr::V4(address) = address else { return false };
        match address.octets() {
            [10, second, ..] if [FIRST_POD_NETWORK + slot, FIRST_SERVICE_NETWORK + slot].contains(&second) => true,
            [10, second, 0, _] => second == FIRST_NODE_NETWORK + slot,
            _ => false,
        }
    };
    (0..SLOTS).filter(move |slot| !addresses.iter().any(|address| is_in_slot(address, *slot)))
}

/// Claims a slot: the known one if it is free, or else the first free one. A claim holds the path of its data
/// directory, and is valid as long as that needs the slot. The caller holds the lock.
fn claim(data: &Path, known: Option<u8>) -> anyhow::Result<u8> {
    let dir = claims();
    let name = data.as_os_str().as_encoded_bytes();

    // A pod with one of the machine's own addresses would be unreachable. That happens if the machine is itself a pod.
    let own: Vec<IpAddr> = machine_addresses()?.into_iter().map(|(address, _)| address).collect();

    // Clusters that have not started since the last boot have no claim yet, so their slots come last.
    let reserved = records::reserved_slots()?;
    let mut candidates: Vec<u8> = slots_apart_from(&own).collect();
    candidates.sort_by_key(|slot| reserved.contains(slot));

    for slot in known.into_iter().chain(candidates) {
        let file = dir.join(slot.to_string());
        let free = match fs::read(&file) {
            Ok(owner) => owner == name || !needs_slot(Path::new(&*String::from_utf8_lossy(&owner))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
        };
        if free {
            fs::write(&file, name).with_context(|| format!("cannot write {}", file.display()))?;
            return Ok(slot);
        }
    }
    anyhow::bail!(
        "all {SLOTS} address slots of this machine are taken by other clusters: delete the data directory of one that \
         is no longer needed; the files in {} name them",
        dir.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_that_are_created_at_once_have_different_slots() {
        const AT_ONCE: usize = 8;
        let dirs: Vec<_> = (0..AT_ONCE).map(|_| tempfile::tempdir().unwrap()).collect();
        let barrier = std::sync::Barrier::new(AT_ONCE);
        let instances: Vec<Instance> = std::thread::scope(|scope| {
            let open = |dir: &Path| {
                barrier.wait();
                Instance::open(dir, Privileges::Root).unwrap()
            };
            let threads: Vec<_> = dirs.iter().map(|dir| scope.spawn(move || open(dir.path()))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        instances.iter().for_each(|instance| instance.release().unwrap());
        let slots: std::collections::BTreeSet<u8> = instances.iter().map(|instance| instance.slot).collect();
        assert_eq!(slots.len(), AT_ONCE, "{slots:?}");
    }

    #[test]
    fn a_cluster_that_lost_its_instance_file_keeps_its_slot() {
        let [damaged, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let first = Instance::open(damaged.path(), Privileges::Root).unwrap();
        fs::create_dir_all(damaged.path().join("server/store")).unwrap();
        fs::remove_file(file(damaged.path())).unwrap();

        let second = Instance::open(other.path(), Privileges::Root).unwrap();
        let slots = [first, second].map(|instance| instance.release().map(|()| instance.slot).unwrap());
        assert_ne!(slots[0], slots[1]);
    }

    #[test]
    fn a_deleted_cluster_keeps_its_slot_while_volumes_remain() {
        let deleted = tempfile::tempdir().unwrap();
        fs::create_dir_all(deleted.path().join("node/pods/pods/uid/volumes/token")).unwrap();
        assert!(!has_cluster(deleted.path()) && needs_slot(deleted.path()));

        fs::remove_dir_all(deleted.path().join("node")).unwrap();
        assert!(!needs_slot(deleted.path()));
    }

    #[test]
    fn a_new_cluster_avoids_the_addresses_of_the_machine() {
        let first = |addresses: &[&str]| {
            let addresses: Vec<IpAddr> = addresses.iter().map(|address| address.parse().unwrap()).collect();
            slots_apart_from(&addresses).next()
        };
        assert_eq!(first(&["127.0.0.1", "10.0.0.5", "10.192.1.1", "192.64.0.2", "::1"]), Some(0));
        assert_eq!(first(&["10.64.0.2"]), Some(1));
        assert_eq!(first(&["10.64.200.2", "10.129.3.4", "10.194.0.9"]), Some(3));
    }

    #[test]
    fn an_instance_without_root_holds_its_run_files_and_refuses_root() {
        let dir = tempfile::tempdir().unwrap();
        let instance = Instance::open(dir.path(), Privileges::None).unwrap();
        assert_eq!(instance.run_dir(), instance.data.join("run"));
        assert_eq!(Instance::open(dir.path(), Privileges::None).unwrap(), instance);
        let error = Instance::open(dir.path(), Privileges::Root).unwrap_err().to_string();
        assert!(error.contains("created without root"), "{error}");
    }
}
