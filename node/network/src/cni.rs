//! A CNI plugin that joins pods of another container runtime to the pod network (CNI specification, versions 0.3.1 to
//! 1.0.0).
//!
//! Such a runtime creates a network namespace for a pod and calls a plugin to set it up. This plugin instead mounts the
//! namespace that the node has set up already ([`crate::Network::attach`]) over the runtime's: a bind mount over its
//! path, which the runtime opens afterwards for every container. So a pod has the same interface and addresses in every
//! runtime.

mod install;

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde::Deserialize;
use serde_json::{Value, json};

use super::allocation::Allocations;
use super::config::NetworkConfig;
use super::{links, netns};

pub use install::{CniDirs, install, uninstall};

/// Type of this plugin, which is also the name of its program.
const PLUGIN_TYPE: &str = "bireme";
/// Type of the plugin that containerd calls to set up the loopback interface. The namespaces of the node have theirs
/// already.
const LOOPBACK_TYPE: &str = "loopback";
/// Supported versions of the specification.
const VERSIONS: [&str; 3] = ["0.3.1", "0.4.0", "1.0.0"];
/// Newest supported version. From this one on, an address has no field for its family.
const NEWEST_VERSION: &str = "1.0.0";

/// Error codes of the specification, section "Error".
const INCOMPATIBLE: u32 = 1;
const UNKNOWN_CONTAINER: u32 = 3;
const WRONG_ENVIRONMENT: u32 = 4;
const IO_FAILURE: u32 = 5;
const UNDECODABLE: u32 = 6;
/// Error code outside the reserved range: the pod is in another network namespace.
const WRONG_NAMESPACE: u32 = 100;

/// Code and message of an error.
type CniError = (u32, String);

/// Network configuration, as [`install`] wrote it, or as a runtime has it for the loopback interface.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct NetworkConfiguration {
    cni_version: String,
    #[serde(rename = "type")]
    kind: String,
    /// [`NetworkConfig::run`] of the node.
    #[serde(default)]
    run: PathBuf,
}

/// A request of a runtime.
struct CniRequest<'a> {
    configuration: NetworkConfiguration,
    variable: &'a dyn Fn(&str) -> Option<String>,
}

/// Handles a call of a runtime: `variable` reads its environment, and `input` is the standard input.
///
/// # Errors
/// With the error as JSON. Either text goes to standard output; an error also has exit code 1.
pub fn handle_request(variable: &dyn Fn(&str) -> Option<String>, input: &str) -> Result<String, String> {
    let command = variable("CNI_COMMAND").unwrap_or_default();
    let configuration = serde_json::from_str::<NetworkConfiguration>(input);
    let version =
        configuration.as_ref().map_or(NEWEST_VERSION, |configuration| configuration.cni_version.as_str()).to_owned();
    let result = match configuration {
        _ if command == "VERSION" => Ok(json!({"cniVersion": NEWEST_VERSION, "supportedVersions": VERSIONS})),
        Err(error) => Err((UNDECODABLE, format!("the configuration of the network cannot be read: {error}"))),
        Ok(_) if !VERSIONS.contains(&version.as_str()) => {
            Err((INCOMPATIBLE, format!("CNI version {version} is not supported: expected one of {VERSIONS:?}")))
        }
        Ok(configuration) => CniRequest { configuration, variable }.execute(&command),
    };
    match result {
        Ok(Value::Null) => Ok(String::new()),
        Ok(result) => Ok(result.to_string()),
        Err((code, message)) => Err(json!({"cniVersion": version, "code": code, "msg": message}).to_string()),
    }
}

impl CniRequest<'_> {
    fn execute(&self, command: &str) -> Result<Value, CniError> {
        let is_loopback = self.configuration.kind == LOOPBACK_TYPE;
        match command {
            "ADD" if is_loopback => Ok(self.add_result("lo", &[(IpAddr::from([127, 0, 0, 1]), 8)])),
            "DEL" | "CHECK" if is_loopback => Ok(Value::Null),
            "ADD" => {
                let (pin, addresses) = self.pod()?;
                mount_pod_namespace(&pin, &self.netns()?)?;
                let addresses: Vec<_> =
                    addresses.into_iter().map(|address| (address, links::host_length(address))).collect();
                Ok(self.add_result(&self.required_variable("CNI_IFNAME")?, &addresses))
            }
            "DEL" => {
                // A runtime that has lost the namespace names none.
                let netns = self.netns().ok().filter(|netns| netns.exists());
                netns.map_or(Ok(()), |netns| unmount_pod_namespace(&netns))?;
                Ok(Value::Null)
            }
            "CHECK" => {
                let (pin, _) = self.pod()?;
                let inode = |path: &Path| fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino())).ok();
                match inode(&pin) == inode(&self.netns()?) {
                    true => Ok(Value::Null),
                    false => Err((WRONG_NAMESPACE, "the pod is not in the network that the node gave it".to_owned())),
                }
            }
            other => Err((WRONG_ENVIRONMENT, format!("CNI_COMMAND {other:?} is not known"))),
        }
    }

    fn required_variable(&self, name: &str) -> Result<String, CniError> {
        let value = (self.variable)(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| (WRONG_ENVIRONMENT, format!("{name} is not set")))
    }

    fn netns(&self) -> Result<PathBuf, CniError> {
        self.required_variable("CNI_NETNS").map(PathBuf::from)
    }

    /// Returns the namespace and the addresses that the node gave the pod.
    fn pod(&self) -> Result<(PathBuf, Vec<IpAddr>), CniError> {
        let arguments = self.required_variable("CNI_ARGS")?;
        let argument = |wanted: &str| {
            let mut pairs = arguments.split(';').filter_map(|pair| pair.split_once('='));
            pairs.find(|(name, _)| *name == wanted).map_or("", |(_, value)| value)
        };
        let uid = argument("K8S_POD_UID");
        let run = &self.configuration.run;
        let allocations = Allocations::load(&NetworkConfig::allocation_file_in(run));
        let allocations = allocations.map_err(|error| (IO_FAILURE, error.to_string()))?;
        let Some(allocation) = allocations.get(uid) else {
            let namespace = argument("K8S_POD_NAMESPACE");
            let name = argument("K8S_POD_NAME");
            let message = format!("pod {namespace}/{name} with uid {uid:?} was not started by Bireme's node");
            return Err((UNKNOWN_CONTAINER, message));
        };
        let pin = NetworkConfig::netns_dir_in(run).join(uid);
        if !netns::is_pinned(&pin) {
            let message = format!(
                "{} is not a network namespace here: the runtime must see the mounts of Bireme's node",
                pin.display()
            );
            return Err((IO_FAILURE, message));
        }
        Ok((pin, allocation.addresses.clone()))
    }

    /// Builds the result of `ADD` in the format of the requested version.
    fn add_result(&self, interface: &str, addresses: &[(IpAddr, u8)]) -> Value {
        let sandbox = (self.variable)("CNI_NETNS").unwrap_or_default();
        let tells_family = self.configuration.cni_version != NEWEST_VERSION;
        let address_entry = |(address, length): &(IpAddr, u8)| {
            let mut address_entry = json!({"address": format!("{address}/{length}"), "interface": 0});
            if tells_family {
                address_entry["version"] = if address.is_ipv4() { "4" } else { "6" }.into();
            }
            address_entry
        };
        json!({
            "cniVersion": self.configuration.cni_version,
            "interfaces": [{"name": interface, "sandbox": sandbox}],
            "ips": addresses.iter().map(address_entry).collect::<Vec<_>>(),
            "dns": {},
        })
    }
}

/// Mounts the pod's namespace over the one that the runtime made. The latter stays mounted below, because another
/// plugin may be reading the path.
fn mount_pod_namespace(pin: &Path, netns: &Path) -> Result<(), CniError> {
    let failed = |error: String| (IO_FAILURE, format!("cannot join the pod to its network: {error}"));
    unmount_pod_namespace(netns)?;
    mount(Some(pin), netns, None::<&str>, MsFlags::MS_BIND, None::<&str>).map_err(|error| failed(error.to_string()))?;
    // The loopback interface may be down: other plugins switch it off when a sandbox fails.
    let tasks = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let tasks = tasks.map_err(|error| failed(error.to_string()))?;
    tasks.block_on(links::raise_loopback(pin)).map_err(|error| failed(error.to_string()))
}

/// Removes the mounts of this plugin from a path, and leaves that of the runtime.
fn unmount_pod_namespace(netns: &Path) -> Result<(), CniError> {
    let uncovered = || -> io::Result<()> {
        // The mount table holds canonical paths.
        let netns = netns.canonicalize()?;
        for _ in 1..mounts_at(&fs::read("/proc/self/mountinfo")?, &netns) {
            umount2(&netns, MntFlags::MNT_DETACH)?;
        }
        Ok(())
    };
    uncovered().map_err(|error| (IO_FAILURE, format!("cannot uncover {}: {error}", netns.display())))
}

/// Counts the mounts at a path.
fn mounts_at(mountinfo: &[u8], path: &Path) -> usize {
    file_io::mountinfo::parse(mountinfo).iter().filter(|mount| mount.point == path).count()
}

#[cfg(test)]
mod tests;
