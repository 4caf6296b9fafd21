//! Translations of whole services.

use docker::model::{NetworkSpec, decode};
use serde_json::{Value, json};

use super::{Translation, aliases, ports};
use crate::SwarmConfig;
use crate::model::ServiceSpec;
use crate::record::{DataFile, Definition, Inventory, Network, Node, Service};

/// Returns a service whose specification is a minimal one with the fields of `spec`.
pub(crate) fn service(mut spec: Value) -> Service {
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "app".into();
    let mut spec: ServiceSpec = decode(spec).unwrap();
    spec.set_defaults();
    if spec.name.is_empty() {
        spec.name = "shop_web".to_owned();
    }

    let ports = spec.endpoint_spec.ports.clone();
    Service {
        id: spec.name.clone(),
        ports,
        current: Definition { spec, ..Definition::default() },
        ..Service::default()
    }
}

fn container(spec: &Value) -> Value {
    json!({"TaskTemplate": {"ContainerSpec": spec}})
}

fn inventory() -> Inventory {
    let network = |id: &str, internal| Network {
        id: id.to_owned(),
        spec: NetworkSpec { internal, ..NetworkSpec::default() },
        object: json!({"metadata": {"name": format!("docker-{id}")}}),
    };
    let node = |name: &str, disk: &str, ready: &str| {
        Node::read(json!({
            "metadata": {"name": name, "labels": {"swarm.node-restriction.kubernetes.io/disk": disk, "bireme.dev/sandbox-linux": "true"}},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        }))
    };
    Inventory {
        networks: vec![network("front", false), network("back", true)],
        secrets: vec![DataFile { id: "key".to_owned(), ..DataFile::default() }],
        configs: Vec::new(),
        nodes: vec![node("fast", "ssd", "True"), node("slow", "hdd", "True"), node("down", "ssd", "False")],
    }
}

fn translate(spec: Value) -> docker::error::Result<Translation> {
    let dns_servers = vec!["10.96.0.10".parse().unwrap()];
    let config = SwarmConfig { dns_servers, domain: "cluster.local".to_owned(), ..SwarmConfig::default() };
    super::service(&service(spec), &inventory(), &config)
}

/// Returns the `spec` of each object of a kind.
fn specs(spec: Value, kind: &str) -> Vec<Value> {
    let objects = translate(spec).unwrap().objects.into_iter().filter(|object| object.resource.kind == kind);
    objects.map(|mut object| object.body["spec"].take()).collect()
}

fn pod(spec: Value) -> Value {
    specs(spec, "Deployment")[0]["template"]["spec"].take()
}

#[test]
fn the_mode_and_the_restart_condition_choose_the_workload() {
    let workloads = |mode: Value, condition: &str| {
        let objects = translate(json!({"Mode": mode, "TaskTemplate": {"RestartPolicy": {"Condition": condition}}}))
            .unwrap()
            .objects;
        objects[2..].iter().map(|object| object.resource.kind).collect::<Vec<_>>()
    };

    assert_eq!(workloads(json!({}), "any"), ["Deployment"]);
    assert_eq!(workloads(json!({}), "none"), ["Job"]);
    assert_eq!(workloads(json!({"Global": {}}), "on-failure"), ["DaemonSet"]);
    assert_eq!(workloads(json!({"ReplicatedJob": {}}), ""), ["Job"]);
    assert_eq!(workloads(json!({"GlobalJob": {}}), ""), ["Job", "Job"]);
}

#[test]
fn a_global_job_runs_on_the_ready_nodes_that_its_constraints_select() {
    let placement = json!({"Constraints": ["node.labels.disk != hdd"]});
    let jobs = specs(json!({"Mode": {"GlobalJob": {}}, "TaskTemplate": {"Placement": placement}}), "Job");

    let required =
        &jobs[0]["template"]["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    assert_eq!((jobs.len(), &required["nodeSelectorTerms"][0]["matchFields"][0]["values"]), (1, &json!(["fast"])));
}

#[test]
fn the_tasks_of_a_global_job_name_their_nodes_before_they_are_scheduled() {
    let spec = json!({"Mode": {"GlobalJob": {}}});
    let pods: Vec<Value> = specs(spec.clone(), "Job").iter().map(|job| job["template"].clone()).collect();
    let nodes: Vec<Node> = inventory().nodes.into_iter().map(|node| Node { id: node.name.clone(), ..node }).collect();

    let tasks = crate::describe::task::describe_all(&service(spec), &pods, &nodes);

    assert_eq!(tasks.iter().map(|task| task["NodeID"].as_str().unwrap()).collect::<Vec<_>>(), ["fast", "slow"]);
    assert_eq!(tasks[0]["Status"]["State"], "pending");
}

#[test]
fn an_unsafe_sysctl_needs_a_node_that_is_labelled_for_it() {
    let spec = container(&json!({"Sysctls": {"net.core.somaxconn": "1024"}}));

    assert!(translate(spec.clone()).unwrap().warnings[0].contains("allowedUnsafeSysctls"));
    assert!(pod(spec)["affinity"].to_string().contains("/unsafe-sysctls"));
}

#[test]
fn only_changes_of_the_template_replace_tasks() {
    let revision = |spec| translate(spec).unwrap().revision;
    let original = revision(json!({}));

    assert_eq!(revision(json!({"Mode": {"Replicated": {"Replicas": 3}}, "Labels": {"a": "b"}})), original);
    assert_ne!(revision(json!({"TaskTemplate": {"ForceUpdate": 1}})), original);
    assert_ne!(revision(container(&json!({"Env": ["A=1"]}))), original);
}

#[test]
fn a_single_task_stops_before_its_successor_starts() {
    let strategy = |spec| specs(spec, "Deployment")[0]["strategy"].take();

    assert_eq!(strategy(json!({}))["type"], "Recreate");
    assert_eq!(
        strategy(json!({"Mode": {"Replicated": {"Replicas": 3}}}))["rollingUpdate"],
        json!({"maxSurge": 0, "maxUnavailable": 1})
    );
    assert_eq!(
        strategy(json!({"UpdateConfig": {"Order": "start-first"}}))["rollingUpdate"],
        json!({"maxSurge": "100%", "maxUnavailable": 0})
    );
}

#[test]
fn restrictions_reach_the_pod() {
    let pod = pod(json!({"TaskTemplate": {
        "Resources": {"Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 1024}, "Reservations": {"MemoryBytes": 512}},
        "ContainerSpec": {
            "ReadOnly": true,
            "CapabilityDrop": ["CAP_NET_RAW", "all"],
            "Privileges": {"NoNewPrivileges": true},
            "Mounts": [{"Source": "/etc", "Target": "/host", "ReadOnly": true}],
        },
    }}));

    let container = &pod["containers"][0];
    let capabilities = json!({"drop": ["NET_RAW", "ALL"]});
    assert_eq!(
        container["securityContext"],
        json!({"readOnlyRootFilesystem": true, "allowPrivilegeEscalation": false, "capabilities": capabilities})
    );
    assert_eq!(
        container["resources"],
        json!({"limits": {"cpu": "500m", "memory": "1024"}, "requests": {"cpu": "0", "memory": "512"}})
    );
    assert_eq!(container["volumeMounts"][0]["recursiveReadOnly"], "Enabled");
    assert_eq!(pod["automountServiceAccountToken"], false);
}

#[test]
fn settings_without_a_counterpart_are_refused_by_name() {
    let private_file = json!({"Name": "key", "UID": "1000", "GID": "0", "Mode": 0o400});
    for (spec, name) in [
        (container(&json!({"Ulimits": [{"Name": "nofile"}]})), "--ulimit"),
        (container(&json!({"Privileges": {"SELinuxContext": {"Level": "s0"}}})), "SELinux"),
        (container(&json!({"Privileges": {"Seccomp": {"Mode": "custom"}}})), "seccomp"),
        (container(&json!({"Secrets": [{"SecretID": "key", "File": private_file}]})), "uid or gid"),
        (container(&json!({"Env": ["SLOT={{.Task.Slot}}"]})), "{{.Task.Slot}}"),
        (container(&json!({"Mounts": [{"Type": "tmpfs", "TmpfsOptions": {"Mode": 0o700}}]})), "tmpfs-mode"),
        (json!({"TaskTemplate": {"LogDriver": {"Name": "syslog"}}}), "--log-driver syslog"),
        (json!({"TaskTemplate": {"Placement": {"Constraints": ["node.colour==red"]}}}), "node.colour"),
        (
            json!({"Mode": {"Replicated": {"Replicas": 3}}, "TaskTemplate": {"Placement": {"MaxReplicas": 2}}}),
            "--replicas-max-per-node",
        ),
    ] {
        let error = translate(spec).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn dollar_signs_stay_literal_and_placeholders_are_filled() {
    let env = ["A=old", "A=$(B)", "UNSET", "WHERE={{.Service.Name}} on {{ .Node.Hostname }}"];
    let container = pod(container(&json!({"Args": ["$(A)"], "Env": env})))["containers"][0].take();

    assert_eq!(container["args"], json!(["$$(A)"]));
    assert_eq!(
        container["env"],
        json!([
            {"name": "SWARM_NODE_HOSTNAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
            {"name": "A", "value": "$$(B)"},
            {"name": "WHERE", "value": "shop_web on $(SWARM_NODE_HOSTNAME)"},
        ])
    );
}

#[test]
fn a_health_check_has_as_long_to_pass_as_in_docker() {
    let second = super::SECOND;
    let check = json!({"Test": ["CMD-SHELL", "true"], "Interval": 10 * second, "StartPeriod": 60 * second});
    let checked = pod(container(&json!({"Healthcheck": check})))["containers"][0].take();

    let timing = |probe: &Value| (probe["periodSeconds"].as_u64(), probe["failureThreshold"].as_u64());
    assert_eq!(timing(&checked["startupProbe"]), (Some(1), Some(90)));
    assert_eq!(timing(&checked["livenessProbe"]), (Some(10), Some(3)));
    assert!(pod(container(&json!({"Healthcheck": {"Test": ["NONE"]}})))["containers"][0]["livenessProbe"].is_null());
}

#[test]
fn a_service_admits_only_its_networks_and_its_published_ports() {
    let policy = |networks: &[&str], ports: Value| {
        let networks: Vec<Value> = networks.iter().map(|id| json!({"Target": id})).collect();
        specs(json!({"TaskTemplate": {"Networks": networks}, "EndpointSpec": {"Ports": ports}}), "NetworkPolicy")
            .remove(0)
    };
    let front = json!({"podSelector": {"matchLabels": {"network.swarm.bireme.dev/front": "true"}}});

    assert_eq!(policy(&[], json!([]))["ingress"], json!([]));
    assert_eq!(
        policy(&["front"], json!([{"TargetPort": 80, "PublishedPort": 8080}]))["ingress"],
        json!([{"from": [front]}, {"ports": [{"protocol": "TCP", "port": 80}]}])
    );
    assert_eq!(policy(&["back"], json!([]))["policyTypes"], json!(["Ingress", "Egress"]));
    assert_eq!(policy(&["back", "front"], json!([]))["policyTypes"], json!(["Ingress"]));
}

#[test]
fn the_oldest_service_keeps_a_name_that_several_have() {
    let member = |name: &str, created: &str| {
        let spec = json!({"Name": name, "TaskTemplate": {"Networks": [{"Target": "front", "Aliases": ["DB", "a.b"]}]}});
        Service { created: created.to_owned(), ..service(spec) }
    };
    let services = [member("new", "2026-01-02T00:00:00Z"), member("old_db", "2026-01-01T00:00:00Z")];

    let aliases = aliases::objects(&inventory().networks[0], &services, "local");
    let targets: Vec<&Value> = aliases.iter().map(|alias| &alias.body["spec"]["externalName"]).collect();
    assert_eq!(
        targets,
        ["old-db.docker-swarm.svc.local", "new.docker-swarm.svc.local", "old-db.docker-swarm.svc.local"]
    );
    assert_eq!(aliases[2].body["metadata"]["annotations"], json!({"swarm.bireme.dev/dns-name": "old_db"}));
}

#[test]
fn automatic_ports_are_free_and_survive_updates() {
    let with_ports = |name: &str, ports: Value| service(json!({"Name": name, "EndpointSpec": {"Ports": ports}}));
    let others = [with_ports("other", json!([{"TargetPort": 1, "PublishedPort": 20_000}]))];
    let mut own = Service { ports: Vec::new(), ..with_ports("own", json!([{"TargetPort": 80}])) };

    own.ports = ports::assign(&own, &others, |port| port.published_port == 20_001).unwrap();
    assert_eq!(own.ports[0].published_port, 20_002);
    assert_eq!(ports::assign(&own, &[], |_| true).unwrap(), own.ports);

    let rival = with_ports("rival", json!([{"TargetPort": 2, "PublishedPort": 20_000}]));
    assert!(ports::assign(&rival, &others, |_| false).unwrap_err().to_string().contains("service 'other'"));
}
