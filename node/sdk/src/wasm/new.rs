//! `wasm new`: creates a project from a sample.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use cli::arguments::{GuestKind, Language, New, PluginKind};

use super::{build, samples};
use crate::wasm::SampleKind;

/// Writes the project with its manifest, and prints the next commands.
pub(super) fn run(options: &New) -> anyhow::Result<ExitCode> {
    let NewProject { name, setup } = create(&options.dir, options.language, SampleKind::Guest(options.kind))?;
    let manifest = options.dir.join("deployment.yaml");
    std::fs::write(&manifest, samples::manifest(options.kind, &name))
        .with_context(|| format!("cannot write {}", manifest.display()))?;

    let (request, check) = match options.kind {
        GuestKind::Http => (
            "  curl localhost:8080/you   # in another terminal\n",
            format!("  kubectl rollout status deployment/{name}\n  kubectl port-forward service/{name} 8080:80\n"),
        ),
        GuestKind::Command => (
            "",
            format!("  kubectl wait --for=condition=Complete --timeout=10m job/{name}\n  kubectl logs job/{name}\n"),
        ),
    };
    cli::output::text(&format!(
        "Created project {name} in {0}.\n\n\
         Build it and run it locally:\n{setup}  bireme wasm build\n  bireme wasm run {name}.wasm\n{request}\n\
         Deploy it to a cluster (`sudo bireme up` starts one):\n  \
         bireme image import {name}.wasm --name {name}:v1\n  kubectl apply -f deployment.yaml\n{check}",
        options.dir.display()
    ))
    .context("print")?;
    Ok(ExitCode::SUCCESS)
}

/// A project that was created.
pub(crate) struct NewProject {
    /// Its name, which is also that of its component.
    pub(crate) name: String,
    /// Lines with the commands that enter its directory, and install a missing toolchain and the project's packages.
    pub(crate) setup: String,
}

/// Writes a project into a new or empty directory.
pub(crate) fn create(dir: &Path, language: Language, kind: SampleKind) -> anyhow::Result<NewProject> {
    let name = name(dir)?;
    let sample = samples::find(language, kind);
    let sample = sample.context(match kind {
        SampleKind::Plugin(PluginKind::Filter) => {
            "the usual toolchain of this language cannot build the asynchronous world of filters: use rust, c or python"
        }
        _ => "this language has no template for that world: use rust, go, python or javascript",
    })?;

    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let mut entries = std::fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    anyhow::ensure!(entries.next().is_none(), "{} is not empty: specify a new or empty directory", dir.display());

    for (path, text) in sample.files() {
        let path = dir.join(path);
        let result = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let result = result.and_then(|()| std::fs::write(&path, text.replace(&sample.name(), &name)));
        result.with_context(|| format!("cannot write {}", path.display()))?;
    }

    let packages = build::package_installation(language, dir);
    let missing = build::toolchain(language, dir).err().filter(|missing| Some(missing.install) != packages);
    let mut install = match missing {
        None => String::new(),
        // A download page is not a command.
        Some(missing) if missing.install.contains("https://") => format!("  # {missing}\n"),
        Some(missing) => format!("  {}\n", missing.install),
    };
    install.extend(packages.map(|command| format!("  {command}\n")));

    let path = dir.to_string_lossy();
    let needs_quotes = path.contains(|letter: char| !letter.is_alphanumeric() && !"/._-".contains(letter));
    let path = if needs_quotes { format!("'{}'", path.replace('\'', r"'\''")) } else { path.into_owned() };
    Ok(NewProject { name, setup: format!("  cd {path}\n{install}") })
}

/// Returns the name of the project in a folder, which is also that of its component.
pub fn name(dir: &Path) -> anyhow::Result<String> {
    let path = dir.canonicalize().or_else(|_| std::path::absolute(dir));
    let path = path.with_context(|| format!("cannot find {}", dir.display()))?;
    let folder = path.file_name().unwrap_or_default().to_string_lossy();
    normalize_name(&folder).with_context(|| {
        format!(
            "cannot derive a project name from {}: use a directory whose name begins with a letter from a to z",
            dir.display()
        )
    })
}

/// Converts a folder's name to lower-case letters, digits and dashes, which cargo, npm, pip and registries all accept.
fn normalize_name(folder: &str) -> Option<String> {
    let lower_case = folder.to_ascii_lowercase();
    let parts: Vec<&str> =
        lower_case.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|part| !part.is_empty()).collect();
    Some(parts.join("-")).filter(|name| name.starts_with(|letter: char| letter.is_ascii_lowercase()))
}

#[test]
fn project_names_are_derived_from_folders() {
    for (folder, wanted) in [
        ("hello", Some("hello")),
        ("My App_2", Some("my-app-2")),
        ("-a.b-", Some("a-b")),
        ("2cool", None),
        ("", None),
        ("é", None),
    ] {
        assert_eq!(normalize_name(folder).as_deref(), wanted, "{folder}");
    }
}
