//! Allowed dependencies between packages. `ARCHITECTURE.md` has the reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package, PackageId};

use super::check;
use super::files::root;

/// The directories of the product. Each may use only itself and those after it.
const LAYERS: [&str; 5] = ["src", "node", "control", "registry-client", "common"];

/// The packages of the workspace, and those that each may use. Only the binary may use all of them.
const MAY_USE: &[(&str, &[&str])] = &[
    ("allocator", &[]),
    ("api", &[]),
    ("api-wire", &["api"]),
    ("api-kinds", &["api", "api-wire"]),
    ("seam", &[]),
    ("http-util", &["seam"]),
    ("std-ext", &[]),
    ("crypto", &[]),
    ("confinement", &[]),
    ("processes", &[]),
    ("file-io", &[]),
    ("dirs", &[]),
    ("registry-client", &["confinement", "file-io", "crypto", "http-util", "wasm-primitives"]),
    ("api-client", &["streams", "api-wire", "crypto", "http-util"]),
    ("cli", &["api", "api-client", "api-kinds", "api-wire"]),
    ("backends", &["crypto", "file-io", "http-util"]),
    ("why", &["api", "api-client", "api-kinds", "cli", "crypto", "registry-client", "scheduler"]),
    ("spin", &["file-io"]),
    ("wasm-primitives", &[]),
    ("plugin-protocol", &["wasm-primitives"]),
    ("wasm-types", &["backends", "wasm-primitives"]),
    ("wasm-host", &["backends", "crypto", "http-channel", "http-util", "spin", "wasm-primitives", "wasm-types"]),
    ("http-channel", &[]),
    (
        "wasm",
        &[
            "backends",
            "confinement",
            "http-channel",
            "http-util",
            "plugin-protocol",
            "spin",
            "wasm-host",
            "wasm-primitives",
            "wasm-types",
            "file-io",
        ],
    ),
    ("streams", &[]),
    ("node-plugins", &[]),
    ("volume-transfer", &[]),
    (
        "backup",
        &[
            "processes",
            "api",
            "api-client",
            "backup-repository",
            "cli",
            "crypto",
            "file-io",
            "http-util",
            "seam",
            "server",
            "store",
            "volume-transfer",
        ],
    ),
    ("backup-repository", &["file-io", "volume-transfer"]),
    ("dockerfile", &["api"]),
    ("xtask", &[]),
    ("tidy", &[]),
    ("scheduler", &["api"]),
    ("acme", &["api", "crypto", "http-util", "seam"]),
    ("controllers", &["api", "api-kinds", "crypto"]),
    ("network", &["api", "file-io"]),
    ("daemon", &["processes", "runtime-contract", "wasm-primitives"]),
    ("dns", &["daemon", "seam"]),
    ("ingress", &["http-util", "api", "crypto", "daemon", "http-channel", "seam"]),
    ("node-client", &["api", "seam"]),
    (
        "service-proxy",
        &[
            "http-util",
            "api",
            "crypto",
            "daemon",
            "dns",
            "ingress",
            "network",
            "node-client",
            "runtime-contract",
            "seam",
        ],
    ),
    (
        "volumes",
        &["api", "crypto", "file-io", "node-client", "node-plugins", "runtime-contract", "seam", "volume-transfer"],
    ),
    ("swarm", &["api", "api-client", "docker", "seam"]),
    ("rootless", &["daemon", "docker", "network", "processes", "runtime", "runtime-contract", "seam"]),
    ("dashboard", &["http-util", "api-client", "api-wire", "file-io", "processes", "seam", "server"]),
    ("store", &["api", "seam"]),
    ("server", &["api", "api-wire", "api-kinds", "crypto", "http-util", "seam", "store", "file-io"]),
    ("manager", &["api", "seam", "scheduler", "controllers"]),
    ("plugins", &["api", "api-kinds", "api-wire", "seam", "scheduler", "plugin-protocol", "wasm-primitives"]),
    ("runtime-contract", &["registry-client", "streams", "wasm-types", "file-io"]),
    (
        "runtime",
        &["api-wire", "confinement", "file-io", "spin", "wasm", "registry-client", "runtime-contract", "streams"],
    ),
    ("builder", &["dockerfile", "registry-client", "runtime", "runtime-contract", "file-io"]),
    ("buildkit", &["builder", "dockerfile"]),
    ("cri", &["http-util", "file-io", "runtime", "runtime-contract", "streams"]),
    (
        "docker",
        &[
            "file-io",
            "api",
            "builder",
            "buildkit",
            "daemon",
            "dns",
            "dockerfile",
            "network",
            "registry-client",
            "runtime",
            "runtime-contract",
            "seam",
            "streams",
        ],
    ),
    (
        "sdk",
        &[
            "processes",
            "http-util",
            "api",
            "api-client",
            "api-kinds",
            "api-wire",
            "backends",
            "cli",
            "crypto",
            "file-io",
            "ingress",
            "plugins",
            "registry-client",
            "runtime",
            "scheduler",
            "server",
            "spin",
            "wasm",
            "why",
        ],
    ),
    (
        "fuzz",
        &[
            "backends",
            "daemon",
            "docker",
            "dockerfile",
            "api",
            "api-wire",
            "api-kinds",
            "registry-client",
            "runtime",
            "runtime-contract",
            "sdk",
            "seam",
            "spin",
            "streams",
            "dns",
            "http-channel",
            "ingress",
            "wasm",
        ],
    ),
    (
        "agent",
        &[
            "http-util",
            "api",
            "api-wire",
            "api-kinds",
            "crypto",
            "seam",
            "runtime-contract",
            "network",
            "node-client",
            "node-plugins",
            "daemon",
            "service-proxy",
            "streams",
            "volume-transfer",
            "volumes",
            "file-io",
        ],
    ),
];
/// The package that every other one may use.
const FOR_ALL: &str = "std-ext";
/// Packages without side effects, and the libraries that would allow some.
const PURE: [&str; 6] = ["api", "api-wire", "api-kinds", "scheduler", "controllers", "dockerfile"];
const SIDE_EFFECTS: [&str; 6] = ["tokio", "hyper", "redb", "openraft", "rand", "socket2"];
/// External packages, by the start of their names, with the only packages of the workspace that may use them.
const WRAPPED: [(&str, &[&str]); 6] = [
    ("oci-", &["registry-client"]),
    ("rustic", &["backup-repository"]),
    ("openraft", &["store"]),
    ("redb", &["store"]),
    ("wasmtime", &["wasm", "wasm-host", "fuzz"]),
    ("tonic", &["cri", "buildkit", "node-plugins"]),
];

/// Cargo's metadata of the workspace, for the current platform.
pub(crate) fn metadata() -> &'static Metadata {
    static METADATA: OnceLock<Metadata> = OnceLock::new();
    METADATA.get_or_init(|| {
        let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
        let options = ["--locked", "--filter-platform", &platform].map(str::to_owned);
        MetadataCommand::new().manifest_path(root().join("Cargo.toml")).other_options(options).exec().unwrap()
    })
}

#[test]
fn packages_depend_only_on_allowed_packages() {
    let mut findings = Vec::new();
    let workspace: BTreeSet<&str> =
        metadata().workspace_packages().iter().map(|package| package.name.as_str()).collect();
    for package in metadata().workspace_packages() {
        if package.name == "bireme" {
            continue;
        }
        let manifest = manifest(package);
        let Some((_, allowed)) = MAY_USE.iter().find(|(name, _)| package.name == *name) else {
            findings.push(format!("{manifest}: {} has no row in tests/tidy/dependencies.rs: add one", package.name));
            continue;
        };
        let used = direct_dependencies(package).filter(|name| workspace.contains(name) && *name != FOR_ALL);
        findings.extend(used.filter(|name| !allowed.contains(name)).map(|name| {
            format!("{manifest}: {} may not use {name}: pass it what it needs from src/main.rs", package.name)
        }));
    }
    check(findings);
}

#[test]
fn wrapped_libraries_are_used_only_by_their_wrappers() {
    let mut findings = Vec::new();
    for package in metadata().workspace_packages() {
        for name in direct_dependencies(package) {
            let users = WRAPPED.iter().find(|(start, _)| name.starts_with(start)).map(|(_, users)| *users);
            if let Some(user) = users.filter(|users| !users.contains(&package.name.as_str())).map(|it| it.join(" or "))
            {
                findings
                    .push(format!("{}: only {user} may use {name}: use the interface of {user}", manifest(package)));
            }
        }
    }
    check(findings);
}

#[test]
fn pure_packages_have_no_dependency_with_side_effects() {
    let mut findings = Vec::new();
    for package in metadata().workspace_packages().iter().filter(|package| PURE.contains(&package.name.as_str())) {
        for name in all_dependencies(&package.id).into_iter().filter(|name| SIDE_EFFECTS.contains(&name.as_str())) {
            findings.push(format!(
                "{}: {} must have no side effects, but depends on {name}: find the path with `cargo tree -p {} -i {name}` and remove it",
                manifest(package),
                package.name,
                package.name,
            ));
        }
    }
    check(findings);
}

#[test]
fn the_control_plane_builds_without_wasmtime() {
    let mut findings = Vec::new();
    for package in metadata().workspace_packages().iter().filter(|package| manifest(package).starts_with("control/")) {
        // The package's tests and build script count too.
        let node = metadata().resolve.as_ref().unwrap().nodes.iter().find(|node| node.id == package.id).unwrap();
        for direct in &node.dependencies {
            let name = metadata()[direct].name.to_string();
            if all_dependencies(direct).iter().chain([&name]).any(|name| name.starts_with("wasmtime")) {
                findings
                    .push(format!("{}: {name} needs wasmtime: use a trait that node/ implements", manifest(package)));
            }
        }
    }
    check(findings);
}

#[test]
fn versions_come_from_a_registry_and_can_be_updated() {
    let mut findings = Vec::new();
    for package in metadata().workspace_packages() {
        let exact = package.dependencies.iter().filter(|dependency| dependency.req.to_string().starts_with('='));
        for name in exact.map(|dependency| dependency.name.as_str()) {
            findings.push(format!(
                "{}: {name} is pinned: remove the `=`, or exempt it here with a test that needs it",
                manifest(package)
            ));
        }
    }
    for package in metadata().packages.iter().filter(|package| package.source.is_some()) {
        if !package.source.as_ref().unwrap().repr.starts_with("registry+") {
            findings.push(format!("Cargo.lock: {} is not from a registry: use a released version", package.name));
        }
    }
    check(findings);
}

/// `cargo install --git` ignores that file.
#[test]
fn the_configuration_of_cargo_does_not_change_the_program() {
    let text = std::fs::read_to_string(root().join(".cargo/config.toml")).unwrap();
    let keys = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| Some(line.split_once(" = ")?.0));
    assert_eq!(Vec::from_iter(keys), ["xtask", "PROPTEST_RNG_SEED"]);
}

#[test]
fn every_package_inherits_the_lints_of_the_workspace() {
    let inherits = |package: &&Package| {
        let text = std::fs::read_to_string(&package.manifest_path).unwrap();
        text.split("[lints]").nth(1).is_some_and(|lints| lints.trim_start().starts_with("workspace = true"))
    };
    let without = metadata().workspace_packages().into_iter().filter(|package| !inherits(package));
    check(without.map(|package| format!("{}: add [lints] workspace = true", manifest(package))).collect());
}

fn manifest(package: &Package) -> String {
    package.manifest_path.strip_prefix(root()).unwrap().to_string()
}

/// Direct dependencies, without those of tests.
fn direct_dependencies(package: &Package) -> impl Iterator<Item = &str> {
    let shipped = package.dependencies.iter().filter(|dependency| dependency.kind != DependencyKind::Development);
    shipped.map(|dependency| dependency.name.as_str())
}

/// All packages that a package depends on, without build and test dependencies.
fn all_dependencies(from: &PackageId) -> BTreeSet<String> {
    let nodes = &metadata().resolve.as_ref().unwrap().nodes;
    let nodes: BTreeMap<&PackageId, _> = nodes.iter().map(|node| (&node.id, node)).collect();
    let (mut seen, mut todo) = (BTreeSet::new(), vec![from]);
    while let Some(id) = todo.pop() {
        for dependency in &nodes[id].deps {
            let shipped = dependency.dep_kinds.iter().any(|kind| kind.kind == DependencyKind::Normal);
            if shipped && seen.insert(&dependency.pkg) {
                todo.push(&dependency.pkg);
            }
        }
    }
    seen.into_iter().map(|id| metadata()[id].name.to_string()).collect()
}

#[test]
fn directories_depend_only_on_lower_layers() {
    let packages = metadata().workspace_packages();
    let layer = |name: &str| layer_of(&manifest(packages.iter().find(|package| package.name == name)?));

    let mut findings = Vec::new();
    for package in &packages {
        let own = layer(&package.name);
        // Tests count too, so that a layer builds and tests without those above it.
        for dependency in package.dependencies.iter().filter(|dependency| dependency.path.is_some()) {
            let used = layer(&dependency.name);
            if !may_depend(own, used) {
                let (manifest, name, order) = (manifest(package), &dependency.name, LAYERS.join(" -> "));
                findings.push(format!("{manifest}: {name} is in a higher layer ({order}): move the shared code down"));
            }
        }
    }
    check(findings);
}

/// Returns the position of a manifest in [`LAYERS`]; `None` for tests and tools.
fn layer_of(manifest: &str) -> Option<usize> {
    let directory = manifest.split_once('/').map_or("src", |(directory, _)| directory);
    LAYERS.iter().position(|layer| *layer == directory)
}

/// Tests and tools are above all layers, and `None` sorts first.
fn may_depend(user: Option<usize>, used: Option<usize>) -> bool {
    user <= used
}

#[test]
fn a_dependency_on_a_higher_layer_or_on_a_tool_is_refused() {
    let allowed = |user: &str, used: &str| may_depend(layer_of(user), layer_of(used));
    assert!(allowed("Cargo.toml", "node/agent/Cargo.toml"));
    assert!(allowed("node/agent/Cargo.toml", "node/dns/Cargo.toml"));
    assert!(allowed("tests/fuzz/Cargo.toml", "node/dns/Cargo.toml"));
    assert!(!allowed("control/plugins/Cargo.toml", "node/wasm/Cargo.toml"));
    assert!(!allowed("common/seam/Cargo.toml", "registry-client/Cargo.toml"));
    assert!(!allowed("node/agent/Cargo.toml", "tests/fuzz/Cargo.toml"));
}
