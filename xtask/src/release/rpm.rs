//! The RPM package, for Fedora, RHEL and their relatives.

use std::fs;

use anyhow::Context;

use crate::package::{Contents, Origin};
use crate::process;
use crate::tools::Scratch;
use crate::workspace::Workspace;

/// Builds the package from the staged files.
pub(super) fn write(workspace: &Workspace, contents: &Contents, origin: &Origin) -> anyhow::Result<()> {
    let scratch = Scratch::create(&workspace.target)?;
    let name = format!("bireme-{}-1.{}.rpm", contents.version, contents.architecture.machine);
    let macros = [
        ("_topdir", scratch.0.display().to_string()),
        ("_rpmdir", contents.directory.display().to_string()),
        ("_build_name_fmt", name),
        ("bireme_version", contents.package_version()),
        ("bireme_glibc", contents.glibc.to_string()),
        ("bireme_maintainer", origin.maintainer.clone()),
        ("bireme_files", contents.root.display().to_string()),
        ("bireme_scripts", workspace.root.join("xtask/packaging/debian").display().to_string()),
    ];
    let homepage = origin.homepage.clone().map(|url| ("bireme_homepage", url));

    let mut build = process::command("rpmbuild", &workspace.root);
    for (name, value) in macros.into_iter().chain(homepage) {
        build.arg("--define").arg(format!("{name} {}", value.replace('%', "%%")));
    }
    build.arg(format!("--target={}-linux", contents.architecture.machine));
    let database = scratch.0.join("database");
    fs::create_dir(&database).context("cannot create a database for rpmbuild")?;
    process::run(build.arg("--dbpath").arg(database).args(["--quiet", "-bb", "xtask/packaging/rpm/bireme.spec"]))
}
