//! Tests of the CNI plugin's responses. `tests/node/containerd.rs` runs it with a real container runtime.

use std::collections::BTreeMap;

use super::*;

/// Creates the run directory of a node with one pod.
fn node() -> tempfile::TempDir {
    let run = tempfile::tempdir().unwrap();
    let mut allocations = Allocations::default();
    let config = NetworkConfig {
        run: run.path().to_owned(),
        pod_cidrs: vec![(IpAddr::from([10, 1, 0, 0]), 16).into()],
        service_cidrs: Vec::new(),
        name: "b".to_owned(),
        pod_mtu: None,
    };
    allocations.allocate(&config, "known").unwrap();
    allocations.save(&config.allocation_file()).unwrap();
    run
}

fn request(environment: &[(&str, &str)], input: &Value) -> Result<Value, Value> {
    let environment: BTreeMap<&str, &str> = environment.iter().copied().collect();
    let result = handle_request(&|name| environment.get(name).map(|value| (*value).to_owned()), &input.to_string());
    let parse = |text: String| serde_json::from_str(&text).unwrap_or(Value::Null);
    result.map(parse).map_err(parse)
}

#[test]
fn a_runtime_gets_the_versions_or_an_error() {
    let versions = request(&[("CNI_COMMAND", "VERSION")], &Value::Null).unwrap();
    assert_eq!(versions, json!({"cniVersion": "1.0.0", "supportedVersions": ["0.3.1", "0.4.0", "1.0.0"]}));
    let run = node();
    let configuration = json!({"cniVersion": "0.4.0", "type": "bireme", "run": run.path()});
    let refused = |command: &str, arguments: &str, input: &Value| {
        let environment = [("CNI_COMMAND", command), ("CNI_ARGS", arguments), ("CNI_NETNS", "/nonexistent")];
        let refusal = request(&environment, input).unwrap_err();
        (refusal["code"].as_u64().unwrap(), refusal["msg"].as_str().unwrap().to_owned())
    };
    let unknown_pod = "IgnoreUnknown=1;K8S_POD_NAMESPACE=ns;K8S_POD_NAME=web;K8S_POD_UID=stranger";
    let message = "pod ns/web with uid \"stranger\" was not started by Bireme's node".to_owned();
    assert_eq!(refused("ADD", unknown_pod, &configuration), (3, message));
    let (code, message) = refused("ADD", "K8S_POD_UID=known", &configuration);
    assert!(code == 5 && message.contains("must see the mounts"), "{message}");
    assert_eq!(refused("ADD", "", &configuration), (4, "CNI_ARGS is not set".to_owned()));
    assert_eq!(refused("GC", "", &configuration).0, 4);
    assert_eq!(refused("ADD", "", &json!({"cniVersion": "0.2.0", "type": "bireme"})).0, 1);
    assert_eq!(refused("ADD", "", &json!([])).0, 6);
}

#[test]
fn deleting_an_unknown_pod_succeeds() {
    let configuration = json!({"cniVersion": "1.0.0", "type": "bireme", "run": "/nonexistent"});
    assert_eq!(request(&[("CNI_COMMAND", "DEL")], &configuration), Ok(Value::Null));
    assert_eq!(request(&[("CNI_COMMAND", "DEL"), ("CNI_NETNS", "/nonexistent")], &configuration), Ok(Value::Null));
}

#[test]
fn a_loopback_result_has_the_format_of_the_version() {
    let environment = [("CNI_COMMAND", "ADD"), ("CNI_NETNS", "/ns")];
    let check = |version: &str, family: Value| {
        let answer = request(&environment, &json!({"cniVersion": version, "type": "loopback"})).unwrap();
        assert_eq!(answer["interfaces"], json!([{"name": "lo", "sandbox": "/ns"}]));
        assert_eq!((&answer["ips"][0]["address"], &answer["ips"][0]["version"]), (&"127.0.0.1/8".into(), &family));
    };
    check("0.3.1", "4".into());
    check("1.0.0", Value::Null);
}

#[test]
fn uninstalling_keeps_the_plugins_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let dirs = CniDirs { conf: dir.path().join("net.d"), bin: dir.path().join("bin") };
    let config = |run: &str| NetworkConfig {
        run: run.into(),
        pod_cidrs: Vec::new(),
        service_cidrs: Vec::new(),
        name: "b".to_owned(),
        pod_mtu: None,
    };
    fs::create_dir_all(&dirs.bin).unwrap();
    fs::write(dirs.bin.join("loopback"), "theirs").unwrap();
    install(&dirs, &config("/run/a"), Path::new("/it's"), "role").unwrap();
    install(&dirs, &config("/run/b"), Path::new("/it's"), "role").unwrap();
    let network: Value = serde_json::from_slice(&fs::read(dirs.conf.join("00-bireme.conflist")).unwrap()).unwrap();
    assert_eq!(network["plugins"], json!([{"type": "bireme", "run": "/run/b"}]));
    let plugin = fs::read_to_string(dirs.bin.join("bireme")).unwrap();
    assert!(plugin.ends_with("exec '/it'\\''s' role\n"), "{plugin}");
    uninstall(&dirs).unwrap();
    uninstall(&dirs).unwrap();
    let left = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
    assert_eq!((left(&dirs.conf), left(&dirs.bin)), (Vec::new(), vec!["loopback".into()]));
}

#[test]
fn all_mounts_at_a_path_are_counted() {
    let mountinfo = "31 30 0:4 net:[1] /run/a\\040b rw - nsfs nsfs rw\n32 31 0:4 net:[2] /run/a\\040b rw - nsfs nsfs rw\n\
                     33 30 0:4 net:[1] /run/a rw - nsfs nsfs rw\n";
    assert_eq!(mounts_at(mountinfo.as_bytes(), Path::new("/run/a b")), 2);
    assert_eq!(mounts_at(mountinfo.as_bytes(), Path::new("/run")), 0);
}
