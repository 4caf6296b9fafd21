//! `cargo xtask package`: a tarball, a Debian package and an image with the binary, its documentation and systemd units.

mod glibc;
mod origin;
mod output_directory;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::architecture::Architecture;
use crate::workspace::Workspace;
use crate::{cross, image, notices, packages, process, release_build, report};
pub(crate) use glibc::GlibcVersion;
pub(crate) use origin::Origin;

/// Completions: the shell, and the file in which it looks for them.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/bireme"),
    ("fish", "usr/share/fish/vendor_completions.d/bireme.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_bireme"),
];
/// Files of `xtask/packaging/`, where they are installed, and whether they are programs.
const FILES: [(&str, &str, bool); 11] = [
    ("bireme.service", "usr/lib/systemd/system/bireme.service", false),
    ("bireme-pods.service", "usr/lib/systemd/system/bireme-pods.service", false),
    ("end-pods", "usr/lib/bireme/end-pods", true),
    ("check-service", "usr/lib/bireme/check-service", true),
    ("reload-service", "usr/lib/bireme/reload-service", true),
    ("up.yaml", "etc/bireme/up.yaml", false),
    ("firewall/ufw", "etc/ufw/applications.d/bireme", false),
    ("firewall/bireme-api.xml", "usr/lib/firewalld/services/bireme-api.xml", false),
    ("firewall/bireme-node.xml", "usr/lib/firewalld/services/bireme-node.xml", false),
    ("firewall/bireme-ingress.xml", "usr/lib/firewalld/services/bireme-ingress.xml", false),
    ("firewall/bireme-nodeports.xml", "usr/lib/firewalld/services/bireme-nodeports.xml", false),
];
/// Documents of the repository, and their paths below `usr/share/doc/bireme`. `NOTICE` refers to these paths.
const DOCUMENTS: [(&str, &str); 9] = [
    ("README.md", "README.md"),
    ("CHANGELOG.md", "CHANGELOG.md"),
    ("LICENSE", "LICENSE"),
    ("NOTICE", "NOTICE"),
    ("control/api/src/schema/NOTICE", "licenses/kubernetes-schema.txt"),
    ("control/dashboard/vendor/@xterm/xterm/LICENSE", "licenses/xterm.txt"),
    ("control/dashboard/vendor/@xterm/addon-fit/LICENSE", "licenses/xterm-addon-fit.txt"),
    ("samples/wasi/LICENSE", "licenses/wasi.txt"),
    ("samples/hello/backend/backend.rs", "licenses/demo-backend.rs"),
];
/// Debian's notices for glibc, which is linked statically into the Linux program of `bireme demo`.
const C_LIBRARY_NOTICES: [(&str, &str); 2] = [
    ("/usr/share/doc/libc6/copyright", "licenses/glibc.txt"),
    ("/usr/share/common-licenses/LGPL-2.1", "licenses/LGPL-2.1.txt"),
];
/// Files that control the installation, and whether they are programs.
const CONTROL: [(&str, bool); 6] = [
    ("control", false),
    ("conffiles", false),
    ("preinst", true),
    ("postinst", true),
    ("prerm", true),
    ("postrm", true),
];

/// Makes all packages in `target/package`. Without a binary, it is built.
pub(crate) fn run(workspace: &Workspace, binary: Option<&str>) -> anyhow::Result<()> {
    let contents = Contents::stage(workspace, binary, &workspace.target.join("package"))?;
    report(&contents.write_tarball()?.display().to_string());

    if !packages::is_program("dpkg-deb") {
        report("no Debian package and no container image: they need dpkg-deb");
        return Ok(());
    }
    report(&contents.write_debian_package(workspace, &Origin::from_environment())?.display().to_string());

    match image::check_requirements(&contents) {
        Ok(()) => report(&image::write(workspace, &contents)?.display().to_string()),
        Err(reason) => report(&format!("no container image: {reason}")),
    }
    Ok(())
}

/// The files that every package installs, and the facts that packages declare about them.
pub(crate) struct Contents {
    /// Directory that receives the packages.
    pub(crate) directory: PathBuf,
    /// Directory with the files, which stands for the root directory.
    pub(crate) root: PathBuf,
    pub(crate) version: String,
    pub(crate) glibc: GlibcVersion,
    pub(crate) architecture: Architecture,
}

impl Contents {
    /// Empties a directory, and installs the files below it. Without a binary, the `release` build is used.
    pub(crate) fn stage(workspace: &Workspace, binary: Option<&str>, directory: &Path) -> anyhow::Result<Self> {
        let find = |binary| fs::canonicalize(binary).with_context(|| format!("cannot find {binary}"));
        let given = binary.map(find).transpose()?;
        output_directory::check_disposable(directory, given.as_deref())?;
        let binary = &given.map_or_else(|| release_build::binary(workspace), Ok)?;

        cross::install_tools(workspace)?;
        let contents = Self {
            directory: directory.to_owned(),
            root: directory.join("root"),
            version: version(workspace, binary)?,
            glibc: GlibcVersion::required_by(binary)?,
            architecture: workspace.architecture,
        };

        if directory.exists() {
            fs::remove_dir_all(directory).with_context(|| format!("cannot remove {}", directory.display()))?;
        }
        install(workspace, binary, &contents.root)?;
        Ok(contents)
    }

    /// Name of the tarball without its extension, and of the directory in it. `install.sh` relies on it.
    pub(crate) fn tarball_name(&self) -> String {
        format!("bireme-{}-{}-linux", self.version, self.architecture.machine)
    }

    /// Name of the image's archive without its extension.
    pub(crate) fn image_name(&self) -> String {
        format!("bireme-{}-{}-image", self.version, self.architecture.debian)
    }

    /// The version for dpkg and RPM, which sort `1.0.0~rc.1` before `1.0.0`.
    pub(crate) fn package_version(&self) -> String {
        self.version.replace('-', "~")
    }

    pub(crate) fn write_tarball(&self) -> anyhow::Result<PathBuf> {
        let name = self.tarball_name();
        let tarball = self.directory.join(format!("{name}.tar.gz"));
        let mut tar = process::command("tar", &self.root);
        tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--sort=name"]).arg("--file").arg(&tarball);
        process::run(tar.arg(format!("--transform=s,^,{name}/,")).args(["usr", "etc"]))?;
        Ok(tarball)
    }

    pub(crate) fn write_debian_package(&self, workspace: &Workspace, origin: &Origin) -> anyhow::Result<PathBuf> {
        for (name, is_program) in CONTROL {
            copy(
                &workspace.root.join("xtask/packaging/debian").join(name),
                &self.root.join("DEBIAN").join(name),
                is_program,
            )?;
        }
        let path = self.root.join("DEBIAN/control");
        let control = fs::read_to_string(&path)?
            .replace("__VERSION__", &self.package_version())
            .replace("__ARCHITECTURE__", self.architecture.debian)
            .replace("__MAINTAINER__", &origin.maintainer)
            .replace("__GLIBC__", &self.glibc.to_string());
        let homepage = origin.homepage.as_ref().map(|url| format!("Homepage: {url}\n"));
        write(&path, &(control + &homepage.unwrap_or_default()))?;

        let package = self.directory.join(format!("bireme_{}_{}.deb", self.version, self.architecture.debian));
        let mut build = process::command("dpkg-deb", &self.directory);
        process::run(build.args(["--root-owner-group", "-Zzstd", "--build"]).arg(&self.root).arg(&package))?;
        Ok(package)
    }
}

/// The version that a binary prints.
fn version(workspace: &Workspace, binary: &Path) -> anyhow::Result<String> {
    let printed = process::output(cross::program(workspace, binary).arg("--version"));
    let version = printed.as_deref().and_then(|text| text.split(' ').nth(1)).map(str::to_owned);
    version.with_context(|| {
        let machine = workspace.architecture.machine;
        format!("{} does not print its version: is it Bireme for {machine}? Otherwise use --target", binary.display())
    })
}

/// Installs everything below a folder that stands for the root directory.
fn install(workspace: &Workspace, binary: &Path, root: &Path) -> anyhow::Result<()> {
    let program = root.join("usr/bin/bireme");
    copy(binary, &program, true)?;
    process::run(process::command(&cross::binutil(workspace, "strip"), root).arg(&program))?;
    for (name, path, is_program) in FILES {
        copy(&workspace.root.join("xtask/packaging").join(name), &root.join(path), is_program)?;
    }

    for (shell, path) in COMPLETIONS {
        let script = process::output(cross::program(workspace, binary).args(["completions", shell]));
        write(&root.join(path), &script.with_context(|| format!("there are no completions for {shell}"))?)?;
    }
    let pages = root.join("usr/share/man/man1");
    process::run(cross::program(workspace, binary).arg("man").arg(&pages))?;
    let mut compress = process::command("gzip", &pages);
    process::run(compress.args(["--best", "--no-name", "--recursive", "."]))?;

    install_documents(workspace, &root.join("usr/share/doc/bireme"))
}

/// Installs the manual and all licence notices.
fn install_documents(workspace: &Workspace, directory: &Path) -> anyhow::Result<()> {
    for (source, target) in DOCUMENTS {
        copy(&workspace.root.join(source), &directory.join(target), false)?;
    }
    let manual = workspace.root.join("docs");
    for page in notices::files_below(&manual)? {
        copy(&manual.join(&page), &directory.join("docs").join(&page), false)?;
    }

    write(&directory.join("THIRD-PARTY-LICENSES"), &notices::third_party_licences(workspace)?)?;
    let standard_library = notices::toolchain_documents(workspace)?.join("COPYRIGHT-library.html");
    copy(&standard_library, &directory.join("licenses/rust-standard-library.html"), false)?;
    for (source, target) in C_LIBRARY_NOTICES {
        if Path::new(source).is_file() {
            copy(Path::new(source), &directory.join(target), false)?;
        } else {
            report(&format!("warning: {source} is missing: add the C library's licence before you distribute this"));
        }
    }
    Ok(())
}

/// Copies a file with the permissions of a package.
pub(crate) fn copy(source: &Path, target: &Path, is_program: bool) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let copied = target.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::copy(source, target));
    copied.with_context(|| format!("cannot copy {} to {}", source.display(), target.display()))?;
    let mode = if is_program { 0o755 } else { 0o644 };
    fs::set_permissions(target, fs::Permissions::from_mode(mode)).context("cannot set permissions")
}

pub(crate) fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text));
    written.with_context(|| format!("cannot write {}", path.display()))
}
