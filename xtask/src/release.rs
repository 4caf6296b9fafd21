//! `cargo xtask release`: all files of a release for one architecture, in `target/dist`.

pub(crate) mod checks;
mod rpm;
mod sbom;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::package::{self, Contents, Origin};
use crate::workspace::Workspace;
use crate::{cross, image, notices, packages, process, report};

/// The line of `install.sh` that a release fills with the URL of its files.
const URL_PLACEHOLDER: &str = "\nrelease_url=''\n";
const CHECKSUMS: &str = "SHA256SUMS";

/// Creates the release, and returns its directory. Without a binary, it is built.
pub(crate) fn run(workspace: &Workspace, binary: Option<&str>) -> anyhow::Result<PathBuf> {
    // Everything that can be checked comes before the build, which takes long.
    anyhow::ensure!(packages::is_root(), "a release needs root, to install the Debian of its container image");
    let origin = Origin::from_environment();
    if binary.is_none() {
        check_tag(&origin, env!("CARGO_PKG_VERSION"))?;
    }
    packages::install_missing(&[packages::RPM])?;

    let directory = workspace.target.join("dist");
    let contents = Contents::stage(workspace, binary, &directory)?;
    check_tag(&origin, &contents.version)?;

    contents.write_tarball()?;
    rpm::write(workspace, &contents, &origin)?;
    contents.write_debian_package(workspace, &origin)?;
    image::write(workspace, &contents)?;
    sbom::write(workspace, &contents)?;
    let mut wit = cross::program(workspace, &contents.root.join("usr/bin/bireme"));
    process::run(wit.args(["plugin", "wit"]).arg(directory.join(format!("bireme-{}-wit.tar", contents.version))))?;
    write_installer(workspace, &directory, origin.download_url(&contents.version))?;
    fs::remove_dir_all(&contents.root).with_context(|| format!("cannot remove {}", contents.root.display()))?;
    write_checksums(&directory)?;

    for file in notices::files_below(&directory)? {
        report(&directory.join(file).display().to_string());
    }
    Ok(directory)
}

/// Refuses a tag under which `install.sh` would not find the files.
fn check_tag(origin: &Origin, version: &str) -> anyhow::Result<()> {
    match &origin.tag {
        Some(tag) if *tag != format!("v{version}") => {
            anyhow::bail!("the tag is {tag}, but the version is {version}: change Cargo.toml, or tag v{version}")
        }
        _ => Ok(()),
    }
}

fn write_installer(workspace: &Workspace, directory: &Path, url: Option<String>) -> anyhow::Result<()> {
    let script = fs::read_to_string(workspace.root.join("install.sh")).context("cannot read install.sh")?;
    anyhow::ensure!(script.contains(URL_PLACEHOLDER), "install.sh has no line {}", URL_PLACEHOLDER.trim());
    if url.is_none() {
        report(
            "warning: install.sh will need --url: set BIREME_DOWNLOAD_URL to the place where you will publish the files",
        );
    }

    let quoted = url.unwrap_or_default().replace('\'', r"'\''");
    package::write(
        &directory.join("install.sh"),
        &script.replace(URL_PLACEHOLDER, &format!("\nrelease_url='{quoted}'\n")),
    )
}

fn write_checksums(directory: &Path) -> anyhow::Result<()> {
    let sums = process::output(process::command("sha256sum", directory).args(notices::files_below(directory)?));
    package::write(&directory.join(CHECKSUMS), &(sums.context("cannot compute the checksums")? + "\n"))
}
