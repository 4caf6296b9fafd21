//! The specifications of swarm mode, with the names of Docker's API. Durations are nanoseconds.

use docker::model::{Empty, Labels};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Defines structs whose zero values are left out, as Docker does. Clients compare what they read with what they sent.
macro_rules! specifications {
    ($($(#[$doc:meta])* struct $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub(crate) struct $name {
            $($(#[$attribute])* #[serde(skip_serializing_if = "is_zero")] pub(crate) $field: $type,)*
        }
    )*};
}

/// Whether a value is the default of its type.
pub(crate) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

specifications! {
    /// A service.
    struct ServiceSpec {
        name: String,
        labels: Labels,
        task_template: TaskSpec,
        mode: ServiceMode,
        update_config: Option<UpdateConfig>,
        rollback_config: Option<UpdateConfig>,
        /// The older place of [`TaskSpec::networks`].
        networks: Vec<NetworkAttachment>,
        endpoint_spec: EndpointSpec,
    }

    /// The mode of a service, of which one is set.
    struct ServiceMode {
        replicated: Option<Replicated>,
        global: Option<Empty>,
        replicated_job: Option<ReplicatedJob>,
        global_job: Option<Empty>,
    }

    struct Replicated {
        replicas: Option<u32>,
    }

    struct ReplicatedJob {
        max_concurrent: Option<u32>,
        total_completions: Option<u32>,
    }

    /// The strategy of an update or a rollback.
    struct UpdateConfig {
        /// Zero means all tasks at once.
        parallelism: u32,
        delay: u64,
        failure_action: String,
        monitor: u64,
        max_failure_ratio: f64,
        order: String,
    }

    struct NetworkAttachment {
        /// Id of the network. Clients may send its name.
        target: String,
        aliases: Vec<String>,
        driver_opts: Labels,
    }

    struct EndpointSpec {
        mode: String,
        ports: Vec<PortConfig>,
    }

    /// A published port.
    struct PortConfig {
        name: String,
        protocol: String,
        target_port: u16,
        /// Zero asks for any port.
        published_port: u16,
        publish_mode: String,
    }

    /// The template of a service's tasks.
    struct TaskSpec {
        container_spec: ContainerSpec,
        resources: Resources,
        restart_policy: Option<RestartPolicy>,
        placement: Placement,
        networks: Vec<NetworkAttachment>,
        log_driver: Option<Driver>,
        /// A counter whose change replaces all tasks.
        force_update: Option<u64>,
        runtime: String,
    }

    struct Resources {
        limits: ResourceAmounts,
        reservations: ResourceAmounts,
        swap_bytes: Option<i64>,
        memory_swappiness: Option<i64>,
    }

    struct ResourceAmounts {
        #[serde(rename = "NanoCPUs")]
        nano_cpus: u64,
        memory_bytes: u64,
        pids: i64,
        generic_resources: Vec<GenericResource>,
    }

    struct GenericResource {
        named_resource_spec: Option<ResourceValue>,
        discrete_resource_spec: Option<ResourceValue>,
    }

    struct ResourceValue {
        kind: String,
        /// A name or a number.
        value: Value,
    }

    struct RestartPolicy {
        condition: String,
        delay: Option<u64>,
        max_attempts: Option<u32>,
        window: Option<u64>,
    }

    struct Placement {
        constraints: Vec<String>,
        preferences: Vec<PlacementPreference>,
        /// Maximum number of tasks on one node; zero means any.
        max_replicas: u32,
        platforms: Vec<Platform>,
    }

    struct PlacementPreference {
        spread: Spread,
    }

    struct Spread {
        spread_descriptor: String,
    }

    struct Platform {
        architecture: String,
        #[serde(rename = "OS")]
        os: String,
    }

    /// A driver of logs, volumes, secrets or templates.
    struct Driver {
        name: String,
        options: Labels,
    }

    /// The container of a task.
    struct ContainerSpec {
        image: String,
        labels: Labels,
        /// Replaces the image's entrypoint.
        command: Vec<String>,
        args: Vec<String>,
        hostname: String,
        env: Vec<String>,
        dir: String,
        user: String,
        groups: Vec<String>,
        privileges: Privileges,
        init: Option<bool>,
        stop_signal: String,
        #[serde(rename = "TTY")]
        tty: bool,
        open_stdin: bool,
        read_only: bool,
        mounts: Vec<Mount>,
        stop_grace_period: Option<u64>,
        healthcheck: Healthcheck,
        /// Lines of `/etc/hosts`.
        hosts: Vec<String>,
        #[serde(rename = "DNSConfig")]
        dns_config: DnsConfig,
        secrets: Vec<SecretReference>,
        configs: Vec<ConfigReference>,
        isolation: String,
        sysctls: Labels,
        capability_add: Vec<String>,
        capability_drop: Vec<String>,
        ulimits: Vec<Value>,
        oom_score_adj: i64,
    }

    struct Privileges {
        credential_spec: Option<Labels>,
        #[serde(rename = "SELinuxContext")]
        selinux_context: SelinuxContext,
        seccomp: SecurityProfile,
        app_armor: SecurityProfile,
        no_new_privileges: bool,
    }

    struct SelinuxContext {
        disable: bool,
        user: String,
        role: String,
        r#type: String,
        level: String,
    }

    struct SecurityProfile {
        mode: String,
        profile: String,
    }

    struct Healthcheck {
        test: Vec<String>,
        interval: u64,
        timeout: u64,
        start_period: u64,
        start_interval: u64,
        retries: u64,
    }

    struct DnsConfig {
        nameservers: Vec<String>,
        search: Vec<String>,
        options: Vec<String>,
    }

    struct Mount {
        r#type: String,
        source: String,
        target: String,
        read_only: bool,
        consistency: String,
        bind_options: BindOptions,
        volume_options: VolumeOptions,
        tmpfs_options: TmpfsOptions,
    }

    struct BindOptions {
        propagation: String,
        non_recursive: bool,
        create_mountpoint: bool,
        read_only_non_recursive: bool,
        read_only_force_recursive: bool,
    }

    struct VolumeOptions {
        no_copy: bool,
        labels: Labels,
        subpath: String,
        driver_config: Driver,
    }

    struct TmpfsOptions {
        size_bytes: u64,
        mode: u32,
        options: Vec<Vec<String>>,
    }

    struct SecretReference {
        file: Option<FileTarget>,
        #[serde(rename = "SecretID")]
        secret_id: String,
        secret_name: String,
    }

    struct ConfigReference {
        file: Option<FileTarget>,
        #[serde(rename = "ConfigID")]
        config_id: String,
        config_name: String,
    }

    /// The file of a secret or config in a container.
    struct FileTarget {
        name: String,
        #[serde(rename = "UID")]
        uid: String,
        #[serde(rename = "GID")]
        gid: String,
        mode: u32,
    }

    /// A secret or a config.
    struct DataSpec {
        name: String,
        labels: Labels,
        /// The content in Base64.
        data: String,
        driver: Option<Driver>,
        templating: Option<Driver>,
    }

    /// The settings of a node.
    struct NodeSpec {
        labels: Labels,
        role: String,
        availability: String,
    }
}

/// The mode of a service, with its defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Replicated { replicas: u32 },
    Global,
    ReplicatedJob { concurrency: u32, completions: u32 },
    GlobalJob,
}

impl Mode {
    pub(crate) fn is_job(self) -> bool {
        matches!(self, Self::ReplicatedJob { .. } | Self::GlobalJob)
    }

    pub(crate) fn is_global(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }
}

impl ServiceSpec {
    pub(crate) fn mode(&self) -> Mode {
        match &self.mode {
            ServiceMode { global: Some(_), .. } => Mode::Global,
            ServiceMode { global_job: Some(_), .. } => Mode::GlobalJob,
            ServiceMode { replicated_job: Some(job), .. } => {
                let concurrency = job.max_concurrent.unwrap_or(1);
                Mode::ReplicatedJob { concurrency, completions: job.total_completions.unwrap_or(concurrency) }
            }
            ServiceMode { replicated, .. } => {
                Mode::Replicated { replicas: replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(1) }
            }
        }
    }

    /// Fills in the values that clients expect to read even if they have not sent them.
    pub(crate) fn set_defaults(&mut self) {
        let none = ServiceMode::default();
        self.mode = match self.mode() {
            Mode::Replicated { replicas } => {
                ServiceMode { replicated: Some(Replicated { replicas: Some(replicas) }), ..none }
            }
            Mode::Global => ServiceMode { global: Some(Empty {}), ..none },
            Mode::ReplicatedJob { concurrency, completions } => {
                let job = ReplicatedJob { max_concurrent: Some(concurrency), total_completions: Some(completions) };
                ServiceMode { replicated_job: Some(job), ..none }
            }
            Mode::GlobalJob => ServiceMode { global_job: Some(Empty {}), ..none },
        };
        self.task_template.force_update.get_or_insert(0);

        let or = |value: &mut String, default: &str| {
            if value.is_empty() {
                default.clone_into(value);
            }
        };
        or(&mut self.endpoint_spec.mode, "vip");
        for port in &mut self.endpoint_spec.ports {
            or(&mut port.protocol, "tcp");
            or(&mut port.publish_mode, "ingress");
        }
        for mount in &mut self.task_template.container_spec.mounts {
            or(&mut mount.r#type, "bind");
        }
    }

    pub(crate) fn container(&self) -> &ContainerSpec {
        &self.task_template.container_spec
    }

    pub(crate) fn attachments(&self) -> &[NetworkAttachment] {
        if self.task_template.networks.is_empty() { &self.networks } else { &self.task_template.networks }
    }

    /// Returns the condition of its restart policy, which may be empty.
    pub(crate) fn restart_condition(&self) -> &str {
        self.task_template.restart_policy.as_ref().map_or("", |policy| &policy.condition)
    }
}

impl PortConfig {
    /// Whether it is open on every node, rather than on those with a task.
    pub(crate) fn is_ingress(&self) -> bool {
        self.publish_mode != "host"
    }
}
