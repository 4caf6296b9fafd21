//! Settings that the host reads from a Spin container's environment and files.

use std::fs::File;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use backends::RuntimeConfig;
use backends::config::VariablesProvider;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use spin::{Application, VARIABLE_PREFIX, Variables};
use wasm_types::{AccessKind, Grants, Preopen, WorkerExit, WorkerSpec};

/// Path at which SpinKube mounts the runtime configuration.
const RUNTIME_CONFIG: &str = "/runtime-config.toml";

/// Maximum size of a configuration file in bytes, which is that of a Secret.
const MAX_FILE_SIZE: u64 = 1 << 20;

const LISTEN_ADDRESS: &str = "SPIN_HTTP_LISTEN_ADDR";
const RETAINED_COMPONENTS: &str = "SPIN_COMPONENTS_TO_RETAIN";
const INSTANCE_MEMORY: &str = "SPIN_MAX_INSTANCE_MEMORY";

/// Port of a container that names none.
const DEFAULT_PORT: u16 = 80;

/// The settings of a Spin container.
pub(super) struct Settings {
    /// The container, with all hosts and sockets granted unless the pod restricts them. No guest runs with it.
    pub(super) spec: WorkerSpec,
    /// The application, with only the retained components.
    pub(super) application: Application,
    pub(super) variables: Variables,
    pub(super) port: u16,
    /// Maximum memory of one instance in bytes.
    pub(super) instance_memory: Option<usize>,
}

impl Settings {
    pub(super) fn read(mut spec: WorkerSpec, application: &Application) -> Result<Self, WorkerExit> {
        let mut application = application.clone();
        if let Some(list) = lookup(&spec.env, RETAINED_COMPONENTS).filter(|list| !list.trim().is_empty()) {
            let ids: Vec<&str> = list.split(',').map(str::trim).filter(|id| !id.is_empty()).collect();
            application.retain(&ids).map_err(invalid(RETAINED_COMPONENTS))?;
        }

        let config = read_runtime_config(&mut spec, application.runtime_config.take())?;
        let variables = resolve_variables(&spec, &config, &application)?;
        let instance_memory = lookup(&spec.env, INSTANCE_MEMORY).map(str::parse).transpose();
        let instance_memory = instance_memory.map_err(invalid(INSTANCE_MEMORY))?.or(config.max_instance_memory);

        let address = lookup(&spec.env, LISTEN_ADDRESS).map(parse_listen_address).transpose();
        let address = address.map_err(invalid(LISTEN_ADDRESS))?;
        let port = address.map(|address| address.port()).or(spec.port).unwrap_or(DEFAULT_PORT);
        if let Some(address) = address.filter(|address| address.ip().is_loopback()) {
            spec.addresses = vec![address.ip()];
        }

        let grants = &mut spec.grants;
        if !grants.explicit.contains(&AccessKind::Host) {
            grants.outgoing_hosts = vec!["*".to_owned()];
        }
        if !grants.explicit.contains(&AccessKind::Socket) {
            grants.allow_sockets_to_outgoing_hosts();
        }
        Ok(Self { spec, application, variables, port, instance_memory })
    }

    /// Returns what a component's guests get. `files` has the directories of all components.
    pub(super) fn component_spec(&self, component: &spin::Component, files: Option<&Path>) -> spin::Result<WorkerSpec> {
        let pod = &self.spec.grants;
        let restrict = |kind: AccessKind, of_pod: &[String], labels: &[String]| {
            labels.iter().filter(|label| !pod.explicit.contains(&kind) || of_pod.contains(label)).cloned().collect()
        };
        let config = component.config.iter().map(|(key, template)| Ok((key.clone(), self.variables.expand(template)?)));
        let of_pod = pod.config.iter().filter(|(key, _)| !component.config.contains_key(key)).cloned().map(Ok);
        let grants = Grants {
            config: config.chain(of_pod).collect::<spin::Result<_>>()?,
            key_value_stores: restrict(AccessKind::KeyValue, &pod.key_value_stores, &component.key_value_stores),
            databases: restrict(AccessKind::Database, &pod.databases, &component.databases),
            ai_models: restrict(AccessKind::Model, &pod.ai_models, &component.ai_models),
            ..pod.clone()
        };

        let root = files.filter(|_| component.has_files).map(|files| Preopen {
            host: files.join(&component.id),
            guest: "/".to_owned(),
            read_only: true,
        });
        let is_command = self.application.commands.first() == Some(&component.id);
        let arguments = self.spec.args.iter().skip(1).filter(|_| is_command);
        Ok(WorkerSpec {
            args: std::iter::once(&component.id).chain(arguments).cloned().collect(),
            env: component.env.clone().into_iter().collect(),
            preopens: root.into_iter().collect(),
            grants,
            ..self.spec.clone()
        })
    }
}

fn lookup<'a>(env: &'a [(String, String)], name: &str) -> Option<&'a str> {
    env.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

fn invalid<E: std::fmt::Display>(name: &str) -> impl FnOnce(E) -> WorkerExit {
    move |error| WorkerExit::not_started(&format!("use {name}"), error)
}

fn parse_listen_address(text: &str) -> Result<SocketAddr, std::net::AddrParseError> {
    text.replacen("localhost", &Ipv4Addr::LOCALHOST.to_string(), 1).parse()
}

/// Parses the runtime configuration. If the container has none, it gets the mounted file, or that of its image.
fn read_runtime_config(spec: &mut WorkerSpec, of_image: Option<String>) -> Result<RuntimeConfig, WorkerExit> {
    const NAME: &str = "the runtime configuration";
    if spec.backends.runtime_config.is_none() {
        let text = read_container_file(&spec.preopens, RUNTIME_CONFIG).map_err(invalid(RUNTIME_CONFIG))?;
        // The servers of a runtime configuration need no grant, so an image could evade the restriction with its own.
        if text.is_none() && of_image.is_some() && spec.grants.explicit.contains(&AccessKind::Host) {
            let why =
                "it is part of the image, and outgoing-hosts does not restrict its servers: mount a file at this path";
            return Err(invalid(RUNTIME_CONFIG)(why));
        }
        spec.backends.runtime_config = text.or(of_image).map(|text| text.into_bytes().into());
    }

    let Some(text) = &spec.backends.runtime_config else { return Ok(RuntimeConfig::default()) };
    RuntimeConfig::parse(str::from_utf8(text.reveal()).map_err(invalid(NAME))?).map_err(invalid(NAME))
}

/// Looks each variable up in the configured providers, then as `SPIN_VARIABLE_NAME`, then as `NAME`.
fn resolve_variables(
    spec: &WorkerSpec,
    config: &RuntimeConfig,
    application: &Application,
) -> Result<Variables, WorkerExit> {
    let mut providers = Vec::new();
    for VariablesProvider::Env { prefix, dotenv_path } in &config.variables_provider {
        let file = dotenv_path.as_ref().map(|path| read_container_file(&spec.preopens, path).map_err(invalid(path)));
        let dotenv = spin::parse_dotenv(&file.transpose()?.flatten().unwrap_or_default());
        providers.push((prefix.as_deref().unwrap_or(VARIABLE_PREFIX), dotenv));
    }
    providers.push((VARIABLE_PREFIX, Vec::new()));

    let provide = |name: &str| {
        let prefixed = providers.iter().find_map(|(prefix, dotenv)| {
            let name = format!("{prefix}_{name}");
            lookup(&spec.env, &name).or_else(|| lookup(dotenv, &name))
        });
        prefixed.or_else(|| lookup(&spec.env, name)).map(str::to_owned)
    };
    Variables::resolve(&application.variables, provide).map_err(invalid("the application's variables"))
}

/// Reads a file by its path in the container; `None` if it does not exist.
fn read_container_file(preopens: &[Preopen], path: &str) -> io::Result<Option<String>> {
    let path = Path::new("/").join(path);
    let candidates = preopens.iter().filter_map(|preopen| Some((preopen, path.strip_prefix(&preopen.guest).ok()?)));
    let Some((preopen, relative)) = candidates.max_by_key(|(preopen, _)| preopen.guest.len()) else { return Ok(None) };

    // Without root, the worker can see the node's files, to which `..` or a link must not lead.
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    let file = match openat2(File::open(&preopen.host)?, relative, how) {
        Err(Errno::ENOENT) => return Ok(None),
        file => File::from(file?),
    };

    let mut text = String::new();
    if file.take(MAX_FILE_SIZE + 1).read_to_string(&mut text)? as u64 > MAX_FILE_SIZE {
        return Err(io::Error::other(format!("it has more than {MAX_FILE_SIZE} bytes")));
    }
    Ok(Some(text))
}

#[cfg(test)]
mod tests {
    use spin::manifest::Manifest;

    use wasm_types::{BinaryFormat, EntryPoint};

    use super::*;

    const MANIFEST: &str = r#"
        spin_manifest_version = 2
        application.name = "shop"
        variables = { token = { required = true }, region = { default = "eu" } }
        trigger.http = [{ route = "/...", component = "api" }]
        [component.api]
        source = "api.wasm"
        variables.key = "{{ token }}@{{ region }}"
        key_value_stores = ["default", "cache"]
        ai_models = ["small"]
    "#;

    fn read(env: &[(&str, &str)], change: impl FnOnce(&mut WorkerSpec)) -> Result<Settings, String> {
        let mut spec = WorkerSpec::without_grants(BinaryFormat::Component, EntryPoint::Http, "/");
        spec.env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        change(&mut spec);
        let application = Application::new(&Manifest::parse(MANIFEST).unwrap().lock()).unwrap();
        Settings::read(spec, &application).map_err(|exit| exit.message)
    }

    fn guest(settings: &Settings) -> WorkerSpec {
        settings.component_spec(&settings.application.components[0], None).unwrap()
    }

    #[test]
    fn variables_come_from_providers_and_the_environment_which_guests_do_not_see() {
        assert!(read(&[], |_| {}).err().unwrap().contains("SPIN_VARIABLE_TOKEN"));

        let dir = tempfile::tempdir().unwrap();
        let provider = "[[variables_provider]]\ntype = 'env'\nprefix = 'APP'\ndotenv_path = 'values'";
        std::fs::write(dir.path().join("runtime-config.toml"), provider).unwrap();
        std::fs::write(dir.path().join("values"), "APP_REGION=us").unwrap();
        let root = Preopen { host: dir.path().to_owned(), guest: "/".to_owned(), read_only: true };

        let env = [("TOKEN", "plain"), ("SPIN_VARIABLE_TOKEN", "prefixed"), (LISTEN_ADDRESS, "0.0.0.0:81")];
        let settings = read(&env, |spec| spec.preopens.push(root)).unwrap();
        let guest = guest(&settings);
        assert_eq!(guest.grants.config, [("key".to_owned(), "prefixed@us".to_owned())]);
        assert_eq!((guest.env.len(), guest.preopens.len(), settings.port), (0, 0, 81));
    }

    #[test]
    fn files_outside_the_container_are_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, outside) = (dir.path().join("volume"), dir.path().join("outside"));
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(&outside, "A=1").unwrap();
        std::os::unix::fs::symlink(&outside, volume.join("link")).unwrap();

        let preopens = [Preopen { host: volume, guest: "/data".to_owned(), read_only: true }];
        for path in ["/data/../outside", "/data/link", "/outside"] {
            assert_eq!(read_container_file(&preopens, path).unwrap(), None, "{path}");
        }
    }

    #[test]
    fn annotations_of_the_pod_restrict_the_grants_of_the_artifact() {
        let unrestricted = guest(&read(&[("TOKEN", "t")], |_| {}).unwrap()).grants;
        assert_eq!((unrestricted.key_value_stores.len(), unrestricted.outgoing_hosts.len()), (2, 1));

        let settings = read(&[("TOKEN", "t")], |spec| {
            spec.grants.explicit = vec![AccessKind::KeyValue, AccessKind::Host, AccessKind::Socket, AccessKind::Model];
            spec.grants.key_value_stores = vec!["cache".to_owned(), "other".to_owned()];
        });
        let restricted = guest(&settings.unwrap()).grants;
        assert_eq!((unrestricted.ai_models.len(), restricted.ai_models.len()), (1, 0));
        assert_eq!(restricted.key_value_stores, ["cache"]);
        assert!(restricted.outgoing_hosts.is_empty() && !restricted.sockets);
    }

    #[test]
    fn outgoing_hosts_limit_sockets_unless_the_pod_grants_them() {
        let sockets = |explicit: &[AccessKind], hosts: &[&str], peers: &[&str]| {
            let settings = read(&[("TOKEN", "t")], |spec| {
                spec.grants.explicit = explicit.to_vec();
                spec.grants.outgoing_hosts = hosts.iter().map(ToString::to_string).collect();
                spec.grants.peers = peers.iter().map(ToString::to_string).collect();
            });
            let grants = guest(&settings.unwrap()).grants;
            if grants.sockets { "all".to_owned() } else { grants.peers.join(",") }
        };
        let (host, both) = (&[AccessKind::Host], &[AccessKind::Host, AccessKind::Socket]);
        assert_eq!(sockets(&[], &[], &[]), "all");
        assert_eq!(sockets(host, &["*"], &[]), "all");
        assert_eq!(sockets(host, &[], &[]), "");
        assert_eq!(sockets(host, &["a.example:443", "*.example", "10.0.0.1:53", "[::1]"], &[]), "10.0.0.1:53,[::1]");
        assert_eq!(sockets(both, &["10.0.0.1"], &["10.0.0.2"]), "10.0.0.2");
    }
}
