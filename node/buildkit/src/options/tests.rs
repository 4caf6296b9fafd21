//! Tests of the translation of frontend options.

use std::sync::Arc;

use builder::contract::Context;
use dockerfile::plan::Network;

use super::*;
use crate::linked;

fn call(options: &[(&str, &str)]) -> SolveRequest {
    let frontend_options = options.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    SolveRequest { frontend: "dockerfile.v0".into(), frontend_options, ..Default::default() }
}

/// Parses a call of a build with these entitlements, beside which the result `first` exists.
fn parse_with(call: &SolveRequest, entitlements: &[&str]) -> Result<ParsedCall, Error> {
    let results = Rendezvous::new("result", 1);
    let _first = results.register("first", Built(Arc::new(()))).unwrap();
    let entitlements: Vec<_> = entitlements.iter().map(|&name| name.to_owned()).collect();
    parse(call, &Origin { shared_key: "app:node", entitlements: &entitlements, cache_imports: &[], results: &results })
}

fn parsed(options: &[(&str, &str)]) -> ParsedCall {
    parse_with(&call(options), &[]).unwrap()
}

fn describe(context: &Context) -> String {
    match context {
        Context::Directory { name, key } => format!("{name} as {key}"),
        Context::Built(_) => "built".into(),
        other => format!("{other:?}"),
    }
}

#[test]
fn the_defaults_of_buildx_are_a_plain_build() {
    let ParsedCall { action, request, warnings, .. } = parsed(&[
        ("filename", "Dockerfile"),
        ("image-resolve-mode", "local"),
        ("attest:provenance", "mode=min,inline-only=true"),
        ("vcs:revision", "abc"),
    ]);
    assert_eq!(action, Action::Build);
    assert_eq!(describe(&request.context), "context as app:node/context/");
    assert_eq!(describe(&request.dockerfile_context.unwrap()), "dockerfile as app:node/dockerfile/");
    assert!(request.no_cache.is_none() && !request.always_pull && !request.allows_privileged && warnings.is_empty());
}

#[test]
fn options_reach_the_request() {
    let ParsedCall { action, request, shared_sessions, .. } = parsed(&[
        ("target", "test"),
        ("platform", "linux/amd64,linux/arm64"),
        ("build-arg:EMPTY", ""),
        ("label:a:b", "c"),
        ("no-cache", ""),
        ("image-resolve-mode", "pull"),
        ("requestid", "frontend.lint"),
        ("local-sessionid:context", "shared"),
    ]);
    assert_eq!(action, Action::Check);
    assert_eq!(request.target.as_deref(), Some("test"));
    assert_eq!(request.platforms, ["linux/amd64", "linux/arm64"]);
    assert_eq!((&*request.arguments["EMPTY"], &*request.labels["a:b"]), ("", "c"));
    assert_eq!((request.no_cache, request.always_pull), (Some(vec![]), true));
    assert_eq!(shared_sessions["context"], "shared");
}

#[test]
fn restrictions_reach_the_containers() {
    let options = [
        ("force-network-mode", "none"),
        ("add-hosts", "a=10.0.0.1,b=::1"),
        ("shm-size", "1024"),
        ("ulimit", "nofile=1:2,core=-1"),
        ("memory", "4096"),
        ("cpusetcpus", "0-1,3"),
    ];
    let run = parsed(&options).request.run;
    assert_eq!((run.network, run.shm_size), (Some(Network::None), Some(1024)));
    assert_eq!(run.extra_hosts, ["a:10.0.0.1", "b:::1"]);
    assert_eq!(run.ulimits, [("nofile".into(), 1, 2), ("core".into(), -1, -1)]);
    assert_eq!((&*run.resources["Memory"], &*run.resources["CpusetCpus"]), ("4096", "\"0-1,3\""));
}

#[test]
fn privileges_need_entitlements() {
    let host = call(&[("force-network-mode", "host")]);
    assert!(matches!(parse_with(&host, &[]), Err(Error::MissingEntitlement("network.host"))));
    assert!(parse_with(&host, &["network.host", "device"]).unwrap_err().to_string().contains("\"device\""));

    let request = parse_with(&host, &["network.host", "security.insecure"]).unwrap().request;
    assert_eq!((request.run.network, request.allows_privileged), (Some(Network::Host), true));
}

#[test]
fn other_contexts_contain_their_dockerfile_unless_the_client_has_it() {
    let upload = parsed(&[("context", "http://buildkit-session/x1")]).request;
    assert_eq!(describe(&upload.context), "Upload(\"x1\")");
    assert!(upload.dockerfile_context.is_none());

    let git = parsed(&[("context", "https://example.com/a.git#main"), ("dockerfilekey", "dockerfile")]).request;
    assert_eq!(describe(&git.context), "Remote(\"https://example.com/a.git#main\")");
    assert!(git.dockerfile_context.is_some());
}

#[test]
fn named_contexts_have_several_kinds() {
    let mut call = call(&[
        ("context:a", "local:a"),
        ("sharedkey:localdir:a", "assets:node"),
        ("context:b", "docker-image://alpine:3"),
        ("context:c", "git@example.com:a/b.git"),
        ("context:d", "input:0-base"),
    ]);
    call.frontend_inputs.insert("0-base".into(), linked::reference("first".into()).definition.unwrap());

    let named = parse_with(&call, &[]).unwrap().request.named_contexts;
    assert_eq!(
        named.values().map(describe).collect::<Vec<_>>(),
        ["a as app:node/a/assets:node", "Image(\"alpine:3\")", "Remote(\"git@example.com:a/b.git\")", "built"]
    );

    call.frontend_inputs.insert("0-base".into(), linked::reference("gone".into()).definition.unwrap());
    assert!(matches!(parse_with(&call, &[]), Err(Error::UnknownResult(_))));
}

#[test]
fn unknown_cache_sources_cause_a_warning() {
    let imports = r#"[{"Type":"registry","Attrs":{"ref":"r/a"}},{"Type":"gha","Attrs":null}]"#;
    let ParsedCall { request, warnings, .. } = parsed(&[("cache-imports", imports), ("cache-from", "r/a,r/b")]);
    assert_eq!(request.cache_from, ["r/a", "r/b"]);
    assert_eq!(warnings, [format!("Bireme ignores --cache-from type=gha. {BUILDKIT_ADVICE}")]);
}

#[test]
fn only_dockers_frontend_is_accepted() {
    let outcome =
        |image| parse_with(&SolveRequest { frontend: "gateway.v0".into(), ..call(&[("source", image)]) }, &[]);
    for image in ["docker/dockerfile", "docker/dockerfile:1.7-labs", "docker.io/docker/dockerfile@sha256:00"] {
        assert!(outcome(image).is_ok(), "{image}");
    }
    for image in ["docker/dockerfile2", "example.com/docker/dockerfile"] {
        assert!(outcome(image).unwrap_err().to_string().contains(image));
    }
}

#[test]
fn unsupported_and_invalid_options_are_refused_by_name() {
    for (option, value, name) in [
        ("attest:provenance", "mode=max", "provenance attestations"),
        ("attest:sbom", "", "sbom attestations"),
        ("cgroup-parent", "builds", "--cgroup-parent"),
        ("context:a", "oci-layout://store@sha256:00", "oci-layout://"),
        ("context:a", "target:base", "target:base"),
        ("requestid", "frontend.outline", "--call outline"),
        ("force-network-mode", "bridge", "--network"),
        ("add-hosts", "a b=10.0.0.1", "--add-host"),
        ("ulimit", "nofile", "--ulimit"),
        ("memory", "much", "memory"),
        ("pids-limit", "1", "pids-limit"),
    ] {
        let message = parse_with(&call(&[(option, value)]), &[]).unwrap_err().to_string();
        assert!(message.contains(name), "{message}");
    }
}
