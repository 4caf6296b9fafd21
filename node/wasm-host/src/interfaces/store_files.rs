//! Gives backends the files that `path` and `state_dir` in the runtime configuration name.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backends::Backends;
use backends::default_store::{ContainerFiles, FILES_VARIABLE};
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use wasm_types::{Preopen, WorkerExit, WorkerSpec};

use crate::files::{GuestFiles, ResolvedPath};
use crate::output::Output;

/// The volumes of a container, or for `wasm run` the host's files.
struct Volumes {
    preopens: Vec<Preopen>,
    config_directory: Option<PathBuf>,
    workload: String,
    output: Output,
}

/// Enables the files, unless the container's environment says to ignore them.
pub(super) fn enable(backends: Backends, spec: &WorkerSpec, output: &Output) -> Result<Backends, WorkerExit> {
    if spec.backends.runtime_config.is_none() {
        return Ok(backends);
    }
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
        config_directory: spec.backends.config_directory.clone(),
        workload: spec.backends.workload.clone(),
        output: output.clone(),
    };
    Ok(backends.with_files(Arc::new(volumes), always))
}

impl Volumes {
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

    fn warn(&self, message: &str) {
        self.output.write_message(message);
    }
}
