//! The steps that create and start a container.

use std::convert::Infallible;
use std::io;

use k8s_openapi::api::core::v1::Container as Spec;
use node_client::events::EventType;
use node_client::pod;
use node_client::time::to_nanoseconds;
use runtime_contract::{
    Container, ContainerConfig, ContainerId, ContainerState, Exit, Image, RuntimeError, SANDBOX_OUTDATED, SandboxKind,
    Seccomp,
};
use seam::blocking;
use volumes::kubelet_dir::KUBELET_DIR;
use volumes::{FAILED_MOUNT, VolumeError, env_files};

use super::default_store::WAITING;
use super::external_volumes::block_devices;
use super::{StepFailure, StepResult, StepRunner, step_failure};
use crate::container_records::DurableRecords;
use crate::observed::started_at;
use crate::spec::references::{self, References};
use crate::spec::{self, ContainerInputs, mounts};
use crate::{devices, history, imports};

impl StepRunner {
    /// Creates and starts a container.
    pub(crate) async fn start(
        self,
        name: String,
        attempt: u32,
        image: Image,
        previous: Option<ContainerId>,
    ) -> StepResult {
        let outcome = self.create_and_start(&name, attempt, &image).await;
        let logs = self.context.logs(&self.pod);
        if let Some(previous) = previous {
            if let Err(error) = self
                .context
                .metrics
                .operation("remove_container", self.context.runtime.remove_container(&previous))
                .await
            {
                tracing::warn!(%error, container = %previous.0, "cannot remove the previous container");
            }
            if let Err(error) = logs.unlink(&name, &previous) {
                tracing::warn!(%error, container = %previous.0, "cannot remove the link to a container's log");
            }
        }
        // Keep the previous container's log for `kubectl logs --previous`, but no older ones: a container that fails
        // again and again must not fill the disk.
        if let Some(older) = attempt.checked_sub(2) {
            let log = logs.file(&name, older);
            if let Err(error) = blocking(move || runtime_contract::logs::remove(&log)).await {
                tracing::warn!(%error, container = name, attempt = older, "cannot remove an old container log");
            }
        }
        StepResult::Started(name, outcome)
    }

    async fn create_and_start(&self, name: &str, attempt: u32, image: &Image) -> Result<Container, StepFailure> {
        let spec = self.spec();
        let (_, container) = pod::find_container(spec, name)
            .ok_or_else(|| step_failure("CreateContainerConfigError", "no such container"))?;
        let mut config = self.container_config(&container, attempt, image).await.inspect_err(|(reason, message)| {
            if reason == WAITING {
                self.record_event(Some(name), EventType::Normal, WAITING, message);
            } else if reason == FAILED_MOUNT {
                self.record_event(None, EventType::Warning, FAILED_MOUNT, message);
            } else {
                self.record_event(Some(name), EventType::Warning, "Failed", format!("Error: {message}"));
            }
        })?;

        let repo_digest = self.context.runtime.repo_digest(container.image.as_deref().unwrap_or_default(), image);
        config.repo_digest.clone_from(&repo_digest);
        let kind = config.kind.unwrap_or(image.kind);
        let create = self.context.metrics.operation("create_container", self.context.runtime.create_container(config));
        // The disk syncs the directories while the runtime works.
        let (made, durable_records) = tokio::select! {
            biased;
            both = futures::future::join(create, self.durable_records_if_needed(name, attempt)) => both,
            never = self.report_compilation(Some(name), &image.id) => match never {},
        };
        let id = made.map_err(|error| {
            self.record_event(Some(name), EventType::Warning, "Failed", format!("Error: {error}"));
            let is_outdated = matches!(error, RuntimeError::Start { reason: SANDBOX_OUTDATED, .. });
            step_failure(if is_outdated { SANDBOX_OUTDATED } else { "CreateContainerError" }, error)
        })?;

        let logs = self.context.logs(&self.pod);
        let container = Container {
            id: id.clone(),
            sandbox: self.id(),
            name: name.to_owned(),
            attempt,
            image: image.id.clone(),
            repo_digest,
            kind,
            state: ContainerState::Created,
            user: None,
            log_path: logs.file(name, attempt),
        };
        if let Some(records) = durable_records {
            self.record_before_start(records, &container).await?;
        }

        let unimplemented = self.context.runtime.unimplemented_imports(image);
        let created = format!("Created container: {name}{}", imports::describe(&image.imports, &unimplemented));
        self.record_event(Some(name), EventType::Normal, "Created", created);
        if let Err(error) = logs.link(name, attempt, &id) {
            tracing::warn!(%error, container = %id.0, "log collectors do not find the log of a container");
        }
        Ok(self.run(container).await)
    }

    /// Prepares the records for a container that must not run twice. Returns `None` for other containers.
    async fn durable_records_if_needed(&self, name: &str, attempt: u32) -> Option<io::Result<DurableRecords>> {
        if !history::needs_durable_record(self.spec(), &history::placeholder(name, attempt, ContainerState::Created)) {
            return None;
        }
        let records = self.context.container_records(&self.pod);
        Some(blocking(move || records.into_durable()).await)
    }

    /// Records a container that must not run twice. Without a record it is not started, but removed.
    async fn record_before_start(
        &self,
        records: io::Result<DurableRecords>,
        container: &Container,
    ) -> Result<(), StepFailure> {
        let record = container.clone();
        let Err(error) = blocking(move || records?.write(&record)).await else { return Ok(()) };
        if let Err(error) = self.context.runtime.remove_container(&container.id).await {
            tracing::warn!(%error, container = %container.id.0, "cannot remove a container that was not started");
        }
        let dir = self.context.pod_dir(pod::uid(&self.pod));
        let message = format!("record the container in {}: {error}", dir.display());
        self.record_event(Some(&container.name), EventType::Warning, "Failed", format!("Error: {message}"));
        Err(step_failure("CreateContainerError", message))
    }

    /// Writes the states of containers to the pod's directory. A failure is only logged.
    pub(crate) async fn record_containers(self, containers: Vec<Container>) {
        let Ok(()) = blocking(move || {
            for container in containers {
                if let Err(error) = self.write_record(&container) {
                    let container = container.name;
                    tracing::warn!(%error, container, "cannot record a container's state; a reboot loses it unless the API has it");
                }
            }
            Ok::<_, Infallible>(())
        })
        .await;
    }

    fn write_record(&self, container: &Container) -> io::Result<()> {
        let records = self.context.container_records(&self.pod);
        if history::needs_durable_record(self.spec(), container) {
            records.into_durable()?.write(container)
        } else {
            records.write(container)
        }
    }

    /// Starts a created container. A container that fails to start counts as exited, so that its restart follows the
    /// usual rules.
    pub(crate) async fn run(&self, container: Container) -> Container {
        let start = self.context.runtime.start_container(&container.id);
        let started = tokio::select! {
            biased;
            started = self.context.metrics.operation("start_container", start) => started,
            // After an upgrade, an image on the node has no code for the new engine.
            never = self.report_compilation(Some(&container.name), &container.image) => match never {},
        };
        let now = to_nanoseconds(self.context.seam.now());
        let mut user = container.user.clone();
        let state = match started {
            Ok(started) => {
                user = started;
                let name = &container.name;
                self.record_event(Some(name), EventType::Normal, "Started", format!("Started container {name}"));

                // The next agent learns the time from the runtime, and the status must not change then.
                let reported = self.context.runtime.container_state(&container.id).map(|state| started_at(&state));
                ContainerState::Running { started_at: reported.filter(|time| *time > 0).unwrap_or(now), pid: 0 }
            }
            Err(error) => {
                self.record_event(Some(&container.name), EventType::Warning, "Failed", format!("Error: {error}"));
                let reason = match &error {
                    RuntimeError::Start { reason, .. } => *reason,
                    _ => "StartError",
                };
                ContainerState::Exited(Exit {
                    started_at: 0,
                    finished_at: now,
                    code: 128,
                    signal: None,
                    oom_killed: false,
                    message: error.to_string(),
                    reason: reason.to_owned(),
                })
            }
        };
        Container { state, user, ..container }
    }

    async fn container_config(
        &self,
        container: &Spec,
        attempt: u32,
        image: &Image,
    ) -> Result<ContainerConfig, StepFailure> {
        const REASON: &str = "CreateContainerConfigError";
        let context = &self.context;
        let inputs: References = references::of_container(&self.pod, container);
        let mut objects = context.fetch(&self.pod, &inputs).await.map_err(|error| step_failure(REASON, error))?;
        objects.services = context.service_environment(&self.pod).await.ok_or_else(|| {
            step_failure(REASON, "services have not yet been read at least once, cannot construct envvars")
        })?;
        let selectors = env_files::selectors(self.spec(), container).map_err(|error| step_failure(REASON, error))?;
        if !selectors.is_empty() {
            let volumes = context.volumes(&self.pod);
            let values = blocking(move || volumes.env_values(selectors)).await;
            objects.file_values = values.map_err(|error| step_failure(REASON, error))?;
        }

        let env = spec::environment(&self.pod, container, &context.facts, &objects, &self.addresses);
        let env = env.map_err(|error| step_failure(REASON, error))?;
        let requests = mounts::mount_requests(container, &env).map_err(|error| step_failure(REASON, error))?;
        let mut setups = self.volume_setups_without_files().await.map_err(|error| step_failure(REASON, error))?;
        for setup in &mut setups {
            let is_device = container.volume_devices.iter().flatten().any(|device| device.name == setup.name);
            if is_device || requests.iter().any(|request| request.volume == setup.name) {
                Box::pin(self.open_persistent_volume(setup))
                    .await
                    .map_err(|error| step_failure(FAILED_MOUNT, error))?;
            }
        }

        let block_devices = block_devices(container, &setups).map_err(|error| step_failure(REASON, error))?;
        let volumes = context.volumes(&self.pod);
        let name = container.name.clone();
        let kind = self.sandbox_kind().await;
        let is_wasm = kind.unwrap_or(image.kind) == SandboxKind::Wasm;
        if !is_wasm {
            self.populate_volumes(image, &setups, &requests).await?;
        }
        let mounts = blocking(move || {
            if is_wasm {
                volumes.share_tokens(&setups, &requests)?;
            }
            volumes.mounts(&setups, &name, &requests)
        })
        .await;
        let mounts = mounts.map_err(|error| match error {
            VolumeError::NotInImage { .. } => step_failure("CreateContainerError", error),
            _ => step_failure(REASON, error),
        })?;
        let addresses = &self.addresses;
        let processes_of = self.debugged_container(&container.name)?;
        let inputs =
            ContainerInputs { pod: &self.pod, container, attempt, image, mounts, addresses, processes_of, kind };
        let config = spec::container_config(inputs, &context.facts, &objects);
        let mut config = config.map_err(|error| step_failure(REASON, error))?;
        config.devices.files = block_devices;
        self.add_devices(container, &mut config).await?;
        self.find_seccomp_profile(&mut config.security.seccomp);
        let dependencies = self.imported_images(&container.name).await?;
        config.wasm.dependencies = dependencies.iter().map(|image| image.id.clone()).collect();
        if is_wasm {
            config.wasm.filter_callers = Box::pin(self.filter_callers(image, &dependencies)).await?;
            Box::pin(self.connect_backends(container, image, &mut config.wasm)).await?;
        } else {
            let applied = context.apparmor_default.apply(&context.seam, &mut config.security).await;
            applied.map_err(|error| step_failure(REASON, error))?;
        }
        Ok(config)
    }

    /// Adds what device plugins have prepared for a container. Its own variables and mounts take precedence.
    async fn add_devices(&self, container: &Spec, config: &mut ContainerConfig) -> Result<(), StepFailure> {
        let assignments = devices::allocate(&self.context, &self.pod, container).await;
        for assignment in assignments.map_err(|error| step_failure("CreateContainerConfigError", error))? {
            config.env.splice(..0, assignment.env);
            config.mounts.splice(..0, assignment.mounts);
            config.devices.files.extend(assignment.devices.files);
            config.devices.cdi.extend(assignment.devices.cdi);
        }
        Ok(())
    }

    /// Prefers a profile that a pod has installed through a `hostPath` volume of the whole kubelet directory.
    fn find_seccomp_profile(&self, seccomp: &mut Seccomp) {
        if let Seccomp::Localhost(path) = seccomp
            && let Ok(installed) =
                path.strip_prefix(KUBELET_DIR).map(|relative| self.context.storage.kubelet_dir.join(relative))
            && installed.exists()
        {
            *path = installed;
        }
    }

    /// The running container that the named ephemeral container debugs.
    fn debugged_container(&self, name: &str) -> Result<Option<ContainerId>, StepFailure> {
        let Some(target) = self.pod.spec.as_ref().and_then(|spec| pod::target_container(spec, name)) else {
            return Ok(None);
        };
        let running = self.debug_targets.get(target).cloned();
        let missing = || step_failure("CreateContainerError", format!("target container {target:?} is not running"));
        running.map(Some).ok_or_else(missing)
    }
}
