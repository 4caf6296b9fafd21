//! `cargo xtask docs`: builds the manual as a searchable site with mdBook, and checks the links of the result.

mod links;

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::package::{copy, write};
use crate::workspace::Workspace;
use crate::{conda, guests, notices, process, report, tools};

/// The site generator and the link checker.
const PROGRAMS: [&str; 2] = ["mdbook=0.5.2", "lychee=0.23.0"];
/// Directory of the library that draws diagrams, below `target/tools`.
const MERMAID: &str = "mermaid/node_modules/@mermaid-js/tiny";
/// Variable with the URL below which the files of the repository can be browsed.
const SOURCE_URL: &str = "BIREME_SOURCE_URL";
/// Directory of the manual in the repository.
const MANUAL: &str = "docs";
/// Name of the page that lists the pages of its directory.
const LANDING_PAGE: &str = "README.md";
/// Pages that the manual links to, and that no section lists.
const APPENDIX: [(&str, &str); 3] =
    [("About Bireme", "README.md"), ("Samples", "samples/README.md"), ("Security policy", "SECURITY.md")];

/// A page in the sidebar.
struct Chapter {
    title: String,
    /// Its path in the repository.
    path: PathBuf,
    depth: usize,
}

/// Writes the site to `target/manual/site`.
pub(crate) fn run(workspace: &Workspace) -> anyhow::Result<()> {
    let programs = workspace.tools().join("mdbook");
    if !programs.join("bin/mdbook").is_file() {
        conda::install(&programs, &PROGRAMS).context("cannot fetch mdBook, which needs micromamba")?;
    }
    guests::require_node()?;
    tools::fetch_npm_packages(workspace, "mermaid", "xtask/tools/mermaid.json", "mermaid-lock.json")?;

    let book = workspace.target.join("manual");
    if book.exists() {
        fs::remove_dir_all(&book).with_context(|| format!("cannot empty {}", book.display()))?;
    }
    write_sources(workspace, &book)?;

    let program = |name: &str| std::process::Command::new(programs.join("bin").join(name));
    process::run(program("mdbook").arg("build").arg(&book))?;

    let site = book.join("site");
    let mut check = program("lychee");
    check.args(["--offline", "--include-fragments", "--no-progress", "--root-dir"]).arg(&site).arg(&site);
    process::run(&mut check).context("the site has broken links")?;
    report(&site.join("index.html").display().to_string());
    Ok(())
}

/// Writes the input of mdBook: its settings, the pages with their links adapted, and the sidebar.
fn write_sources(workspace: &Workspace, book: &Path) -> anyhow::Result<()> {
    let (root, sources) = (&workspace.root, book.join("src"));
    let settings = root.join("xtask/site");
    for file in notices::files_below(&settings)? {
        copy(&settings.join(&file), &book.join(&file), false)?;
    }
    for (from, to) in [("dist/mermaid.tiny.js", "mermaid.js"), ("LICENSE", "mermaid-LICENSE.txt")] {
        copy(&workspace.tools().join(MERMAID).join(from), &sources.join(to), false)?;
    }

    let chapters = chapters(root)?;
    let is_chapter = |path: &Path| chapters.iter().any(|chapter| chapter.path == path);
    for file in notices::files_below(&root.join(MANUAL))? {
        let path = Path::new(MANUAL).join(file);
        if path.extension().is_some_and(|extension| extension == "md") {
            anyhow::ensure!(is_chapter(&path), "list {} in the {LANDING_PAGE} of its section", path.display());
        } else {
            copy(&root.join(&path), &sources.join(site_path(&path)), false)?;
        }
    }

    let source_url = std::env::var(SOURCE_URL).ok();
    let mut summary = String::new();
    for Chapter { title, path, depth } in &chapters {
        let page = site_path(path);
        let text = links::rewrite(&read(root, path)?, path, |target| {
            if is_chapter(target) || target.starts_with(MANUAL) && root.join(target).is_file() {
                return Some(links::relative(&page, &site_path(target)));
            }
            source_url.as_ref().map(|url| format!("{}/{}", url.trim_end_matches('/'), target.display()))
        });
        write(&sources.join(&page), &text)?;
        writeln!(summary, "{}- [{title}]({})", "  ".repeat(*depth), page.display())?;
    }
    write(&sources.join("SUMMARY.md"), &summary)
}

/// Lists the index, its sections with their pages, and the appendix.
fn chapters(root: &Path) -> anyhow::Result<Vec<Chapter>> {
    let index = Path::new(MANUAL).join(LANDING_PAGE);
    let mut chapters = vec![Chapter { title: "Overview".to_owned(), path: index.clone(), depth: 0 }];
    add_listed_pages(root, &index, 0, &mut chapters)?;
    chapters.extend(APPENDIX.map(|(title, path)| Chapter { title: title.to_owned(), path: path.into(), depth: 0 }));
    Ok(chapters)
}

/// Adds the pages that a landing page lists, each followed by those that it lists itself.
fn add_listed_pages(root: &Path, landing: &Path, depth: usize, chapters: &mut Vec<Chapter>) -> anyhow::Result<()> {
    for (title, path) in links::listed(&read(root, landing)?, landing) {
        let is_listed = chapters.iter().any(|chapter| chapter.path == path);
        anyhow::ensure!(!is_listed, "{} lists {} a second time", landing.display(), path.display());

        chapters.push(Chapter { title, path: path.clone(), depth });
        if path.ends_with(LANDING_PAGE) {
            add_listed_pages(root, &path, depth + 1, chapters)?;
        }
    }
    Ok(())
}

/// Returns the path that a file of the repository has in the sources of the site.
fn site_path(path: &Path) -> PathBuf {
    let path = path.strip_prefix(MANUAL).map_or_else(|_| Path::new("project").join(path), Path::to_owned);
    if path.ends_with(LANDING_PAGE) { path.with_file_name("index.md") } else { path }
}

fn read(root: &Path, page: &Path) -> anyhow::Result<String> {
    fs::read_to_string(root.join(page)).with_context(|| format!("cannot read {}", page.display()))
}
