//! The stored form of a container.

use std::collections::BTreeMap;
use std::path::PathBuf;

use runtime_contract::{ContainerId, LogFormat, SandboxId, SandboxKind};
use serde::{Deserialize, Serialize};

use super::health::Health;
use crate::model::{Config, EndpointSettings, HostConfig};
use crate::networks::Attachment;
use crate::spec::mounts::MountPoint;

/// A container: its request, and its state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContainerRecord {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) created: i64,
    /// Digest of its image.
    pub(crate) image: String,
    pub(crate) kind: SandboxKind,
    /// With the values of the image.
    pub(crate) config: Config,
    pub(crate) host_config: HostConfig,
    /// Its bind mounts and volumes, outer ones first.
    pub(crate) mounts: Vec<MountPoint>,
    /// Its settings in each of its networks, by the network's name.
    pub(crate) networks: BTreeMap<String, EndpointSettings>,
    /// Format of its log. Containers that releases before 0.3.0 created keep that of the CRI with every driver.
    #[serde(default, skip_serializing_if = "LogFormat::is_cri")]
    pub(crate) log_format: LogFormat,
    pub(crate) state: State,
    /// The ends of its runs, for clients that wait.
    #[serde(skip)]
    pub(crate) exits: Exits,
    #[serde(skip)]
    pub(crate) is_removed: bool,
}

/// The runs of a container that have ended since the node started. Failed starts count too.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Exits {
    pub(crate) count: u64,
    /// Unlike the code in the state, this outlasts the next start.
    pub(crate) last_code: i32,
    /// Whether the next exit is a part of `docker restart`, which `--rm` must not remove the container for.
    pub(crate) is_restart: bool,
    /// Number of exits in a row after a short run, which delay a restart.
    pub(crate) short_runs: u32,
}

/// The state of a container. Times are 0 until they have happened.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct State {
    pub(crate) phase: Phase,
    pub(crate) exit_code: i32,
    pub(crate) oom_killed: bool,
    /// Reason why the last start failed.
    pub(crate) error: String,
    pub(crate) started_at: i64,
    pub(crate) finished_at: i64,
    /// Number of starts by its restart policy since a client started it.
    pub(crate) restart_count: u32,
    /// Whether a client has stopped it, which suspends its restart policy.
    pub(crate) is_stopped_by_user: bool,
    pub(crate) health: Option<Health>,
    /// Present from the beginning of a start until the exit.
    pub(crate) run: Option<Run>,
}

/// The phases of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    #[default]
    Created,
    Running,
    Paused,
    /// It has ended, and its restart policy is about to start it again.
    Restarting,
    Exited,
}

/// One run of a container.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    /// Its sandbox, and its attachment to the node's network. No other run has this id.
    pub(crate) sandbox: SandboxId,
    /// Empty until the runtime has created the container.
    pub(crate) container: ContainerId,
    pub(crate) pid: u32,
    /// Its network namespace; the node's if absent.
    pub(crate) netns: Option<PathBuf>,
    /// Absent unless it has interfaces of its own.
    pub(crate) attachment: Option<Attachment>,
}

impl Run {
    /// Returns a run whose start is beginning.
    pub(crate) fn new(sandbox: SandboxId) -> Self {
        Self { sandbox, container: ContainerId("".into()), pid: 0, netns: None, attachment: None }
    }
}

impl Phase {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Exited => "exited",
        }
    }

    /// Whether Docker's API calls it running.
    pub(crate) fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Paused | Self::Restarting)
    }
}

impl ContainerRecord {
    /// Records the end of a run, or a failed start.
    pub(crate) fn count_exit(&mut self, code: i32) {
        self.state.exit_code = code;
        self.exits.count += 1;
        self.exits.last_code = code;
    }

    /// Returns the names of its volumes.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = &str> {
        self.mounts.iter().filter_map(MountPoint::volume)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::decode_record;

    #[test]
    fn a_stored_container_is_read_as_a_strict_decoder_reads_it() {
        let mount = |source| json!({"source": source, "destination": "/data", "readOnly": true, "mode": ""});
        let bind = json!({"path": "/srv", "propagation": "rprivate", "isCreated": false, "keepsInnerWritable": false});
        let volume = json!({"spec": {"Name": "data"}, "isAnonymous": false, "noCopy": true});
        let interface =
            json!({"name": "eth0", "peer": "v1", "addresses": [["10.9.0.2", 24]], "linkAddress": [2, 0, 0, 0, 0, 1]});
        let attachment = json!({
            "endpoints": {"bridge": {"interface": interface, "hasPeer": true}},
            "routes": [{"destination": ["0.0.0.0", 0], "interface": "eth0", "gateway": null}],
            "ports": [{"host": "0.0.0.0:8080", "port": {"number": 80, "transport": "udp"}}],
        });
        let stored = json!({
            "id": "a1", "name": "web", "created": 1, "image": "sha256:1", "kind": "wasm",
            "config": {"Cmd": [], "Entrypoint": null, "ExposedPorts": {"80/udp": {}}, "Labels": {"a": "1", "A": "2"}},
            "hostConfig": {"ConsoleSize": [24, 80], "MemorySwap": -1, "Init": null},
            "mounts": [mount(json!({"bind": bind})), mount(json!({"volume": volume}))],
            "networks": {"bridge": {"IPAMConfig": null}},
            "state": {
                "phase": "paused",
                "health": {"Status": "healthy", "FailingStreak": 0, "Log": []},
                "run": {"sandbox": "s", "container": "c", "pid": 7, "netns": null, "attachment": attachment},
            },
        });

        let record: ContainerRecord = decode_record(stored.clone()).unwrap();
        let strict: ContainerRecord = serde_json::from_value(stored).unwrap();
        assert_eq!(json!(record), json!(strict));

        assert_eq!(record.log_format, LogFormat::Cri);
        let newer = json!(ContainerRecord { log_format: LogFormat::Json, ..record });
        assert_eq!(decode_record::<ContainerRecord>(newer).unwrap().log_format, LogFormat::Json);
    }
}
