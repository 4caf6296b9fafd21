//! Static pods and their mirror pods, as data and from a folder.

use std::path::Path;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use node_client::pod::{is_mirror, is_static};

use super::manifest::{ManifestSource, parse_pods};
use super::mirror::MirrorStep;
use super::*;

const WEB: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec: {containers: [{name: c, image: i}]}\n";

fn read(text: &str, origin: ManifestSource) -> Result<Vec<Pod>, String> {
    let read_at = "2026-11-23T10:00:00.5Z".parse().unwrap();
    parse_pods(text.as_bytes(), origin, "file:/m/web.yaml", "node-1", read_at).map_err(|error| error.to_string())
}

fn one(text: &str) -> Pod {
    read(text, ManifestSource::File).unwrap().remove(0)
}

#[test]
fn a_manifest_becomes_a_pod_of_the_node() {
    let pod = one(WEB);
    assert_eq!((pod::namespace(&pod), pod::name(&pod)), ("default", "web-node-1"));
    let annotations = pod.metadata.annotations.clone().unwrap();
    assert_eq!(annotations["kubernetes.io/config.source"], "file");
    assert_eq!(annotations["kubernetes.io/config.hash"], pod::uid(&pod));
    assert_eq!(pod::uid(&pod).len(), 32);
    let spec = pod.spec.clone().unwrap();
    assert_eq!(spec.node_name.as_deref(), Some("node-1"));
    assert_eq!(spec.restart_policy.as_deref(), Some("Always"), "the API's defaults hold");
    assert_eq!(spec.tolerations.unwrap()[0].operator.as_deref(), Some("Exists"));
    assert!(is_static(&pod) && !is_mirror(&pod));
    let mut of_a_user = pod.clone();
    of_a_user.metadata.resource_version = Some("7".into());
    assert!(!is_static(&of_a_user), "the annotations alone make no pod static");
    assert_eq!(pod::uid(&one(WEB)), pod::uid(&pod), "an unchanged manifest keeps its uid");
    assert_ne!(pod::uid(&one(&WEB.replace("image: i", "image: j"))), pod::uid(&pod));
}

#[test]
fn only_a_url_may_return_a_list_of_pods() {
    let item = "{metadata: {name: a}, spec: {containers: [{name: c, image: i}]}}";
    let list = format!("{{apiVersion: v1, kind: PodList, items: [{item}, {}]}}", item.replace("name: a", "name: b"));
    let names = |pods: Vec<Pod>| pods.iter().map(|pod| pod::name(pod).to_owned()).collect::<Vec<_>>();
    assert_eq!(names(read(&list, ManifestSource::Http).unwrap()), ["a-node-1", "b-node-1"]);
    assert!(read(&list, ManifestSource::File).is_err());
}

#[test]
fn an_invalid_manifest_is_refused() {
    let refused = |text: &str, why: &str| {
        let error = read(text, ManifestSource::File).unwrap_err();
        assert!(error.contains(why), "{error}");
    };
    refused(&WEB.replace("name: c,", "name: C_,"), "spec.containers[0].name");
    refused(&WEB.replace("kind: Pod", "kind: Service"), "Service");
    refused("a: [", "line 1: ");
    refused(&WEB.replace("metadata: {name: web}", "metadata:\n\tname: web"), "line 4: a tab is used for indentation");
    refused(&format!("{WEB}---\n{WEB}"), "line 6: another document begins here");
    refused("- 1\n", "must be an object");
    assert!(read("{kind: PodList, items: [1]}", ManifestSource::Http).is_err());
}

#[test]
fn a_manifest_has_the_yaml_of_kubernetes() {
    let spec = "{hostNetwork: no, containers: [{name: c, image: i}], volumes: [{name: v, configMap: {name: m, defaultMode: 0755}}]}";
    let text = format!("apiVersion: v1\r\nkind: Pod\r\nmetadata: {{name: web}}\r\nspec: {spec}\r\n---\r\n");
    let utf_16: Vec<u8> = std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let read_at = "2026-11-23T10:00:00Z".parse().unwrap();
    let pod = parse_pods(&utf_16, ManifestSource::File, "file:/m/web.yaml", "n", read_at).unwrap().remove(0);
    let volume = pod.spec.unwrap().volumes.unwrap().remove(0);
    assert_eq!(volume.config_map.unwrap().default_mode, Some(0o755));
    assert!(read("# apiVersion: v1\n# kind: Pod\n", ManifestSource::File).unwrap().is_empty());
}

fn write(folder: &Path, name: &str, text: &str) {
    std::fs::write(folder.join(name), text).unwrap();
}

#[test]
fn changes_in_a_folder_change_its_pods() {
    let dir = tempfile::tempdir().unwrap();
    let mut folder = folder::ManifestFolder::new(dir.path().join("missing"), "n");
    assert!(folder.read_pods().is_empty());
    let mut folder = folder::ManifestFolder::new(dir.path().to_owned(), "n");
    let mut names = || folder.read_pods().iter().map(|pod| pod::name(pod).to_owned()).collect::<Vec<_>>();
    write(dir.path(), "web.yaml", WEB);
    write(dir.path(), ".hidden.yaml", &WEB.replace("name: web", "name: hidden"));
    write(dir.path(), "wrong.yaml", "kind: Nothing");
    assert_eq!(names(), ["web-n"]);
    assert_eq!(names(), ["web-n"]);
    write(dir.path(), "web.yaml", &WEB.replace("name: web", "name: other"));
    assert_eq!(names(), ["other-n"]);
    std::fs::remove_file(dir.path().join("web.yaml")).unwrap();
    assert!(names().is_empty());
    let refusals = folder.take_refusals();
    assert!(
        matches!(&refusals[..], [message] if message.contains("wrong.yaml: ") && message.contains("Nothing")),
        "{refusals:?}"
    );
}

#[test]
fn mirror_pods_follow_their_static_pods() {
    let mirrors = MirrorPods::default();
    let pod = Arc::new(one(WEB));
    let steps = |mirrors: &MirrorPods, pods: &[Arc<Pod>]| {
        let text_of = |step: &MirrorStep| match step {
            MirrorStep::Create(pod) => format!("create {}", pod::name(pod)),
            MirrorStep::Delete((_, name), uid) => format!("delete {name} {uid}"),
        };
        mirrors.plan(pods).iter().map(text_of).collect::<Vec<_>>()
    };
    let all = [Arc::clone(&pod)];
    assert!(steps(&mirrors, &all).is_empty(), "the mirror pods of the API are not listed yet");
    mirrors.finish_list();
    mirrors.set_owner(OwnerReference { kind: "Node".to_owned(), ..OwnerReference::default() });
    assert_eq!(steps(&mirrors, &all), ["create web-node-1"]);
    let Some(MirrorStep::Create(mirror)) = mirrors.plan(&all).pop() else { panic!("a mirror is made") };
    assert!(is_mirror(&mirror) && !is_static(&mirror));
    assert_eq!(mirror.metadata.owner_references.as_ref().unwrap()[0].kind, "Node");

    let mut mirror = *mirror;
    mirror.metadata.uid = Some("m1".to_owned());
    mirrors.apply(&mirror);
    assert!(steps(&mirrors, &all).is_empty());
    assert_eq!(mirrors.mirror_uid(&pod).as_deref(), Some("m1"));
    let changed = Arc::new(one(&WEB.replace("image: i", "image: j")));
    assert_eq!(steps(&mirrors, &[changed]), ["delete web-node-1 m1"]);
    assert_eq!(steps(&mirrors, &[]), ["delete web-node-1 m1"]);
    mirror.metadata.deletion_timestamp = Some(node_client::time::to_api_time("2026-11-23T10:00:00Z".parse().unwrap()));
    mirrors.apply(&mirror);
    assert_eq!(steps(&mirrors, &all), ["delete web-node-1 m1"], "a mirror pod that a user deletes is created again");
    assert!(mirrors.remove(&super::mirror::pod_key(&mirror), node_client::pod::uid(&mirror)));
    assert_eq!(steps(&mirrors, &all), ["create web-node-1"]);
}
