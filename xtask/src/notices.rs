//! Licence notices of the crates that are linked into the binary, generated from their sources when packaging.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::process;
use crate::workspace::Workspace;

/// Beginnings of the names of licence files, in lower case.
const FILE_PREFIXES: [&str; 7] = ["license", "licence", "unlicense", "copying", "copyright", "notice", "patents"];
/// Extensions of source files whose names happen to begin like that, such as `copying.rs`.
const SOURCE_EXTENSIONS: [&str; 6] = ["rs", "c", "h", "py", "yml", "yaml"];
/// Width of the lines that separate sections.
const RULE_WIDTH: usize = 80;

const INTRODUCTION: &str = "\
Third-party software in Bireme

The bireme binary contains the Rust crates listed below. The list is followed by
the licence files that the crates ship, including those of code that they bundle,
such as mimalloc and the parts of BoringSSL in ring. A text that several crates
share appears once.

Some crates declare a licence but ship no licence file. They are marked in the
list, and the standard text of their licence is included. Their copyright is held
by their authors, who are named in their repositories.

The notices of the Rust standard library are in licenses/rust-standard-library.html.
NOTICE covers the remaining third-party material.
";

/// A third-party crate in the binary.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Crate {
    pub(crate) name: String,
    pub(crate) version: String,
    /// SPDX expression.
    pub(crate) licence: String,
    pub(crate) repository: String,
}

/// Returns the directory in which the toolchain keeps its notices and the standard texts of licences.
pub(crate) fn toolchain_documents(workspace: &Workspace) -> anyhow::Result<PathBuf> {
    let sysroot = process::output(process::command("rustc", &workspace.root).args(["--print", "sysroot"]));
    let directory = Path::new(&sysroot.context("cannot run rustc")?).join("share/doc/rust");
    anyhow::ensure!(
        directory.join("licenses").is_dir(),
        "the Rust toolchain has no licence texts in {}: package with a toolchain from rustup",
        directory.display()
    );
    Ok(directory)
}

/// Returns the list of linked crates, followed by their licence texts.
pub(crate) fn third_party_licences(workspace: &Workspace) -> anyhow::Result<String> {
    let standard_texts = toolchain_documents(workspace)?.join("licenses");
    let sources = source_directories(workspace)?;

    let mut document = format!("{INTRODUCTION}\n");
    let mut users_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for Crate { name, version, licence, repository } in linked_crates(workspace)? {
        let source = sources.iter().find(|directory| directory.ends_with(format!("{name}-{version}")));
        let source = source.with_context(|| format!("cannot find the sources of {name} {version}"))?;
        let mut files = files_below(source)?;
        files.retain(|file| is_licence_file(file));
        let mut texts: Vec<_> = files.iter().map(|file| (source.join(file), file.display().to_string())).collect();

        writeln!(document, "{}", format!("{name} {version} ({licence}) {repository}").trim_end())?;
        // A licence file in a subdirectory covers only the code that is bundled there.
        if !files.iter().any(|file| file.components().count() == 1) {
            writeln!(document, "    This crate ships no licence file.")?;
            let standard = standard_licence_files(&licence, &standard_texts)
                .with_context(|| format!("{name} {version} ships no licence file"))?;
            texts.extend(standard);
        }

        for (path, label) in texts {
            let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let text = String::from_utf8_lossy(&bytes).replace("\r\n", "\n").trim_matches('\n').to_owned();
            users_by_text.entry(text).or_default().push(format!("{name} {version}: {label}"));
        }
    }

    let mut sections: Vec<_> = users_by_text.into_iter().map(|(text, users)| (users.join("\n"), text)).collect();
    sections.sort();
    for (users, text) in sections {
        write!(document, "\n{}\n{users}\n{}\n\n{text}\n", "=".repeat(RULE_WIDTH), "-".repeat(RULE_WIDTH))?;
    }
    Ok(document)
}

/// Lists the binary's normal dependencies. Procedural macros run in the compiler and are not linked.
pub(crate) fn linked_crates(workspace: &Workspace) -> anyhow::Result<Vec<Crate>> {
    let mut tree = process::cargo(&workspace.root);
    tree.args(["tree", "--locked", "--package", "bireme", "--edges", "normal,no-proc-macro"]);
    tree.arg("--target").arg(workspace.architecture.target());
    // The last separator keeps cargo's mark for repeated crates out of the repository.
    tree.args(["--color", "never", "--prefix", "none", "--format", "{p}|{l}|{r}|"]);
    let printed = process::output(tree.stderr(std::process::Stdio::inherit())).context("`cargo tree` failed")?;

    let own = format!("({}", workspace.root.display());
    let mut crates = Vec::new();
    for line in printed.lines().filter(|line| !line.contains(&own)) {
        crates.push(parse_crate(line).with_context(|| format!("unexpected output of `cargo tree`: {line}"))?);
    }
    crates.sort();
    crates.dedup();
    Ok(crates)
}

fn parse_crate(line: &str) -> Option<Crate> {
    let mut fields = line.split('|');
    let (name, version) = fields.next()?.split_once(" v")?;
    let (licence, repository) = (fields.next()?.into(), fields.next()?.into());
    Some(Crate { name: name.into(), version: version.into(), licence, repository })
}

/// Returns the directories of all dependencies. Only one field is needed, which spares xtask a JSON library.
fn source_directories(workspace: &Workspace) -> anyhow::Result<Vec<PathBuf>> {
    let mut metadata = process::cargo(&workspace.root);
    metadata
        .args(["metadata", "--locked", "--format-version", "1", "--filter-platform"])
        .arg(workspace.architecture.target());
    let json = process::output(metadata.stderr(std::process::Stdio::inherit())).context("`cargo metadata` failed")?;

    let manifests = json.split(r#""manifest_path":""#).skip(1).filter_map(|rest| rest.split('"').next());
    Ok(manifests.filter_map(|manifest| Path::new(manifest).parent()).map(Path::to_owned).collect())
}

/// Returns the sorted paths of all files below a directory, relative to it.
pub(crate) fn files_below(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        if entry.file_type()?.is_dir() {
            files.extend(files_below(&entry.path())?.iter().map(|file| name.join(file)));
        } else {
            files.push(name);
        }
    }
    files.sort();
    Ok(files)
}

fn is_licence_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    let is_source = path.extension().is_some_and(|extension| SOURCE_EXTENSIONS.iter().any(|known| extension == *known));
    !is_source && FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the file and a label for the standard text of each licence and exception in an SPDX expression.
/// If the expression is only a choice of licences, those without a standard text are left out.
fn standard_licence_files(expression: &str, directory: &Path) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let mut identifiers: Vec<_> = expression.split([' ', '/', '(', ')']).collect();
    identifiers.retain(|word| !["", "AND", "OR", "WITH"].contains(word));
    identifiers.sort_unstable();
    identifiers.dedup();
    anyhow::ensure!(!identifiers.is_empty(), "it declares no licence either");

    let text_of = |identifier: &str| directory.join(format!("{identifier}.txt"));
    let is_choice = !expression.contains(" AND ") && !expression.contains(" WITH ");
    if is_choice && identifiers.iter().any(|identifier| text_of(identifier).is_file()) {
        identifiers.retain(|identifier| text_of(identifier).is_file());
    }

    let mut files = Vec::new();
    for identifier in identifiers {
        let file = text_of(identifier);
        anyhow::ensure!(file.is_file(), "{} has no standard text of {identifier}", directory.display());
        files.push((file, format!("standard text of {identifier}")));
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_of_licences_needs_one_standard_text_and_a_combination_needs_all() {
        let directory = std::env::temp_dir().join(format!("bireme-licences-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("MIT.txt"), "text").unwrap();

        let expressions = ["MPL-2.0 OR MIT", "MPL-2.0 AND MIT", "MIT WITH Unknown-exception", "MPL-2.0 OR Zlib"];
        let files = expressions.map(|expression| standard_licence_files(expression, &directory).ok());
        fs::remove_dir_all(&directory).unwrap();

        let only_mit = vec![(directory.join("MIT.txt"), "standard text of MIT".to_owned())];
        assert_eq!(files, [Some(only_mit), None, None, None]);
    }
}
