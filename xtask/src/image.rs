//! The container image: a small Debian with the files of the package, as an archive for `docker load`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::package::{Contents, GlibcVersion};
use crate::tools::{self, Scratch};
use crate::workspace::Workspace;
use crate::{packages, process};

/// Version of glibc in the Debian that [`tools::small_debian`] installs.
const SYSTEM_GLIBC: &str = "2.36";
/// Parts of the system that no container needs, or that the engine provides.
const LEFT_OUT: [&str; 6] = [
    "./dev/*",
    "./etc/hostname",
    "./etc/resolv.conf",
    "./usr/share/locale/*",
    "./var/cache/apt/*",
    "./var/lib/apt/lists/*",
];
/// The process of a container. Its API listens for other machines, because that is where kubectl is.
const PROCESS: &str = r#"{
    "Entrypoint": ["bireme"], "Cmd": ["up", "--listen", "0.0.0.0:6443"],
    "Env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin"],
    "ExposedPorts": {"6443/tcp": {}}, "Volumes": {"/var/lib/bireme": {}}
}"#;

/// Checks that an image can be created here, and that the binary would run in it.
pub(crate) fn check_requirements(contents: &Contents) -> anyhow::Result<()> {
    anyhow::ensure!(packages::is_root(), "installing its Debian needs root");
    anyhow::ensure!(
        GlibcVersion::parse(SYSTEM_GLIBC).is_some_and(|system| contents.glibc <= system),
        "the binary needs glibc {}, but the image has {SYSTEM_GLIBC}: build it on Debian 12",
        contents.glibc
    );
    Ok(())
}

/// Writes the image beside the other packages.
pub(crate) fn write(workspace: &Workspace, contents: &Contents) -> anyhow::Result<PathBuf> {
    check_requirements(contents)?;
    let Contents { root, version, .. } = contents;
    let architecture = contents.architecture.debian;

    let system = tools::small_debian(workspace)?;
    let scratch = Scratch::create(&workspace.tools())?;
    let folder = scratch.unpacked();
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let system = layer(&system, &folder.join("system.tar"), &["."])?;
    let own = layer(root, &folder.join("bireme.tar"), &["--owner=0", "--group=0", "./etc", "./usr"])?;
    let layers = format!(r#"{{"type": "layers", "diff_ids": ["sha256:{system}", "sha256:{own}"]}}"#);
    let config =
        format!(r#"{{"os": "linux", "architecture": "{architecture}", "config": {PROCESS}, "rootfs": {layers}}}"#);
    let tags = format!(r#"["bireme:{version}", "bireme:latest"]"#);
    let manifest =
        format!(r#"[{{"Config": "config.json", "RepoTags": {tags}, "Layers": ["system.tar", "bireme.tar"]}}]"#);
    for (name, text) in [("config.json", config), ("manifest.json", manifest)] {
        fs::write(folder.join(name), text).with_context(|| format!("cannot write {name} of the image"))?;
    }
    let archive = contents.directory.join(format!("{}.tar", contents.image_name()));
    let mut tar = process::command("tar", &folder);
    process::run(tar.args(["--create", "--file"]).arg(&archive).args([
        "manifest.json",
        "config.json",
        "system.tar",
        "bireme.tar",
    ]))?;
    Ok(archive)
}

/// Packs a layer. Returns its digest.
fn layer(folder: &Path, archive: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let mut tar = process::command("tar", folder);
    tar.args(["--create", "--numeric-owner", "--sort=name", "--file"]).arg(archive);
    process::run(tar.args(LEFT_OUT.map(|path| format!("--exclude={path}"))).args(arguments))?;
    let printed = process::output(process::command("sha256sum", folder).arg(archive));
    let digest = printed.as_deref().and_then(|line| line.split(' ').next()).map(str::to_owned);
    digest.with_context(|| format!("cannot compute the digest of {}", archive.display()))
}
