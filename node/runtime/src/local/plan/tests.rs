//! Tests of start plans, with images and configurations as input.

use std::collections::BTreeMap;

use registry_client::manifest::ProcessConfig;
use runtime_contract::{Image, Limits, LogLimits, QosClass, SandboxId, SandboxOwner, Security, WasmConfig};

use super::*;

fn sandbox() -> SandboxConfig {
    SandboxConfig {
        id: SandboxId("uid".into()),
        namespace: "default".to_owned(),
        name: "web".to_owned(),
        hostname: "web-0".to_owned(),
        netns: None,
        addresses: Vec::new(),
        limits: Limits::default(),
        log_dir: "/logs".into(),
        resolv_conf: String::new(),
        hosts: String::new(),
        sysctls: BTreeMap::new(),
        share_processes: false,
        host_pid: false,
        host_ipc: false,
        user_namespace: false,
        dense: false,
        handler: String::new(),
        qos: QosClass::Guaranteed,
        owner: SandboxOwner::Agent,
    }
}

fn container(command: &[&str], args: &[&str]) -> ContainerConfig {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    ContainerConfig {
        sandbox: SandboxId("uid".into()),
        name: "app".to_owned(),
        attempt: 2,
        image: "registry/app@sha256:1".to_owned(),
        repo_digest: None,
        kind: None,
        command: words(command),
        args: words(args),
        working_dir: None,
        env: vec![("B".to_owned(), "pod".to_owned())],
        mounts: Vec::new(),
        limits: Limits::default(),
        log: LogLimits::default(),
        security: Security::default(),
        oom_score_adj: 0,
        stdin: false,
        stdin_once: false,
        tty: false,
        termination_message_path: "/dev/termination-log".to_owned(),
        stop_signal: None,
        processes_of: None,
        devices: runtime_contract::ContainerDevices::default(),
        wasm: WasmConfig::default(),
        client: None,
    }
}

fn image(kind: SandboxKind, imports: &[&str], process: ProcessConfig) -> StoredImage {
    let content = match kind {
        SandboxKind::Linux => ImageContent::Linux { layers: Vec::new() },
        SandboxKind::Wasm => ImageContent::Wasm {
            digest: registry_client::Digest::of(b""),
            form: wasm::BinaryFormat::Component,
            entry: wasm::EntryPoint::Http,
            layers: Some(Vec::new()),
        },
    };
    let imports = imports.iter().map(|import| (*import).to_owned()).collect();
    let id = "id".to_owned();
    let reference = "app".to_owned();
    StoredImage {
        image: Image { id, reference, kind, size: 0, user: None, imports, exports: Vec::new(), uses_stores: false },
        process,
        content,
    }
}

fn linux_image() -> StoredImage {
    let words = |word: &str| Some(vec![word.to_owned()]);
    let process = ProcessConfig {
        entrypoint: words("/entry"),
        cmd: words("default"),
        env: Some(vec!["A=image".to_owned(), "B=image".to_owned()]),
        stop_signal: Some("SIGRTMIN+3".to_owned()),
        ..ProcessConfig::default()
    };
    image(SandboxKind::Linux, &[], process)
}

fn check(config: &ContainerConfig, image: &StoredImage) -> std::result::Result<StartPlan, String> {
    check_in(&sandbox(), config, image)
}

fn check_in(
    sandbox: &SandboxConfig,
    config: &ContainerConfig,
    image: &StoredImage,
) -> std::result::Result<StartPlan, String> {
    let input = PlanInput {
        id: &ContainerId("c1".into()),
        config,
        sandbox,
        image,
        pod: &PodDir("/run/pods/uid".into()),
        cgroup: "root/pods/uid/c1".to_owned(),
        layers: vec!["/layers/low".into()],
        writable: "/writable/c1".into(),
        worker_uid: 7,
    };
    plan(input).map_err(|error| error.to_string())
}

#[test]
fn command_and_args_replace_entrypoint_and_cmd() {
    let argv = |command: &[&str], args: &[&str]| check(&container(command, args), &linux_image()).unwrap().argv;
    assert_eq!(argv(&[], &[]), ["/entry", "default"]);
    assert_eq!(argv(&[], &["x"]), ["/entry", "x"]);
    assert_eq!(argv(&["sh"], &[]), ["sh"]);
    assert_eq!(argv(&["sh"], &["x"]), ["sh", "x"]);
    let no_command = image(SandboxKind::Linux, &[], ProcessConfig::default());
    assert!(check(&container(&[], &[]), &no_command).unwrap_err().starts_with("no command:"));
}

#[test]
fn the_pod_overrides_the_image_and_the_image_overrides_defaults() {
    let plan = check(&container(&[], &[]), &linux_image()).unwrap();
    let env: Vec<String> = plan.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(env, [&format!("PATH={DEFAULT_PATH}"), "HOSTNAME=web-0", "A=image", "B=pod"]);
    assert_eq!(plan.stop_signal, 37);
    for (name, number) in [("SIGUSR1", Ok(10)), ("SIGRTMAX-1", Ok(63)), ("SIGNONE", Err(()))] {
        let config = ContainerConfig { stop_signal: Some(name.to_owned()), ..container(&[], &[]) };
        let signal = check(&config, &linux_image()).map(|plan| plan.stop_signal);
        assert_eq!(signal.map_err(|message| assert!(message.contains("stop signal \"SIGNONE\""))), number, "{name}");
    }
    assert_eq!(plan.log, Path::new("/logs/app/2.log"));
}

#[test]
fn mounts_replace_the_pods_own_files() {
    let mut config = container(&[], &[]);
    config.mounts = vec![Mount::new("/mine", "/etc/hosts", true)];
    let PlannedSandbox::Linux(linux) = check(&config, &linux_image()).unwrap().sandbox else { panic!("a Linux plan") };
    let targets: Vec<String> = linux.mounts.iter().map(|mount| mount.container.display().to_string()).collect();
    assert_eq!(targets, ["/etc/hostname", "/etc/resolv.conf", "/dev/termination-log", "/etc/hosts"]);
}

#[test]
fn an_image_cannot_name_servers_that_need_no_grant() {
    let names = ["https_proxy", "HTTP_PROXY", "OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT"];
    let servers = |kind, hosts: &str, of_pod: &[&str]| {
        let env = Some(names.map(|name| format!("{name}=http://a.test")).to_vec());
        let mut config = container(&["program"], &[]);
        config.wasm.grants.outgoing_hosts = vec![hosts.to_owned()];
        config.env = of_pod.iter().map(|name| ((*name).to_owned(), "http://b.test".to_owned())).collect();
        let plan = check(&config, &image(kind, &[], ProcessConfig { env, ..ProcessConfig::default() })).unwrap();
        plan.env.into_iter().map(|(name, _)| name).filter(|name| names.contains(&name.as_str())).collect::<Vec<_>>()
    };
    assert_eq!(servers(SandboxKind::Wasm, "c.test", &["HTTP_PROXY"]), ["HTTP_PROXY"]);
    assert_eq!(servers(SandboxKind::Wasm, "*", &[]), names);
    assert_eq!(servers(SandboxKind::Linux, "c.test", &[]), names);
}

#[test]
fn an_http_component_needs_no_declared_port() {
    let http = image(SandboxKind::Wasm, &["wasi:http/types@0.2.0"], ProcessConfig::default());
    let port = |declared: Option<u16>, address: Option<&str>| {
        let mut config = container(&[], &[]);
        config.wasm.port = declared;
        config.wasm.grants.listen_ports.extend(declared);
        config.env.extend(address.map(|address| (HTTP_ADDRESS_VARIABLE.to_owned(), address.to_owned())));
        let PlannedSandbox::Wasm(wasm) = check(&config, &http).ok()?.sandbox else { panic!("a Wasm plan") };
        wasm.config.port
    };
    assert_eq!(port(None, None), Some(8080));
    assert_eq!(port(None, Some("0.0.0.0:3000")), Some(3000));
    assert_eq!(port(Some(80), Some("0.0.0.0:3000")), Some(80));
    assert_eq!(port(None, Some("127.0.0.1:3000")), None, "it would be open to other pods");
}

#[test]
fn wasm_containers_with_missing_imports_are_refused() {
    let http = image(SandboxKind::Wasm, &["wasi:http/types@0.2.0"], ProcessConfig::default());
    let mut config = container(&[], &["--verbose"]);
    assert_eq!(check(&config, &http).unwrap().argv, ["app", "--verbose"]);

    let keyvalue = image(SandboxKind::Wasm, &["example:unknown/store@1.0.0-rc1"], ProcessConfig::default());
    let refused = check(&config, &keyvalue).unwrap_err();
    assert!(refused.contains("example:unknown/store@1.0.0-rc1"), "{refused}");

    config.kind = Some(SandboxKind::Linux);
    assert!(check(&config, &http).unwrap_err().contains("is a Wasm artifact"));
}

#[test]
fn a_spin_application_needs_no_port_and_has_its_files_outside_the_root() {
    let manifest = "spin_manifest_version = 2\napplication.name = 'a'\n\
                    trigger.http = [{ route = '/', component = { source = 'a.wasm' } }]";
    let application = spin::Application::new(&spin::manifest::Manifest::parse(manifest).unwrap().lock()).unwrap();
    let content = ImageContent::Spin { application: Box::new(application), binaries: Vec::new(), files: None };
    let image = StoredImage { content, ..image(SandboxKind::Wasm, &[], ProcessConfig::default()) };
    let config = container(&["/"], &[]);

    let PlannedSandbox::Wasm(wasm) = check(&config, &image).unwrap().sandbox else { panic!("a Wasm plan") };
    assert_eq!(wasm.spin.unwrap().files, Some("/layers/low".into()));
    assert!(wasm.rootfs.unwrap().layers.is_empty());

    let refused = check_in(&SandboxConfig { dense: true, ..sandbox() }, &config, &image).unwrap_err();
    assert!(refused.contains("Spin application") && refused.contains("wasm-dense"), "{refused}");
}

#[test]
fn wasm_containers_get_their_images_files_and_working_directory() {
    let process = ProcessConfig { working_dir: Some("/srv".to_owned()), ..ProcessConfig::default() };
    let mut config = container(&[], &[]);
    config.wasm.port = Some(80);
    config.mounts = vec![Mount::new("/a", "/data", true), Mount::new("/b", "/etc/hosts", true)];
    let plan = check(&config, &image(SandboxKind::Wasm, &[], process.clone())).unwrap();
    assert_eq!(plan.env[0], ("PWD".to_owned(), "/srv".to_owned()));
    let PlannedSandbox::Wasm(WasmPlan { rootfs: Some(rootfs), .. }) = plan.sandbox else { panic!("a Wasm plan") };
    assert_eq!(rootfs.layers, [Path::new("/layers/low")]);
    let targets: Vec<_> = rootfs.mounts.iter().map(|mount| mount.container.to_str().unwrap()).collect();
    assert_eq!(targets, ["/data", "/etc/hostname", "/etc/resolv.conf", "/dev/termination-log", "/etc/hosts"]);

    config.working_dir = Some("/data".to_owned());
    assert_eq!(check(&config, &image(SandboxKind::Wasm, &[], process)).unwrap().env[0].1, "/data");
}

#[test]
fn unsupported_options_of_dense_pods_are_refused() {
    let sandbox = SandboxConfig { dense: true, ..sandbox() };
    let plain = ContainerConfig { wasm: WasmConfig { port: Some(80), ..WasmConfig::default() }, ..container(&[], &[]) };
    let http = image(SandboxKind::Wasm, &["wasi:sockets/tcp@0.2.0"], ProcessConfig::default());
    check_in(&sandbox, &plain, &http).unwrap();
    let refused = |option: &str, change: &dyn Fn(&mut ContainerConfig)| {
        let mut config = plain.clone();
        change(&mut config);
        let message = check_in(&sandbox, &config, &http).unwrap_err();
        assert!(message.contains(option) && message.contains("runtimeClassName wasm"), "{message}");
        check(&config, &http).unwrap();
    };
    refused("wasm.bireme.dev/sockets.app", &|config| config.wasm.grants.peers = vec!["name-lookup".to_owned()]);
    refused("stdin", &|config| config.stdin = true);
    refused("more than 65536 bytes", &|config| config.args = vec!["x".repeat(70_000)]);
    refused("fsGroup", &|config| {
        config.security.groups = vec![1];
        config.mounts = vec![Mount::new("/a", "/b", true)];
    });
    refused("more than 32 volumes", &|config| config.mounts = vec![Mount::new("/a", "/b", true); 33]);
    let linux = check_in(&sandbox, &ContainerConfig { kind: Some(SandboxKind::Wasm), ..plain.clone() }, &linux_image());
    assert!(linux.unwrap_err().ends_with("is a Linux image"));
}

#[test]
fn only_the_worker_of_a_filter_gets_its_callers() {
    let callers = runtime_contract::FilterCallers { public_key: [7; 32], namespace: "a".to_owned() };
    let mut config = container(&[], &[]);
    config.wasm.filter_callers = Some(callers.clone());

    for (import, expected) in [("wasi:http/handler@0.3.0", Some(callers)), ("wasi:http/client@0.3.0", None)] {
        let image = image(SandboxKind::Wasm, &[import], ProcessConfig::default());
        assert_eq!(image.image.imports_next_handler(), expected.is_some());
        // Docker and CRI name no callers.
        let refusal = check(&container(&[], &[]), &image).err();
        assert_eq!(refusal.is_some_and(|why| why.contains("only the Ingress proxy may call")), expected.is_some());

        // The plan reaches the shim, and the next agent, as JSON.
        let text = serde_json::to_string(&check(&config, &image).unwrap()).unwrap();
        let plan: StartPlan = serde_json::from_str(&text).unwrap();
        let PlannedSandbox::Wasm(wasm) = &plan.sandbox else { panic!("a Wasm plan") };
        assert_eq!(crate::wasm_worker::worker_spec(&plan, wasm, &[], Vec::new()).filter_callers, expected);
    }
}

#[test]
fn signal_names_and_numbers_are_parsed() {
    let valid = [("SIGQUIT", 3), ("quit", 3), ("9", 9), ("SIGRTMIN", 34), ("RTMIN+30", 64)];
    for (name, number) in valid {
        assert_eq!(signal_number(name), Some(number), "{name}");
    }
    for name in ["", "SIGNONE", "0", "65", "SIGRTMIN+31", "SIGRTMIN-1"] {
        assert_eq!(signal_number(name), None, "{name:?}");
    }
}

#[test]
fn volumes_of_the_image_are_mounted_unless_the_pod_mounts_something_there() {
    let volumes = ["/data", "srv/db/", "/", "/sys/fs/cgroup"]
        .into_iter()
        .map(|path| (path.into(), serde_json::json!({})))
        .collect();
    let image = image(SandboxKind::Linux, &[], ProcessConfig { volumes, ..linux_image().process });
    let mut config = container(&[], &[]);
    config.mounts = vec![Mount::new("/mine", "/data", true), Mount::new("/mine", "/srv/db/deep", true)];
    let PlannedSandbox::Linux(linux) = check(&config, &image).unwrap().sandbox else { panic!("a Linux plan") };
    let mounts = linux.mounts.iter().map(|mount| format!("{} {}", mount.host.display(), mount.container.display()));
    let mounts: Vec<String> = mounts.filter(|mount| !mount.starts_with("/run/pods/")).collect();
    assert_eq!(mounts, ["/mine /data", "/writable/c1/volumes/0 /srv/db", "/mine /srv/db/deep"]);
}
