//! `plugin new`: creates a project from a sample.

use std::process::ExitCode;

use anyhow::Context;
use cli::arguments::{NewPlugin, PluginKind};

use crate::wasm::{NewProject, SampleKind, create_project, filter_manifest};

/// Writes the project, and prints the next commands.
pub(super) fn run(options: &NewPlugin) -> anyhow::Result<ExitCode> {
    let NewProject { name, setup } = create_project(&options.dir, options.language, SampleKind::Plugin(options.world))?;
    let install = if options.world == PluginKind::Filter {
        let manifest = options.dir.join("deployment.yaml");
        std::fs::write(&manifest, filter_manifest(&name))
            .with_context(|| format!("cannot write {}", manifest.display()))?;
        format!(
            "Deploy it to a cluster:\n  bireme image import {name}.wasm --name {name}:v1\n  \
             kubectl create secret generic {name} --from-literal key=change-me\n  kubectl apply -f deployment.yaml\n"
        )
    } else {
        format!(
            "Install it in a cluster that has the built-in registry enabled (`registry: {{}}` in its configuration):\n  \
             bireme plugin push {name}.wasm 127.0.0.1:5000/{name}:v1\n  kubectl apply -f plugin.yaml\n"
        )
    };

    let next = next_steps(options.world, &name);
    cli::output::text(&format!(
        "Created project {name} in {0}.\n\n\
         Build and test it:\n{setup}  bireme plugin build\n  bireme plugin test\n\n{install}{next}",
        options.dir.display()
    ))
    .context("print")?;
    Ok(ExitCode::SUCCESS)
}

/// Says what the installed template does, and how to see it work.
fn next_steps(world: PluginKind, name: &str) -> String {
    let wait = format!("  kubectl wait --for=condition=Ready --timeout=10m plugin/{name}\n\n");
    match world {
        PluginKind::Admission => format!(
            "{wait}It reviews ConfigMaps only in namespaces that opt in:\n  kubectl create namespace try-{name}\n  \
             kubectl label namespace try-{name} {name}=enabled\n  \
             kubectl create configmap settings --namespace try-{name}   # denied: it has no label `team`\n"
        ),
        PluginKind::Cloud => {
            "\nIt stays inactive until you create its Secret (see README.md). From then on it takes over all\n\
             LoadBalancer Services, so do that only in a test cluster.\n"
                .to_owned()
        }
        PluginKind::Controller => format!(
            "{wait}It adds a NetworkPolicy only to namespaces that opt in:\n  kubectl create namespace try-{name}\n  \
             kubectl label namespace try-{name} isolated=true\n  kubectl get networkpolicies --namespace try-{name}\n"
        ),
        PluginKind::Filter => format!(
            "  kubectl rollout status deployment/{name}\n\nAttach it to an Ingress of the same namespace:\n  \
             kubectl annotate ingress NAME ingress.bireme.dev/filters={name}\n"
        ),
        PluginKind::Scheduler => {
            format!("{wait}It prefers nodes with a high rating:\n  kubectl label node NODE rating=90\n")
        }
    }
}
