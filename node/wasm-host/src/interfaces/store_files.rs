//! Gives backends the files that `path` and `state_dir` in the runtime configuration name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backends::default_store::{ContainerFiles, FILES_VARIABLE};
use backends::{Backends, RuntimeConfig};
use nix::fcntl::OFlag;
use nix::sys::stat::{Mode, umask};
use wasm_types::{Preopen, WorkerExit, WorkerSpec};

use crate::files::{GuestFiles, ResolvedPath};
use crate::output::Output;

/// The volumes of a container, or for `wasm run` the host's files.
struct Volumes {
    preopens: Vec<Preopen>,
    /// Names of the volumes that outlive the pod, by their mount paths.
    durable: BTreeMap<String, String>,
    config_directory: Option<PathBuf>,
    workload: String,
    output: Output,
}

/// Enables the files, unless the container's environment says to ignore them.
pub(super) fn enable(backends: Backends, spec: &WorkerSpec, output: &Output) -> Result<Backends, WorkerExit> {
    let Some(config) = &spec.backends.runtime_config else { return Ok(backends) };
    let always = match spec.env.iter().rfind(|(name, _)| name == FILES_VARIABLE).map(|(_, value)| value.as_str()) {
        None | Some("") => false,
        Some("use") => true,
        Some("ignore") => return Ok(backends),
        Some(_) => {
            return Err(WorkerExit::not_started(&format!("read {FILES_VARIABLE}"), "expected `use` or `ignore`"));
        }
    };

    let volumes = Volumes {
        preopens: spec.preopens.clone(),
        durable: spec.backends.durable_volumes.clone(),
        config_directory: spec.backends.config_directory.clone(),
        workload: spec.backends.workload.clone(),
        output: output.clone(),
    };
    if RuntimeConfig::parse(&String::from_utf8_lossy(config.reveal())).is_ok_and(|config| config.names_files()) {
        volumes.share_new_files();
    }
    Ok(backends.with_files(Arc::new(volumes), always))
}

impl Volumes {
    /// Lets everybody who may write to the durable volumes also write to the files that the worker creates. The next pod
    /// runs as another user, and needs the database and its journal.
    fn share_new_files(&self) {
        const STICKY: u32 = 0o1000;
        let writable = self.preopens.iter().filter(|it| !it.read_only && self.durable.contains_key(&it.guest));
        let modes = writable.map(|volume| std::fs::metadata(&volume.host).map_or(0, |metadata| metadata.mode()));

        let common = modes.map(|mode| if mode & STICKY == 0 { mode } else { 0 }).reduce(|common, mode| common & mode);
        if let Some(common) = common.filter(|common| common & 0o022 != 0) {
            umask(Mode::from_bits_truncate(0o022 & !common));
        }
    }

    /// Of the containers that have a default store, only those of Docker belong to no workload.
    fn is_docker_container(&self) -> bool {
        self.workload.is_empty()
    }
}

impl ContainerFiles for Volumes {
    fn open_directory(&self, path: &Path) -> io::Result<(File, bool)> {
        if let Some(directory) = &self.config_directory {
            return Ok((File::open(directory.join(path))?, false));
        }

        let ResolvedPath::InPreopen(directory) = GuestFiles(&self.preopens).resolve(&path.to_string_lossy())? else {
            return Err(io::ErrorKind::NotFound.into());
        };
        Ok((directory.open(OFlag::O_RDONLY | OFlag::O_DIRECTORY, Mode::empty())?.into(), directory.read_only))
    }

    fn set_variable_command(&self) -> String {
        match self.workload.splitn(3, '.').collect::<Vec<_>>()[..] {
            [namespace, kind @ ("deployment" | "statefulset" | "daemonset" | "cronjob"), name] => {
                format!("kubectl -n {namespace} set env {kind}/{name}")
            }
            // Other owners are immutable, or have an owner themselves.
            [_, _, _] => "kubectl set env --local -o yaml -f MANIFEST".to_owned(),
            _ if self.is_docker_container() => "docker run --env".to_owned(),
            _ => "bireme wasm run --env".to_owned(),
        }
    }

    fn has_temporary_store(&self) -> bool {
        self.is_docker_container()
    }

    fn durable_volume(&self, path: &Path) -> Option<String> {
        if self.config_directory.is_some() {
            return Some("host".to_owned());
        }
        let path = Path::new("/").join(path);
        let mounts = self.preopens.iter().map(|volume| &volume.guest).filter(|mount| path.starts_with(mount));
        self.durable.get(mounts.max_by_key(|mount| mount.len())?).cloned()
    }

    fn warn(&self, message: &str) {
        self.output.write_message(message);
    }
}
