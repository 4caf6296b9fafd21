//! Checks every YAML block of `README.md` and `docs/`. The opening fence of a block says how:
//!
//! | fence | content | check |
//! | --- | --- | --- |
//! | `yaml` | complete API objects | server-side dry run, after the page's namespaces and CRDs were really created |
//! | `yaml config` | a configuration file of `bireme up` | `bireme upgrade --check` |
//! | `yaml file` | any other file | it must parse |

use std::collections::BTreeSet;
use std::process::Command;

use serde::Deserialize;
use serde_json::{Value, json};

use super::files_below;
use super::markdown::{CodeBlock, code_blocks};
use crate::support::cluster::Cluster;
use crate::support::kubectl::Kubectl;
use crate::support::wait::LIMIT;
use crate::support::{BIREME, repository};

/// A problem, with the line of its block.
type Finding = (usize, String);

#[test]
fn every_yaml_example_is_valid() {
    // The check of imports would contact the registries that the examples name.
    let cluster = Cluster::configured(|_| "checkWasmImports: false\n".to_owned());
    let kubectl = cluster.kubectl();

    let mut report = Vec::new();
    for path in [repository("README.md")].into_iter().chain(files_below(&repository("docs"), "md")) {
        let findings = check_page(&kubectl, &std::fs::read_to_string(&path).unwrap());
        let page = path.strip_prefix(repository("")).unwrap().display();
        report.extend(findings.iter().map(|(line, problem)| format!("{page}:{line}: {}", problem.trim())));
    }

    // A page with one mistake of each kind proves that the checks can fail.
    let mistakes = [
        ("yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: typo}, date: {}}"),
        ("yaml config", "{apiVersion: bireme.dev/v1alpha1, kind: UpConfiguration, lisen: 1}"),
        ("yaml file", "a: ["),
        ("yaml fragment", "a: 1"),
    ];
    let page = mistakes.map(|(info, text)| format!("```{info}\n{text}\n```\n")).concat();
    let lines: Vec<usize> = check_page(&kubectl, &page).into_iter().map(|(line, _)| line).collect();

    // The logs of a cluster that is dropped during a panic would bury the report.
    drop(cluster);
    assert_eq!(lines, [1, 4, 7, 10]);
    assert!(report.is_empty(), "{} invalid examples:\n{}\n", report.len(), report.join("\n"));
}

/// Returns the problems of a page's YAML blocks, sorted by line.
fn check_page(kubectl: &Kubectl, page: &str) -> Vec<Finding> {
    let is_yaml = |block: &CodeBlock<'_>| ["yaml", "yml"].iter().any(|tag| block.info.to_lowercase().starts_with(tag));
    let (mut findings, mut manifests, mut objects) = (Vec::new(), Vec::new(), Vec::new());
    for block in code_blocks(page).into_iter().filter(is_yaml) {
        let line = block.line;
        let result = match block.info {
            "yaml" => parse_objects(&block.text).map(|parsed| {
                objects.extend(parsed);
                manifests.push(block);
            }),
            "yaml config" => check_configuration(&block.text),
            "yaml file" => parse(&block.text).map(drop),
            other => Err(format!("unknown fence `{other}`: use `yaml`, `yaml config` or `yaml file`")),
        };
        findings.extend(result.err().map(|problem| (line, problem)));
    }

    if let Some(first) = manifests.first() {
        let created = create_prerequisites(kubectl, &objects);
        findings.extend(created.err().map(|problem| (first.line, format!("namespaces and CRDs: {problem}"))));
        findings.extend(dry_run(kubectl, &manifests));
    }
    findings.sort();
    findings
}

/// Parses the documents of a YAML text, without the empty ones.
fn parse(text: &str) -> Result<Vec<Value>, String> {
    let documents = serde_yaml_ng::Deserializer::from_str(text).map(Value::deserialize);
    let documents = documents.filter(|document| !matches!(document, Ok(Value::Null)));
    documents.collect::<Result<_, _>>().map_err(|error| format!("invalid YAML: {error}"))
}

fn parse_objects(text: &str) -> Result<Vec<Value>, String> {
    let objects = parse(text)?;
    if objects.is_empty()
        || !objects.iter().all(|object| object["apiVersion"].is_string() && object["kind"].is_string())
    {
        return Err("not an API object: complete it, or use the fence `yaml config` or `yaml file`".to_owned());
    }
    Ok(objects)
}

fn check_configuration(text: &str) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("up.yaml"), text).unwrap();
    let mut check = Command::new(BIREME);
    check.args(["upgrade", "--check", "--config", "up.yaml", "--data-dir", "data"]).current_dir(directory.path());
    let output = check.output().unwrap();

    // Examples name files and groups that only the reader has. Those are looked up after all keys were checked.
    let message = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let is_missing =
        ["No such file or directory", "this machine has no group"].iter().any(|text| message.contains(text));
    if output.status.success() || is_missing { Ok(()) } else { Err(message) }
}

/// Really creates the CRDs among the objects, and the namespaces that they define or use.
fn create_prerequisites(kubectl: &Kubectl, objects: &[Value]) -> Result<(), String> {
    let of_kind = |kind: &'static str| objects.iter().filter(move |object| object["kind"] == kind);
    let used = objects.iter().filter_map(|object| object["metadata"]["namespace"].as_str());
    let used: BTreeSet<&str> = used.filter(|name| *name != "default" && !name.starts_with("kube-")).collect();

    // Applying a bare namespace also removes the labels that an earlier page gave it.
    let bare = used.iter().map(|name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}));
    let items: Vec<Value> =
        bare.chain(of_kind("Namespace").chain(of_kind("CustomResourceDefinition")).cloned()).collect();
    if !items.is_empty() {
        apply(kubectl, "--dry-run=none", &json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())?;
    }

    // A pod is refused until its namespace has this ServiceAccount.
    for namespace in used.into_iter().chain(["default"]) {
        let exists = |name: &str| !name.is_empty();
        let account =
            kubectl.api().wait_for_field("serviceaccount/default", ".metadata.name", namespace, LIMIT, exists);
        account.map_err(|_| format!("the namespace {namespace} has no default ServiceAccount"))?;
    }
    Ok(())
}

/// Applies all blocks with one call of kubectl. Only if that fails, it applies each block to find the invalid ones.
fn dry_run(kubectl: &Kubectl, manifests: &[CodeBlock<'_>]) -> Vec<Finding> {
    let check = |manifest: &str| apply(kubectl, "--dry-run=server", manifest);
    let texts: Vec<&str> = manifests.iter().map(|block| block.text.as_str()).collect();
    if check(&texts.join("---\n")).is_ok() {
        return Vec::new();
    }
    manifests.iter().filter_map(|block| Some((block.line, check(&block.text).err()?))).collect()
}

fn apply(kubectl: &Kubectl, dry_run_flag: &str, manifest: &str) -> Result<(), String> {
    // An empty `--namespace` lets each object name its own.
    let arguments = ["apply", "--namespace=", dry_run_flag, "--validate=strict", "--filename=-"];
    let output = kubectl.run_with(&arguments, manifest);
    if output.code == Some(0) { Ok(()) } else { Err(output.stderr) }
}
